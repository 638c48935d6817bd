//! What the API says of itself: its paths, and what it has measured.

use super::server::Server;
use axum::body::Body;
use serde_json::{Value, json};

#[tokio::test]
async fn everything_that_is_served_is_listed() {
    let server = Server::start().await;
    let index = server.get("/").await.json();
    let paths: Vec<&str> = index["paths"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert!(paths.is_sorted());
    for expected in ["/api/v1", "/apis/apps", "/apis/apps/v1", "/apis/metrics.k8s.io/v1beta1", "/metrics"] {
        assert!(paths.contains(&expected), "{expected} is missing in {paths:?}");
    }
    for path in paths {
        assert_eq!(server.get(path).await.code, 200, "{path}");
    }
}

#[tokio::test]
async fn requests_and_objects_are_counted_for_prometheus() {
    let server = Server::start().await;
    for name in ["a", "b"] {
        server.config_map(name, json!({"x": "y"})).await;
    }
    server.get("/api/v1/namespaces/default/configmaps/none").await;
    server.get("/api/v1/namespaces/default/inventions").await;
    let media = "application/apply-patch+yaml";
    let path = "/api/v1/namespaces/default/configmaps/c?fieldManager=x";
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}});
    assert_eq!(server.call("PATCH", path, media, object.to_string()).await.code, 201);
    server.call("GET", "/api/v1/configmaps?watch=1&timeoutSeconds=1", "", Body::empty()).await;
    let answer = server.get("/metrics").await;
    assert!(answer.headers["content-type"].to_str().unwrap().starts_with("text/plain; version=0.0.4"));
    let text = String::from_utf8(answer.body).unwrap();
    let of = |verb: &str| format!("verb=\"{verb}\",group=\"\",resource=\"configmaps\",subresource=\"\"");
    for line in [
        format!("apiserver_request_total{{{},code=\"201\"}} 2", of("POST")),
        format!("apiserver_request_total{{{},code=\"404\"}} 1", of("GET")),
        format!("apiserver_request_total{{{},code=\"201\"}} 1", of("APPLY")),
        format!("apiserver_request_total{{{},code=\"200\"}} 1", of("WATCH")),
        format!("apiserver_request_duration_seconds_count{{{}}} 2", of("POST")),
        "apiserver_current_inflight_requests{request_kind=\"mutating\"} 0".to_owned(),
        "apiserver_current_inflight_requests{request_kind=\"readOnly\"} 1".to_owned(),
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
    }
    // Beside those that are always there.
    let objects = text
        .lines()
        .find_map(|line| line.strip_prefix("apiserver_storage_objects{resource=\"configmaps\"} "));
    assert!(objects.is_some_and(|count| count.parse::<usize>().unwrap() >= 3), "{objects:?}");
    assert!(!text.contains("inventions"), "names that clients make up are kept");
    for name in ["process_resident_memory_bytes", "process_cpu_seconds_total"] {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        assert!(value.is_some_and(|value| value.parse::<f64>().unwrap() > 0.0), "{name}: {value:?}");
    }
}
