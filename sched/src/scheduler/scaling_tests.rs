//! Preemption, large clusters, and nodes that are withheld or asleep.

use super::sleep::Sleep;
use super::tests::{asking, node, place_of, pod, run, why};
use crate::controller::harness::World;
use crate::controller::node::SLEEP_LABEL;
use crate::state::{Expect, Key, Write};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

fn ranked(world: &mut World, name: &str, cpu: &str, priority: i32) -> Key {
    let mut spec = asking(cpu);
    spec["priority"] = priority.into();
    pod(world, name, spec)
}

fn reasons(world: &mut World, reason: &str) -> Vec<String> {
    let events = run(world, &[]).events.into_iter();
    events.filter(|note| note.reason == reason).map(|note| note.about.name).collect()
}

fn remove(world: &mut World, key: Key) {
    world.txn(Write::delete(key, Expect::Any).into());
}

#[test]
fn preemption_stops_the_fewest_lowest_pods_and_holds_their_room() {
    let mut world = World::new(1);
    node(&mut world, "a", "4", |_| ());
    for (name, priority) in [("low1", 1), ("low2", 1), ("middle", 5), ("peer", 9)] {
        ranked(&mut world, name, "1", priority);
    }
    run(&mut world, &[]);
    let urgent = ranked(&mut world, "urgent", "2", 9);
    assert_eq!(reasons(&mut world, "Preempted"), ["low1", "low2"]);
    assert_eq!(world.value(&urgent)["status"]["nominatedNodeName"], "a");
    remove(&mut world, Key::of::<Pod>("default", "low1"));
    let replacement = ranked(&mut world, "low3", "1", 1);
    assert_eq!(reasons(&mut world, "Preempted"), [""; 0], "the victims suffice");
    assert_eq!(place_of(&world, &replacement), None, "the room is held");
    remove(&mut world, Key::of::<Pod>("default", "low2"));
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &urgent).as_deref(), Some("a"));
    assert_eq!(world.value(&urgent)["status"].get("nominatedNodeName"), None);
}

#[test]
fn preemption_is_left_alone_where_it_is_refused_or_useless() {
    let mut world = World::new(1);
    node(&mut world, "a", "2", |_| ());
    ranked(&mut world, "low", "1", 0);
    ranked(&mut world, "high", "1", 9);
    run(&mut world, &[]);
    ranked(&mut world, "large", "2", 5);
    let mut polite = asking("1");
    (polite["priority"], polite["preemptionPolicy"]) = (5.into(), "Never".into());
    pod(&mut world, "polite", polite);
    assert_eq!(reasons(&mut world, "Preempted"), [""; 0]);
    ranked(&mut world, "rude", "1", 5);
    assert_eq!(reasons(&mut world, "Preempted"), ["low"]);
}

#[test]
fn no_toleration_opens_a_node_that_its_owner_withholds() {
    let mut world = World::new(1);
    node(&mut world, "a", "2", |node| {
        node["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(json!({"type": "Sharing", "status": "False"}));
    });
    let key = pod(&mut world, "one", json!({"tolerations": [{"operator": "Exists"}]}));
    run(&mut world, &[]);
    assert!(why(&world, &key).contains("1 node(s) were not shared by their owners"));
}

#[test]
fn a_large_cluster_is_sampled_yet_fills_up_and_honours_preferences() {
    let mut world = World::new(1);
    for index in 0..150 {
        node(&mut world, &format!("n{index:03}"), "1", |node| {
            if index < 40 {
                node["spec"]["taints"] = json!([{"key": "busy", "effect": "PreferNoSchedule"}]);
            }
        });
    }
    let mut choosy = asking("1");
    let last = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["n149"]}]});
    choosy["affinity"] = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": last}]}});
    let choosy = pod(&mut world, "choosy", choosy);
    let plain = pod(&mut world, "plain", asking("1"));
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &choosy).as_deref(), Some("n149"));
    let sampled = place_of(&world, &plain).unwrap();
    assert!(("n040".."n072").contains(&sampled.as_str()), "{sampled}");

    let rest: Vec<_> = (0..149).map(|index| pod(&mut world, &format!("p{index:03}"), asking("1"))).collect();
    run(&mut world, &[]);
    assert!(rest[..148].iter().all(|key| place_of(&world, key).is_some()));
    assert!(why(&world, &rest[148]).starts_with("0/150 nodes are available: 150 Insufficient cpu"));
}

/// Nodes `n1`… with one CPU each, all of which ask to sleep.
fn sleepy(count: u8) -> World {
    let mut world = World::new(1);
    for index in 1..=count {
        node(&mut world, &format!("n{index}"), "1", |node| {
            node["metadata"]["labels"][SLEEP_LABEL] =
                format!("0200000000{index:02x}_10.0.0.{index}_24").into();
            node["status"]["addresses"] =
                json!([{"type": "InternalIP", "address": format!("10.0.0.{index}")}]);
        });
    }
    world
}

fn set_ready(world: &mut World, name: &str, status: &str, reason: &str) {
    let conditions: Value = json!([{"type": "Ready", "status": status, "reason": reason}]);
    world.edit(&Key::of::<Node>("", name), |node| node["status"]["conditions"] = conditions);
}

fn suspend_all(world: &mut World) -> usize {
    let mut count = 0;
    while let [name] = &reasons(world, "Suspending")[..] {
        assert_eq!(reasons(world, "Suspending"), [""; 0], "one at a time");
        set_ready(world, name, "False", "NodeShutdown");
        count += 1;
    }
    count
}

#[test]
fn nodes_sleep_only_while_quorum_survives_another_failure() {
    for (nodes, dead, sleep) in [(3, 0, 0), (4, 0, 1), (8, 0, 5), (6, 1, 1), (7, 3, 0)] {
        let mut world = sleepy(nodes);
        (1..=dead).for_each(|index| set_ready(&mut world, &format!("n{index}"), "Unknown", ""));
        assert_eq!(suspend_all(&mut world), sleep, "{nodes} nodes, {dead} dead");
    }
    let mut world = sleepy(6);
    suspend_all(&mut world);
    set_ready(&mut world, "n1", "False", "NodeShutdown");
    assert_eq!(reasons(&mut world, "Waking"), ["n4"]);
}

#[test]
fn the_last_node_of_a_network_stays_awake() {
    let mut world = sleepy(5);
    world.edit(&Key::of::<Node>("", "n5"), |node| {
        node["metadata"]["labels"][SLEEP_LABEL] = "020000000005_10.0.1.5_24".into();
    });
    assert_eq!(reasons(&mut world, "Suspending"), ["n4"]);
}

#[test]
fn pending_pods_wake_as_many_nodes_as_they_need_and_another_after_a_failure() {
    let mut world = sleepy(7);
    assert_eq!(suspend_all(&mut world), 4);
    for index in 0..9 {
        pod(&mut world, &format!("p{index}"), asking("500m"));
    }
    pod(&mut world, "huge", asking("64"));
    assert_eq!(reasons(&mut world, "Waking"), [""; 0], "first the nodes that are awake are filled");
    assert_eq!(reasons(&mut world, "Waking"), ["n4", "n5"]);
    world.advance(59);
    assert_eq!(reasons(&mut world, "Waking"), [""; 0]);
    world.advance(1);
    let events = run(&mut world, &[]).events;
    let told: Vec<_> = events.iter().map(|note| format!("{} {}", note.reason, note.about.name)).collect();
    assert_eq!(told, ["WakeFailed n4", "WakeFailed n5", "Waking n6", "Waking n7"]);
    let failed = world.store.get(&Key::of::<Node>("", "n4")).unwrap();
    assert_eq!(Sleep::of(failed), Some(Sleep::Unresponsive));
}
