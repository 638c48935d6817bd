use super::*;
use crate::autoscale::Sample;
use crate::controller::harness::World;
use crate::state::{Expect, Write};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

const PERIOD: Duration = Duration::from_secs(60);

fn autoscaler(mut spec: Value) -> Autoscaler {
    spec["targetRef"] = json!({"kind": "ReplicaSet", "name": "web"});
    serde_json::from_value(json!({"spec": spec})).unwrap()
}

fn pod(world: &mut World, name: &str, resources: Value) -> Pod {
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true});
    let pod = json!({"metadata": {"labels": {"app": "web"}, "ownerReferences": [owner]},
        "spec": {"nodeName": "a", "containers": [{"name": "main", "resources": resources}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    let key = world.create::<Pod>("default", name, pod);
    serde_json::from_value(world.value(&key).clone()).unwrap()
}

fn using(pod: &Pod, millicores: u64, mib: u64) -> TargetPod {
    let containers = [("main".to_owned(), (millicores * 1_000_000, mib << 20))].into();
    TargetPod { pod: pod.clone().into(), sample: Some(Sample { containers, ..Sample::default() }) }
}

/// Feeds one sample a minute, and returns the target in millicores and MiB.
fn run(
    history: &mut History,
    scaler: &mut Autoscaler,
    pod: TargetPod,
    minutes: std::ops::Range<u32>,
) -> [i64; 2] {
    let (end, pods) = (PERIOD * minutes.end, [pod]);
    minutes.for_each(|minute| history.observe(&pods, PERIOD, PERIOD * minute));
    scaler.status.recommendation = history.recommend(scaler, end);
    let target = &scaler.recommendation("main").unwrap().target;
    [amount(target, "cpu").unwrap_or(0), amount(target, "memory").unwrap_or(0) / MIB]
}

#[test]
fn the_target_follows_use_with_a_margin_and_forgets_old_peaks() {
    let mut world = World::new(1);
    let pod = pod(&mut world, "a", json!({}));
    let (mut history, mut scaler) = (History::default(), autoscaler(json!({})));
    let [cpu, memory] = run(&mut history, &mut scaler, using(&pod, 1000, 1000), 0..1440);
    assert!((1150..=1210).contains(&cpu) && (1150..=1210).contains(&memory), "{cpu} {memory}");
    assert_eq!(run(&mut history, &mut scaler, using(&pod, 100, 100), 1440..2880), [cpu, memory]);
    let later = run(&mut history, &mut scaler, using(&pod, 100, 100), 2880..6000);
    assert!(later.iter().all(|value| (115..=122).contains(value)), "{later:?}");
    for _ in 0..5 {
        let mut resumed = History::resume(&scaler, &world.now);
        assert_eq!(run(&mut resumed, &mut scaler, using(&pod, 1, 1), 0..10), later, "a new leader keeps it");
    }
}

#[test]
fn a_task_s_late_peak_is_covered_while_the_next_tasks_have_not_reached_theirs() {
    let mut world = World::new(1);
    let first = pod(&mut world, "first", json!({}));
    let (mut history, mut scaler) = (History::default(), autoscaler(json!({})));
    run(&mut history, &mut scaler, using(&first, 1, 10), 0..59);
    let [_, memory] = run(&mut history, &mut scaler, using(&first, 1, 300), 59..60);
    assert!((345..=363).contains(&memory), "{memory}");
    history.observe(&[], PERIOD, PERIOD * 60);

    let next: Vec<_> = (0..30).map(|n| using(&pod(&mut world, &format!("p{n}"), json!({})), 1, 10)).collect();
    let resumed = History::resume(&scaler, &world.now);
    for mut history in [history, resumed] {
        let a_week_later = DAY * 7;
        history.observe(&next, PERIOD, a_week_later);
        let made = history.recommend(&scaler, a_week_later).container_recommendations;
        assert_eq!(amount(&made[0].target, "memory"), Some(memory * MIB));
    }
}

#[test]
fn a_server_s_nightly_peak_is_covered_all_day() {
    let mut world = World::new(1);
    let pod = pod(&mut world, "a", json!({}));
    let (mut history, mut scaler) = (History::default(), autoscaler(json!({})));
    for night in (0..7).map(|day| 600 + day * 1440) {
        let [_, peak] = run(&mut history, &mut scaler, using(&pod, 1, 1000), night..night + 2);
        let [_, later] = run(&mut history, &mut scaler, using(&pod, 1, 100), night + 2..night + 1440);
        assert!(peak >= 1150 && later == peak, "minute {night}: {peak}, then {later}");
    }
}

#[test]
fn a_running_task_keeps_its_memory_and_can_get_more() {
    let mut world = World::new(1);
    let resources = json!({"requests": {"cpu": "1", "memory": "400Mi"}, "limits": {"memory": "400Mi"}});
    let mut task = pod(&mut world, "a", resources);
    task.metadata.owner_references.as_mut().unwrap()[0].kind = "Workflow".into();
    for (used, least, most) in [(10, 400, 400), (1000, 1150, 1210)] {
        let mut scaler = autoscaler(json!({}));
        run(&mut History::default(), &mut scaler, using(&task, 1, used), 0..600);
        let Some(Update::InPlace(resized)) = update(&world.store, &scaler, &task, &world.now) else {
            panic!()
        };
        let container = containers(&resized).next().unwrap();
        let (request, limit) = stated(container, "memory");
        assert!((least..=most).contains(&(request / MIB)) && limit == Some(request), "{container:?}");
        assert_eq!(stated(container, "cpu").0, 25);
    }
}

#[test]
fn policies_bound_the_target_and_limits_keep_their_ratio() {
    let mut world = World::new(1);
    let resources =
        json!({"requests": {"cpu": "100m", "memory": "100Mi"}, "limits": {"cpu": "200m", "memory": "100Mi"}});
    let pod = pod(&mut world, "a", resources);
    let bounds = json!({"minAllowed": {"memory": "1Gi"}, "maxAllowed": {"cpu": "300m"}});
    for (more, requests, limits) in [
        (json!({}), ["300m", "1Gi"], ["600m", "1Gi"]),
        (json!({"controlledValues": "RequestsOnly"}), ["200m", "100Mi"], ["200m", "100Mi"]),
        (json!({"controlledResources": ["memory"]}), ["100m", "1Gi"], ["200m", "1Gi"]),
    ] {
        let mut policy = bounds.clone();
        policy["containerName"] = "*".into();
        policy.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let mut scaler = autoscaler(json!({"resourcePolicy": {"containerPolicies": [policy]}}));
        run(&mut History::default(), &mut scaler, using(&pod, 1000, 10), 0..5);
        let pair = |[cpu, memory]: [&str; 2]| json!({"cpu": cpu, "memory": memory});
        let resized = json!(scaler.resized(&pod))["spec"]["containers"][0]["resources"].clone();
        assert_eq!(resized, json!({"requests": pair(requests), "limits": pair(limits)}), "{more}");
    }
}

#[test]
fn an_oom_kill_raises_memory_once_and_at_once() {
    let mut world = World::new(1);
    let mut pod = pod(&mut world, "a", json!({"requests": {"cpu": "25m"}, "limits": {"memory": "1000Mi"}}));
    let (mut history, mut scaler) = (History::default(), autoscaler(json!({})));
    run(&mut history, &mut scaler, using(&pod, 1, 800), 0..600);
    assert_eq!(update(&world.store, &scaler, &pod, &world.now), None);
    let killed = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled", "finishedAt": world.now}});
    let status = json!({"name": "main", "image": "", "imageID": "", "ready": false, "restartCount": 1, "lastState": killed});
    pod.status.as_mut().unwrap().container_statuses = serde_json::from_value(json!([status])).unwrap();
    assert_eq!(run(&mut history, &mut scaler, using(&pod, 1, 800), 600..601)[1], 1200);
    let Some(Update::InPlace(resized)) = update(&world.store, &scaler, &pod, &world.now) else { panic!() };
    assert_eq!(run(&mut history, &mut scaler, using(&resized, 1, 800), 601..610)[1], 1200);
}

#[test]
fn modes_decide_what_happens_to_running_and_new_pods() {
    for (mode, running, new) in [
        ("Off", "stays", false),
        ("Initial", "stays", true),
        ("Recreate", "recreated", true),
        ("InPlaceOrRecreate", "resized", true),
        ("Auto", "resized", true),
    ] {
        let mut world = World::new(1);
        let pod = pod(&mut world, "a", json!({"requests": {"cpu": "10m"}}));
        let spec =
            json!({"targetRef": {"kind": "ReplicaSet", "name": "web"}, "updatePolicy": {"updateMode": mode}});
        let mut scaler = autoscaler(spec.clone());
        run(&mut History::default(), &mut scaler, using(&pod, 500, 100), 0..10);
        let outcome = match update(&world.store, &scaler, &pod, &world.now) {
            None => "stays",
            Some(Update::Recreate) => "recreated",
            Some(Update::InPlace(_)) => "resized",
        };
        let value = json!({"spec": spec, "status": {"recommendation": scaler.status.recommendation}});
        let key = Key::new(AUTOSCALERS, "default", "web");
        world.store.apply(&Write::put(key, value, Expect::Absent).into()).unwrap();
        let mut born = pod.clone();
        complete(&world.store, &mut born);
        assert_eq!((outcome, born != pod), (running, new), "{mode}");
    }
}

#[test]
fn an_eviction_respects_the_budget_and_the_least_replicas() {
    let mut world = World::new(1);
    let all = ["a", "b"].map(|name| using(&pod(&mut world, name, json!({})), 1, 1));
    let (key, scaler) = (Key::of::<Pod>("default", "a"), autoscaler(json!({})));
    let evict = |world: &World, all: &[TargetPod]| recreate(&world.store, &scaler, (&key, all), &world.now);
    assert!(evict(&world, &all[..1]).unwrap_err().contains("minReplicas"));
    assert_eq!(evict(&world, &all).unwrap().writes.len(), 1);
    let budget = json!({"spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}},
        "status": {"observedGeneration": 1, "currentHealthy": 2, "desiredHealthy": 2, "disruptionsAllowed": 0, "expectedPods": 2}});
    world.create::<PodDisruptionBudget>("default", "web", budget);
    assert!(evict(&world, &all).unwrap_err().contains("disruption budget web"));
}
