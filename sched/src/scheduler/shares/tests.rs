use super::*;
use crate::controller::harness::World;
use crate::scheduler::tests::{asking, node, place_of, why};
use crate::scheduler::{Lead, Round, outranked_since, schedule};
use k8s_openapi::api::batch::v1::Job;
use proptest::prelude::*;
use serde_json::json;

/// One node, and a scheduler that keeps its state between calls.
struct Lab {
    world: World,
    round: Round,
    pods: Vec<Key>,
    /// The request of the pods that are submitted next.
    cpus: &'static str,
}

impl Lab {
    fn with_cpus(cpus: &str) -> Self {
        let mut world = World::new(1);
        node(&mut world, "a", cpus, |node| node["status"]["allocatable"]["pods"] = "100".into());
        Self { world, round: Round::default(), pods: Vec::new(), cpus: "1" }
    }

    /// A Job with pending pods `NAME-INDEX`. `user` is `NAMESPACE` or `NAMESPACE/NAME`.
    fn submit(&mut self, user: &str, name: &str, pods: usize, priority: i32) {
        let (namespace, user) = user.split_once('/').unwrap_or((user, ""));
        let annotations = if user.is_empty() { json!({}) } else { json!({USER: user}) };
        self.world.create::<Job>(namespace, name, json!({"metadata": {"annotations": annotations}}));
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": name, "controller": true});
        let mut spec = asking(self.cpus);
        spec["priority"] = priority.into();
        spec["preemptionPolicy"] = "Never".into();
        for index in 0..pods {
            let pod = json!({"metadata": {"ownerReferences": [owner]}, "spec": spec});
            self.pods.push(self.world.create::<Pod>(namespace, &format!("{name}-{index}"), pod));
        }
        self.world.advance(1);
    }

    /// The pods that start, by name.
    fn schedule(&mut self) -> Vec<String> {
        let fencing = Lead { group: "g".into(), epoch: 1, term: 1 };
        let plan = schedule(&self.world.store, &BTreeMap::new(), &fencing, &self.world.now, &mut self.round);
        plan.writes.iter().for_each(|txn| self.world.txn(txn.clone()));
        // The leader is called again for its own writes.
        self.round.backlog.current(&self.world.store);
        plan.events
            .into_iter()
            .filter(|note| note.reason == "Scheduled")
            .map(|note| note.about.name)
            .collect()
    }

    fn finish(&mut self, name: &str) -> Vec<String> {
        let key = self.pods.iter().find(|key| key.name == name).unwrap().clone();
        self.world.edit(&key, |pod| pod["status"]["phase"] = "Succeeded".into());
        self.schedule()
    }
}

#[test]
fn a_second_user_takes_the_next_free_place() {
    for (first, second) in [("one", "two"), ("lab/ann", "lab/ben")] {
        for cpus in ["1", "3"] {
            let mut lab = Lab::with_cpus(cpus);
            lab.submit(first, "long", 9, 0);
            lab.schedule();
            lab.submit(second, "short", 1, 0);
            assert_eq!(lab.schedule(), [""; 0]);
            assert_eq!(lab.finish("long-0"), ["short-0"], "{second}, {cpus} CPUs");
        }
    }
}

#[test]
fn a_pod_is_outranked_only_until_the_shares_are_even() {
    for (first, second) in [("one", "two"), ("lab/ann", "lab/ann")] {
        let mut lab = Lab::with_cpus("3");
        lab.submit(first, "long", 9, 0);
        lab.schedule();
        let running = lab.pods[2].clone();
        let is_outranked = |lab: &Lab| outranked_since(&lab.world.store, &running).is_some();
        assert!(!is_outranked(&lab), "its own run is no rival");
        lab.submit(second, "low", 1, -1);
        lab.schedule();
        assert!(!is_outranked(&lab), "nor is a pod with a lower priority");
        lab.submit(second, "short", 9, 0);
        lab.schedule();
        assert!(is_outranked(&lab));
        assert_eq!(lab.finish("long-0"), ["short-0"]);
        assert!(!is_outranked(&lab), "three places cannot be shared more evenly");
    }
}

#[test]
fn users_share_equally_however_many_runs_and_namespaces_they_have() {
    let mut lab = Lab::with_cpus("6");
    for (user, name) in [("x/ann", "a"), ("y/ann", "b"), ("z/ann", "c"), ("x/ben", "d")] {
        lab.submit(user, name, 9, 0);
    }
    assert_eq!(lab.schedule(), ["a-0", "d-0", "b-0", "d-1", "c-0", "d-2"]);
    for key in lab.pods.iter().filter(|key| place_of(&lab.world, key).is_none()) {
        assert!(why(&lab.world, key).contains("Insufficient cpu"), "every waiting pod says why");
    }
}

#[test]
fn room_is_held_for_a_larger_task_up_to_its_share() {
    for second in ["one", "two"] {
        let mut lab = Lab::with_cpus("6");
        lab.submit("one", "small", 9, 0);
        lab.schedule();
        lab.cpus = "3";
        lab.submit(second, "large", 2, 0);
        assert_eq!(lab.finish("small-0"), [""; 0]);
        assert_eq!(lab.finish("small-1"), [""; 0]);
        assert_eq!(lab.finish("small-2"), ["large-0"]);
        assert_eq!(lab.finish("small-3"), ["small-6"], "both have had half");
    }
}

#[test]
fn no_room_is_held_where_the_end_of_the_queued_tasks_would_not_suffice() {
    let mut lab = Lab::with_cpus("4");
    lab.cpus = "3";
    lab.submit("one", "server", 1, 0);
    lab.schedule();
    lab.cpus = "2";
    lab.submit("two", "large", 1, 0);
    lab.cpus = "1";
    lab.submit("one", "client", 2, 0);
    assert_eq!(lab.schedule(), ["client-0"]);
    assert_eq!(lab.finish("client-0"), ["client-1"]);
}

#[test]
fn priority_comes_before_shares() {
    let mut lab = Lab::with_cpus("2");
    lab.submit("one", "low", 2, 0);
    lab.submit("two", "high", 3, 5);
    assert_eq!(lab.schedule(), ["high-0", "high-1"]);
    assert_eq!(lab.finish("high-0"), ["high-2"]);
}

#[test]
fn waiting_runs_are_not_looked_at() {
    let mut lab = Lab::with_cpus("2");
    (0..200).for_each(|index| lab.submit("one", &format!("j{index:03}"), 2, 0));
    assert_eq!(lab.schedule(), ["j000-0", "j001-0"]);
    let backlog = lab.round.backlog.current(&lab.world.store);
    let turns = backlog.turns(&BTreeSet::new());
    assert_eq!(turns.ranked.values().map(|cursor| cursor.open.len()).collect::<Vec<_>>(), [3]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// The model ranks every run anew for each pod.
    #[test]
    fn the_order_is_that_of_the_plain_rule(
        runs in prop::collection::vec((0..3usize, 1..5usize, 0..2i32), 1..8),
        cpus in 1..20usize,
    ) {
        let mut lab = Lab::with_cpus(&cpus.to_string());
        for (index, (user, pods, priority)) in runs.iter().enumerate() {
            lab.submit(&format!("lab/u{user}"), &format!("j{index}"), *pods, *priority);
        }
        let mut of_user = [0; 3];
        let mut of_run = vec![0; runs.len()];
        let mut expected = Vec::new();
        while expected.len() < cpus {
            let waiting = (0..runs.len()).filter(|run| of_run[*run] < runs[*run].1);
            let Some(run) = waiting.min_by_key(|run| (-runs[*run].2, of_user[runs[*run].0], of_run[*run])) else { break };
            expected.push(format!("j{run}-{}", of_run[run]));
            of_user[runs[run].0] += 1;
            of_run[run] += 1;
        }
        prop_assert_eq!(lab.schedule(), expected);
    }
}
