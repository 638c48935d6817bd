use super::*;
use crate::controller::harness::World;
use crate::controller::pods;
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use serde_json::json;

#[test]
fn pods_that_can_have_no_node_hold_up_none_and_come_to_rest_though_one_call_is_not_enough() {
    let mut world = World::with_nodes(2, 2);
    let lead = Lead { group: "g".into(), epoch: 1, term: 1 };
    let mut turn = Turn::new(&world.store, &lead, &Settings::default());
    turn.round = Round::with_limit(1);
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}});
    let apart = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    let pod = |world: &mut World, name: &str, app: &str| {
        let affinity = if app == "web" { apart.clone() } else { json!({}) };
        let spec = json!({"containers": [{"name": "m"}], "affinity": affinity});
        world.create::<Pod>("default", name, json!({"metadata": {"labels": {"app": app}}, "spec": spec}))
    };
    for number in 0..5 {
        pod(&mut world, &format!("web-{number}"), "web");
    }
    // The second time those without a node have been told so: nothing is written that would ask for another look.
    for name in ["x-one", "x-two"] {
        let last = pod(&mut world, name, "other");
        turn.take_changes(&world.store, Duration::ZERO);
        let mut calls = 0;
        while turn.placement_is_due(Duration::ZERO) {
            let planned = turn.place(&world.store, &BTreeMap::new(), &world.now, Duration::ZERO);
            for txn in planned.proposals.iter().flat_map(|proposal| &proposal.txns) {
                world.store.apply(txn).unwrap();
            }
            calls += 1;
            assert!(calls < 50, "it never comes to rest");
            assert!(calls > 1 || turn.placement_is_due(Duration::ZERO), "the rest is due at once");
        }
        assert!(world.value(&last)["spec"]["nodeName"].is_string(), "{name}");
    }
    let placed = world.pods().iter().filter(|(_, pod)| pods::node_of(pod).is_some()).count();
    assert_eq!(placed, 4);
}

#[test]
fn pods_wait_for_their_account_and_no_longer() {
    let mut world = World::new(2);
    world.run();
    let lead = Lead { group: "g".into(), epoch: 1, term: 1 };
    let mut turn = Turn::new(&world.store, &lead, &Settings::default());
    let template = json!({"metadata": {"labels": {"app": "a"}},
            "spec": {"serviceAccountName": "bot", "containers": [{"name": "m"}]}});
    let spec = json!({"replicas": 1, "selector": {"matchLabels": {"app": "a"}}, "template": template});
    world.create::<ReplicaSet>("default", "a", json!({"metadata": {}, "spec": spec}));
    let mut round = |world: &mut World| {
        turn.take_changes(&world.store, Duration::ZERO);
        for proposal in turn.reconcile(&world.store, &world.now.clone(), Duration::ZERO).proposals {
            for txn in &proposal.txns {
                world.store.apply(txn).unwrap();
            }
        }
        world.pods().len()
    };
    for _ in 0..4 {
        assert_eq!(round(&mut world), 0);
    }
    world.create::<ServiceAccount>("default", "bot", json!({"metadata": {}}));
    assert_eq!(round(&mut world), 1);
}

#[test]
fn one_quota_is_charged_by_one_plan_in_a_round() {
    let mut world = World::new(1);
    let quota = json!({"metadata": {}, "spec": {"hard": {"pods": "50"}}});
    let quota = world.create::<ResourceQuota>("default", "q", quota);
    world.run();
    let lead = Lead { group: "g".into(), epoch: 1, term: 1 };
    let mut turn = Turn::new(&world.store, &lead, &Settings::default());
    for name in ["a", "b", "c"] {
        let template =
            json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "m"}]}});
        let selector = json!({"matchLabels": {"app": name}});
        let spec = json!({"replicas": 2, "selector": selector, "template": template});
        world.create::<ReplicaSet>("default", name, json!({"metadata": {}, "spec": spec}));
    }
    for round in 1..=3 {
        turn.take_changes(&world.store, Duration::ZERO);
        let planned = turn.reconcile(&world.store, &world.now.clone(), Duration::ZERO);
        let charging = planned.proposals.iter().flat_map(|proposal| &proposal.txns);
        let charging = charging.filter(|txn| txn.writes.iter().any(|write| *write.key() == quota));
        assert_eq!(charging.count(), 1, "round {round}");
        for proposal in planned.proposals {
            for txn in &proposal.txns {
                world.store.apply(txn).unwrap();
            }
            turn.happened(&proposal.origin);
        }
    }
    assert_eq!(world.pods().len(), 6);
    assert_eq!(world.value(&quota)["status"]["used"]["pods"], "6");
}

/// Reports one object after any change, at most once a second.
struct Paced(Key);

impl Controller for Paced {
    fn name(&self) -> &'static str {
        "paced"
    }

    fn concerned(&self, store: &Store, _: &Change) -> Vec<Key> {
        self.all(store)
    }

    fn all(&self, _: &Store) -> Vec<Key> {
        vec![self.0.clone()]
    }

    fn reconcile(&self, _: &Store, key: &Key, _: &Time) -> Plan {
        Plan { events: vec![Note::normal(key, "paced", "Seen", "")], ..Plan::default() }
    }

    fn cooldown(&self, _: &Store, _: &Key, _: &Plan) -> Duration {
        Duration::from_secs(1)
    }
}

#[test]
fn changes_during_a_cooldown_cause_one_pass_at_its_end() {
    let mut world = World::new(1);
    let key = world.create::<ConfigMap>("default", "a", json!({"metadata": {}}));
    let mut turn =
        Turn::new(&world.store, &Lead { group: "g".into(), epoch: 1, term: 1 }, &Settings::default());
    turn.add_controllers(vec![Box::new(Paced(key))]);
    for (ms, changes, passes) in
        [(0, true, 1), (10, true, 0), (999, true, 0), (1_000, false, 1), (5_000, false, 0)]
    {
        if changes {
            world.create::<ConfigMap>("default", &format!("at-{ms}"), json!({"metadata": {}}));
        }
        let now = Duration::from_millis(ms);
        turn.take_changes(&world.store, now);
        let notes = turn.reconcile(&world.store, &world.now, now).notes;
        assert_eq!(notes.iter().filter(|note| note.source == "paced").count(), passes, "at {ms} ms");
    }
}

/// Tells of every ConfigMap, and panics at the step that a ConfigMap's name names.
struct Fragile;

impl Controller for Fragile {
    fn name(&self) -> &'static str {
        "fragile"
    }

    fn concerned(&self, _: &Store, change: &Change) -> Vec<Key> {
        assert!(change.key.name != "in-concerned", "cannot watch");
        vec![change.key.clone()]
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&resource_of::<ConfigMap>(), Some("default")).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, _: &Store, key: &Key, _: &Time) -> Plan {
        assert!(key.name != "in-reconcile", "cannot reconcile");
        Plan { events: vec![Note::normal(key, "fragile", "Seen", "")], ..Plan::default() }
    }
}

#[test]
fn a_panic_gives_an_event_on_its_object_and_stops_nothing_else_in_any_term() {
    let mut world = World::new(1);
    world.run();
    for name in ["a", "in-reconcile", "z"] {
        world.create::<ConfigMap>("default", name, json!({"metadata": {}}));
    }
    let round = |turn: &mut Turn, world: &World, now: Duration| {
        turn.take_changes(&world.store, now);
        let notes = turn.reconcile(&world.store, &world.now, now).notes.into_iter();
        let notes = notes.filter(|note| note.source == "fragile" && note.about.name != "kube-root-ca.crt");
        notes.map(|note| format!("{} {}", note.about.name, note.reason)).collect::<Vec<_>>()
    };
    let mut turns = [1, 2].map(|term| {
        let mut turn =
            Turn::new(&world.store, &Lead { group: "g".into(), epoch: 1, term }, &Settings::default());
        turn.add_controllers(vec![Box::new(Fragile)]);
        turn.start_over(&world.store, Duration::ZERO);
        assert_eq!(
            round(&mut turn, &world, Duration::ZERO),
            ["a Seen", "in-reconcile InternalError", "z Seen"]
        );
        assert_eq!(round(&mut turn, &world, Duration::from_secs(1)), [""; 0], "it is retried at once");
        assert_eq!(round(&mut turn, &world, Duration::from_secs(60)), ["in-reconcile InternalError"]);
        turn
    });
    for name in ["in-concerned", "later"] {
        world.create::<ConfigMap>("default", name, json!({"metadata": {}}));
    }
    assert_eq!(
        round(&mut turns[1], &world, Duration::from_secs(61)),
        ["in-concerned InternalError", "later Seen"]
    );
}
