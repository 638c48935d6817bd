//! The Ingress proxy. It listens on port 80 while an Ingress exists, and on 443 while one has a certificate.

mod forward;
mod path;
pub(crate) mod routes;

use crate::ports::{ACCEPT_BACKOFF, Listening};
use axum::body::Body;
use axum::http::Request;
use forward::Forwarder;
use gaggle_base::pods::Connection;
use gaggle_common::tasks;
use gaggle_sched::state::Key;
use hyper_util::rt::{TokioIo, TokioTimer};
use routes::Routes;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use socket2::{SockRef, TcpKeepalive};
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{Id, JoinSet};
use tokio_rustls::TlsAcceptor;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;
/// Client connections per port.
const MAX_CONNECTIONS: usize = 2048;
/// Further ones, for addresses that have only a few, so that one client cannot lock the others out. More are closed.
const RESERVED_CONNECTIONS: usize = 512;
const FEW_CONNECTIONS: usize = 16;
/// For the TLS handshake, for a request's headers, and between requests.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// A client or backend that acknowledges nothing for this long is gone. One that is only quiet answers keep-alive probes.
const PEER_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_EVERY: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(crate) struct Proxy {
    routes: watch::Sender<Arc<Routes>>,
    listening: BTreeMap<u16, Listening>,
}

impl Proxy {
    /// Serves `routes`. Returns the Ingresses whose port is taken, with the reason.
    pub(crate) async fn serve(&mut self, routes: Arc<Routes>) -> Vec<(Key, String)> {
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
    tls: Option<TlsAcceptor>,
    forwarder: Forwarder,
}

/// Whether a client gets another connection. `open` has the address of each open one.
fn has_room<'a>(open: impl ExactSizeIterator<Item = &'a IpAddr>, client: IpAddr) -> bool {
    match open.len().checked_sub(MAX_CONNECTIONS) {
        None => true,
        Some(reserved) => {
            reserved < RESERVED_CONNECTIONS
                && open.filter(|address| **address == client).count() < FEW_CONNECTIONS
        }
    }
}

impl Server {
    fn new(routes: watch::Receiver<Arc<Routes>>, port: u16) -> Self {
        let tls = (port == HTTPS_PORT).then(|| {
            let config = rustls::ServerConfig::builder().with_no_client_auth();
            Arc::new(config.with_cert_resolver(Arc::new(Certificates(routes.clone())))).into()
        });
        Self { tls, forwarder: Forwarder::new(routes, port) }
    }

    async fn accept_forever(self, listener: TcpListener) {
        let mut connections = JoinSet::new();
        let mut clients = HashMap::<Id, IpAddr>::new();
        loop {
            let Ok((stream, from)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            while let Some(ended) = connections.try_join_next_with_id() {
                clients.remove(&ended.map_or_else(|error| error.id(), |(id, _)| id));
            }
            if has_room(clients.values(), from.ip()) {
                clients.insert(connections.spawn(self.clone().serve(stream, from)).id(), from.ip());
            }
        }
    }

    async fn serve(self, stream: TcpStream, from: SocketAddr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY))?;
        socket.set_tcp_user_timeout(Some(PEER_TIMEOUT))?;
        let stream: Box<dyn Connection> = match &self.tls {
            Some(tls) => Box::new(tokio::time::timeout(CLIENT_TIMEOUT, tls.accept(stream)).await??),
            None => Box::new(stream),
        };
        let service = hyper::service::service_fn(move |request: Request<hyper::body::Incoming>| {
            self.forwarder.clone().forward(request.map(Body::new), from)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(CLIENT_TIMEOUT)
            .serve_connection(TokioIo::new(stream), service);
        connection.with_upgrades().await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_fills_the_port_locks_no_other_out() {
        let [greedy, other] = [1, 2].map(|host| IpAddr::from([192, 0, 2, host]));
        let mut open = Vec::new();
        for (client, connections) in [(greedy, MAX_CONNECTIONS), (other, FEW_CONNECTIONS)] {
            for _ in 0..connections {
                assert!(has_room(open.iter(), client));
                open.push(client);
            }
            assert!(!has_room(open.iter(), client));
        }
    }
}
