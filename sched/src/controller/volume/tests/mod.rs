//! Claims and volumes with all controllers and the scheduler running.

mod binding;
mod merges;
mod released;
mod scheduling;
mod templates;

use crate::claims::{CLAIMS, PREFERRED_NODE, SHARED_VOLUMES_LABEL, VOLUMES};
use crate::controller::harness::World;
use crate::state::Key;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};

/// Three nodes, of which only `desk-1` can mount shared volumes.
fn world(seed: u64) -> World {
    let mut world = World::with_nodes(seed, 3);
    let node = Key::of::<Node>("", "desk-1");
    world.edit(&node, |node| node["metadata"]["labels"][SHARED_VOLUMES_LABEL] = json!("true"));
    world.run();
    world
}

fn with(mut base: Value, fields: Value) -> Value {
    base.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    base
}

fn claim_spec(fields: Value) -> Value {
    with(json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}}), fields)
}

fn claim(world: &mut World, name: &str, fields: Value) -> Key {
    world.create::<PersistentVolumeClaim>("default", name, json!({"spec": claim_spec(fields)}))
}

fn volume(world: &mut World, name: &str, size: &str, fields: Value) -> Key {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": size},
        "hostPath": {"path": format!("/mnt/{name}")}, "persistentVolumeReclaimPolicy": "Retain"});
    let volume = json!({"metadata": {"labels": {"disk": name}}, "spec": with(spec, fields)});
    world.create::<PersistentVolume>("", name, volume)
}

fn pod(world: &mut World, name: &str, claim: &str, fields: Value) -> Key {
    let spec = json!({"containers": [{"name": "main"}],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": claim}}]});
    world.create::<Pod>("default", name, json!({"spec": with(spec, fields)}))
}

fn on(node: &str) -> Value {
    json!({"nodeSelector": {"kubernetes.io/hostname": node}})
}

fn phase<'a>(world: &'a World, key: &Key) -> &'a str {
    world
        .store
        .get(key)
        .map_or("gone", |object| object.value()["status"]["phase"].as_str().unwrap_or_default())
}

fn volume_of(world: &World, claim: &Key) -> Key {
    Key::new(VOLUMES, "", world.value(claim)["spec"]["volumeName"].as_str().unwrap_or_default())
}

fn node_of<'a>(world: &'a World, pod: &Key) -> &'a str {
    world.value(pod)["spec"]["nodeName"].as_str().unwrap_or_default()
}

#[track_caller]
fn assert_event(world: &World, reason: &str, words: &str) {
    let said = world.said(reason);
    assert!(said.iter().any(|message| message.contains(words)), "no {words:?} in {said:?}");
}
