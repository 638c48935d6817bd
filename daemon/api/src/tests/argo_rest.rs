//! Argo's REST API: lists, aliases and streams.

use super::server::{Server, TOKEN, token_of};
use crate::argo::rest_router;
use crate::routes::argo::client::reader;
use axum::Router;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use gaggle_sched::state::{Key, Resource};
use gaggle_workflow::names::{COMPLETED, WORKFLOW, WORKFLOWS};
use gaggle_workflow::submit::collection;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tower::ServiceExt;

pub(super) async fn send(rest: Router, token: &str, (method, path): (&str, &str), accept: &str) -> Response {
    let request = Request::builder().method(method).uri(path).header("accept", accept);
    let request = request.header("authorization", format!("Bearer {token}"));
    rest.oneshot(request.body(Body::empty()).unwrap()).await.unwrap()
}

pub(super) async fn bytes(response: Response) -> Vec<u8> {
    let mut bytes = Vec::new();
    reader(response).read_to_end(&mut bytes).await.unwrap();
    bytes
}

impl Server {
    fn argo(&self) -> Router {
        rest_router(self.router.clone(), self.state.tokens.clone())
    }

    async fn rest(&self, method: &str, path: &str) -> (u16, Vec<Value>) {
        let response = send(self.argo(), TOKEN, (method, &format!("/api/v1/{path}")), "*/*").await;
        let code = response.status().as_u16();
        let body = String::from_utf8(bytes(response).await).unwrap();
        (code, body.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
    }

    async fn listed(&self, path: &str) -> (Vec<String>, String) {
        let (code, answers) = self.rest("GET", path).await;
        assert_eq!(code, 200, "{answers:?}");
        let items = answers[0]["items"].as_array().unwrap();
        let names = items.iter().map(|item| item["metadata"]["name"].as_str().unwrap().to_owned()).collect();
        (names, answers[0]["metadata"]["continue"].as_str().unwrap_or_default().to_owned())
    }

    async fn workflow(&self, namespace: &str, metadata: Value) {
        let templates = json!([{"name": "main", "container": {"image": "busybox", "command": ["true"]}}]);
        let workflow = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": metadata,
            "spec": {"entrypoint": "main", "templates": templates}});
        let answer = self.post(&collection("workflows", namespace), &workflow).await;
        assert_eq!(answer.code, 201, "{}", answer.json());
    }

    async fn started_pod(&self, name: &str, workflow: &str, second: u8) {
        let pod = json!({"metadata": {"name": name, "labels": {WORKFLOW: workflow}},
            "spec": {"nodeName": "desktop", "containers": [{"name": "main", "image": "busybox"}]}});
        assert_eq!(self.post("/api/v1/namespaces/default/pods", &pod).await.code, 201);
        let state = json!({"running": {"startedAt": format!("2026-01-01T00:00:{second:02}Z")}});
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "main", "state": state}]});
        self.set_status(&Key::new(Resource::fixed("pods"), "default", name), status);
    }
}

#[tokio::test]
async fn lists_span_namespaces_and_filter_before_they_page() {
    let server = Server::start().await;
    for (namespace, name) in [("default", "a-skim"), ("default", "skim-1"), ("kube-system", "skim-2")] {
        server.workflow(namespace, json!({"name": name})).await;
    }
    for (name, day) in [("a-skim", 1), ("skim-1", 3)] {
        let status = json!({"phase": "Succeeded", "finishedAt": format!("2026-01-0{day}T00:00:00Z")});
        server.set_status(&Key::new(WORKFLOWS, "default", name), status);
    }
    assert_eq!(server.listed("workflows/").await.0, ["skim-2", "skim-1", "a-skim"]);
    let named = "workflows/?listOptions.fieldSelector=metadata.name%3Dskim";
    assert!(server.listed(named).await.0.is_empty());
    assert_eq!(server.listed(&format!("{named}&nameFilter=Contains")).await.0.len(), 3);
    let paged = format!("{named}&nameFilter=Prefix&listOptions.limit=1");
    let (first, next) = server.listed(&paged).await;
    let (second, end) = server.listed(&format!("{paged}&listOptions.continue={next}")).await;
    assert_eq!(([first, second].concat(), end), (vec!["skim-1".to_owned(), "skim-2".into()], String::new()));
    assert_eq!(server.listed("workflows/?finishedBefore=2026-01-02T00:00:00Z").await.0, ["a-skim"]);
    assert!(server.listed("workflows/?createdAfter=2999-01-01T00:00:00Z").await.0.is_empty());
    for wrong in ["nameFilter=Suffix", "createdAfter=today", "listOptions.limit=-1", "color=red"] {
        assert_eq!(server.rest("GET", &format!("workflows/default?{wrong}")).await.0, 400, "{wrong}");
    }
}

#[tokio::test]
async fn latest_names_the_newest_workflow_and_force_removes_finalizers() {
    let server = Server::start().await;
    assert_eq!(server.rest("GET", "workflows/default/%40latest").await.0, 404);
    server.workflow("default", json!({"name": "old"})).await;
    server.workflow("default", json!({"name": "new", "finalizers": ["example.com/hold"]})).await;
    let latest = async || server.rest("GET", "workflows/default/%40latest").await.1[0]["metadata"].clone();
    assert_eq!(
        server.rest("DELETE", "workflows/default/new?force=true&deleteOptions.dryRun=All").await.0,
        200
    );
    assert_eq!(server.rest("DELETE", "workflows/default/@latest?force=False").await.0, 200);
    assert!(latest().await["deletionTimestamp"].is_string());
    assert_eq!(server.rest("DELETE", "workflows/default/new?force=True").await.0, 200);
    assert_eq!(latest().await["name"], "old");
    assert_eq!(server.rest("DELETE", "workflows/default/new?force=True").await.0, 404);
}

#[tokio::test]
async fn every_call_has_the_rights_of_its_token() {
    let server = Server::start().await;
    server.workflow("default", json!({"name": "w"})).await;
    let get = async |token: &str, path: &str| send(server.argo(), token, ("GET", path), "*/*").await;
    for path in [
        "/api/v1/workflows/",
        "/api/v1/workflows/default/@latest",
        "/api/v1/workflows/default/w/log",
        "/api/v1/workflow-events/default",
        "/api/v1/stream/events/default",
        "/artifacts/default/w/node/plot",
    ] {
        assert_eq!(get(&token_of("ann"), path).await.status(), 403, "{path}");
        assert_eq!(get("wrong", path).await.status(), 401, "{path}");
    }
    let user = bytes(get(&token_of("ann"), "/api/v1/userinfo").await).await;
    assert_eq!(serde_json::from_slice::<Value>(&user).unwrap()["subject"], "ann");
    let version = server.rest("GET", "version").await.1.remove(0);
    assert!(version["version"].as_str().unwrap().starts_with("v3.7") && version["platform"].is_string());
}

#[tokio::test]
async fn changes_stream_as_lines_or_as_server_sent_events() {
    let server = Server::start().await;
    server.workflow("default", json!({"name": "other"})).await;
    server.workflow("default", json!({"name": "w"})).await;
    let event =
        json!({"metadata": {"name": "e"}, "reason": "Told", "involvedObject": {"namespace": "default"}});
    assert_eq!(server.post("/api/v1/namespaces/default/events", &event).await.code, 201);
    tokio::time::pause();

    let path = "/api/v1/workflow-events/default?listOptions.fieldSelector=metadata.name%3D%40latest";
    let response = send(server.argo(), TOKEN, ("GET", path), "text/event-stream").await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut lines = reader(response).lines();
    let mut next = async || lines.next_line().await.unwrap().unwrap();
    let data = |line: String| serde_json::from_str::<Value>(line.strip_prefix("data: ").unwrap()).unwrap();
    assert_eq!(data(next().await)["result"]["object"]["metadata"]["name"], "w");
    assert_eq!([next().await, next().await], ["", ":"]);
    tokio::time::sleep(Duration::from_secs(7200)).await;
    assert_eq!(next().await, ":", "it outlasts a Kubernetes watch");
    server.set_status(&Key::new(WORKFLOWS, "default", "w"), json!({"phase": "Running"}));
    assert_eq!(data(next().await)["result"]["type"], "MODIFIED");

    let (_, events) = server.rest("GET", "stream/events/default?listOptions.timeoutSeconds=1").await;
    assert_eq!(events[0]["result"]["reason"], "Told");
    let (_, failed) = server.rest("GET", "workflow-events/?listOptions.resourceVersion=999999").await;
    assert_eq!(
        (&failed[0]["error"]["http_code"], &failed[0]["error"]["grpc_code"]),
        (&json!(504), &json!(4))
    );
}

#[tokio::test]
async fn a_log_has_each_pod_once_and_is_followed_until_the_workflow_ends() {
    let server = Server::start().await;
    server.workflow("default", json!({"name": "w"})).await;
    server.started_pod("a", "w", 2).await;
    server.started_pod("b", "w", 1).await;
    server.started_pod("foreign", "other", 0).await;
    let entry = |pod: &str, tail: &str| json!({"result": {"podName": pod, "content": format!("{pod} main tail={tail}")}});
    let log = async |rest: &str| server.rest("GET", &format!("workflows/default/w/{rest}")).await;
    assert_eq!(log("log?logOptions.tailLines=3").await.1, [entry("b", "Some(3)"), entry("a", "Some(3)")]);
    for only_a in ["log?podName=a", "a/log", "log?grep=%5Ea+m"] {
        assert_eq!(log(only_a).await.1, [entry("a", "None")], "{only_a}");
    }
    assert_eq!(log("log?grep=(").await.0, 400);
    assert_eq!(log("log?logOptions.container=wait").await.0, 400);
    assert_eq!(log("log?logOptions.tailLines=x").await.1[0]["error"]["http_code"], 400);
    assert_eq!(server.rest("GET", "workflows/default/none/log").await.0, 404);

    let path = "/api/v1/workflows/default/w/log?logOptions.follow=true";
    let mut lines = reader(send(server.argo(), TOKEN, ("GET", path), "*/*").await).lines();
    let mut next =
        async || lines.next_line().await.unwrap().map(|line| serde_json::from_str::<Value>(&line).unwrap());
    assert!(next().await.is_some() && next().await.is_some());
    server.started_pod("later", "w", 3).await;
    assert_eq!(next().await, Some(entry("later", "None")));
    server.started_pod("last", "w", 4).await;
    let patch = json!({"metadata": {"labels": {COMPLETED: "true"}}});
    let path = format!("{}/w", collection("workflows", "default"));
    assert_eq!(server.merge(&path, &patch).await.code, 200);
    assert_eq!([next().await, next().await], [Some(entry("last", "None")), None]);
}

#[tokio::test]
async fn both_forms_of_a_memoized_resubmission_name_their_original() {
    let server = Server::start().await;
    server.workflow("default", json!({"name": "first"})).await;
    server.set_status(&Key::new(WORKFLOWS, "default", "first"), json!({"phase": "Failed"}));
    let request = Request::put("/api/v1/workflows/default/first/resubmit");
    let request = request.header("authorization", format!("Bearer {TOKEN}"));
    let response = server.argo().oneshot(request.body(Body::from(r#"{"memoized": true}"#)).unwrap()).await;
    let by_rest: Value = serde_json::from_slice(&bytes(response.unwrap()).await).unwrap();

    let as_argos_cli = json!({"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "spec": by_rest["spec"],
        "metadata": {"name": "second", "labels": by_rest["metadata"]["labels"]},
        "status": {"nodes": {"second": {"phase": "Pending"}}}});
    let by_cli = server.post(&collection("workflows", "default"), &as_argos_cli).await.json();
    for created in [by_rest, by_cli] {
        assert_eq!(created["metadata"]["annotations"]["gaggle.dev/memoized-from"], "first", "{created}");
        assert_eq!(created["status"]["nodes"], Value::Null);
    }
}
