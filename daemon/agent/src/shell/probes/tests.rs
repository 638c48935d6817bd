//! Probes against servers on this machine.

use super::*;
use crate::engine::fake::FakeEngine;
use crate::identity::PodId;
use axum::Router;
use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use hyper::body::{Bytes, Frame};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const SOON: Duration = Duration::from_secs(10);

async fn probe(port: u16, probe: Value) -> Result<(), String> {
    let container = json!({"name": "main", "ports": [{"name": "web", "containerPort": port}]});
    let subject = Subject {
        engine: Arc::new(FakeEngine::default()),
        id: "c".into(),
        pod: PodId { namespace: "default".into(), name: "web".into(), uid: "u".into() },
        container: serde_json::from_value(container).unwrap(),
        address: "127.0.0.1".into(),
    };
    ask(&subject, &serde_json::from_value(probe).unwrap(), SOON).await
}

/// Serves on a port of this machine, over TLS with a certificate that nobody knows if so wished.
async fn serve(router: Router, tls: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    if !tls {
        tokio::spawn(async move { axum::serve(listener, router).await });
        return port;
    }
    let signed = rcgen::generate_simple_self_signed(vec!["somebody.else".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(signed.signing_key.serialize_der()).unwrap();
    let config =
        rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![signed.cert.der().clone()], key)
            .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = TowerToHyperService::new(router.clone());
            let server = auto::Builder::new(TokioExecutor::new());
            tokio::spawn(async move { server.serve_connection(TokioIo::new(stream), service).await.ok() });
        }
    });
    port
}

fn http(path: &str, scheme: &str) -> Value {
    json!({"httpGet": {"port": "web", "path": path, "scheme": scheme}})
}

#[tokio::test]
async fn a_server_is_well_when_it_answers_so_and_not_when_it_only_listens() {
    let router = Router::new()
        .route("/healthy", get(|| async { "ok" }))
        .route("/sick", get(|| async { StatusCode::SERVICE_UNAVAILABLE }))
        .route(
            "/asks",
            get(|headers: HeaderMap, uri: Uri| async move {
                let agent = headers["user-agent"] == "kube-probe/1.32" && headers["accept"] == "*/*";
                let own = headers["host"] == "lab" && headers["x-a"] == "b" && uri.query() == Some("q=1%202");
                if agent && own { StatusCode::OK } else { StatusCode::BAD_REQUEST }
            }),
        )
        .route("/moved", get(|| async { Redirect::to("/sick") }))
        .route("/leaves", get(|| async { Redirect::to("http://elsewhere.invalid/") }))
        .route("/for-ever", get(|| async { Redirect::to("for-ever") }));
    for (scheme, tls) in [("HTTP", false), ("HTTPS", true)] {
        let port = serve(router.clone(), tls).await;
        assert_eq!(probe(port, http("healthy", scheme)).await, Ok(()), "{scheme}");
        let sick = Err("HTTP probe failed with statuscode: 503".to_owned());
        assert_eq!(probe(port, http("/sick", scheme)).await, sick);
        assert_eq!(probe(port, http("/moved", scheme)).await, sick, "it is asked where it sends us");
        assert_eq!(probe(port, http("/leaves", scheme)).await, Ok(()), "others are not asked");
        let lost = probe(port, http("/for-ever", scheme)).await.unwrap_err();
        assert!(lost.ends_with("/for-ever\": stopped after 10 redirects"), "{lost}");
        let mut asks = http("/asks?q=1 2", scheme);
        asks["httpGet"]["httpHeaders"] =
            json!([{"name": "Host", "value": "lab"}, {"name": "X-A", "value": "b"}]);
        assert_eq!(probe(port, asks).await, Ok(()));
    }
    let plain = serve(router, false).await;
    let error = probe(plain, http("/healthy", "HTTPS")).await.unwrap_err();
    assert!(error.starts_with(&format!("Get \"https://127.0.0.1:{plain}/healthy\": ")), "{error}");
}

#[tokio::test]
async fn nobody_there_is_said_in_kubernetes_words() {
    // Bound and given back: nobody else is likely to take it within this test.
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
    let refused = format!("dial tcp 127.0.0.1:{port}: connect: connection refused");
    assert_eq!(probe(port, json!({"tcpSocket": {"port": "web"}})).await, Err(refused.clone()));
    let get = probe(port, http("/", "HTTP")).await;
    assert_eq!(get, Err(format!("Get \"http://127.0.0.1:{port}/\": {refused}")));
    let rpc = probe(port, json!({"grpc": {"port": port}})).await;
    assert_eq!(rpc, Err(format!("error: failed to connect service at \"127.0.0.1:{port}\": {refused}")));
}

/// An answer of gRPC: a message, if there is one, and how the call went.
struct Rpc {
    message: Option<Bytes>,
    trailers: Option<HeaderMap>,
}

impl HttpBody for Rpc {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let message = self.message.take().map(Frame::data);
        Poll::Ready(message.or_else(|| self.trailers.take().map(Frame::trailers)).map(Ok))
    }
}

async fn health(body: Bytes) -> Response {
    let (status, code) = match body.get(7..) {
        None => (Some(1), "0"),
        Some(b"sick") => (Some(2), "0"),
        Some(_) => (None, "5"),
    };
    let message = status.map(|status| Bytes::from(vec![0, 0, 0, 0, 2, 8, status]));
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", code.parse().unwrap());
    trailers.insert("grpc-message", "unknown service".parse().unwrap());
    ([("content-type", "application/grpc")], Body::new(Rpc { message, trailers: Some(trailers) }))
        .into_response()
}

#[tokio::test]
async fn a_service_is_well_when_it_says_that_it_serves() {
    let port = serve(Router::new().route("/grpc.health.v1.Health/Check", post(health)), false).await;
    let ask = |service: Value| probe(port, json!({"grpc": {"port": port, "service": service}}));
    assert_eq!(ask(json!(null)).await, Ok(()));
    let sick = "service unhealthy (responded with \"NOT_SERVING\")";
    assert_eq!(ask(json!("sick")).await, Err(sick.to_owned()));
    let unknown = "error: health rpc probe failed: rpc error: code = NotFound desc = unknown service";
    assert_eq!(ask(json!("other")).await, Err(unknown.to_owned()));
    let other = serve(Router::new().route("/", get(|| async { "a web server" })), false).await;
    let error = probe(other, json!({"grpc": {"port": other}})).await.unwrap_err();
    assert!(error.contains("404"), "{error}");
}
