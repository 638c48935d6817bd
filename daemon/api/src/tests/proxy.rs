//! HTTP with pods by way of the API.

use super::client::Answer;
use super::server::{CLOSED, Server, TOKEN, token_of};
use super::streams::{DEADLINE, next, send};
use axum::body::{Body, Bytes};
use axum::http::{Request, Version};
use futures::StreamExt;
use gaggle_sched::state::{Key, Resource};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use web::{SECURE_WEB, WEB};

const HERE: &str = "/api/v1/namespaces/default";

pub(crate) mod web {
    //! The server in a pod.

    use super::super::server::certificate;
    use axum::extract::{Request, WebSocketUpgrade};
    use axum::http::header::{CONTENT_TYPE, LOCATION};
    use axum::http::{HeaderMap, StatusCode, Version};
    use axum::response::{IntoResponse, Response};
    use axum::routing::{any, get};
    use axum::{Json, Router};
    use futures::{SinkExt, StreamExt};
    use gaggle_base::pods::Connection;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::server::conn::auto::Builder;
    use hyper_util::service::TowerToHyperService;
    use serde_json::json;
    use std::sync::Arc;
    use tokio_rustls::TlsAcceptor;

    pub(crate) const WEB: u16 = 8080;
    pub(crate) const SECURE_WEB: u16 = 8443;

    /// Tells what it was asked, but for some paths.
    fn router() -> Router {
        Router::new()
            .route("/echo", any(async |request: Request| request.into_body()))
            .route("/elsewhere", any((StatusCode::FOUND, [(LOCATION, "/login")])))
            .route("/spaced", any(([(CONTENT_TYPE, "application/json")], "{ \"a\":1 }")))
            .route("/socket", get(socket))
            .route("/old", any(old))
            .fallback(tell)
    }

    /// As Python's `http.server` answers.
    async fn old() -> Response {
        let mut answer = "old".into_response();
        *answer.version_mut() = Version::HTTP_10;
        answer
    }

    async fn tell(request: Request) -> impl IntoResponse {
        let (parts, body) = request.into_parts();
        let text = |headers: &HeaderMap, name: &str| {
            headers.get(name).map(|value| value.to_str().unwrap().to_owned())
        };
        let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
        let headers = parts.headers;
        Json(json!({
            "method": parts.method.as_str(), "uri": parts.uri.to_string(), "host": text(&headers, "host"),
            "secret": text(&headers, "authorization"), "cookie": text(&headers, "cookie"),
            "forwarded": text(&headers, "x-forwarded-uri"), "body": String::from_utf8(body.to_vec()).unwrap(),
        }))
    }

    async fn socket(upgrade: WebSocketUpgrade) -> impl IntoResponse {
        upgrade.protocols(["chat"]).on_upgrade(async |socket| {
            let (mut sink, mut stream) = socket.split();
            while let Some(Ok(message)) = stream.next().await {
                if sink.send(message).await.is_err() {
                    return;
                }
            }
        })
    }

    pub(crate) fn serve(secure: bool) -> Box<dyn Connection> {
        let (near, far) = tokio::io::duplex(1 << 10);
        tokio::spawn(async move {
            let (builder, service) = (Builder::new(TokioExecutor::new()), TowerToHyperService::new(router()));
            let _ = if secure {
                let acceptor = TlsAcceptor::from(Arc::new(certificate().0));
                let stream = TokioIo::new(acceptor.accept(far).await.unwrap());
                builder.serve_connection_with_upgrades(stream, service).await
            } else {
                builder.serve_connection_with_upgrades(TokioIo::new(far), service).await
            };
        });
        Box::new(near)
    }
}

/// A server with the ready pod `web`.
async fn server_with_pod(ports: Value) -> Server {
    let server = Server::start().await;
    let value = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "namespace": "default", "uid": "uid-web", "labels": {"app": "web"}},
        "spec": {"nodeName": "d1", "containers": [{"name": "main", "image": "i", "ports": ports}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    server.insert(Key::new(Resource::fixed("pods"), "default", "web"), value);
    server
}

fn message(answer: &Answer) -> (u16, String) {
    (answer.code, answer.message())
}

#[tokio::test]
async fn a_pods_server_is_asked_as_the_client_asks() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        let path = format!("{HERE}/pods/web:{WEB}/proxy/a//b%2Fc?watch=1&d=%zz");
        let request = Request::builder()
            .method(method)
            .uri(&path)
            .header("host", "desk")
            .header("cookie", "a=1")
            .header("authorization", format!("Bearer {TOKEN}"));
        let body = if method == "GET" { "" } else { "{no json" };
        let heard = server.send(request.body(Body::from(body)).unwrap()).await;
        let expected = json!({
            "method": method, "uri": "/a//b%2Fc?watch=1&d=%zz", "host": "desk", "secret": null, "cookie": "a=1",
            "forwarded": format!("{HERE}/pods/web:{WEB}/proxy/a//b%2Fc"), "body": body,
        });
        assert_eq!((heard.code, heard.json()), (200, expected));
    }
    let head = server.call("HEAD", &format!("{HERE}/pods/web/proxy/"), "", Body::empty()).await;
    assert_eq!((head.code, head.body.len()), (200, 0));
    assert_eq!(server.call("TRACE", &format!("{HERE}/pods/web/proxy/"), "", Body::empty()).await.code, 405);
    let secure = server.get(&format!("{HERE}/pods/https:web:{SECURE_WEB}/proxy/x")).await;
    assert_eq!((secure.code, secure.json()["uri"].clone()), (200, json!("/x")));
}

#[tokio::test]
async fn answers_come_as_the_pod_gives_them_and_links_lead_back_to_it() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let own = format!("{HERE}/pods/web/proxy");
    // What people look at is indented only if it is the API's own.
    let spaced = server.get(&format!("{own}/spaced?pretty=true")).await;
    assert_eq!(spaced.body, b"{ \"a\":1 }");
    let location = |answer: &Answer| answer.headers["location"].to_str().unwrap().to_owned();
    let elsewhere = server.get(&format!("{own}/elsewhere")).await;
    assert_eq!((elsewhere.code, location(&elsewhere)), (302, format!("{own}/login")));
    for path in [format!("{own}?a=b"), format!("/{own}?a=b")] {
        let bare = server.get(&path).await;
        assert_eq!((bare.code, location(&bare)), (301, format!("{own}/?a=b")), "{path}");
    }
    let posted = server.call("POST", &own, "text/plain", "x").await;
    assert_eq!((posted.code, posted.json()["uri"].clone()), (200, json!("/")));
}

#[tokio::test]
async fn a_service_is_answered_for_by_a_pod_that_is_ready() {
    let server = server_with_pod(json!([{"name": "ui", "containerPort": WEB}])).await;
    for (name, app) in [("web", "web"), ("empty", "nothing")] {
        let ports = json!([{"port": 80, "targetPort": "ui"}]);
        let service = json!({"metadata": {"name": name}, "spec": {"selector": {"app": app}, "ports": ports}});
        assert_eq!(server.post(&format!("{HERE}/services"), &service).await.code, 201);
    }
    for path in ["web", "web:80", "http:web:80"] {
        let heard = server.get(&format!("{HERE}/services/{path}/proxy/x")).await;
        assert_eq!((heard.code, heard.json()["uri"].clone()), (200, json!("/x")), "{path}");
    }
    for (path, code, expected) in [
        ("services/empty", 503, "no endpoints available for service \"empty\"".to_owned()),
        ("services/web:81", 503, "no service port 81 found for service \"web\"".to_owned()),
        ("services/none", 404, "services \"none\" not found".to_owned()),
        ("services/ftp:web:80", 400, "invalid service request \"ftp:web:80\"".to_owned()),
        ("pods/none", 404, "pods \"none\" not found".to_owned()),
        (&format!("pods/web:{CLOSED}"), 503, "error trying to reach service: connection refused".to_owned()),
    ] {
        let refused = server.get(&format!("{HERE}/{path}/proxy/")).await;
        assert_eq!(message(&refused), (code, expected), "{path}");
        assert!(!refused.retry_after, "{path}: kubectl would try again in silence");
    }
    // What speaks no HTTP is no answer.
    let nonsense = message(&server.get(&format!("{HERE}/pods/web:7/proxy/")).await);
    assert!(nonsense.0 == 503 && nonsense.1.starts_with("error trying to reach service: "), "{nonsense:?}");
}

#[tokio::test]
async fn what_passes_is_passed_on_as_it_comes() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let (pieces, body) = mpsc::channel::<Result<Bytes, std::io::Error>>(1);
    let request = Request::post(format!("{HERE}/pods/web/proxy/echo"))
        .header("host", "desk")
        .header("authorization", format!("Bearer {TOKEN}"))
        .body(Body::from_stream(ReceiverStream::new(body)))
        .unwrap();
    let opened = tokio::time::timeout(DEADLINE, server.open(request)).await.expect("an answer");
    let mut heard = Body::new(opened.into_body()).into_data_stream();
    for piece in ["one", "two", "three"] {
        pieces.send(Ok(piece.into())).await.unwrap();
        let back = tokio::time::timeout(DEADLINE, heard.next()).await.expect("it is held back");
        assert_eq!(back.unwrap().unwrap(), piece);
    }
    drop(pieces);
    assert!(heard.next().await.is_none());
}

/// As clients of search engines do: what a GET asks for stands in its body, whose length nobody knows beforehand.
#[tokio::test]
async fn a_get_that_has_a_body_keeps_it() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let request = Request::get(format!("{HERE}/pods/web/proxy/_search"))
        .header("host", "desk")
        .header("authorization", format!("Bearer {TOKEN}"))
        .header("transfer-encoding", "chunked");
    let pieces = futures::stream::iter(["{\"query\":", "1}"].map(Ok::<_, std::io::Error>));
    let heard = server.send(request.body(Body::from_stream(pieces)).unwrap()).await;
    assert_eq!((heard.code, heard.json()["body"].clone()), (200, json!("{\"query\":1}")));
}

#[tokio::test]
async fn a_server_of_an_older_protocol_does_not_end_the_clients_connection() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let request = Request::get(format!("{HERE}/pods/web/proxy/old"))
        .header("host", "desk")
        .header("authorization", format!("Bearer {TOKEN}"));
    let answer = server.open(request.body(Body::empty()).unwrap()).await;
    assert_eq!((answer.status().as_u16(), answer.version()), (200, Version::HTTP_11));
}

#[tokio::test]
async fn notebooks_get_their_websockets() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let mut socket = server.socket("web/proxy/socket", "chat").await.unwrap();
    for said in [&b"hello"[..], &[7; 100_000]] {
        send(&mut socket, said).await;
        assert_eq!(next(&mut socket).await.unwrap(), said);
    }
    let refused = server.socket(&format!("web:{CLOSED}/proxy/socket"), "chat").await;
    assert!(refused.is_err());
}

#[tokio::test]
async fn who_may_only_read_through_a_proxy_changes_nothing_through_it() {
    let server = server_with_pod(json!([{"containerPort": WEB}])).await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let rules =
        json!([{"apiGroups": [""], "resources": ["pods/proxy"], "resourceNames": ["web"], "verbs": ["get"]}]);
    let role = json!({"metadata": {"name": "look"}, "rules": rules});
    assert_eq!(server.post(&format!("{rbac}/roles"), &role).await.code, 201);
    let given = json!({"metadata": {"name": "look"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "look"},
        "subjects": [{"kind": "User", "name": "ann", "apiGroup": "rbac.authorization.k8s.io"}]});
    assert_eq!(server.post(&format!("{rbac}/rolebindings"), &given).await.code, 201);
    for (method, name, code) in [
        ("GET", "web", 200),
        ("HEAD", "web", 200),
        ("POST", "web", 403),
        ("DELETE", "web", 403),
        ("OPTIONS", "web", 403),
        ("GET", "web:22", 403),
        ("GET", "web:8080", 403),
    ] {
        let path = format!("{HERE}/pods/{name}/proxy/x");
        let answer = server.call_as(&token_of("ann"), method, &path, "", Body::empty()).await;
        assert_eq!(answer.code, code, "{method} {name}");
    }
}
