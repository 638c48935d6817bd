//! Tests of the pure parts. The end-to-end suite `network` covers the kernel.

use crate::ingress::routes::Routes;
use crate::services::{self, Entry, Locality};
use gaggle_sched::state::{Expect, Key, Resource, Store, Write};
use proptest::test_runner::{Config as ProptestConfig, RngSeed};
use serde_json::{Value, json};

pub(crate) fn seeded() -> ProptestConfig {
    ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}

pub(crate) fn insert(
    store: &mut Store,
    resource: &'static str,
    namespace: &str,
    name: &str,
    mut value: Value,
) {
    value["metadata"]["name"] = json!(name);
    value["metadata"]["namespace"] = json!(namespace);
    value["metadata"]["uid"] = json!(name);
    let key = Key::new(Resource::fixed(resource), namespace, name);
    store.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
}

pub(crate) fn insert_namespace(store: &mut Store, name: &str, labels: Value) {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"labels": labels}});
    insert(store, "namespaces", "", name, namespace);
}

/// Stores an object and runs the controllers until they rest.
pub(crate) fn put(store: &mut Store, resource: &'static str, name: &str, value: Value) {
    insert(store, resource, "default", name, value);
    for controller in crate::controllers() {
        for key in controller.all(store) {
            for txn in controller.reconcile(store, &key, &gaggle_base::now()).writes {
                store.apply(&txn).unwrap();
            }
            assert_eq!(controller.reconcile(store, &key, &gaggle_base::now()).writes, []);
        }
    }
}

fn put_service(store: &mut Store, name: &str) {
    let spec = json!({"clusterIP": "10.96.1.1", "selector": {"app": name}, "ports": [{"port": 80}]});
    put(store, "services", name, json!({"apiVersion": "v1", "kind": "Service", "spec": spec}));
}

pub(crate) fn put_pod(store: &mut Store, app: &str, node: &str, address: &str, state: &str) {
    let ready = if state == "starting" { "False" } else { "True" };
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"labels": {"app": app}, "deletionTimestamp": (state == "draining").then(gaggle_base::now)},
        "spec": {"nodeName": node, "containers": []},
        "status": {"podIP": address, "conditions": [{"type": "Ready", "status": ready}]},
    });
    put(store, "pods", &format!("{app}-{node}"), pod);
}

#[test]
fn draining_and_unreachable_endpoints_are_the_last_resort() {
    let mut store = Store::default();
    put_service(&mut store, "web");
    put_pod(&mut store, "web", "a", "10.112.1.2", "ready");
    put_pod(&mut store, "web", "b", "10.112.2.2", "draining");
    put_pod(&mut store, "web", "c", "10.112.3.2", "starting");
    put_pod(&mut store, "web", "bridged", "172.17.0.2", "ready");
    for (alive, wanted) in [
        (&["a", "b", "c", "bridged"][..], "10.112.1.2:80"),
        (&["b", "c"], "10.112.2.2:80"),
        (&["c"], "10.112.1.2:80"),
    ] {
        let nodes = Locality { node: "c", alive: alive.iter().copied().collect() };
        assert_eq!(services::list(&store)[0].frontends(&nodes)[0].endpoints, [wanted.parse().unwrap()]);
    }
}

fn published(ports: impl IntoIterator<Item = u16>, addresses: u8) -> Value {
    let ports: Vec<_> = ports.into_iter().map(|port| json!({"port": port})).collect();
    let addresses: Vec<_> = (0..addresses).map(|host| format!("192.0.2.{host}")).collect();
    let spec =
        json!({"type": "LoadBalancer", "clusterIP": "10.96.1.1", "ports": ports, "externalIPs": addresses});
    json!({"apiVersion": "v1", "kind": "Service", "spec": spec})
}

#[test]
fn a_service_that_is_older_than_pod_security_keeps_only_what_that_allows() {
    let mut store = Store::default();
    insert(&mut store, "services", "class", "old", published([22, 8080], 1));
    insert_namespace(&mut store, "class", json!({"pod-security.kubernetes.io/enforce": "baseline"}));
    let mut all = services::list(&store);
    assert_eq!(Vec::from_iter(services::admit(&mut all).iter().map(|fault| fault.reason)), ["NotPublished"]);
    let frontends = all[0].frontends(&Locality { node: "a", alive: ["a"].into() });
    let outer = frontends.iter().filter(|frontend| !matches!(frontend.entry, Entry::Cluster(_)));
    assert_eq!(Vec::from_iter(outer.map(|one| (one.entry, one.port))), [(Entry::Node([0; 4].into()), 8080)]);
    assert_eq!(frontends.len(), 3);
}

#[test]
fn a_confined_node_serves_only_cluster_ips_in_the_service_range() {
    let mut store = Store::default();
    let mut outside = published([53], 0);
    outside["spec"]["clusterIP"] = json!("192.0.2.53");
    put(&mut store, "services", "outside", outside);
    let mut web = published([8080], 1);
    web["spec"]["ports"][0]["nodePort"] = json!(30080);
    put(&mut store, "services", "web", web);
    let mut all = services::list(&store);
    let faults = services::confine(&mut all);
    assert_eq!(Vec::from_iter(faults.iter().map(|fault| &fault.about.name)), ["outside", "web"]);
    let nodes = Locality { node: "a", alive: ["a"].into() };
    let entries = all.iter().flat_map(|service| service.frontends(&nodes)).map(|frontend| frontend.entry);
    assert_eq!(Vec::from_iter(entries), [Entry::Cluster([10, 96, 1, 1].into())]);
}

#[test]
fn a_namespace_with_too_many_rules_loses_only_its_own_services() {
    let mut store = Store::default();
    for (namespace, name, service) in [
        ("a", "huge", published(1..=250, 250)),
        ("a", "large-1", published(1..=600, 0)),
        ("a", "large-2", published(1..=600, 0)),
        ("a", "small", published([80], 1)),
        ("b", "large-3", published(1..=600, 0)),
    ] {
        insert(&mut store, "services", namespace, name, service);
    }
    let mut all = services::list(&store);
    let faults = services::admit(&mut all);
    assert_eq!(Vec::from_iter(faults.iter().map(|fault| &fault.about.name)), ["huge", "large-2"]);
    assert_eq!(Vec::from_iter(all.iter().map(|service| &service.key.name)), ["large-1", "small", "large-3"]);
}

#[test]
fn the_most_specific_ingress_rule_wins() {
    let mut store = Store::default();
    for (index, name) in ["fallback", "short", "long", "exact", "wild"].into_iter().enumerate() {
        put_service(&mut store, name);
        put_pod(&mut store, name, "a", &format!("10.112.1.{index}"), "ready");
    }
    let backend = |name| json!({"service": {"name": name, "port": {"number": 80}}});
    let path = |path, kind, name| json!({"path": path, "pathType": kind, "backend": backend(name)});
    let paths =
        [path("/a/", "Prefix", "short"), path("/a/b", "Prefix", "long"), path("/a/b", "Exact", "exact")];
    let spec = json!({"defaultBackend": backend("fallback"), "rules": [
        {"host": "*.test", "http": {"paths": [path("/", "Prefix", "wild")]}},
        {"host": "site.test", "http": {"paths": paths}},
    ]});
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "spec": spec});
    put(&mut store, "ingresses.networking.k8s.io", "site", ingress);
    let routes = Routes::of(&store, &services::list(&store), &Locality { node: "a", alive: ["a"].into() });
    for (host, path, index) in [
        ("site.test", "/a", 1),
        ("site.test", "/a/bc", 1),
        ("site.test", "/a/b/", 2),
        ("site.test", "/a/b", 3),
        ("site.test", "//%61/b", 3),
        ("other.test", "/a", 4),
        ("two.labels.test", "/a", 0),
    ] {
        assert_eq!(routes.endpoints(host, path).unwrap()[0].ip().octets()[3], index, "{host}{path}");
    }
}
