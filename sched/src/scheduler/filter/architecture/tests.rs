use crate::controller::harness::World;
use crate::controller::pods::is_terminating;
use crate::images::{Build, PINS, publish, publish_unusable};
use crate::scheduler::tests::{asking, node, place_of, pod, run, why};
use crate::state::Key;
use serde_json::{Value, json};

const MISMATCH: &str = "didn't match the architecture of image web:latest";

/// The arm64 node is the larger, so pods prefer it.
fn mixed() -> World {
    let mut world = World::new(1);
    for (name, cpu, arch) in [("pc", "1", "amd64"), ("mac", "8", "arm64")] {
        node(&mut world, name, cpu, |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!(arch));
    }
    world
}

fn build_on(world: &mut World, node: &str, architecture: &str, required: bool) {
    let build = Build { id: node.into(), architecture: architecture.into(), version: 1, required };
    world.txn(publish(&world.store, node, &[("web:latest", &build)].into()).into());
}

fn report_unusable(world: &mut World, node: &str, images: &[&str]) {
    world.txn(publish_unusable(&world.store, node, images).unwrap().into());
    assert_eq!(publish_unusable(&world.store, node, images), None);
}

fn job_pod(world: &mut World, name: &str, spec: Value) -> Key {
    let key = pod(world, name, spec);
    let owner =
        json!({"apiVersion": "batch/v1", "kind": "Job", "name": "job", "uid": "job", "controller": true});
    world.edit(&key, |pod| {
        pod["metadata"]["ownerReferences"] = json!([owner]);
        pod["status"]["phase"] = json!("Pending");
    });
    key
}

fn is_evicted(world: &World, key: &Key) -> bool {
    is_terminating(&serde_json::from_value(world.value(key).clone()).unwrap())
}

#[test]
fn a_waiting_pod_starts_once_its_image_is_built_for_both_architectures() {
    let mut world = mixed();
    build_on(&mut world, "pc", "amd64", true);
    let key = pod(&mut world, "large", asking("2"));
    run(&mut world, &[]);
    assert!(why(&world, &key).contains(MISMATCH));
    build_on(&mut world, "mac", "arm64", true);
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &key).as_deref(), Some("mac"));
}

#[test]
fn an_architecture_is_tried_until_one_of_its_nodes_reports_the_image_unusable() {
    let mut world = mixed();
    build_on(&mut world, "pc", "amd64", false);
    let first = pod(&mut world, "first", asking("2"));
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &first).as_deref(), Some("mac"));

    node(&mut world, "pi", "8", |node| node["metadata"]["labels"]["kubernetes.io/arch"] = json!("arm64"));
    report_unusable(&mut world, "mac", &["web:latest"]);
    let [second, third] = ["second", "third"].map(|name| pod(&mut world, name, asking("1")));
    run(&mut world, &[]);
    assert_eq!(place_of(&world, &second).as_deref(), Some("pc"));
    assert!(why(&world, &third).contains(&format!("2 node(s) {MISMATCH}")));

    build_on(&mut world, "pi", "arm64", false);
    run(&mut world, &[]);
    assert!(place_of(&world, &third).is_some());
}

#[test]
fn only_a_pod_whose_replacement_goes_elsewhere_is_evicted() {
    let mut world = mixed();
    let mut insisting = asking("2");
    insisting["nodeSelector"] = json!({"kubernetes.io/arch": "arm64"});
    let mut by_name = asking("1");
    by_name["nodeName"] = json!("mac");
    let misplaced = job_pod(&mut world, "misplaced", asking("1100m"));
    let staying = [
        pod(&mut world, "bare", asking("1100m")),
        job_pod(&mut world, "insisting", insisting),
        job_pod(&mut world, "by-name", by_name),
        job_pod(&mut world, "running", asking("1100m")),
    ];
    run(&mut world, &[]);
    world.edit(&staying[3], |pod| pod["status"]["phase"] = json!("Running"));

    // The image exists for neither architecture.
    for node in ["mac", "pc"] {
        report_unusable(&mut world, node, &["web:latest"]);
    }
    assert!(run(&mut world, &[]).writes.is_empty());

    report_unusable(&mut world, "pc", &[]);
    assert_eq!(run(&mut world, &[]).events[0].reason, "ImageArchitecture");
    assert!(is_evicted(&world, &misplaced));
    for key in &staying {
        assert!(place_of(&world, key).as_deref() == Some("mac") && !is_evicted(&world, key), "{key:?}");
    }
    assert!(run(&mut world, &[]).writes.is_empty());
}

#[test]
fn a_pod_that_pins_builds_waits_for_their_architectures_and_holds_up_no_other() {
    let mut world = mixed();
    build_on(&mut world, "pc", "amd64", false);
    let [pinned, free] = ["a", "b"].map(|name| pod(&mut world, name, asking("2")));
    world.edit(&pinned, |pod| pod["metadata"]["annotations"] = json!({PINS: r#"{"web": {"amd64": "pc"}}"#}));
    run(&mut world, &[]);
    assert!(why(&world, &pinned).contains(MISMATCH));
    assert_eq!(place_of(&world, &free).as_deref(), Some("mac"));
}
