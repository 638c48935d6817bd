//! Etcd as a peer, asked in both ways that it can be: with JSON over HTTP, as gaggle is, and by gRPC, which is its own.

use super::writes::{Side, object, post, processes, when_up};
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use gaggle_lab::bench::{Bench, Desktop, Running};
use http::Request;
use hyper::body::Body as _;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use serde_json::{Value, json};
use std::future::poll_fn;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// A group of etcd members: one on each desktop, on the same disk as its daemon.
pub(super) struct Etcd {
    name: &'static str,
    scheme: &'static str,
    options: &'static str,
    /// Where members listen for clients and, one above, for each other.
    port: u16,
}

/// As it is by default, and as it is deployed for Kubernetes: with TLS on both ports, as gaggle has it.
pub(super) const ETCDS: [Etcd; 2] = [
    Etcd { name: "etcd", scheme: "http", options: "", port: 2379 },
    Etcd { name: "etcd+tls", scheme: "https", options: "--auto-tls --peer-auto-tls", port: 2389 },
];

impl Etcd {
    pub(super) fn client(&self, desktop: &Desktop) -> String {
        format!("{}://{}:{}", self.scheme, desktop.address(), self.port)
    }

    fn peer(&self, desktop: &Desktop) -> String {
        format!("{}://{}:{}", self.scheme, desktop.address(), self.port + 1)
    }

    pub(super) fn start(&self, bench: &Bench, binary: &std::path::Path) -> Result<Vec<Running>> {
        let one = |desktop: &Desktop| format!("{}={}", desktop.name(), self.peer(desktop));
        let all: Vec<String> = bench.desktops().iter().map(one).collect();
        let members = bench.desktops().iter().map(|desktop| {
            let (client, peer) = (self.client(desktop), self.peer(desktop));
            desktop.start(&format!(
                "exec '{}' --name {} --data-dir '{}' --logger zap --log-level error --initial-cluster-state new \
                 --initial-cluster {} --initial-advertise-peer-urls {peer} --listen-peer-urls {peer} \
                 --advertise-client-urls {client} --listen-client-urls {client} {}",
                binary.display(),
                desktop.name(),
                desktop.dir().join(self.name).display(),
                all.join(","),
                self.options,
            ))
        });
        members.collect()
    }

    pub(super) fn pids(&self, bench: &Bench) -> Vec<u32> {
        processes(bench, "etcd", &format!(":{}", self.port))
    }

    fn config(&self, desktop: &Desktop) -> Result<Config> {
        let mut config = Config::new(self.client(desktop).parse().context("an address")?);
        // Its certificate is one that it made up for itself.
        config.accept_invalid_certs = true;
        Ok(config)
    }

    async fn maintain(&self, desktop: &Desktop, what: &str, body: Value) -> Result<Value> {
        let client = Client::try_from(self.config(desktop)?)?;
        Ok(client.request(post(&format!("/v3/maintenance/{what}"), &body)?).await?)
    }

    /// Has the member on this desktop lead: asking a leader is faster than asking another, so chance must not decide it.
    pub(super) async fn lead_from(&self, bench: &Bench, leader: &Desktop) -> Result<()> {
        let hand_over = async || {
            let status = self.maintain(leader, "status", json!({})).await?;
            let wanted = status.pointer("/header/member_id").context("a member without an id")?;
            for desktop in bench.desktops() {
                let its = self.maintain(desktop, "status", json!({})).await?;
                if its["leader"] == its["header"]["member_id"] && its["leader"] != *wanted {
                    self.maintain(desktop, "transfer-leadership", json!({"targetID": wanted})).await?;
                }
            }
            ensure!(status["leader"] == *wanted, "another member leads");
            Ok(())
        };
        when_up(self.name, hand_over).await
    }

    /// Through its gateway, which makes a call of gRPC of each request.
    pub(super) fn by_json(&self, bench: &Bench, desktop: &Desktop) -> Result<Side> {
        let client = Client::try_from(self.config(desktop)?)?;
        Ok(Side::new(&format!("{}, JSON", self.name), self.pids(bench), async move |name| {
            let base64 = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
            let (key, value) = (base64(name), base64(&object(name).to_string()));
            client.request::<Value>(post("/v3/kv/put", &json!({"key": key, "value": value}))?).await?;
            Ok(())
        }))
    }

    /// All calls over one connection, as etcd's own client makes them.
    pub(super) async fn by_grpc(&self, bench: &Bench, desktop: &Desktop) -> Result<Side> {
        let address = IpAddr::from(desktop.address());
        let stream = TcpStream::connect((address, self.port)).await?;
        stream.set_nodelay(true)?;
        let sender = if self.scheme == "https" {
            let mut tls = self.config(desktop)?.rustls_client_config()?;
            tls.alpn_protocols = vec![b"h2".to_vec()];
            speak_http2(TlsConnector::from(Arc::new(tls)).connect(address.into(), stream).await?).await?
        } else {
            speak_http2(stream).await?
        };
        let uri = format!("{}/etcdserverpb.KV/Put", self.client(desktop));
        Ok(Side::new(&format!("{}, gRPC", self.name), self.pids(bench), async move |name| {
            let message = put_request(&format!("grpc-{name}"), &object(name).to_string());
            let request =
                Request::post(&uri).header("content-type", "application/grpc").header("te", "trailers");
            let response = sender.clone().send_request(request.body(Body::from(message))?).await?;
            let (mut head, mut body) = response.into_parts();
            while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
                head.headers.extend(frame?.into_trailers().unwrap_or_default());
            }
            let is_ok = head.headers.get("grpc-status").is_some_and(|status| status == "0");
            ensure!(is_ok, "etcd answers {:?}", head.headers);
            Ok(())
        }))
    }
}

async fn speak_http2(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Body>> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Etcd's `PutRequest` in a frame of gRPC: the fields 1 and 2, each with its length as a varint.
fn put_request(key: &str, value: &str) -> Vec<u8> {
    let mut message = Vec::new();
    for (tag, text) in [(0x0a, key), (0x12, value)] {
        message.push(tag);
        let mut length = text.len();
        while length >= 0x80 {
            message.push(length as u8 | 0x80);
            length >>= 7;
        }
        message.push(length as u8);
        message.extend(text.bytes());
    }
    [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat()
}
