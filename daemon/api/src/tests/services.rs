//! Services have an address, and node ports where they need them, from the moment when they are made.

use super::client::Answer;
use super::server::Server;
use gaggle_sched::allocator::node_port;
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn web(name: &str, kind: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"type": kind, "selector": {"app": name}, "ports": [{"port": 80}]}})
}

async fn merge(server: &Server, name: &str, spec: Value) -> Answer {
    let patch = json!({"spec": spec});
    server.merge(&format!("{SERVICES}/{name}"), &patch).await
}

fn message(answer: &Answer) -> String {
    assert_eq!(answer.code, 422, "{}", answer.json());
    answer.message()
}

/// `helm install --wait` looks for it, and so do scripts.
#[tokio::test]
async fn who_makes_a_service_reads_its_address_in_the_answer() {
    let server = Server::start().await;
    let made = server.post(SERVICES, &web("web", "NodePort")).await.json();
    let spec = &made["spec"];
    assert!(spec["clusterIP"].as_str().unwrap().starts_with("10."), "{spec}");
    assert_eq!(spec["clusterIPs"], json!([spec["clusterIP"]]));
    assert_eq!((&spec["ipFamilies"], &spec["ipFamilyPolicy"]), (&json!(["IPv4"]), &json!("SingleStack")));
    assert_eq!(spec["internalTrafficPolicy"], "Cluster");
    assert!(node_port(&spec["ports"][0]).is_some(), "{spec}");
    assert_eq!(server.get(&format!("{SERVICES}/web")).await.json()["spec"], *spec);
    // Nobody said it, so nobody manages it.
    let managed = made["metadata"]["managedFields"].to_string();
    assert!(managed.contains("f:selector") && !managed.contains("f:clusterIP"), "{managed}");
}

#[tokio::test]
async fn a_manifest_that_names_no_address_can_be_written_again() {
    let server = Server::start().await;
    let made = server.post(SERVICES, &web("web", "NodePort")).await.json();
    let mut again = web("web", "NodePort");
    again["spec"]["ports"][0]["targetPort"] = json!(8080);
    let path = format!("{SERVICES}/web");
    let replaced = server.put(&path, &again).await.json();
    assert_eq!(replaced["spec"]["ports"][0]["targetPort"], 8080);
    for field in ["/spec/clusterIP", "/spec/clusterIPs", "/spec/ports/0/nodePort"] {
        assert_eq!(replaced.pointer(field).unwrap(), made.pointer(field).unwrap(), "{field}");
    }
    let moved = merge(&server, "web", json!({"clusterIP": "10.96.0.77"})).await;
    let why = "Service \"web\" is invalid: spec.clusterIPs[0]: Invalid value: [\"10.96.0.77\"]: may not change once set";
    assert_eq!(message(&moved), why);
    let headless = merge(&server, "web", json!({"type": "ClusterIP", "clusterIP": "None"})).await;
    assert!(message(&headless).contains("may not change once set"));
}

#[tokio::test]
async fn a_client_stays_with_its_pod_only_where_that_is_asked_for() {
    let server = Server::start().await;
    server.post(SERVICES, &web("web", "ClusterIP")).await;
    for (affinity, config) in
        [("ClientIP", json!({"clientIP": {"timeoutSeconds": 10_800}})), ("None", Value::Null)]
    {
        let spec = merge(&server, "web", json!({"sessionAffinity": affinity})).await.json()["spec"].clone();
        assert_eq!((&spec["sessionAffinity"], &spec["sessionAffinityConfig"]), (&json!(affinity), &config));
    }
}

#[tokio::test]
async fn another_type_gives_back_what_it_does_not_need() {
    let server = Server::start().await;
    let mut service = web("a", "NodePort");
    service["spec"]["ports"][0]["nodePort"] = json!(30080);
    let made = server.post(SERVICES, &service).await.json();
    service["metadata"]["name"] = json!("b");
    let taken = "spec.ports[0].nodePort: Invalid value: 30080: provided port is already allocated";
    assert!(message(&server.post(SERVICES, &service).await).ends_with(taken));
    let inner = merge(&server, "a", json!({"type": "ClusterIP"})).await.json();
    assert_eq!(inner["spec"]["clusterIP"], made["spec"]["clusterIP"]);
    assert_eq!(inner["spec"]["ports"][0].get("nodePort"), None);
    assert_eq!(inner["spec"].get("externalTrafficPolicy"), None);
    assert_eq!(server.post(SERVICES, &service).await.code, 201);
    let outside = merge(&server, "a", json!({"type": "ExternalName", "externalName": "example.com"})).await;
    assert_eq!((outside.code, outside.json()["spec"].get("clusterIP")), (200, None));
    let back = merge(&server, "a", json!({"type": "NodePort", "externalName": null})).await.json();
    assert!(
        back["spec"]["clusterIP"].is_string() && node_port(&back["spec"]["ports"][0]).is_some(),
        "{back}"
    );
}

#[tokio::test]
async fn a_dry_run_gives_nothing_away() {
    let server = Server::start().await;
    let mut asked = web("a", "ClusterIP");
    asked["spec"]["clusterIP"] = json!("10.96.0.10");
    let dry = server.post(&format!("{SERVICES}?dryRun=All"), &asked).await;
    assert_eq!((dry.code, &dry.json()["spec"]["clusterIPs"]), (201, &json!(["10.96.0.10"])));
    assert_eq!(server.post(SERVICES, &asked).await.code, 201);
    asked["metadata"]["name"] = json!("b");
    let refused = message(&server.post(&format!("{SERVICES}?dryRun=All"), &asked).await);
    let why = "[\"10.96.0.10\"]: failed to allocate IP 10.96.0.10: provided IP is already allocated";
    assert_eq!(refused, format!("Service \"b\" is invalid: spec.clusterIPs: Invalid value: {why}"));
}

#[tokio::test]
async fn without_a_quorum_a_service_has_an_address_as_well() {
    let server = Server::start().await;
    server.quorum.send(false).unwrap();
    let made = server.post(SERVICES, &web("web", "ClusterIP")).await.json();
    let kept = server.documents.kept.lock().unwrap()[0].1.clone().unwrap();
    assert!(made["spec"]["clusterIP"].is_string());
    assert_eq!(kept["spec"]["clusterIP"], made["spec"]["clusterIP"]);
}
