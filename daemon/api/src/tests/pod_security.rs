//! Pod Security Admission, RuntimeClasses, and warnings about pod fields.

use super::client::Answer;
use super::server::Server;
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/class/pods";
const NAMESPACE: &str = "/api/v1/namespaces/class";

async fn with_namespace() -> Server {
    let server = Server::start().await;
    assert_eq!(server.post("/api/v1/namespaces", &json!({"metadata": {"name": "class"}})).await.code, 201);
    server
}

async fn label(server: &Server, mode: &str, value: &str) -> Answer {
    let labels = json!({format!("pod-security.kubernetes.io/{mode}"): value});
    server.merge(NAMESPACE, &json!({"metadata": {"labels": labels}})).await
}

fn pod(name: &str, mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i"}]);
    json!({"metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn assert_refused(answer: &Answer, code: u16, words: &str) {
    let status = answer.json();
    assert!(answer.code == code && status["message"].as_str().unwrap().contains(words), "{status}");
}

#[track_caller]
fn assert_warned(answer: &Answer, words: &str) {
    let is_warned = answer.warnings.iter().any(|warning| warning.contains(words));
    assert!(answer.code < 300 && is_warned, "{} {:?}", answer.json(), answer.warnings);
}

#[tokio::test]
async fn a_namespace_label_is_enforced_on_new_pods_and_on_changes_of_what_runs() {
    let server = with_namespace().await;
    assert_eq!(server.post(PODS, &pod("old", json!({"hostPID": true}))).await.code, 201);
    assert_refused(&label(&server, "enforce", "strict").await, 422, "must be one of privileged");
    assert_refused(&label(&server, "enfroce", "baseline").await, 422, "unknown label");
    assert_warned(&label(&server, "enforce", "baseline").await, "old: host namespaces");

    let why = "violates PodSecurity \"baseline:latest\": host namespaces (hostPID must not be true)";
    assert_refused(&server.post(PODS, &pod("new", json!({"hostPID": true}))).await, 403, why);
    let old = format!("{PODS}/old");
    assert_eq!(server.merge(&old, &json!({"metadata": {"labels": {"a": "b"}}})).await.code, 200);
    let other_image = json!({"spec": {"containers": [{"name": "c", "image": "other"}]}});
    assert_refused(&server.merge(&old, &other_image).await, 403, why);

    let plain = server.post(PODS, &pod("plain", json!({}))).await;
    assert_eq!((plain.code, plain.warnings.len()), (201, 0));
    let debugger = |privileged: bool| {
        let container = json!({"name": "d", "image": "i", "securityContext": {"privileged": privileged}});
        json!({"spec": {"ephemeralContainers": [container]}})
    };
    let path = format!("{PODS}/plain/ephemeralcontainers");
    assert_refused(&server.merge(&path, &debugger(true)).await, 403, "privileged (container \"d\"");
    assert_eq!(server.merge(&path, &debugger(false)).await.code, 200);

    assert_warned(&label(&server, "audit", "restricted").await, "no audit log");
    label(&server, "warn", "restricted").await;
    assert_warned(&server.post(PODS, &pod("root", json!({}))).await, "runAsNonRoot != true");
}

#[tokio::test]
async fn templates_are_warned_of_by_their_own_path() {
    let server = with_namespace().await;
    label(&server, "enforce", "baseline").await;
    let mut template = pod("", json!({"restartPolicy": "Never", "hostUsers": false}));
    template["spec"]["volumes"] = json!([{"name": "v", "hostPath": {"path": "/data"}}]);
    let spec = json!({"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}});
    let cron_job = json!({"metadata": {"name": "c"}, "spec": spec});
    let answer = server.post("/apis/batch/v1/namespaces/class/cronjobs", &cron_job).await;
    assert_warned(&answer, "spec.jobTemplate.spec.template.spec.hostUsers: ");
    assert_warned(&answer, "The pod will not start");
    assert_warned(&answer, "would violate PodSecurity");
}

#[tokio::test]
async fn a_runtime_class_must_exist_and_adds_overhead_and_placement() {
    let server = with_namespace().await;
    let sandboxed =
        |selector: Value| pod("p", json!({"runtimeClassName": "gvisor", "nodeSelector": selector}));
    assert_refused(&server.post(PODS, &sandboxed(json!({}))).await, 403, "RuntimeClass \"gvisor\" not found");
    let class = json!({"metadata": {"name": "gvisor"}, "handler": "runsc", "overhead": {"podFixed": {"cpu": "1"}},
        "scheduling": {"nodeSelector": {"a": "b"}, "tolerations": [{"key": "t", "operator": "Exists"}]}});
    assert_eq!(server.post("/apis/node.k8s.io/v1/runtimeclasses", &class).await.code, 201);
    assert_refused(&server.post(PODS, &sandboxed(json!({"a": "c"}))).await, 403, "nodeSelector[a] conflicts");
    let spec = server.post(PODS, &sandboxed(json!({"x": "y"}))).await.json()["spec"].take();
    assert_eq!(spec["nodeSelector"], json!({"a": "b", "x": "y"}));
    assert_eq!((&spec["overhead"]["cpu"], &spec["tolerations"][0]["key"]), (&json!("1"), &json!("t")));
}

#[tokio::test]
async fn services_take_no_address_and_no_low_port_unless_the_namespace_is_exempt() {
    const SERVICES: &str = "/api/v1/namespaces/class/services";
    let server = with_namespace().await;
    let service = |name: &str, port: u16, mut spec: Value| {
        spec["ports"] = json!([{"port": port}]);
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let external = json!({"externalIPs": ["192.0.2.1"]});
    let balancer = json!({"type": "LoadBalancer"});
    assert_eq!(server.post(SERVICES, &service("old", 80, external.clone())).await.code, 201);
    assert_eq!(label(&server, "enforce", "baseline").await.code, 200);

    let refused = [
        (service("a", 8080, external.clone()), "externalIPs"),
        (service("b", 1023, balancer.clone()), "port 1023"),
    ];
    for (service, why) in &refused {
        assert_refused(&server.post(SERVICES, service).await, 403, why);
    }
    assert_eq!(server.post(SERVICES, &service("high", 1024, balancer.clone())).await.code, 201);
    assert_eq!(server.post(SERVICES, &service("inner", 22, json!({}))).await.code, 201);
    for change in [external, balancer] {
        let changed = server.merge(&format!("{SERVICES}/inner"), &json!({"spec": change})).await;
        assert_refused(&changed, 403, "gaggle.dev/privileged-services=true");
    }
    for change in [json!({"metadata": {"labels": {"a": "b"}}}), json!({"spec": {"externalIPs": null}})] {
        assert_eq!(server.merge(&format!("{SERVICES}/old"), &change).await.code, 200);
    }
    let exempt = json!({"metadata": {"labels": {"gaggle.dev/privileged-services": "true"}}});
    assert_eq!(server.merge(NAMESPACE, &exempt).await.code, 200);
    for (service, _) in &refused {
        assert_eq!(server.post(SERVICES, service).await.code, 201);
    }
}
