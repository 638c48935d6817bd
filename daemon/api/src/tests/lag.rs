//! A node whose replica lacks what it has acknowledged. The clock is paused, and the test delivers the commits.

use super::server::{Server, TOKEN};
use crate::{MajorityConnected, router};
use axum::body::Body;
use axum::http::{Request, Response};
use axum::{Extension, Router};
use gaggle_sched::state::{Applied, Expect, Key, Propose, Refused, Resource, Store, Txn, Unavailable, Write};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tower::ServiceExt;

const NAMESPACES: &str = "/api/v1/namespaces";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MAP: &str = "/api/v1/namespaces/default/configmaps/a";

/// Commits to a store of its own, which the replica does not follow.
struct Leader {
    store: Mutex<Store>,
    undelivered: Mutex<Vec<Txn>>,
}

#[async_trait::async_trait]
impl Propose for Leader {
    async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
        self.undelivered.lock().unwrap().push(txn.clone());
        Ok(self.store.lock().unwrap().apply(&txn))
    }
}

struct Node {
    server: Server,
    leader: Arc<Leader>,
    majority: watch::Sender<bool>,
    api: Router,
}

impl Node {
    async fn start() -> Self {
        let server = Server::start().await;
        let store = Store::from_snapshot(server.view.read(Store::snapshot));
        let leader = Arc::new(Leader { store: store.into(), undelivered: Mutex::default() });
        let state = crate::ApiState { propose: leader.clone(), ..server.state.clone() };
        let (majority, is_connected) = watch::channel(true);
        Self {
            server,
            leader,
            majority,
            api: router(state, Router::new(), |_| ()).layer(Extension(MajorityConnected(is_connected))),
        }
    }

    async fn send(&self, method: &str, path: &str, header: (&str, &str), body: Value) -> Response<Body> {
        let request = Request::builder().method(method).uri(path).header(header.0, header.1);
        let request = request.header("authorization", format!("Bearer {TOKEN}"));
        let body = if body.is_null() { Body::empty() } else { body.to_string().into() };
        self.api.clone().oneshot(request.body(body).unwrap()).await.unwrap()
    }

    async fn code(&self, method: &str, path: &str) -> u16 {
        let patch = if method == "PATCH" { json!({"data": {"k": "v"}}) } else { Value::Null };
        let response = self.send(method, path, ("content-type", "application/merge-patch+json"), patch).await;
        assert_eq!(response.status() == 503, response.headers().contains_key("retry-after"));
        response.status().as_u16()
    }

    async fn create(&self, path: &str, name: &str) -> u16 {
        let object = json!({"metadata": {"name": name}});
        self.send("POST", path, ("content-type", "application/json"), object).await.status().as_u16()
    }

    async fn has_no_answer_about_the_map(&self) {
        let everywhere = "/api/v1/configmaps";
        for (method, path) in
            [("GET", MAP), ("PATCH", MAP), ("DELETE", MAP), ("GET", MAPS), ("GET", everywhere)]
        {
            assert_eq!(self.code(method, path).await, 503, "{method} {path}");
        }
        let is_behind = self.leader.store.lock().unwrap().revision() > self.server.view.revision();
        assert_eq!(self.code("GET", &format!("{MAPS}/b")).await, if is_behind { 503 } else { 404 });
        assert_eq!(self.code("GET", "/api/v1/namespaces/kube-system/configmaps").await, 200);
        assert_eq!(self.code("GET", "/api/v1/pods").await, 200);
    }

    /// Brings the replica up to date, with the offline writes too.
    fn catch_up(&self) {
        let kept = std::mem::take(&mut *self.server.documents.kept.lock().unwrap());
        let kept =
            kept.into_iter().map(|(key, value)| Txn::from(Write::put(key, value.unwrap(), Expect::Any)));
        let kept: Vec<_> = kept.collect();
        kept.iter().for_each(|txn| _ = self.leader.store.lock().unwrap().apply(txn));
        for txn in self.leader.undelivered.lock().unwrap().drain(..).chain(kept) {
            self.server.view.write(|store| store.apply(&txn)).unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_committed_object_is_waited_for_and_never_reported_missing() {
    let node = Node::start().await;
    assert_eq!(node.create(MAPS, "a").await, 201);
    tokio::time::sleep(Duration::from_secs(600)).await;
    node.has_no_answer_about_the_map().await;
    let deliver = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        node.catch_up();
    };
    assert_eq!(tokio::join!(node.code("GET", MAP), deliver).0, 200);
    assert_eq!(node.code("DELETE", MAP).await, 200);
    node.catch_up();
    assert_eq!(node.code("GET", MAP).await, 404);
}

#[tokio::test(start_paused = true)]
async fn an_offline_namespace_is_not_reported_missing_when_quorum_returns() {
    let node = Node::start().await;
    let inside = "/api/v1/namespaces/lab/configmaps";
    node.server.quorum.send_replace(false);
    assert_eq!(node.create(NAMESPACES, "lab").await, 201);
    assert_eq!(node.create(inside, "first").await, 201);
    tokio::time::sleep(Duration::from_secs(600)).await;
    node.server.quorum.send_replace(true);
    assert_eq!(node.create(inside, "second").await, 503);
    assert_eq!(node.code("GET", "/api/v1/namespaces/lab").await, 503);
    node.catch_up();
    assert_eq!(node.create(inside, "second").await, 201);
}

#[tokio::test(start_paused = true)]
async fn an_offline_object_is_not_reported_missing_and_a_minority_can_still_list_and_apply() {
    let node = Node::start().await;
    node.server.quorum.send_replace(false);
    assert_eq!(node.create(MAPS, "a").await, 201);
    node.has_no_answer_about_the_map().await;

    node.majority.send_replace(false);
    assert_eq!(node.code("GET", MAP).await, 503);
    let list = node.send("GET", MAPS, ("accept", "application/json"), Value::Null).await;
    assert_eq!(list.status(), 200);
    assert!(list.headers()["warning"].to_str().unwrap().contains("missing from this list"));
    let lookup = node.send("GET", MAP, ("kubectl-command", "kubectl apply"), Value::Null).await;
    assert_eq!((lookup.status().as_u16(), node.create(MAPS, "a").await), (404, 201));
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    let media = ("content-type", "application/apply-patch+yaml");
    assert_eq!(node.send("PATCH", &format!("{MAP}?fieldManager=m"), media, map).await.status(), 201);

    // No leader ever commits it.
    node.server.quorum.send_replace(true);
    node.has_no_answer_about_the_map().await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(node.code("GET", MAP).await, 404);
}

#[tokio::test(start_paused = true)]
async fn what_another_node_has_committed_is_not_reported_missing() {
    let node = Node::start().await;
    let inside = "/api/v1/namespaces/lab/configmaps";
    assert_eq!(node.code("GET", MAP).await, 404);
    for (resource, namespace, name) in [("configmaps", "default", "a"), ("namespaces", "", "lab")] {
        let key = Key::new(Resource::fixed(resource), namespace, name);
        let value = json!({"metadata": {"name": name, "uid": name}});
        node.leader.propose(Write::put(key, value, Expect::Any).into()).await.unwrap().unwrap();
    }
    let by_name = format!("{MAPS}?fieldSelector=metadata.name%3Da");
    for (method, path) in
        [("GET", MAP), ("PATCH", MAP), ("DELETE", MAP), ("GET", &by_name), ("GET", "/apis/x.org/v1/things")]
    {
        assert_eq!(node.code(method, path).await, 503, "{method} {path}");
    }
    assert_eq!(node.create(inside, "first").await, 503);
    for known in [MAPS, "/api/v1/namespaces/default", "/api/v1/componentstatuses/scheduler"] {
        assert_eq!(node.code("GET", known).await, 200, "{known}");
    }

    node.server.quorum.send_replace(false);
    node.majority.send_replace(false);
    let alone = node.send("GET", MAP, ("accept", "application/json"), Value::Null).await;
    assert_eq!(alone.status(), 404);
    assert!(alone.headers()["warning"].to_str().unwrap().contains("may lack objects"));

    node.server.quorum.send_replace(true);
    node.catch_up();
    assert_eq!((node.code("GET", MAP).await, node.create(inside, "first").await), (200, 201));
}
