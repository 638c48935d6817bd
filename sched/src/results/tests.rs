use super::*;
use crate::controller::harness::{Act, World};
use crate::controller::pods::phase;
use crate::state::{Adopted, Expect, Lineage, Write};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;
use std::collections::BTreeSet;

/// A new group that starts from this world's state.
pub(crate) fn fork(world: &World, group: &str, epoch: u64) -> World {
    let mut store = Store::from_frozen(world.store.freeze());
    store.found(Lineage { group: group.into(), epoch });
    world.with_store(store)
}

fn cluster(seed: u64) -> World {
    let mut world = fork(&World::with_nodes(seed, 2), "first", 1);
    world.run();
    world
}

pub(crate) fn carry_over(old: &World, current: &mut World) {
    for _ in 0..5 {
        let txns = merge(&old.store, &current.store);
        if txns.is_empty() {
            record_merge(&old.store, &current.store).into_iter().for_each(|txn| current.txn(txn));
            return;
        }
        // Two members of the old group merge at once.
        txns.iter().chain(&txns).for_each(|txn| current.txn(txn.clone()));
    }
    panic!("the merge does not converge: {:?}", merge(&old.store, &current.store));
}

fn template() -> Value {
    json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}]}})
}

fn create_job(world: &mut World, mode: &str) -> Key {
    let spec = json!({"completions": 6, "parallelism": 1, "completionMode": mode, "template": template()});
    world.create::<Job>("default", "job", json!({"spec": spec}))
}

/// Lets up to `limit` more pods succeed, and returns their names.
fn finish(world: &mut World, limit: usize) -> BTreeSet<String> {
    world.run();
    let mut names = BTreeSet::new();
    let mut act = |pod: &Pod| {
        let name = pod.metadata.name.clone().unwrap();
        if names.len() < limit && phase(pod) == "Running" {
            names.insert(name.clone());
        }
        if names.contains(&name) { Act::Succeed } else { Act::Serve }
    };
    world.settle(&mut act, &mut |_| ());
    names
}

fn succeeded(world: &World) -> BTreeSet<Key> {
    world.pods().into_iter().filter(|(_, pod)| phase(pod) == "Succeeded").map(|(key, _)| key).collect()
}

#[test]
fn a_job_runs_only_what_the_old_replica_had_not_finished() {
    for mode in ["Indexed", "NonIndexed"] {
        for (done, pods_deleted, job_known) in
            (0..24).map(|case| (case % 6 + 1, case / 6 % 2 == 1, case < 12))
        {
            let case = format!("{mode}, {done} done, pods deleted: {pods_deleted}, Job known: {job_known}");
            let mut old = cluster(done as u64);
            let mut current = fork(&old, "second", 9);
            let job = create_job(&mut old, mode);
            finish(&mut old, 1);
            if job_known {
                current = fork(&old, "second", 9);
            }
            finish(&mut old, done - 1);
            if pods_deleted {
                succeeded(&old).iter().for_each(|pod| old.delete(pod));
            }
            carry_over(&old, &mut current);
            for pod in succeeded(&old) {
                assert_eq!(
                    current.value(&pod)["metadata"]["uid"],
                    old.value(&pod)["metadata"]["uid"],
                    "{case}"
                );
            }
            assert_eq!(finish(&mut current, 99).len(), 6 - done, "{case}");
            assert_eq!(current.value(&job)["status"]["succeeded"], 6, "{case}");
        }
    }
}

#[test]
fn a_pod_that_both_sides_counted_counts_once() {
    let mut old = cluster(1);
    let job = create_job(&mut old, "NonIndexed");
    old.run();
    let mut current = fork(&old, "second", 9);
    assert_eq!(finish(&mut old, 3).union(&finish(&mut current, 2)).count(), 4);
    carry_over(&old, &mut current);
    current.run();
    assert_eq!(current.value(&job)["status"]["succeeded"], 4);
}

#[test]
fn a_job_that_was_deleted_or_recreated_gets_no_results() {
    for recreated in [false, true] {
        let mut old = cluster(1);
        let key = create_job(&mut old, "Indexed");
        let mut current = fork(&old, "second", 9);
        finish(&mut old, 6);
        let intent = Some(Adopted { change: Vec::new(), heads: vec![[1; 32]], base: None });
        current.txn(Write::Delete { key, expect: Expect::Any, intent }.into());
        if recreated {
            create_job(&mut current, "Indexed");
        }
        assert_eq!(merge(&old.store, &current.store), []);
    }
}

#[test]
fn a_late_replica_does_not_restore_deleted_pods() {
    let mut late = cluster(1);
    let mut current = fork(&late, "second", 9);
    create_job(&mut late, "Indexed");
    finish(&mut late, 2);
    let mut old = fork(&late, "third", 20);
    finish(&mut old, 4);
    carry_over(&old, &mut current);
    current.run();
    succeeded(&current).iter().for_each(|pod| current.delete(pod));
    carry_over(&old, &mut current);
    carry_over(&late, &mut current);
    assert!(current.pods().is_empty());
}

#[test]
fn a_bare_pod_that_succeeded_wins_even_if_both_sides_drew_the_same_epoch() {
    let mut base = cluster(1);
    let pod = base.create::<Pod>("default", "once", template());
    base.run();
    let (mut old, mut current) = (fork(&base, "left", 9), fork(&base, "right", 9));
    finish(&mut old, 1);
    current.edit(&pod, |pod| pod["status"] = json!({"phase": "Failed", "reason": "NodeLost"}));
    assert_eq!(merge(&current.store, &old.store), []);
    carry_over(&old, &mut current);
    assert_eq!(current.value(&pod)["status"]["phase"], "Succeeded");
}

#[test]
fn a_cron_job_does_not_repeat_a_run() {
    let mut old = cluster(1);
    let spec = json!({"schedule": "0 * * * *", "jobTemplate": {"spec": {"template": template()}}});
    old.create::<CronJob>("default", "hourly", json!({"spec": spec}));
    let mut current = fork(&old, "second", 9);
    old.advance(3600);
    current.advance(3600);
    assert_eq!(finish(&mut old, 9).len(), 1);
    carry_over(&old, &mut current);
    assert_eq!(finish(&mut current, 9).len(), 0);
    assert_eq!(succeeded(&current), succeeded(&old));
}

#[test]
fn node_settings_follow_the_side_that_edited_them() {
    let [one, two, three] = ["desk-0", "desk-1", "desk-2"].map(|name| Key::of::<Node>("", name));
    let mut old = cluster(1);
    for node in [&one, &two] {
        old.edit(node, |node| node["spec"]["unschedulable"] = json!(true));
    }
    old.run();
    let mut current = fork(&old, "second", 9);
    old.edit(&one, |node| {
        node["spec"] = json!({"taints": [{"key": "owner", "effect": "NoSchedule"}]});
        node["metadata"]["labels"]["room"] = json!("12");
    });
    old.join("desk-2");
    old.advance(600);
    old.run();
    current.edit(&two, |node| node["spec"] = json!({}));
    current.run();
    carry_over(&old, &mut current);
    current.run();
    assert_eq!(current.value(&one)["spec"], old.value(&one)["spec"]);
    assert_eq!(current.value(&one)["metadata"]["labels"]["room"], "12");
    assert_eq!(current.value(&two)["spec"], json!({}));
    assert!(node::is_switched_off(current.store.get(&three).unwrap()));
}
