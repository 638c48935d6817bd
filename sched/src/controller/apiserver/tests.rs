use super::*;
use crate::controller::harness::World;
use k8s_openapi::api::core::v1::ResourceQuota;
use serde_json::{Value, json};

fn kept<T: k8s_openapi::Resource>() -> Key {
    Key::of::<T>(NAMESPACE, KUBERNETES)
}

/// What is listed: by the Endpoints and by their slice, which say the same.
fn listed(world: &World) -> Vec<String> {
    let text = |ip: &Value| ip.as_str().unwrap().to_owned();
    let subset = &world.value(&kept::<Endpoints>())["subsets"][0];
    let addresses: Vec<String> =
        subset["addresses"].as_array().unwrap().iter().map(|one| text(&one["ip"])).collect();
    let slice = world.value(&kept::<EndpointSlice>());
    let endpoints = slice["endpoints"].as_array().unwrap().iter();
    assert_eq!(endpoints.map(|one| text(&one["addresses"][0])).collect::<Vec<_>>(), addresses);
    assert_eq!(slice["ports"], subset["ports"]);
    addresses
}

#[test]
fn the_service_kubernetes_is_there_from_the_start_and_comes_back() {
    let mut world = World::with_nodes(1, 1);
    world.run();
    let key = kept::<Service>();
    let service = world.value(&key).clone();
    assert_eq!(service["metadata"]["labels"], json!({"component": "apiserver", "provider": "kubernetes"}));
    assert_eq!(
        (&service["spec"]["clusterIP"], &service["spec"]["type"]),
        (&json!("10.96.0.1"), &json!("ClusterIP"))
    );
    let port = json!({"name": "https", "port": 443, "protocol": "TCP", "targetPort": 6443});
    assert_eq!(service["spec"]["ports"], json!([port]));
    world.delete(&key);
    world.run();
    assert_eq!(world.value(&key)["spec"], service["spec"]);
    assert_ne!(world.value(&key)["metadata"]["uid"], service["metadata"]["uid"]);
    world.edit(&key, |value| {
        value["metadata"]["annotations"] = json!({"note": "mine"});
        value["spec"]["ports"] = json!([{"port": 80}]);
    });
    world.run();
    assert_eq!(world.value(&key)["spec"], service["spec"]);
    assert_eq!(world.value(&key)["metadata"]["annotations"]["note"], "mine");
}

#[test]
fn the_desktops_that_are_ready_are_listed_at_the_port_that_most_of_them_have() {
    let mut world = World::with_nodes(2, 4);
    world.reports.get_mut("desk-3").unwrap().api_port = 7443;
    world.reconcile_nodes();
    world.run();
    assert_eq!(listed(&world), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
    let before = world.store.revision();
    world.reconcile_nodes();
    world.run();
    assert_eq!(world.store.revision(), before, "and nothing is written while nobody comes or goes");
    world.kill_node("desk-0");
    world.run();
    assert_eq!(listed(&world), ["10.0.0.2", "10.0.0.3"]);
    for name in ["desk-1", "desk-2"] {
        world.kill_node(name);
    }
    world.run();
    assert_eq!(listed(&world), ["10.0.0.4"]);
    assert_eq!(world.value(&kept::<Service>())["spec"]["ports"][0]["targetPort"], 7443);
    world.kill_node("desk-3");
    world.run();
    assert_eq!(listed(&world), ["10.0.0.4"], "somebody answers who asks");
}

#[test]
fn a_large_cluster_is_not_listed_as_a_whole() {
    let mut world = World::with_nodes(3, LISTED + 20);
    world.run();
    assert_eq!(listed(&world).len(), LISTED);
}

#[test]
fn no_quota_counts_it() {
    let mut world = World::with_nodes(4, 1);
    let hard = json!({"services": "1", "count/endpoints": "1", "count/endpointslices.discovery.k8s.io": "1"});
    let quota =
        world.create::<ResourceQuota>(NAMESPACE, "q", json!({"metadata": {}, "spec": {"hard": hard}}));
    world.run();
    let none = json!({"services": "0", "count/endpoints": "0", "count/endpointslices.discovery.k8s.io": "0"});
    assert_eq!(world.value(&quota)["status"]["used"], none);
}
