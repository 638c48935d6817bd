use super::*;
use crate::controller::harness::World;
use k8s_openapi::api::apps::v1::{ReplicaSet, StatefulSet};
use k8s_openapi::api::coordination::v1::Lease;
use serde_json::{Value, json};

fn node(world: &World, name: &str) -> Value {
    world.value(&Key::new(NODES, "", name)).clone()
}

fn taints(node: &Value) -> Vec<(String, String)> {
    let taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    taints.iter().map(|taint| (text(&taint["key"]), text(&taint["effect"]))).collect()
}

fn ready(node: &Value) -> &str {
    let conditions = node["status"]["conditions"].as_array().unwrap();
    conditions.iter().find(|one| one["type"] == "Ready").unwrap()["status"].as_str().unwrap()
}

fn pod(world: &mut World, name: &str, mut spec: Value) -> Key {
    spec["containers"] = json!([{"name": "main", "image": "web"}]);
    world.create::<Pod>("default", name, json!({"metadata": {}, "spec": spec}))
}

#[test]
fn a_report_becomes_a_node_and_silence_writes_nothing() {
    let mut world = World::with_nodes(1, 1);
    let desk = node(&world, "desk-0");
    let offers = |storage: &str| json!({"cpu": "16", "ephemeral-storage": storage, "memory": "67108864Ki", "pods": "110"});
    assert_eq!(desk["status"]["capacity"], offers("524288000Ki"));
    assert_eq!(desk["status"]["allocatable"], offers("471859200Ki"), "a full disk stops the engine");
    assert_eq!(desk["metadata"]["labels"]["kubernetes.io/hostname"], "desk-0");
    assert_eq!(desk["metadata"]["annotations"][PEER], "peer-desk-0");
    assert_eq!(ready(&desk), "True");
    let before = world.store.revision();
    world.advance(60);
    world.reconcile_nodes();
    assert_eq!(world.store.revision(), before, "a heartbeat is no news");
    world.reports.get_mut("desk-0").unwrap().storage_bytes = None;
    world.reconcile_nodes();
    let status = node(&world, "desk-0")["status"].clone();
    let says = |what: &str| status[what].get("ephemeral-storage").is_some();
    assert!(!says("capacity") && !says("allocatable"), "{status}");
}

#[test]
fn who_monitors_nodes_is_told_every_five_minutes_that_they_live() {
    let mut world = World::with_nodes(16, 3);
    world.kill_node("desk-2");
    world.run();
    let times = |world: &World, name: &str, what: &str| -> BTreeSet<String> {
        let conditions = node(world, name)["status"]["conditions"].as_array().unwrap().clone();
        conditions.iter().map(|one| one[what].as_str().unwrap().to_owned()).collect()
    };
    let (died, joined) =
        (times(&world, "desk-2", "lastHeartbeatTime"), times(&world, "desk-0", "lastTransitionTime"));
    for _ in 0..3 {
        world.advance(300);
        let reports: Vec<NodeReport> = world.reports.values().cloned().collect();
        let plan = reconcile_nodes(&world.store, &reports, &world.now, &world.config);
        let writes: Vec<usize> = plan.writes.iter().map(|txn| txn.writes.len()).collect();
        assert_eq!(writes, [4], "one transaction for all that live, with their Leases");
        world.reconcile_nodes();
        let now = BTreeSet::from([json!(world.now).as_str().unwrap().to_owned()]);
        for name in ["desk-0", "desk-1"] {
            assert_eq!(times(&world, name, "lastHeartbeatTime"), now);
        }
        let before = world.store.revision();
        world.advance(1);
        world.reconcile_nodes();
        assert_eq!(world.store.revision(), before, "and then nothing");
    }
    assert_eq!(times(&world, "desk-0", "lastTransitionTime"), joined);
    assert_eq!(times(&world, "desk-2", "lastHeartbeatTime"), died);
}

#[test]
fn a_node_has_a_lease_that_is_renewed_while_its_desktop_is_heard_and_goes_with_it() {
    let mut world = World::with_nodes(17, 2);
    let lease = |name: &str| Key::of::<Lease>(lease::NAMESPACE, name);
    let renewed = |world: &World, name: &str| world.value(&lease(name))["spec"]["renewTime"].clone();
    let (first, desk) = (world.value(&lease("desk-0")).clone(), node(&world, "desk-0"));
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "desk-0", "uid": desk["metadata"]["uid"]});
    assert_eq!(first["metadata"]["ownerReferences"], json!([owner]));
    let of_kubernetes = json!({"holderIdentity": "desk-0", "leaseDurationSeconds": 40, "renewTime": "2023-11-14T22:13:20.000000Z"});
    assert_eq!(first["spec"], of_kubernetes);
    world.kill_node("desk-1");
    world.run();
    world.advance(300);
    world.reconcile_nodes();
    assert_eq!(renewed(&world, "desk-0"), "2023-11-14T22:18:20.000000Z");
    assert_eq!(renewed(&world, "desk-1"), first["spec"]["renewTime"]);
    world.delete(&lease("desk-0"));
    world.reconcile_nodes();
    assert!(world.store.get(&lease("desk-0")).is_some(), "one that is deleted is made again");
    world.reports.get_mut("desk-0").unwrap().leaving = true;
    world.reconcile_nodes();
    world.run();
    assert!(world.store.get(&lease("desk-0")).is_none());
}

#[test]
fn a_node_of_an_earlier_release_gets_the_beta_labels() {
    let mut world = World::with_nodes(2, 1);
    let arch = world.reports["desk-0"].arch.clone();
    world.edit(&Key::new(NODES, "", "desk-0"), |value| {
        let labels =
            json!({"kubernetes.io/hostname": "desk-0", "kubernetes.io/os": "linux", "kubernetes.io/arch": arch});
        value["metadata"]["annotations"]["gaggle.dev/reported-labels"] = labels.to_string().into();
        value["metadata"]["labels"] = labels;
    });
    world.reconcile_nodes();
    let labels = &node(&world, "desk-0")["metadata"]["labels"];
    assert_eq!(labels["beta.kubernetes.io/os"], "linux");
    assert_eq!(labels["beta.kubernetes.io/arch"], arch);
}

#[test]
fn what_users_set_on_a_node_stays() {
    let mut world = World::with_nodes(2, 1);
    let key = Key::new(NODES, "", "desk-0");
    world.reports.get_mut("desk-0").unwrap().labels.insert("room".into(), "b12".into());
    world.reconcile_nodes();
    world.edit(&key, |value| {
        value["metadata"]["labels"]["disk"] = json!("ssd");
        value["metadata"]["labels"]["kubernetes.io/arch"] = json!("mine");
        value["spec"]["taints"] = json!([{"key": "gpu", "effect": "NoSchedule"}]);
        value["spec"]["unschedulable"] = json!(true);
    });
    world.reports.get_mut("desk-0").unwrap().labels.clear();
    world.reconcile_nodes();
    let desk = node(&world, "desk-0");
    let labels = &desk["metadata"]["labels"];
    assert_eq!((&labels["disk"], &labels["kubernetes.io/arch"]), (&json!("ssd"), &json!("mine")));
    assert!(labels.get("room").is_none(), "a label that the desktop no longer reports goes");
    let names: Vec<String> = taints(&desk).into_iter().map(|(key, _)| key).collect();
    assert_eq!(names, ["gpu", "node.kubernetes.io/unschedulable"]);
}

#[test]
fn what_people_say_a_desktop_has_can_be_asked_for() {
    let mut world = World::with_nodes(15, 2);
    let desk = Key::new(NODES, "", "desk-1");
    let wanted = json!({"name": "main", "resources": {"limits": {"example.com/dongle": "2"}}});
    let pods: Vec<Key> = (0..2)
        .map(|number| {
            let spec = json!({"containers": [wanted]});
            world.create::<Pod>("default", &format!("pod-{number}"), json!({"metadata": {}, "spec": spec}))
        })
        .collect();
    world.run();
    world.edit(&desk, |value| value["status"]["capacity"]["example.com/dongle"] = json!("3"));
    world.run();
    let place = |key: &Key| world.value(key)["spec"]["nodeName"].clone();
    assert_eq!(
        (place(&pods[0]), place(&pods[1])),
        (json!("desk-1"), json!(null)),
        "there is one for one of them"
    );
    world.edit(&desk, |value| {
        drop(value["status"]["capacity"].as_object_mut().unwrap().remove("example.com/dongle"))
    });
    world.run();
    assert!(node(&world, "desk-1")["status"]["allocatable"].get("example.com/dongle").is_none());
}

#[test]
fn a_dead_desktop_is_tainted_and_heals() {
    let mut world = World::with_nodes(3, 2);
    world.kill_node("desk-0");
    world.run();
    let desk = node(&world, "desk-0");
    assert_eq!(ready(&desk), "Unknown");
    assert_eq!(taints(&desk).len(), 2);
    assert!(taints(&desk).iter().all(|(key, _)| key == object::UNREACHABLE));
    world.revive_node("desk-0");
    world.run();
    let desk = node(&world, "desk-0");
    assert_eq!((ready(&desk), taints(&desk).len()), ("True", 0));
    assert_eq!(world.said("NodeNotReady").len(), 1);
    assert_eq!(world.said("NodeReady").len(), 1);
}

#[test]
fn a_bare_pod_of_a_dead_desktop_fails_after_five_minutes_and_says_why() {
    let mut world = World::with_nodes(4, 1);
    let key = pod(&mut world, "bare", json!({}));
    world.run();
    let running = json!([{"name": "main", "ready": true, "state": {"running": {"startedAt": world.now}}}]);
    world.edit(&key, |pod| pod["status"]["containerStatuses"] = running);
    world.kill_node("desk-0");
    world.run();
    assert_eq!(world.value(&key)["status"]["phase"], "Running", "its desktop may have been held up");
    world.reports.get_mut("desk-0").unwrap().since = Duration::from_secs(300);
    world.reconcile_nodes();
    let status = &world.value(&key)["status"];
    assert_eq!((&status["phase"], &status["reason"]), (&json!("Failed"), &json!("NodeLost")));
    // Tools wait for the end of a container, and not only of its pod.
    let container = &status["containerStatuses"][0];
    let ended = &container["state"]["terminated"];
    assert_eq!((&ended["exitCode"], &ended["reason"]), (&json!(137), &json!("ContainerStatusUnknown")));
    assert_eq!((&container["ready"], container["state"].get("running")), (&json!(false), None));
    assert_eq!(world.said("NodeLost").len(), 1);
}

#[test]
fn pods_that_stay_on_a_dead_node_are_not_ready() {
    let mut world = World::with_nodes(4, 1);
    let tolerations = json!([{"operator": "Exists"}]);
    let held = json!([{"operator": "Exists", "tolerationSeconds": 0}]);
    let keys = [
        pod(&mut world, "bare", json!({})),
        pod(&mut world, "tolerant", json!({"tolerations": tolerations})),
        pod(&mut world, "single", json!({"tolerations": held})),
    ];
    world.edit(&keys[2], |pod| pod["metadata"]["annotations"] = json!({identity::AT_MOST_ONCE: "true"}));
    world.run();
    let ready =
        |world: &World| keys.each_ref().map(|key| pods::is_ready(&Loaded::get(&world.store, key).unwrap()));
    world.kill_node("desk-0");
    for (silent_ms, is_ready) in [(500, true), (1000, false)] {
        world.reports.get_mut("desk-0").unwrap().since = Duration::from_millis(silent_ms);
        world.reconcile_nodes();
        assert_eq!(ready(&world), [is_ready; 3], "after {silent_ms} ms");
    }
    assert!(keys.iter().all(|key| world.value(key)["status"]["phase"] == "Running"));
    let revision = world.store.revision();
    world.reconcile_nodes();
    assert_eq!(world.store.revision(), revision, "they are marked once");
}

#[test]
fn a_desktop_without_an_engine_holds_no_deleted_pod_for_ever_but_an_identity() {
    let mut world = World::with_nodes(17, 1);
    let plain = pod(&mut world, "plain", json!({}));
    let single = pod(&mut world, "single", json!({}));
    world.edit(&single, |pod| {
        pod["metadata"]["annotations"] = json!({identity::AT_MOST_ONCE: "true"});
    });
    world.run();
    world.kill_engine("desk-0");
    for key in [&plain, &single] {
        world.delete(key);
    }
    world.run();
    world.advance(200);
    world.run();
    assert!(world.store.get(&plain).is_some(), "an engine that is restarted ends it");
    world.advance(100);
    world.run();
    assert!(world.store.get(&plain).is_none());
    assert!(world.store.get(&single).is_some(), "it may still run");
}

#[test]
fn a_stated_toleration_is_honoured() {
    let tolerate = |seconds: Value| {
        json!({"tolerations": [{
            "key": object::UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds
        }]})
    };
    let mut world = World::with_nodes(5, 1);
    let short = pod(&mut world, "short", tolerate(json!(60)));
    let ever = pod(&mut world, "ever", tolerate(json!(null)));
    world.run();
    world.kill_node("desk-0");
    world.run();
    assert_eq!(world.value(&short)["status"]["phase"], "Running");
    world.reports.get_mut("desk-0").unwrap().since = Duration::from_secs(61);
    world.reconcile_nodes();
    assert_eq!(world.value(&short)["status"]["phase"], "Failed");
    assert_eq!(world.value(&ever)["status"]["phase"], "Running");
}

#[test]
fn a_pod_bound_to_a_desktop_as_it_died_is_found() {
    let mut world = World::with_nodes(6, 1);
    world.kill_node("desk-0");
    world.run();
    let key = pod(&mut world, "late", json!({"nodeName": "desk-0"}));
    world.reports.get_mut("desk-0").unwrap().since = Duration::from_secs(300);
    world.reconcile_nodes();
    assert_eq!(world.value(&key)["status"]["phase"], "Failed");
}

/// Taints a desktop as `kubectl taint node` does.
fn taint(world: &mut World, node: &str) {
    let taint = json!([{"key": "maintenance", "value": "yes", "effect": "NoExecute"}]);
    world.edit(&Key::new(NODES, "", node), |value| value["spec"]["taints"] = taint);
}

#[test]
fn a_desktop_that_people_taint_gives_its_pods_to_the_others() {
    let mut world = World::with_nodes(12, 2);
    let template =
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "main"}]}});
    let spec = json!({"replicas": 4, "selector": {"matchLabels": {"app": "web"}}, "template": template});
    world.create::<ReplicaSet>("default", "web", json!({"metadata": {}, "spec": spec}));
    let selector = json!({"kubernetes.io/hostname": "desk-0"});
    let bare = pod(&mut world, "bare", json!({"nodeSelector": selector}));
    world.run();
    world.advance(1);
    taint(&mut world, "desk-0");
    world.run();
    assert!(world.store.get(&bare).is_none(), "nobody makes it again");
    let places: Vec<_> = world.pods().iter().map(|(_, pod)| pods::node_of(pod).unwrap().to_owned()).collect();
    assert_eq!(places, ["desk-1"; 4]);
    let said = world.said("TaintManagerEviction");
    assert!(said.len() == 3 && said.contains(&"Marking for deletion Pod default/bare"), "{said:?}");
}

#[test]
fn a_pod_stays_on_a_tainted_desktop_for_as_long_as_it_tolerates_the_taint() {
    let tolerant = |seconds: Value| {
        json!({"nodeSelector": {"kubernetes.io/hostname": "desk-0"}, "tolerations": [
            {"key": "maintenance", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}]})
    };
    let mut world = World::with_nodes(13, 1);
    let (ever, brief) =
        (pod(&mut world, "ever", tolerant(json!(null))), pod(&mut world, "brief", tolerant(json!(60))));
    world.run();
    taint(&mut world, "desk-0");
    world.run();
    assert!(node(&world, "desk-0")["spec"]["taints"][0]["timeAdded"].is_string());
    world.advance(40);
    let late = pod(&mut world, "late", tolerant(json!(60)));
    world.run();
    for (wait, left) in [
        (19, [true, true, true]),
        (1, [true, false, true]),
        (39, [true, false, true]),
        (1, [true, false, false]),
    ] {
        world.advance(wait);
        world.run();
        assert_eq!(
            [&ever, &brief, &late].map(|key| world.store.get(key).is_some()),
            left,
            "after {wait} s more"
        );
    }
}

#[test]
fn a_pod_that_is_made_again_and_again_for_a_tainted_desktop_stays_a_while_each_time() {
    let brief = json!([{"operator": "Exists", "tolerationSeconds": 0, "effect": "NoExecute"}]);
    for tolerations in [json!([]), brief] {
        let mut world = World::with_nodes(15, 2);
        let containers = json!([{"name": "main"}]);
        let spec = json!({"nodeName": "desk-0", "tolerations": tolerations, "containers": containers});
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": spec});
        let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "web"}}, "template": template});
        world.create::<ReplicaSet>("default", "web", json!({"metadata": {}, "spec": spec}));
        world.run();
        world.advance(5);
        taint(&mut world, "desk-0");
        // One made in the second of the taint goes when that is over: it may have been there before.
        for (wait, evicted) in [(0, 1), (1, 2), (59, 2), (1, 3), (59, 3), (1, 4)] {
            world.advance(wait);
            world.run();
            assert_eq!(world.said("TaintManagerEviction").len(), evicted, "after {wait} s more");
        }
    }
}

#[test]
fn an_identity_is_not_made_again_because_its_silent_desktop_is_tainted() {
    let mut world = World::with_nodes(14, 2);
    world.config.acting_for = Duration::from_secs(100);
    let spec = json!({"replicas": 1, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": {
        "metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "main"}]}}});
    world.create::<StatefulSet>("default", "db", json!({"metadata": {}, "spec": spec}));
    world.run();
    let key = Key::of::<Pod>("default", "db-0");
    let uid = world.store.get(&key).unwrap().uid().to_owned();
    let desk = world.value(&key)["spec"]["nodeName"].as_str().unwrap().to_owned();
    world.advance(1);
    world.kill_node(&desk);
    taint(&mut world, &desk);
    for (silent, freed) in [(5, false), (12, true)] {
        world.reports.get_mut(&desk).unwrap().since = Duration::from_secs(silent);
        world.reconcile_nodes();
        world.run();
        assert_eq!(world.store.get(&key).unwrap().uid() != uid, freed, "silent for {silent} s");
    }
}

#[test]
fn a_desktop_that_left_is_taken_off_the_list() {
    let mut world = World::with_nodes(7, 2);
    let report = world.reports.get_mut("desk-0").unwrap();
    (report.alive, report.leaving) = (false, true);
    world.reconcile_nodes();
    assert!(world.store.get(&Key::new(NODES, "", "desk-0")).is_none());
    let report = world.reports.get_mut("desk-1").unwrap();
    (report.alive, report.since) = (false, Duration::from_secs(25 * 3600));
    world.reconcile_nodes();
    assert!(world.store.get(&Key::new(NODES, "", "desk-1")).is_none(), "after a day");
}

#[test]
fn a_desktop_that_leaves_stays_on_the_list_until_its_last_pod_has_ended() {
    let mut world = World::with_nodes(9, 1);
    let key = pod(&mut world, "last", json!({"nodeName": "desk-0"}));
    world.run();
    world.reports.get_mut("desk-0").unwrap().leaving = true;
    world.reconcile_nodes();
    assert!(world.store.get(&key).unwrap().is_terminating(), "its pods are asked to end");
    assert!(world.store.get(&Key::new(NODES, "", "desk-0")).is_some(), "a pod still runs");
    world.run();
    assert!(world.store.get(&key).is_none());
    world.reconcile_nodes();
    assert!(world.store.get(&Key::new(NODES, "", "desk-0")).is_none());
}

#[test]
fn a_name_belongs_to_whoever_has_it() {
    let mut world = World::with_nodes(8, 1);
    let mut twin = world.reports["desk-0"].clone();
    twin.peer = "another".into();
    twin.since = Duration::from_secs(1000);
    world.reports.insert("twin".into(), twin);
    world.reconcile_nodes();
    assert_eq!(node(&world, "desk-0")["metadata"]["annotations"][PEER], "peer-desk-0");
    assert_eq!(world.said("NodeNameTaken").len(), 1);
    world.kill_node("desk-0");
    world.reconcile_nodes();
    assert_eq!(node(&world, "desk-0")["metadata"]["annotations"][PEER], "another");
}

#[test]
fn a_hostile_name_makes_no_node() {
    let mut world = World::new(9);
    for name in ["", "../etc", "UPPER", "-x", "x-", &"a".repeat(300), "white space"] {
        world.join(name);
    }
    world.reconcile_nodes();
    assert_eq!(world.store.list(&NODES, None).count(), 0);
}

#[test]
fn pods_of_no_node_are_collected_after_a_while() {
    let mut world = World::with_nodes(10, 1);
    let key = pod(&mut world, "lost", json!({"nodeName": "nowhere"}));
    world.reconcile_nodes();
    assert!(world.value(&key)["status"].get("phase").is_none());
    world.advance(41);
    world.reconcile_nodes();
    assert_eq!(world.value(&key)["status"]["reason"], "NodeLost");
}

#[test]
fn a_desktop_that_membership_never_heard_of_is_dead() {
    let mut world = World::with_nodes(11, 2);
    let key = pod(&mut world, "bare", json!({"nodeSelector": {"kubernetes.io/hostname": "desk-0"}}));
    world.run();
    world.reports.remove("desk-0");
    world.reconcile_nodes();
    assert_eq!(ready(&node(&world, "desk-0")), "Unknown");
    world.advance(301);
    world.reconcile_nodes();
    assert_eq!(world.value(&key)["status"]["phase"], "Failed");
}

#[test]
fn an_unreported_node_gets_its_whole_grace_period() {
    let mut world = World::with_nodes(11, 1);
    let toleration = json!({"key": object::UNREACHABLE, "operator": "Exists", "tolerationSeconds": 0});
    let key = pod(&mut world, "bare", json!({"tolerations": [toleration]}));
    world.run();
    world.reports.remove("desk-0");
    world.reconcile_nodes();
    // The timestamps of two moments that are a millisecond apart may differ by a second.
    world.advance(1);
    world.reconcile_nodes();
    assert_ne!(world.value(&key)["status"]["phase"], "Failed");
    world.advance(1);
    world.reconcile_nodes();
    assert_eq!(world.value(&key)["status"]["phase"], "Failed");
}

#[test]
fn finished_pods_are_not_decoded_for_a_live_or_a_dead_node() {
    let mut world = World::with_nodes(2, 2);
    for index in 0..100 {
        let key =
            pod(&mut world, &format!("done-{index}"), json!({"nodeName": format!("desk-{}", index % 2)}));
        world.edit(&key, |pod| pod["status"]["phase"] = json!("Succeeded"));
    }
    world.kill_node("desk-1");
    world.run();
    let reports: Vec<NodeReport> = world.reports.values().cloned().collect();
    assert_eq!(world.pods().len(), 100);
    world.store.drop_caches();
    reconcile_nodes(&world.store, &reports, &world.now, &world.config);
    assert!(world.store.cached_objects() < 10, "{} objects were read", world.store.cached_objects());
}
