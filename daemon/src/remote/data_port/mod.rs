//! The data port: TLS connections between nodes for bulk traffic, kept apart from Raft and gossip.
//!
//! Opening a connection:
//! 1. Ask the peer over libp2p where its data port listens.
//! 2. Connect. Both ends show a certificate that names their PeerId (`tls`).
//! 3. Send a `Hello`. The peer acknowledges once the connection has a place in the protocol's queue.
//!
//! A peer that cannot be dialled is asked to dial instead (`call_back`), and one without a connection is reached through
//! others (`relay`). If the peer is older or these fail too, the connection is a libp2p stream of the same protocol instead.

mod call_back;
mod listen;
mod relay;
mod socket;
#[cfg(test)]
mod tests;
mod tls;

use anyhow::Context;
use gaggle_base::pods::Connection;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_common::tasks;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{Acceptor, OpenError, Transport};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsStream;

pub(crate) const DEFAULT_DATA_PORT: u16 = 7475;

/// The libp2p protocol that answers with the data port's address.
const LOCATE: &str = "/gaggle/data-port/1";
const MAX_FRAME_BYTES: usize = 1024;
/// Allows for one lost SYN. This is the delay that a firewall causes by dropping packets.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a data port that failed is not tried again.
const RETRY_AFTER: Duration = Duration::from_secs(60);

type Accepted = (PeerId, Box<dyn Connection>);

#[derive(Serialize, Deserialize)]
struct Hello {
    /// The sender, which its certificate must name.
    peer: String,
    protocol: String,
    /// Set if the receiver asked for this connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    call_back: Option<u64>,
}

/// A handle on the data port. Cheap to clone; the port closes when the transport shuts down.
#[derive(Clone)]
pub(crate) struct DataPort(Arc<Shared>);

struct Shared {
    transport: Transport,
    address: SocketAddr,
    tls: tls::Tls,
    protocols: Mutex<HashMap<&'static str, mpsc::Sender<Accepted>>>,
    /// Peers whose data port failed, and when.
    blocked: Mutex<HashMap<PeerId, Instant>>,
    call_backs: call_back::Awaited,
}

/// The connections that peers open for one protocol, over either carrier.
pub(crate) struct Incoming {
    direct: mpsc::Receiver<Accepted>,
    fallback: Acceptor,
}

impl Incoming {
    /// The next connection and its authenticated peer; `None` after the transport has shut down. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<(PeerId, Box<dyn Connection>)> {
        tokio::select! {
            Some(accepted) = self.direct.recv() => Some(accepted),
            stream = self.fallback.next() => stream.map(|(peer, stream)| (peer, Box::new(stream) as _)),
        }
    }
}

impl DataPort {
    /// Listens on `port`. Without one it takes [`DEFAULT_DATA_PORT`], or any free port if that is in use.
    /// `seed` is the secret, equal on all nodes, from which the certificate authority is derived.
    pub(crate) async fn start(
        transport: Transport,
        seed: &[u8; 32],
        ip: IpAddr,
        port: Option<u16>,
    ) -> anyhow::Result<Self> {
        let wanted = SocketAddr::new(ip, port.unwrap_or(DEFAULT_DATA_PORT));
        let listener = match TcpListener::bind(wanted).await {
            Err(error) if port.is_none() && error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(%wanted, "the default data port is in use; taking a free one (see --data-port)");
                TcpListener::bind((ip, 0)).await
            }
            bound => bound,
        };
        let listener = listener.with_context(|| {
            format!("the data port cannot listen on {wanted} (choose another with --data-port)")
        })?;
        let locate = transport.accept(LOCATE, super::SERVED)?;
        let call_backs = transport.accept(call_back::PROTOCOL, super::SERVED)?;
        let shared = Arc::new(Shared {
            address: listener.local_addr()?,
            tls: tls::Tls::new(seed, transport.local())?,
            transport,
            protocols: Mutex::default(),
            blocked: Mutex::default(),
            call_backs: Mutex::default(),
        });
        tasks::spawn("data port", listen::run(shared.clone(), listener, locate));
        let port = Self(shared);
        tasks::spawn("data port call-backs", call_back::serve(port.clone(), call_backs));
        tasks::spawn(
            "data port relay",
            relay::serve(port.clone(), port.accept(relay::PROTOCOL, super::SERVED)?),
        );
        Ok(port)
    }

    pub(crate) fn port(&self) -> u16 {
        self.0.address.port()
    }

    /// Accepts the connections of a protocol, with at most `capacity` waiting on each carrier.
    pub(crate) fn accept(&self, protocol: &'static str, capacity: usize) -> io::Result<Incoming> {
        let fallback = self.0.transport.accept(protocol, capacity).map_err(io::Error::other)?;
        let (queue, direct) = mpsc::channel(capacity.max(1));
        lock(&self.0.protocols).insert(protocol, queue);
        Ok(Incoming { direct, fallback })
    }

    /// Opens a connection. Writes must be flushed. It breaks when the peer is evicted or stays unreachable.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if the peer does not accept the protocol.
    pub(crate) async fn open(&self, peer: PeerId, protocol: &'static str) -> io::Result<Box<dyn Connection>> {
        if self.0.transport.relay_to(peer).is_some() {
            match relay::open(self, peer, protocol).await {
                Ok(Some(connection)) => return Ok(connection),
                Ok(None) => {}
                Err(error) => tracing::debug!(%peer, %error, "no relayed connection to a data port"),
            }
            return self.open_stream(peer, protocol).await;
        }
        self.open_direct(peer, protocol).await
    }

    async fn open_direct(&self, peer: PeerId, protocol: &'static str) -> io::Result<Box<dyn Connection>> {
        let mut failure = None;
        if let Some(address) = self.locate(peer).await? {
            match self.dial(peer, address, protocol, None).await {
                Ok(Some(connection)) => return Ok(connection),
                Ok(None) => {}
                Err(error) => {
                    let is_new = lock(&self.0.blocked).insert(peer, Instant::now()).is_none();
                    failure = is_new.then_some((address.port(), error));
                }
            }
        }
        if lock(&self.0.blocked).contains_key(&peer)
            && let Ok(connection) = call_back::ask(self, peer, protocol).await
        {
            if let Some((port, error)) = failure {
                tracing::info!(%peer, port, %error, "cannot reach a node's data port; it connects to this node instead");
            }
            // While the peer calls back, nothing is gained by waiting for a dial.
            lock(&self.0.blocked).insert(peer, Instant::now());
            return Ok(connection);
        }
        if let Some((port, error)) = failure {
            tracing::warn!(%peer, port, %error,
                "cannot reach a node's data port; transfers are slower until its firewall allows it");
        }
        self.open_stream(peer, protocol).await
    }

    async fn open_stream(&self, peer: PeerId, protocol: &'static str) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(self.0.transport.open(peer, protocol).await.map_err(open_error)?))
    }

    /// The address that the peer's data port is bound to; `None` if it has none or it failed recently.
    async fn locate(&self, peer: PeerId) -> io::Result<Option<SocketAddr>> {
        lock(&self.0.blocked).retain(|_, failed| failed.elapsed() < RETRY_AFTER);
        if lock(&self.0.blocked).contains_key(&peer) {
            return Ok(None);
        }
        match self.0.transport.open(peer, LOCATE).await {
            Ok(mut stream) => {
                timeout(HANDSHAKE_TIMEOUT, read_frame(&mut stream, MAX_FRAME_BYTES)).await?.map(Some)
            }
            Err(OpenError::Unsupported { .. }) => Ok(None),
            Err(error) => Err(open_error(error)),
        }
    }

    /// `None` if the peer does not accept the protocol or its queue is full.
    async fn dial(
        &self,
        peer: PeerId,
        bound: SocketAddr,
        protocol: &str,
        call_back: Option<u64>,
    ) -> io::Result<Option<Box<dyn Connection>>> {
        let transport = &self.0.transport;
        // A wildcard listener is reached where libp2p reaches the peer.
        let mut addresses = match transport.connected().borrow().get(&peer) {
            _ if !bound.ip().is_unspecified() => vec![bound],
            Some(connected) if !connected.addresses.is_empty() => connected.addresses.clone(),
            _ => return Ok(None),
        };
        addresses.iter_mut().for_each(|address| address.set_port(bound.port()));
        addresses.dedup();
        let attempts = addresses.into_iter().map(|address| Box::pin(TcpStream::connect(address)));
        let (tcp, _) = timeout(CONNECT_TIMEOUT, futures::future::select_ok(attempts)).await??;
        tcp.set_nodelay(true)?;
        socket::tune(&tcp, protocol)?;
        let handshake = async {
            let stream = self.0.introduce(tcp, peer, protocol, call_back).await?;
            stream.map(|stream| socket::supervise(stream, transport, peer)).transpose()
        };
        timeout(HANDSHAKE_TIMEOUT, handshake).await?
    }
}

impl Shared {
    /// The dialling side of the handshake. `None` if the peer does not take the connection.
    async fn introduce<C: Connection>(
        &self,
        connection: C,
        peer: PeerId,
        protocol: &str,
        call_back: Option<u64>,
    ) -> io::Result<Option<TlsStream<C>>> {
        let mut stream = self.tls.connect(peer, connection).await?;
        let hello =
            Hello { peer: self.transport.local().to_string(), protocol: protocol.to_owned(), call_back };
        write_frame(&mut stream, &hello).await?;
        Ok(read_frame::<bool>(&mut stream, MAX_FRAME_BYTES).await?.then_some(stream))
    }

    /// The accepting side of the handshake, up to the answer.
    async fn identify<C: Connection>(&self, connection: C) -> io::Result<(TlsStream<C>, PeerId, Hello)> {
        let mut stream = self.tls.accept(connection).await?;
        let hello: Hello = read_frame(&mut stream, MAX_FRAME_BYTES).await?;
        let peer: PeerId = hello.peer.parse().map_err(io::Error::other)?;
        tls::verify_client(&stream, peer)?;
        if self.transport.refused().borrow().contains(&peer) {
            return Err(io::Error::other(format!("{peer} was evicted from the cluster")));
        }
        Ok((stream, peer, hello))
    }

    /// A place in the queue of a protocol.
    fn reserve(&self, protocol: &str) -> Option<mpsc::OwnedPermit<Accepted>> {
        lock(&self.protocols).get(protocol)?.clone().try_reserve_owned().ok()
    }
}

fn open_error(error: OpenError) -> io::Error {
    match error {
        OpenError::Unsupported { .. } => io::Error::new(io::ErrorKind::Unsupported, error),
        _ => io::Error::other(error),
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
