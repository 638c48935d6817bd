//! What every cluster has without anybody's having made it, as clients find it.

use super::kubectl::Kubectl;
use super::server::Server;
use gaggle_sched::controller::node::{NodeConfig, NodeReport, reconcile_nodes};
use gaggle_sched::controller::{Plan, Settings, controllers};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::Value;
use std::collections::BTreeSet;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// Plays the leader of one desktop for a round, always at the same moment.
fn lead(server: &Server) {
    let now = Time("2026-01-02T03:04:05Z".parse().unwrap());
    let report = NodeReport {
        name: "d1".into(),
        peer: "p1".into(),
        alive: true,
        ready: true,
        addresses: vec!["10.0.0.7".into()],
        api_port: 6443,
        ..NodeReport::default()
    };
    let carry_out = |plan: Plan| {
        for txn in plan.writes {
            server.view.write(|store| store.apply(&txn)).unwrap();
        }
    };
    let config = NodeConfig::default();
    carry_out(server.view.read(|store| reconcile_nodes(store, &[report], &now, &config)));
    for controller in controllers(&Settings::default()) {
        for key in server.view.read(|store| controller.all(store)) {
            carry_out(server.view.read(|store| controller.reconcile(store, &key, &now)));
        }
    }
}

#[tokio::test]
async fn each_group_version_that_is_served_has_an_api_service() {
    let server = Server::start().await;
    lead(&server);
    let mut served = BTreeSet::from(["v1.".to_owned()]);
    for group in server.get("/apis").await.json()["groups"].as_array().unwrap() {
        let (name, versions) = (group["name"].as_str().unwrap(), group["versions"].as_array().unwrap());
        let of_group = versions.iter().map(|one| format!("{}.{name}", one["version"].as_str().unwrap()));
        // That group is of the objects themselves, and Kubernetes has none for it either.
        served.extend(of_group.filter(|_| name != "apiregistration.k8s.io"));
    }
    let list = server.get(SERVICES).await.json();
    let name = |one: &Value| one["metadata"]["name"].as_str().unwrap().to_owned();
    assert_eq!(list["items"].as_array().unwrap().iter().map(name).collect::<BTreeSet<_>>(), served);
}

#[tokio::test]
async fn who_writes_it_back_unchanged_changes_nothing() {
    let server = Server::start().await;
    lead(&server);
    for path in [
        "/api/v1/namespaces/default/services/kubernetes",
        "/api/v1/namespaces/default/endpoints/kubernetes",
        "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes",
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/d1",
        &format!("{SERVICES}/v1."),
        &format!("{SERVICES}/v1.apps"),
    ] {
        let read = server.get(path).await.json();
        let written = server.put(path, &read).await;
        assert_eq!(written.code, 200, "{path}: {}", written.json());
        let written = written.json();
        for part in ["spec", "status", "subsets", "endpoints", "ports"] {
            assert_eq!(written.get(part), read.get(part), "{path}: {part}");
        }
    }
    let before = server.view.read(|store| store.revision());
    lead(&server);
    assert_eq!(server.view.read(|store| store.revision()), before, "the leader finds nothing to put right");
}

#[tokio::test]
async fn kubectl_shows_it() {
    let k = Kubectl::start().await;
    lead(&k.server);
    let node = k.ok(&["describe", "node", "d1"]).await;
    assert!(node.contains("HolderIdentity:  d1"), "{node}");
    let service = k.ok(&["describe", "service", "kubernetes"]).await;
    assert!(service.contains("10.96.0.1") && service.contains("10.0.0.7:6443"), "{service}");
    let registered = k.ok(&["get", "apiservice", "v1.apps", "--no-headers"]).await;
    let words: Vec<&str> = registered.split_whitespace().collect();
    assert_eq!(words[..3], ["v1.apps", "Local", "True"]);
}
