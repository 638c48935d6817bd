//! Jobs of one attempt, which list one pod through every disruption.

use super::*;

/// Snakemake stops its whole run if it lists two pods of one Job.
#[test]
fn a_job_of_one_attempt_shows_one_pod_through_every_disruption() {
    let cut_off = |world: &mut World, pod: &Key| {
        let condition =
            json!({"type": pods::DISRUPTION_TARGET, "status": "True", "message": "Docker restarted"});
        world.edit(pod, |pod| pod["status"] = json!({"phase": "Failed", "conditions": [condition]}));
    };
    let node_of = |world: &World, pod: &Key| world.store.get(pod).unwrap().node().unwrap().to_owned();
    let leave = |world: &mut World, pod: &Key| {
        let node = node_of(world, pod);
        world.reports.get_mut(&node).unwrap().leaving = true;
        world.reconcile_nodes();
    };
    let leave_in_order = |world: &mut World, pod: &Key| {
        leave(world, pod);
        assert_eq!(end_in_order(world), 1);
    };
    let lose = |world: &mut World, pod: &Key| world.kill_node(&node_of(world, pod));
    let delete = |world: &mut World, pod: &Key| world.delete(pod);
    let listed = |world: &World| {
        let mut pods = world.pods();
        pods.retain(|(_, pod)| pod.metadata.labels.iter().flatten().any(|(label, _)| label == "job-name"));
        pods
    };
    type Disruption<'a> = &'a dyn Fn(&mut World, &Key);
    let disruptions: [Disruption; 5] = [&cut_off, &leave, &leave_in_order, &lose, &delete];

    let mut world = World::with_nodes(33, 5);
    let spec = json!({"backoffLimit": 0, "podReplacementPolicy": "TerminatingOrFailed"});
    let key = world.create::<Job>("default", "rule", manifest(spec));
    run(&mut world, |_| Act::Serve);
    for (number, disrupt) in disruptions.into_iter().enumerate() {
        let (old, _) = listed(&world).remove(0);
        disrupt(&mut world, &old);
        while world.reconcile_one() {
            assert!(listed(&world).len() <= 1, "disruption {number}");
        }
        world.settle(&mut |_| Act::Serve, &mut |world| assert!(listed(world).len() <= 1));
        let (new, pod) = listed(&world).remove(0);
        assert!(new != old && pods::is_active(&pod), "disruption {number}");
        assert!(world.value(&key)["status"].get("failed").is_none());
    }
    assert!(world.said("DisruptedPodDeleted").iter().any(|said| said.ends_with("Docker restarted")));
    run(&mut world, |_| Act::Fail(1));
    assert_eq!(ended(&world, &key), Some(("Failed", "BackoffLimitExceeded")));
    assert_eq!(listed(&world).len(), 1, "a pod that failed by itself stays");
}

/// Snakemake stops its whole run if the one pod that it lists has an exit code other than 0.
#[test]
fn a_pod_is_unlisted_with_its_exit_code_only_if_it_will_leave_its_job() {
    let disrupted =
        json!([{"type": pods::DISRUPTION_TARGET, "status": "True", "reason": "TerminationByKubelet"}]);
    let own = json!({"job-name": "rule"});
    let single = json!({"backoffLimit": 0});
    let manual = json!({"backoffLimit": 0, "manualSelector": true, "selector": {"matchLabels": own}});
    let none = json!([]);
    for (spec, is_deleted, phase, exit, conditions, is_unlisted) in [
        (&single, false, "Failed", None, &disrupted, true),
        (&single, false, "Running", Some(137), &disrupted, true),
        (&single, false, "Running", Some(0), &disrupted, true),
        (&single, true, "Failed", Some(137), &none, true),
        (&single, true, "Running", Some(137), &none, true),
        (&single, true, "Succeeded", Some(0), &disrupted, true),
        (&single, false, "Running", None, &disrupted, false),
        (&single, false, "Running", Some(1), &none, false),
        (&single, false, "Failed", Some(1), &none, false),
        (&single, true, "Running", Some(0), &none, false),
        (&single, true, "Succeeded", Some(0), &none, false),
        (&json!({"backoffLimit": 1}), false, "Failed", Some(137), &disrupted, false),
        (&manual, false, "Failed", Some(137), &disrupted, false),
    ] {
        let case = format!("{spec}, {is_deleted}, {phase}, {exit:?}, {conditions}");
        let mut world = World::with_nodes(35, 1);
        let job = world.create::<Job>("default", "rule", manifest(single.clone()));
        run(&mut world, |_| Act::Serve);
        let (key, _) = world.pods().remove(0);
        world
            .edit(&job, |job| job["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone()));
        if is_deleted {
            world.delete(&key);
        }
        let state = exit.map_or(json!({"running": {}}), |code| json!({"terminated": {"exitCode": code}}));
        let container = json!({"name": "main", "state": state});
        let mut status = json!({"phase": phase, "conditions": conditions, "containerStatuses": [container]});
        let typed = serde_json::from_value(status.clone()).unwrap();
        let write = unlist_disrupted(&world.store, &key, world.store.get(&key).unwrap(), &typed);
        assert_eq!(write.is_some(), is_unlisted, "{case}");
        let Some(write) = write else { continue };
        world.txn(write.into());
        if phase == "Running" {
            status["phase"] = "Failed".into();
        }
        world.edit(&key, |pod| pod["status"] = status);
        assert!(!world.value(&key)["metadata"]["labels"].to_string().contains("job-name"), "{case}");
        assert!(unlist_disrupted(&world.store, &key, world.store.get(&key).unwrap(), &typed).is_none());

        run(&mut world, |_| Act::Succeed);
        assert_eq!(ended(&world, &job).map(|(end, _)| end), Some("Complete"), "{case}");
        let has_event = !world.said("DisruptedPodDeleted").is_empty();
        assert_eq!(has_event, *conditions == disrupted, "{case}");
    }
}

#[test]
fn a_disrupted_pod_stays_for_its_log_until_its_job_is_deleted() {
    let mut world = World::with_nodes(34, 2);
    let key = world.create::<Job>("default", "rule", manifest(json!({"backoffLimit": 0})));
    run(&mut world, |_| Act::Serve);
    let (old, _) = world.pods().remove(0);
    let condition = json!({"type": pods::DISRUPTION_TARGET, "status": "True"});
    world.edit(&old, |pod| pod["status"] = json!({"phase": "Failed", "conditions": [condition]}));
    run(&mut world, |_| Act::Succeed);

    assert_eq!(ended(&world, &key).map(|(end, _)| end), Some("Complete"));
    assert!(world.value(&key)["status"].get("failed").is_none());
    let kept = world.value(&old)["metadata"].clone();
    assert_eq!(kept["labels"], json!({"gaggle.dev/disrupted-job": "rule"}));
    assert!(kept.get("deletionTimestamp").is_none() && kept.get("finalizers").is_none(), "{kept}");
    world.delete(&key);
    run(&mut world, |_| Act::Serve);
    assert!(world.pods().is_empty(), "{:?}", world.pods());
}
