//! Tests of the pure parts. The end-to-end suite `network` covers the kernel.

use crate::ingress::routes::Routes;
use crate::services::{self, Locality};
use crate::subnet::{self, Claim, Peer};
use gaggle_sched::state::{Expect, Key, Resource, Store, Write};
use ipnet::Ipv4Net;
use serde_json::{Value, json};

fn networks(texts: &[&str]) -> Vec<Ipv4Net> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn peer(claim: Claim, local: &[&str]) -> Peer {
    Peer {
        id: "other".into(),
        alive: true,
        labels: subnet::labels(claim, &networks(local)),
        ..Peer::default()
    }
}

#[test]
fn the_older_claim_keeps_a_shared_subnet() {
    let own = subnet::choose("me", None, &[], &[], &[], 100).unwrap();
    let after = |other: Peer| subnet::choose("me", Some(own), &[], &[other], &[], 200).unwrap();
    let older = peer(Claim { since_s: 99, ..own }, &[]);
    assert_eq!(after(peer(Claim { since_s: 101, ..own }, &[])), own);
    assert_eq!(after(Peer { alive: false, ..older.clone() }), own);
    assert_ne!(after(older).subnet, own.subnet);
    assert_ne!(subnet::choose("me", None, &[], &[], &[own.subnet], 100).unwrap().subnet, own.subnet);
}

#[test]
fn subnets_avoid_every_desktops_networks() {
    let own = subnet::choose("me", None, &[], &[], &[], 100).unwrap();
    let elsewhere = Claim { subnet: "198.18.0.0/24".parse().unwrap(), since_s: 300 };
    let moved = subnet::choose("me", Some(own), &[], &[peer(elsewhere, &["10.0.0.0/8"])], &[], 200).unwrap();
    assert_eq!(moved.subnet.addr().octets()[0], 198);
    assert_eq!(subnet::choose("me", None, &networks(&["10.0.0.0/8", "198.18.0.0/15"]), &[], &[], 0), None);
    let many: Vec<Ipv4Net> = (112..128).map(|byte| format!("10.{byte}.200.0/24").parse().unwrap()).collect();
    assert!(subnet::labels(own, &many).values().all(|value| value.len() <= 63));
}

/// Stores an object and runs the controllers until they rest.
fn put(store: &mut Store, resource: &'static str, name: &str, mut value: Value) {
    value["metadata"]["name"] = json!(name);
    value["metadata"]["namespace"] = json!("default");
    value["metadata"]["uid"] = json!(name);
    let key = Key::new(Resource::fixed(resource), "default", name);
    store.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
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

fn put_pod(store: &mut Store, app: &str, node: &str, address: &str, state: &str) {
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
        ("other.test", "/a", 4),
        ("two.labels.test", "/a", 0),
    ] {
        assert_eq!(routes.endpoints(host, path).unwrap()[0].ip().octets()[3], index, "{host}{path}");
    }
}
