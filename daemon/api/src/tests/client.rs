//! A client of the served API, which sends what it is told to.

use super::server::{Server, TOKEN};
use axum::body::Body;
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub(super) struct Answer {
    pub code: u16,
    pub warnings: Vec<String>,
    pub(crate) retry_after: bool,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The message of a `Status`; empty if there is none.
    pub(super) fn message(&self) -> String {
        self.json()["message"].as_str().unwrap_or_default().to_owned()
    }

    pub(super) fn lines(&self) -> Vec<Value> {
        let text = String::from_utf8(self.body.clone()).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// A request of the administrator, for tests that add headers or read the answer as a stream.
pub(super) fn admin_request(method: &str, path: &str) -> Builder {
    let request = Request::builder().method(method).uri(path).header("host", "x");
    request.header("authorization", format!("Bearer {TOKEN}"))
}

/// TLS with whoever has this certificate.
pub(crate) async fn encrypted<S: AsyncRead + AsyncWrite + Unpin>(
    certificate_pem: &str,
    stream: S,
) -> TlsStream<S> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(certificate_pem.as_bytes()).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    TlsConnector::from(Arc::new(tls)).connect(name, stream).await.unwrap()
}

impl Server {
    pub(super) async fn tls(&self) -> TlsStream<TcpStream> {
        encrypted(&self.ca_pem, TcpStream::connect(self.address).await.unwrap()).await
    }

    pub(super) async fn open(&self, request: Request<Body>) -> Response<Incoming> {
        let stream = TokioIo::new(self.tls().await);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender.send_request(request).await.unwrap()
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Answer {
        let (parts, body) = self.open(request).await.into_parts();
        let warnings =
            parts.headers.get_all("warning").iter().map(|w| w.to_str().unwrap().to_owned()).collect();
        let body = axum::body::to_bytes(Body::new(body), 1 << 24).await.unwrap().to_vec();
        let retry_after = parts.headers.contains_key("retry-after");
        Answer { code: parts.status.as_u16(), warnings, retry_after, headers: parts.headers, body }
    }

    pub(super) async fn call(&self, method: &str, path: &str, media: &str, body: impl Into<Body>) -> Answer {
        self.call_as(TOKEN, method, path, media, body).await
    }

    /// The same with another token.
    pub(crate) async fn call_as(
        &self,
        token: &str,
        method: &str,
        path: &str,
        media: &str,
        body: impl Into<Body>,
    ) -> Answer {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", media)
            .body(body.into())
            .unwrap();
        self.send(request).await
    }

    pub(super) async fn get(&self, path: &str) -> Answer {
        self.call("GET", path, "", Body::empty()).await
    }

    pub(super) async fn post(&self, path: &str, object: &Value) -> Answer {
        self.call("POST", path, "application/json", object.to_string()).await
    }

    pub(super) async fn put(&self, path: &str, object: &Value) -> Answer {
        self.call("PUT", path, "application/json", object.to_string()).await
    }

    pub(super) async fn delete(&self, path: &str) -> Answer {
        self.call("DELETE", path, "", Body::empty()).await
    }

    /// Sends a JSON merge patch.
    pub(super) async fn merge(&self, path: &str, patch: &Value) -> Answer {
        self.call("PATCH", path, "application/merge-patch+json", patch.to_string()).await
    }

    pub(crate) async fn config_map(&self, name: &str, data: Value) -> Answer {
        let object = json!({"metadata": {"name": name, "labels": {"color": data["color"]}}, "data": data});
        self.post("/api/v1/namespaces/default/configmaps", &object).await
    }
}
