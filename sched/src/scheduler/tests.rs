use super::filter::{PodClaims, Topology};
use super::locality::Applicant;
use super::*;
use crate::controller::harness::{Dice, World};
use crate::state::{Key, Object};
use k8s_openapi::api::core::v1::Node;
use proptest::prelude::*;

pub(super) fn fencing() -> Lead {
    Lead { group: "flock".into(), epoch: 3, term: 7 }
}

pub(super) fn node(world: &mut World, name: &str, cpu: &str, edit: impl FnOnce(&mut Value)) -> Key {
    let mut value = json!({
        "metadata": {"labels": {"kubernetes.io/hostname": name}},
        "spec": {},
        "status": {
            "allocatable": {"cpu": cpu, "memory": "8Gi", "pods": "10"},
            "conditions": [{"type": "Ready", "status": "True"}]
        }
    });
    edit(&mut value);
    world.create::<Node>("", name, value)
}

fn add_nodes(world: &mut World, names: &[&str], cpu: &str) {
    for name in names {
        node(world, name, cpu, |_| ());
    }
}

pub(super) fn pod(world: &mut World, name: &str, mut spec: Value) -> Key {
    if spec.get("containers").is_none() {
        spec["containers"] = json!([{"name": "main", "image": "busybox"}]);
    }
    world.create::<Pod>("default", name, json!({"metadata": {"labels": {"app": "web"}}, "spec": spec}))
}

pub(super) fn asking(cpu: &str) -> Value {
    json!({"containers": [{"name": "main", "image": "web", "resources": {"requests": {"cpu": cpu}}}]})
}

pub(super) fn run(world: &mut World, images: &[(&str, &str)]) -> Plan {
    let mut there: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (node, image) in images {
        there.entry((*node).to_owned()).or_default().insert((*image).to_owned());
    }
    let plan = schedule(&world.store, &there, &fencing(), &world.now, &mut Round::default());
    assert!(!plan.events.iter().any(|note| note.reason == Note::INTERNAL_ERROR), "{:?}", plan.events);
    plan.writes.iter().for_each(|txn| world.txn(txn.clone()));
    plan
}

pub(super) fn place_of(world: &World, key: &Key) -> Option<String> {
    Some(world.value(key)["spec"]["nodeName"].as_str()?.to_owned())
}

pub(super) fn why(world: &World, key: &Key) -> String {
    let conditions = world.value(key)["status"]["conditions"].as_array().unwrap();
    let scheduled = conditions.iter().find(|one| one["type"] == SCHEDULED).unwrap();
    assert_eq!((&scheduled["status"], &scheduled["reason"]), (&json!("False"), &json!("Unschedulable")));
    scheduled["message"].as_str().unwrap().to_owned()
}

#[test]
fn a_binding_names_its_node_and_its_leader() {
    let mut world = World::new(1);
    node(&mut world, "a", "4", |_| ());
    let key = pod(&mut world, "one", json!({}));
    let plan = run(&mut world, &[]);
    assert_eq!(place_of(&world, &key).as_deref(), Some("a"));
    let annotations = &world.value(&key)["metadata"]["annotations"];
    assert_eq!((&annotations[GROUP], &annotations[ATTEMPT]), (&json!("flock"), &json!("3.7")));
    assert_eq!(plan.events[0].message, "Successfully assigned default/one to a");
    assert_eq!(run(&mut world, &[]), Plan::default(), "nothing is left to do");
}

#[test]
fn a_pod_that_requires_a_directory_waits_for_a_node_that_has_found_it() {
    use crate::required_paths::{ABSENT, REQUIRE, UNCHECKED, publish};
    let mut world = World::new(1);
    add_nodes(&mut world, &["a", "b"], "4");
    let key = pod(&mut world, "one", json!({"volumes": [{"name": "v", "hostPath": {"path": "/cvmfs"}}]}));
    world.edit(&key, |pod| pod["metadata"]["annotations"] = json!({REQUIRE: "true"}));
    for (name, has_it) in [("a", false), ("b", true)] {
        run(&mut world, &[]);
        assert!(why(&world, &key).contains(&format!("{UNCHECKED} /cvmfs")));
        assert_eq!(why(&world, &key).contains(ABSENT), name == "b");
        let findings = [("/cvmfs".to_owned(), has_it)].into();
        world.txn(publish(&world.store, name, &findings).unwrap().into());
        assert_eq!(publish(&world.store, name, &findings), None);
    }
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &key).as_deref(), Some("b"));
}

#[test]
fn a_pod_of_another_scheduler_waits_for_it_and_is_marked_when_it_is_bound() {
    let mut world = World::new(1);
    node(&mut world, "a", "4", |_| ());
    let key = pod(&mut world, "one", json!({"schedulerName": "mine"}));
    assert_eq!(run(&mut world, &[]), Plan::default(), "it is not the flock's to place");
    let object = world.store.get(&key).unwrap().clone();
    let typed = object.typed::<Pod>().unwrap();
    let now = world.now.clone();
    let edit = |value: &mut Value| assign(value, &typed, "a", &now);
    world.txn(crate::controller::loaded::edit_object(&key, &object, edit).into());
    run(&mut world, &[]);
    let bound = world.value(&key);
    assert_eq!(bound["metadata"]["annotations"][ATTEMPT], "3.7");
    assert_eq!(bound["status"]["conditions"][0]["status"], "True");
    assert_eq!(run(&mut world, &[]), Plan::default());
}

#[test]
fn every_rejection_is_explained_in_the_known_words() {
    let taint = json!([{"key": "gpu", "value": "yes", "effect": "NoSchedule"}]);
    let wide = json!({"containers": [{
        "name": "main", "image": "web",
        "ports": [{"containerPort": 80, "hostPort": 80}]
    }]});
    type Edit = fn(&mut Value, &Value);
    let writes = json!({"containers": [{"name": "main", "image": "web", "resources": {
        "requests": {"ephemeral-storage": "2Gi"}}}]});
    let cases: [(Edit, Value, &str); 8] = [
        (|node, _| node["spec"]["unschedulable"] = json!(true), json!({}), "1 node(s) were unschedulable"),
        (
            |node, taint| node["spec"]["taints"] = taint.clone(),
            json!({}),
            "1 node(s) had untolerated taint {gpu: yes}",
        ),
        (|_, _| (), asking("64"), "1 Insufficient cpu"),
        (|node, _| node["status"]["allocatable"]["pods"] = json!("0"), json!({}), "1 Too many pods"),
        (
            |_, _| (),
            json!({"nodeSelector": {"disk": "ssd"}}),
            "1 node(s) didn't match Pod's node affinity/selector",
        ),
        (
            |node, _| node["status"]["conditions"][0]["status"] = json!("Unknown"),
            json!({}),
            "1 node(s) were not ready",
        ),
        (|_, _| (), wide.clone(), "1 node(s) didn't have free ports for the requested pod ports"),
        (
            |node, _| node["status"]["allocatable"]["ephemeral-storage"] = json!("1Gi"),
            writes,
            "1 Insufficient ephemeral-storage",
        ),
    ];
    for (number, (edit, spec, reason)) in cases.into_iter().enumerate() {
        let mut world = World::new(2);
        node(&mut world, "a", "4", |value| edit(value, &taint));
        if number == 6 {
            pod(&mut world, "first", wide.clone());
            run(&mut world, &[]);
        }
        let key = pod(&mut world, "one", spec);
        let plan = run(&mut world, &[]);
        let message = why(&world, &key);
        assert!(
            message.starts_with(&format!("0/1 nodes are available: {reason}. preemption: 0/1")),
            "{message}"
        );
        assert_eq!(plan.events.last().unwrap().reason, "FailedScheduling");
        assert!(run(&mut world, &[]).writes.is_empty(), "said once");
    }
}

#[test]
fn a_desktop_that_does_not_say_how_large_its_disk_is_takes_who_asks_for_some() {
    let mut world = World::new(2);
    node(&mut world, "a", "4", |_| ());
    let limits =
        json!({"name": "main", "image": "web", "resources": {"limits": {"ephemeral-storage": "20Gi"}}});
    let key = pod(&mut world, "one", json!({"containers": [limits]}));
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &key).as_deref(), Some("a"));
}

#[test]
fn reasons_are_counted() {
    let mut world = World::new(3);
    node(&mut world, "a", "1", |_| ());
    node(&mut world, "b", "1", |_| ());
    let taint = json!([{"key": "k", "value": "v", "effect": "NoExecute"}]);
    node(&mut world, "c", "8", |value| value["spec"]["taints"] = taint);
    let key = pod(&mut world, "big", asking("2"));
    run(&mut world, &[]);
    assert_eq!(
        why(&world, &key),
        "0/3 nodes are available: 1 node(s) had untolerated taint {k: v}, 2 Insufficient cpu. preemption: 0/3 \
         nodes are available: 3 Preemption is not helpful for scheduling."
    );
    let empty = &mut World::new(3);
    let key = pod(empty, "alone", json!({}));
    run(empty, &[]);
    assert_eq!(why(empty, &key), "no nodes available to schedule pods");
}

#[test]
fn the_important_come_first_and_gates_are_waited_for() {
    let mut world = World::new(4);
    node(&mut world, "a", "1", |_| ());
    let low = pod(&mut world, "a-low", asking("1"));
    let mut spec = asking("1");
    spec["priority"] = json!(10);
    let high = pod(&mut world, "z-high", spec.clone());
    spec["schedulingGates"] = json!([{"name": "quota"}]);
    spec["priority"] = json!(100);
    let gated = pod(&mut world, "gated", spec);
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &high).as_deref(), Some("a"));
    assert_eq!((place_of(&world, &low), place_of(&world, &gated)), (None, None));
    assert_eq!(world.value(&gated)["status"]["conditions"][0]["reason"], "SchedulingGated");
}

#[test]
fn what_is_there_already_and_what_is_preferred_for_decide() {
    let mut world = World::new(5);
    add_nodes(&mut world, &["a", "b", "c"], "8");
    let near = pod(&mut world, "near", json!({}));
    run(&mut world, &[("b", "busybox:latest")]);
    assert_eq!(place_of(&world, &near).as_deref(), Some("b"), "the image is there");
    let preference = json!({"affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{
        "weight": 50,
        "preference": {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["c"]}]}
    }]}}});
    let preferred = pod(&mut world, "wished", preference);
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &preferred).as_deref(), Some("c"));
}

#[test]
fn pods_of_one_owner_spread() {
    let mut world = World::new(6);
    add_nodes(&mut world, &["a", "b", "c"], "8");
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true}]);
    let keys: Vec<Key> = (0..6)
        .map(|number| {
            let spec = json!({"containers": [{"name": "main", "image": "web"}]});
            let value = json!({"metadata": {"ownerReferences": owner}, "spec": spec});
            world.create::<Pod>("default", &format!("web-{number}"), value)
        })
        .collect();
    run(&mut world, &[("a", "web:latest")]);
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for key in &keys {
        *counts.entry(place_of(&world, key).unwrap()).or_default() += 1;
    }
    assert!(counts.values().all(|count| *count == 2), "{counts:?}");
}

#[test]
fn anti_affinity_and_spread_hold_within_one_call() {
    let labels = json!({"matchLabels": {"app": "web"}});
    let apart = json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "kubernetes.io/hostname", "labelSelector": labels}
    ]}}});
    let mut world = World::new(7);
    add_nodes(&mut world, &["a", "b"], "8");
    let keys: Vec<Key> = (0..3).map(|number| pod(&mut world, &format!("p{number}"), apart.clone())).collect();
    run(&mut world, &[]);
    let placed: BTreeSet<String> = keys.iter().filter_map(|key| place_of(&world, key)).collect();
    assert_eq!(placed.len(), 2);
    assert!(why(&world, &keys[2]).contains("2 node(s) didn't match pod anti-affinity rules"));
    let plain = pod(&mut world, "plain", json!({}));
    run(&mut world, &[]);
    assert!(why(&world, &plain).contains("2 node(s) didn't satisfy existing pods anti-affinity rules"));

    let even = json!({"topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": labels
    }]});
    let mut world = World::new(8);
    node(&mut world, "a", "8", |_| ());
    node(&mut world, "b", "8", |value| value["status"]["allocatable"]["pods"] = json!("1"));
    let keys: Vec<Key> = (0..4).map(|number| pod(&mut world, &format!("p{number}"), even.clone())).collect();
    run(&mut world, &[]);
    let placed = keys.iter().filter(|key| place_of(&world, key).is_some()).count();
    assert_eq!(placed, 3, "two on a, one on b, and then a would be two ahead");
}

/// A wish about pods of this app on the same desktop.
fn preference(kind: &str, app: &str) -> Value {
    let term =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": app}}});
    json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]}}})
}

#[test]
fn pods_go_where_they_and_their_neighbours_like_it() {
    let (near, away) = ("podAffinity", "podAntiAffinity");
    for (number, (placed, preferred, beside)) in [
        (json!({}), preference(near, "cache"), true),
        (json!({}), preference(away, "cache"), false),
        (preference(near, "web"), json!({}), true),
        (preference(away, "web"), json!({}), false),
    ]
    .into_iter()
    .enumerate()
    {
        let mut world = World::new(10);
        add_nodes(&mut world, &["a", "b", "c"], "8");
        let mut spec = placed;
        spec["nodeName"] = json!("b");
        spec["containers"] = json!([{"name": "main"}]);
        world.create::<Pod>(
            "default",
            "cache",
            json!({"metadata": {"labels": {"app": "cache"}}, "spec": spec}),
        );
        let key = pod(&mut world, "web", preferred);
        // The image draws it to the other side.
        run(&mut world, &[(if beside { "a" } else { "b" }, "busybox:latest")]);
        assert_eq!(place_of(&world, &key).as_deref() == Some("b"), beside, "case {number}");
    }
}

#[test]
fn preferences_take_no_time_where_there_is_no_choice_and_no_more_for_many_replicas_than_for_one() {
    let mut world = World::new(13);
    for name in ["a", "b"] {
        node(&mut world, name, "8", |_| ());
        for number in 0..5 {
            let mut spec = preference("podAntiAffinity", "web");
            spec["nodeName"] = json!(name);
            pod(&mut world, &format!("{name}-{number}"), spec);
        }
    }
    let comparisons = |spec: Value, finds_a_node: bool| {
        let value = json!({"metadata": {"name": "new", "labels": {"app": "web"}}, "spec": spec});
        let new: Pod = serde_json::from_value(value).unwrap();
        let demand = Demand::new(Key::of::<Pod>("default", "new"), Arc::new(new));
        let mut cluster = Cluster::new(&world.store, &BTreeMap::new());
        let mut placer = Placer {
            store: &world.store,
            cluster: &mut cluster,
            host_paths: &mut HostPaths::new(&world.store),
            locality: &mut Locality::default(),
            next_sample: &mut 0,
            now: &world.now,
        };
        let share = shares::Share::of(
            &world.store,
            &demand.key,
            &Arc::new(Object::new(world.store.revision(), json!({}))),
            &demand.pod,
        );
        let applicant = Applicant { demand: &demand, share: &share, inputs: &Inputs::default() };
        assert_eq!(placer.choose(&applicant, &PodClaims::default()).is_ok(), finds_a_node);
        cluster.comparisons()
    };
    let with = |mut spec: Value, field: &str, value: Value| {
        spec["containers"] = json!([{"name": "main"}]);
        spec[field] = value;
        spec
    };
    let preference = || preference("podAntiAffinity", "web");
    let on = |name: &str| json!({"kubernetes.io/hostname": name});
    // The pod is held against each of the two machines anyhow.
    assert_eq!(comparisons(with(preference(), "nodeSelector", on("c")), false), 2);
    assert_eq!(comparisons(with(preference(), "nodeSelector", on("a")), true), 2);
    // Its wish and theirs, on each node.
    assert_eq!(comparisons(with(preference(), "nodeSelector", json!({})), true), 2 + 4);
}

#[test]
fn replicas_that_preference_to_be_together_are() {
    let mut world = World::new(11);
    add_nodes(&mut world, &["a", "b", "c"], "8");
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": true}]);
    let mut spec = preference("podAffinity", "web");
    spec["containers"] = json!([{"name": "main"}]);
    let value = json!({"metadata": {"labels": {"app": "web"}, "ownerReferences": owner}, "spec": spec});
    let keys: Vec<Key> = (0..4)
        .map(|number| world.create::<Pod>("default", &format!("web-{number}"), value.clone()))
        .collect();
    run(&mut world, &[]);
    assert_eq!(keys.iter().map(|key| place_of(&world, key)).collect::<BTreeSet<_>>().len(), 1);
}

#[test]
fn pods_are_spread_as_they_preference_as_far_as_there_is_room() {
    let mut world = World::new(12);
    for (name, zone) in [("a", "north"), ("b", "south"), ("c", "south")] {
        node(&mut world, name, "8", |value| value["metadata"]["labels"]["zone"] = json!(zone));
    }
    let preference = json!({"topologySpreadConstraints": [{
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": {"app": "web"}}
    }]});
    let keys: Vec<Key> =
        (0..6).map(|number| pod(&mut world, &format!("p{number}"), preference.clone())).collect();
    run(&mut world, &[]);
    let in_north =
        |world: &World| keys.iter().filter(|key| place_of(world, key).as_deref() == Some("a")).count();
    assert_eq!(in_north(&world), 3, "half of them, though there is one desktop of three");
    world.edit(&Key::of::<Node>("", "a"), |value| value["spec"]["unschedulable"] = json!(true));
    let more: Vec<Key> =
        (6..9).map(|number| pod(&mut world, &format!("p{number}"), preference.clone())).collect();
    run(&mut world, &[]);
    assert!(more.iter().all(|key| place_of(&world, key).is_some()), "it is a wish and no rule");
}

#[test]
fn pod_affinity_lets_the_first_of_a_group_in() {
    let together = json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "web"}}}
    ]}}});
    let mut world = World::new(9);
    add_nodes(&mut world, &["a", "b"], "8");
    let keys: Vec<Key> =
        (0..4).map(|number| pod(&mut world, &format!("p{number}"), together.clone())).collect();
    run(&mut world, &[]);
    let placed: BTreeSet<Option<String>> = keys.iter().map(|key| place_of(&world, key)).collect();
    assert_eq!(placed.len(), 1);
    assert!(!placed.contains(&None));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(120))]

    /// In random clusters: no node is given more than it offers, none a pod that it must not have, and no pod
    /// waits while a node could take it.
    #[test]
    fn nothing_is_overcommitted_and_nothing_waits_in_vain(seed: u64, nodes in 1..6_usize, pods in 1..40_usize) {
        let mut world = World::new(seed);
        let mut dice = Dice(seed);
        for number in 0..nodes {
            let (zone, tainted, ready) = (dice.roll(2), dice.roll(4) == 0, dice.roll(6) != 0);
            let cpu = (1 + dice.roll(8)).to_string();
            let count = (1 + dice.roll(9)).to_string();
            node(&mut world, &format!("n{number}"), &cpu, |value| {
                value["metadata"]["labels"]["zone"] = json!(zone.to_string());
                value["status"]["allocatable"]["pods"] = json!(count);
                if tainted {
                    value["spec"]["taints"] = json!([{"key": "k", "effect": "NoSchedule"}]);
                }
                if !ready {
                    value["status"]["conditions"][0]["status"] = json!("Unknown");
                }
            });
        }
        for number in 0..pods {
            let mut spec = json!({"containers": [{
                "name": "main", "image": "web",
                "resources": {"requests": {
                    "cpu": format!("{}m", 100 * dice.roll(30)), "memory": format!("{}Mi", 256 * dice.roll(12))
                }},
            }]});
            if dice.roll(3) == 0 {
                spec["nodeSelector"] = json!({"zone": dice.roll(3).to_string()});
            }
            if dice.roll(3) == 0 {
                spec["tolerations"] = json!([{"key": "k", "operator": "Exists"}]);
            }
            if dice.roll(5) == 0 {
                spec["containers"][0]["ports"] = json!([{"containerPort": 80, "hostPort": 8080}]);
            }
            pod(&mut world, &format!("p{number}"), spec);
            if dice.roll(4) == 0 {
                run(&mut world, &[]);
            }
        }
        run(&mut world, &[]);
        let cluster = Cluster::new(&world.store, &BTreeMap::new());
        for machine in &cluster.machines {
            for (name, used) in &machine.used {
                prop_assert!(*used <= machine.offers.get(name).copied().unwrap_or(0), "{} of {}", name, machine.name);
            }
            let ports: usize = machine.pods.iter().map(|pod| pod.ports.len()).sum();
            prop_assert_eq!(ports, machine.ports.len(), "a port was given twice");
            for placed in &machine.pods {
                prop_assert!(machine.ready);
                let spec = placed.spec().unwrap();
                let tolerant = spec.tolerations.is_some();
                prop_assert!(machine.taints.is_empty() || tolerant);
                let zone = spec.node_selector.as_ref().map(|selector| &selector["zone"]);
                prop_assert!(zone.is_none_or(|zone| *zone == machine.labels["zone"]));
            }
        }
        for (key, waiting) in world.pods().into_iter().filter(|(_, pod)| pods::node_of(pod).is_none()) {
            let demand = Demand::new(key.clone(), Arc::new(waiting));
            let topology = Topology::new(&demand, &cluster);
            for machine in &cluster.machines {
                let verdict = filter::check(&demand, machine).and_then(|()| topology.check(machine));
                prop_assert!(verdict.is_err_and(|rejection| !rejection.reasons.is_empty()));
            }
            let start = format!("0/{nodes} nodes are available: ");
            prop_assert!(why(&world, &key).starts_with(&start));
        }
    }
}

#[test]
fn a_locally_built_image_runs_only_on_its_architecture_unless_the_pod_insists() {
    let mut world = World::new(1);
    for (name, cpu, arch) in [("pc", "1", "x86_64"), ("pi", "8", "arm64")] {
        node(&mut world, name, cpu, |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!(arch));
    }
    let build =
        crate::images::Build { id: "1".into(), architecture: "amd64".into(), version: 1, required: true };
    world.txn(crate::images::publish(&world.store, "pc", &[("web:latest", &build)].into()).into());
    let mut pinned = asking("1");
    pinned["nodeSelector"] = json!({"kubernetes.io/arch": "arm64"});
    let [a, b, c] = [("a", asking("1")), ("b", asking("1")), ("c", pinned)]
        .map(|(name, spec)| pod(&mut world, name, spec));
    run(&mut world, &[]);
    assert_eq!((place_of(&world, &a).as_deref(), place_of(&world, &c).as_deref()), (Some("pc"), Some("pi")));
    assert!(why(&world, &b).contains("1 node(s) didn't match the architecture of image web:latest"));
}

#[test]
fn a_free_slot_is_filled_without_reading_the_queue() {
    let mut world = World::new(1);
    node(&mut world, "a", "1", |_| ());
    let queue: Vec<Key> = (0..1200).map(|n| pod(&mut world, &format!("p{n:04}"), asking("1"))).collect();
    let mut round = Round::default();
    let mut settle = |world: &mut World| loop {
        let plan = schedule(&world.store, &BTreeMap::new(), &fencing(), &world.now, &mut round);
        if plan.writes.is_empty() {
            break;
        }
        plan.writes.into_iter().for_each(|txn| world.txn(txn));
    };
    settle(&mut world);
    assert!(queue[1..].iter().all(|key| why(&world, key).contains("Insufficient cpu")));
    world.store.drop_caches();
    world.edit(&queue[0], |pod| pod["status"]["phase"] = json!("Succeeded"));
    settle(&mut world);
    assert!(world.store.cached_objects() < 10, "{} objects were read", world.store.cached_objects());
    assert_eq!(place_of(&world, &queue[1]).as_deref(), Some("a"));
}
