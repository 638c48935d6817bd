//! The listener: TLS, HTTP/1.1 and HTTP/2, and the limits that keep a stranger from holding it.
//!
//! Knows nothing of Kubernetes: it serves whatever router it is given, which says who is no stranger ([`Visitor`]).

mod linger;
mod slots;

use axum::{Extension, Router};
use hyper::Request;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use linger::Lingering;
use nix::sys::socket::{setsockopt, sockopt};
use slots::Slots;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::{Layer, ServiceExt};

/// Connections open at once. Each watch of an HTTP/1.1 client takes one, and one address, which may have half of them,
/// is to have room for 500 watches beside its other requests.
const CONNECTIONS: usize = 2048;
/// A client that has not finished its TLS handshake by then is not a client.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// The longest wait for a request's head on HTTP/1.1, which is also how long an idle connection is kept, and one on which
/// nobody has said who he is.
const HEAD: Duration = Duration::from_secs(90);
/// Room for a request's head: a token and the longest selectors that kubectl sends are far below it.
const HEAD_BYTES: usize = 64 * 1024;
/// Requests at once on one HTTP/2 connection: the Go client opens one connection and all its watches in it.
const STREAMS: u32 = 250;
/// HTTP/2 pings: a desktop that went to sleep is noticed after interval + timeout.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// And what does the same on HTTP/1.1, where a watch may be quiet for days: how long nothing is heard before the kernel asks,
/// between two questions, and how many remain unanswered.
const KEEPALIVE_S: (u32, u32, u32) = (60, 15, 4);
/// How long open requests may go on after shutdown was asked for; watches never end by themselves.
const DRAIN: Duration = Duration::from_secs(2);
/// After a failed accept (out of file descriptors): others have to close first.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Who is at the other end of a connection: a stranger, until one of its requests was somebody's. Each request has it among
/// its extensions.
#[derive(Clone, Debug, Default)]
pub struct Visitor {
    is_known: Arc<AtomicBool>,
    is_local: bool,
    is_own_address: bool,
}

impl Visitor {
    /// For who has found out whose a request is.
    pub(crate) fn recognize(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }

    /// Whether the connection came over the loopback, and so from a process on this machine.
    pub fn is_local(&self) -> bool {
        self.is_local
    }

    /// Whether it came from the address that it went to. That includes the requests that this daemon sends for workflows.
    pub(crate) fn is_own_address(&self) -> bool {
        self.is_own_address
    }

    fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }
}

fn keep_alive(stream: &TcpStream) -> nix::Result<()> {
    let (idle, interval, count) = KEEPALIVE_S;
    setsockopt(stream, sockopt::TcpKeepIdle, &idle)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &interval)?;
    setsockopt(stream, sockopt::TcpKeepCount, &count)?;
    setsockopt(stream, sockopt::KeepAlive, &true)
}

/// Serves until `shutdown`, then lets open requests finish for a few seconds. `tls` should offer the ALPN
/// protocols of [`alpn`].
pub async fn serve(
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    router: Router,
    shutdown: CancellationToken,
) {
    let acceptor = TlsAcceptor::from(tls);
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    // So many machines may share an address, and still none of them shuts out all others.
    let address_slots = Slots::new(CONNECTIONS / 2);
    let connections = TaskTracker::new();
    let abort = CancellationToken::new();
    loop {
        // The slot is taken first: over the limit, new clients wait in the kernel's queue.
        let slot = tokio::select! {
            () = shutdown.cancelled() => break,
            slot = slots.clone().acquire_owned() => slot,
        };
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let Some(address_slot) = address_slots.take(from.ip()) else {
                    tracing::debug!(%from, "an address has all connections that it may have");
                    continue;
                };
                // Small answers must not wait for an acknowledgement; failing to ask for that is harmless.
                let _ = stream.set_nodelay(true);
                if let Err(error) = keep_alive(&stream) {
                    tracing::debug!(%error, %from, "failed to enable TCP keepalive; a dead client may not be detected");
                }
                let visitor = Visitor {
                    is_local: from.ip().to_canonical().is_loopback(),
                    is_own_address: stream.local_addr().is_ok_and(|to| to.ip() == from.ip()),
                    ..Visitor::default()
                };
                let connection =
                    connection(stream, visitor, acceptor.clone(), router.clone(), shutdown.clone());
                let abort = abort.clone();
                connections.spawn(async move {
                    let _held = (slot, address_slot);
                    tokio::select! {
                        () = connection => {}
                        () = abort.cancelled() => {}
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    connections.close();
    if tokio::time::timeout(DRAIN, connections.wait()).await.is_err() {
        abort.cancel();
        connections.wait().await;
    }
}

/// Serves one connection to its end.
pub(crate) async fn connection(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    visitor: Visitor,
    acceptor: TlsAcceptor,
    router: Router,
    shutdown: CancellationToken,
) {
    let stream = match tokio::time::timeout(HANDSHAKE, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => return tracing::debug!("a TLS handshake took too long"),
    };
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD).max_buf_size(HEAD_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS)
        .max_header_list_size(HEAD_BYTES as u32)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    let service = Extension(visitor.clone()).layer(router);
    let service = service.map_request(|request: Request<Incoming>| request.map(Lingering::new));
    let service = TowerToHyperService::new(service);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    // Silence before the first byte, and a client of HTTP/2 that does nothing but answer pings, have no end by themselves.
    let overstayed = async {
        tokio::time::sleep(HEAD).await;
        if visitor.is_known() {
            std::future::pending::<()>().await;
        }
    };
    tokio::pin!(connection, overstayed);
    let mut draining = false;
    loop {
        tokio::select! {
            ended = connection.as_mut() => {
                if let Err(error) = ended {
                    tracing::debug!(error, "a connection ended early");
                }
                return;
            }
            () = overstayed.as_mut() => return tracing::debug!("a stranger's connection was closed"),
            () = shutdown.cancelled(), if !draining => {
                draining = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}
