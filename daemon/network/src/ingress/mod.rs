//! The Ingress proxy. It listens on port 80 while an Ingress exists, and on 443 while one has a certificate.

pub mod routes;

use crate::ports::{ACCEPT_BACKOFF, Listening};
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::{Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum_reverse_proxy::{HostBehaviour, ProxyPolicy, ReverseProxy};
use gaggle_base::pods::Connection;
use gaggle_common::tasks;
use gaggle_sched::state::Key;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rand::seq::IndexedRandom;
use routes::Routes;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// Client connections per port; more are closed.
const MAX_CONNECTIONS: usize = 2048;
/// For the TLS handshake, for a request's headers, and between requests.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Proxy {
    routes: watch::Sender<Arc<Routes>>,
    listening: BTreeMap<u16, Listening>,
}

impl Proxy {
    /// Serves `routes`. Returns the Ingresses whose port is taken, with the reason.
    pub async fn serve(&mut self, routes: Arc<Routes>) -> Vec<(Key, String)> {
        self.routes.send_replace(routes.clone());
        let mut refused = Vec::new();
        for (port, users) in [(HTTP_PORT, &routes.ingresses), (HTTPS_PORT, &routes.with_tls)] {
            if users.is_empty() {
                if let Some(listening) = self.listening.remove(&port) {
                    listening.close().await;
                }
            } else if !self.listening.contains_key(&port) {
                match TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
                    Ok(listener) => {
                        let server = Server::new(self.routes.subscribe(), port);
                        self.listening.insert(
                            port,
                            Listening(tasks::spawn("ingress listener", server.accept_forever(listener))),
                        );
                    }
                    Err(error) => {
                        refused.extend(
                            users.iter().map(|key| (key.clone(), format!("tcp port {port}: {error}"))),
                        );
                    }
                }
            }
        }
        refused
    }
}

#[derive(Debug)]
struct Certificates(watch::Receiver<Arc<Routes>>);

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.borrow().certificate(hello.server_name().unwrap_or_default())
    }
}

#[derive(Clone)]
struct Server {
    routes: watch::Receiver<Arc<Routes>>,
    tls: Option<TlsAcceptor>,
    client: Client<HttpConnector, Body>,
}

impl Server {
    fn new(routes: watch::Receiver<Arc<Routes>>, port: u16) -> Self {
        let tls = (port == HTTPS_PORT).then(|| {
            let config = rustls::ServerConfig::builder().with_no_client_auth();
            Arc::new(config.with_cert_resolver(Arc::new(Certificates(routes.clone())))).into()
        });
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Self { routes, tls, client }
    }

    async fn accept_forever(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            if connections.len() < MAX_CONNECTIONS {
                connections.spawn(self.clone().serve(stream, from));
            }
        }
    }

    async fn serve(self, stream: TcpStream, from: SocketAddr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let stream: Box<dyn Connection> = match &self.tls {
            Some(tls) => Box::new(tokio::time::timeout(CLIENT_TIMEOUT, tls.accept(stream)).await??),
            None => Box::new(stream),
        };
        let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
            self.clone().forward(request.map(Body::new), from)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(CLIENT_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        connection.with_upgrades().await.map_err(io::Error::other)
    }

    async fn forward(self, mut request: Request<Body>, from: SocketAddr) -> Result<Response, Infallible> {
        let host =
            request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        let host = host.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let (routes, path) = (self.routes.borrow().clone(), request.uri().path());
        let Some(endpoints) = routes.endpoints(&host, path).filter(|_| path.starts_with('/')) else {
            return Ok(
                (StatusCode::NOT_FOUND, "no Ingress rule matches this host and path\n").into_response()
            );
        };
        let Some(endpoint) = endpoints.choose(&mut rand::rng()) else {
            return Ok(
                (StatusCode::SERVICE_UNAVAILABLE, "the Service has no ready endpoint\n").into_response()
            );
        };
        // This is the first proxy, so whatever the client claims about earlier ones is unverified.
        for name in ["forwarded", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"] {
            request.headers_mut().remove(name);
        }
        request.extensions_mut().insert(ConnectInfo(from));
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let policy =
            ProxyPolicy::new().with_host_behaviour(HostBehaviour::Preserve).with_public_scheme(scheme);
        let proxy = ReverseProxy::new_with_client("", format!("http://{endpoint}"), self.client);
        proxy.with_policy(policy).proxy_request(request).await
    }
}
