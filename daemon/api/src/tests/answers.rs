//! The same answer as different clients want it.

use super::client::{Answer, admin_request};
use super::server::Server;
use axum::body::Body;
use serde_json::{Value, json};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn ask(server: &Server, path: &str, headers: [(&str, &str); 1]) -> Answer {
    let mut request = admin_request("GET", path);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    server.send(request.body(Body::empty()).unwrap()).await
}

fn yaml(answer: &Answer) -> Value {
    assert_eq!(answer.headers["content-type"], "application/yaml");
    serde_saphyr::from_slice(&answer.body).unwrap()
}

#[tokio::test]
async fn who_would_rather_read_yaml_gets_it() {
    let server = Server::start().await;
    server.config_map("a", json!({"color": "on"})).await;
    let server = &server;
    let accept = [("accept", "application/yaml")];
    let one = format!("{CONFIG_MAPS}/a");
    for (path, code) in [(one.as_str(), 200), (CONFIG_MAPS, 200), ("/api/v1", 200), ("/api/v1/pods/b", 404)] {
        let answer = ask(server, path, accept).await;
        assert_eq!(answer.code, code, "{path}");
        assert_eq!(yaml(&answer), server.get(path).await.json(), "{path}");
    }
    let text = String::from_utf8(ask(server, &one, accept).await.body).unwrap();
    assert!(text.contains("\n  color: \"on\"\n"), "{text}");
    let table = ask(server, CONFIG_MAPS, [("accept", "application/yaml;as=Table;v=v1;g=meta.k8s.io")]).await;
    assert_eq!(yaml(&table)["rows"][0]["cells"][0], "a");
    let watch = format!("{CONFIG_MAPS}?watch=true&timeoutSeconds=1");
    let refused = ask(server, &watch, accept).await;
    assert_eq!(refused.code, 406, "lines of YAML cannot be told apart");
    let watched = ask(server, &watch, [("accept", "application/yaml, application/json")]).await;
    assert_eq!(watched.lines()[0]["type"], "ADDED");
}

#[tokio::test]
async fn who_looks_with_curl_can_search_line_by_line() {
    let server = Server::start().await;
    server.config_map("a", json!({"color": "red"})).await;
    let path = format!("{CONFIG_MAPS}/a");
    let answer = ask(&server, &path, [("user-agent", "curl/8.5.0")]).await;
    assert_eq!(answer.json(), server.get(&path).await.json());
    let text = String::from_utf8(answer.body).unwrap();
    assert!(text.contains("\n  \"kind\": \"ConfigMap\",\n"), "{text}");
    let watch = format!("{CONFIG_MAPS}?watch=true&timeoutSeconds=1");
    let watched = ask(&server, &watch, [("user-agent", "curl/8.5.0")]).await;
    assert_eq!(watched.lines().len(), 1, "one event a line");
}

/// client-go passes over events of any other kind, and would wait for the end of the initial ones for ever.
#[tokio::test]
async fn a_watch_of_metadata_tells_nothing_but_metadata() {
    let server = Server::start().await;
    server.config_map("a", json!({"color": "red"})).await;
    let path = format!(
        "{CONFIG_MAPS}?watch=true&timeoutSeconds=1&allowWatchBookmarks=true&sendInitialEvents=true&\
         resourceVersionMatch=NotOlderThan"
    );
    let accept = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    let lines = ask(&server, &path, [("accept", accept)]).await.lines();
    let types: Vec<&Value> = lines.iter().map(|line| &line["type"]).collect();
    assert_eq!(types, ["ADDED", "BOOKMARK", "BOOKMARK"]);
    for line in &lines {
        assert_eq!(line["object"]["kind"], "PartialObjectMetadata", "{line}");
        assert!(line["object"]["metadata"]["resourceVersion"].is_string(), "{line}");
    }
    let end = &lines[1]["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"];
    assert_eq!(end, "true");
}
