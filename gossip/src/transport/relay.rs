//! Streams between nodes that have no connection, passed on by nodes that have.
//!
//! 1. The opener sends [`Request::Forward`] to its next hop. Each hop does the same, and then only copies bytes.
//! 2. The two ends run Noise with their node keys, so no hop can read the stream or pose as either of them.
//! 3. The opener names a protocol, and the stream is handed over like a direct one.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use libp2p::core::upgrade::{InboundConnectionUpgrade as _, OutboundConnectionUpgrade as _};
use libp2p::{PeerId, noise};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_util::compat::{FuturesAsyncReadCompatExt as _, TokioAsyncReadCompatExt as _};

use super::handle::{Attempt, Transport};
use super::{OpenError, Stream, read_frame, write_frame};

pub(crate) const PROTOCOL: &str = "/gaggle/relay/1";
/// How many nodes may pass a stream on. This also ends a loop between nodes that disagree on the routes.
pub const MAX_RELAYS: u8 = 4;
const NOISE: &str = "/noise";
const MAX_FRAME_BYTES: usize = 64 << 10;
const BUFFER_BYTES: usize = 32 << 10;
/// For all that precedes the copying.
const SETUP_DEADLINE: Duration = Duration::from_secs(5);
/// Relayed streams that wait for their protocol's acceptor. More are dropped, and opened again.
const INBOUND: usize = 16;

/// The next hop towards each peer that has no connection to this node.
pub(crate) type Routes = BTreeMap<PeerId, PeerId>;

#[derive(Serialize, Deserialize)]
enum Request {
    Forward {
        to: ByteBuf,
        relays_left: u8,
    },
    /// Answered with the peers that the node has a connection to.
    Neighbours,
}

#[derive(Default)]
pub(super) struct Relay {
    /// `None` for a transport in memory, whose nodes have no keys.
    noise: Option<noise::Config>,
    routes: watch::Sender<Routes>,
    acceptors: Mutex<HashMap<&'static str, mpsc::Sender<(PeerId, Stream)>>>,
}

impl Relay {
    pub(super) fn new(noise: noise::Config) -> Self {
        Self { noise: Some(noise), ..Self::default() }
    }

    /// The relayed streams of a protocol, for as long as the receiver lives.
    pub(super) fn accept(&self, protocol: &'static str) -> mpsc::Receiver<(PeerId, Stream)> {
        let (sender, receiver) = mpsc::channel(INBOUND);
        self.acceptors.lock().unwrap_or_else(PoisonError::into_inner).insert(protocol, sender);
        receiver
    }

    fn noise(&self) -> io::Result<noise::Config> {
        self.noise.clone().ok_or_else(|| io::ErrorKind::Unsupported.into())
    }
}

impl Transport {
    /// The node that passes streams on to `peer`. `None` if `peer` is connected, or no route is known.
    #[must_use]
    pub fn relay_to(&self, peer: PeerId) -> Option<PeerId> {
        let hop = self.relay.routes.borrow().get(&peer).copied();
        hop.filter(|_| !self.connected.borrow().contains_key(&peer))
    }

    /// The peers that `peer` has a connection to at this moment.
    ///
    /// # Errors
    /// [`io::ErrorKind::Unsupported`] if it runs a release without relays.
    pub async fn neighbours_of(&self, peer: PeerId) -> io::Result<BTreeSet<PeerId>> {
        let mut stream = self.open(peer, PROTOCOL).await.map_err(|error| match error {
            OpenError::Unsupported { .. } => io::ErrorKind::Unsupported.into(),
            other => io::Error::other(other),
        })?;
        send(&mut stream, &Request::Neighbours).await?;
        let peers: Vec<ByteBuf> = timeout(SETUP_DEADLINE, receive(&mut stream)).await??;
        peers.iter().map(|peer| PeerId::from_bytes(peer).map_err(io::Error::other)).collect()
    }

    pub(crate) fn can_relay(&self) -> bool {
        self.relay.noise.is_some()
    }

    pub(crate) fn set_routes(&self, routes: Routes) {
        self.relay.routes.send_replace(routes);
    }

    pub(super) async fn attempt_relayed(&self, peer: PeerId, protocol: &str) -> Attempt {
        let opened = async {
            let tunnel = self.forward(peer, MAX_RELAYS).await?.compat();
            let (proven, secured) =
                self.relay.noise()?.upgrade_outbound(tunnel, NOISE).await.map_err(io::Error::other)?;
            if proven != peer {
                return Err(io::Error::other(format!("{proven} answered in its place")));
            }
            let mut secured = secured.compat();
            send(&mut secured, &protocol).await?;
            let is_supported: bool = receive(&mut secured).await?;
            Ok(is_supported.then(|| unbuffered(secured)))
        };
        match opened.await {
            Ok(Some(stream)) => Attempt::Opened(stream),
            Ok(None) => Attempt::Unsupported,
            Err(error) => Attempt::Lost(format!("through a relay: {error}")),
        }
    }

    /// A stream that leads to `to`, not yet secured.
    async fn forward(&self, to: PeerId, relays_left: u8) -> io::Result<Stream> {
        let hop = self.relay_to(to).unwrap_or(to);
        if !self.connected.borrow().contains_key(&hop) {
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        let Attempt::Opened(mut stream) = self.attempt(hop, PROTOCOL).await else {
            return Err(io::Error::other(format!("{hop} takes no stream")));
        };
        stream.acknowledged().await?;
        send(&mut stream, &Request::Forward { to: to.to_bytes().into(), relays_left }).await?;
        Ok(stream)
    }

    /// Serves a stream of [`PROTOCOL`]. Returns when nothing more is passed on.
    pub(crate) async fn serve_relayed(&self, mut stream: Stream) -> io::Result<()> {
        let Request::Forward { to, relays_left } = timeout(SETUP_DEADLINE, receive(&mut stream)).await??
        else {
            let peers: Vec<_> =
                self.connected.borrow().keys().map(|peer| ByteBuf::from(peer.to_bytes())).collect();
            return timeout(SETUP_DEADLINE, send(&mut stream, &peers)).await?;
        };
        let to = PeerId::from_bytes(&to).map_err(io::Error::other)?;
        if to == self.local {
            return timeout(SETUP_DEADLINE, self.take_relayed(stream)).await?;
        }
        let relays_left = relays_left.checked_sub(1).ok_or(io::ErrorKind::HostUnreachable)?;
        let mut onward = timeout(SETUP_DEADLINE, self.forward(to, relays_left)).await??;
        copy_bidirectional_with_sizes(&mut stream, &mut onward, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
    }

    async fn take_relayed(&self, tunnel: Stream) -> io::Result<()> {
        let (peer, secured) =
            self.relay.noise()?.upgrade_inbound(tunnel.compat(), NOISE).await.map_err(io::Error::other)?;
        let mut secured = secured.compat();
        let protocol: String = receive(&mut secured).await?;
        let acceptor = self
            .relay
            .acceptors
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(protocol.as_str())
            .cloned();
        let acceptor = acceptor.filter(|acceptor| !acceptor.is_closed());
        send(&mut secured, &acceptor.is_some()).await?;
        if let Some(acceptor) = acceptor {
            // If the queue is full, the opener gets no acknowledgement.
            _ = acceptor.try_send((peer, unbuffered(secured)));
        }
        Ok(())
    }
}

/// Noise holds back what is written until it is flushed, which users of a direct stream need not do.
fn unbuffered(mut secured: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Stream {
    let (near, mut far) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(async move {
        copy_bidirectional_with_sizes(&mut far, &mut secured, BUFFER_BYTES, BUFFER_BYTES).await
    });
    Stream::new(near)
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &impl Serialize) -> io::Result<()> {
    write_frame(stream, &rmp_serde::to_vec_named(message).map_err(io::Error::other)?).await
}

async fn receive<T: DeserializeOwned>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let frame = read_frame(stream, MAX_FRAME_BYTES).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    rmp_serde::from_slice(&frame).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::MemoryHub;
    use futures::FutureExt;
    use libp2p::identity::Keypair;
    use std::sync::Arc;

    /// A hop and the node behind it read the bytes. Both must end, and hand no stream to a protocol.
    #[test]
    fn fuzz_relayed_streams() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _context = runtime.enter();
        let hub = MemoryHub::new();
        let [hop, end] = [1, 2].map(|seed| {
            let key = Keypair::ed25519_from_bytes([seed; 32]).unwrap();
            let relay = Arc::new(Relay::new(noise::Config::new(&key).unwrap()));
            Transport { relay, ..hub.transport(key.public().to_peer_id()) }
        });
        let mut accepted = [&hop, &end].map(|node| node.relay.accept("/test/1"));
        let mut forwarded = end.accept(PROTOCOL, 1).unwrap();
        let forward =
            |node: &Transport| Request::Forward { to: node.local.to_bytes().into(), relays_left: 1 };
        let seeds = [forward(&hop), forward(&end), Request::Neighbours].map(|request| {
            let mut bytes = Vec::new();
            runtime.block_on(send(&mut bytes, &request)).unwrap();
            // The first message of Noise: a length and a public key.
            [bytes, vec![0, 32], vec![9; 32]].concat()
        });
        runtime.spawn(async move {
            while let Some((_, stream)) = forwarded.next().await {
                _ = end.serve_relayed(stream).await;
            }
        });
        gaggle_fuzz::run(seeds, |bytes| {
            let stream = Stream::new(tokio::io::join(io::Cursor::new(bytes.to_vec()), tokio::io::sink()));
            _ = runtime.block_on(hop.serve_relayed(stream));
            assert!(accepted.iter_mut().all(|streams| streams.recv().now_or_never().is_none()));
        });
    }
}
