//! The layers between a TCP connection and a peer: silence watch, reading ahead, pre-shared key, passphrase check, Noise,
//! Yamux.
//!
//! Owns what is on the wire before a peer is known. Must never know peers' addresses or when to dial.
//!
//! libp2p's pre-shared key is only a cipher: with a wrong one both sides read noise, and what happens next depends
//! on that noise (a decoding error, or both waiting until a deadline). So each side first sends a known mark
//! through the cipher. Who reads anything else knows that the other side holds another passphrase, and both sides say
//! so to their users. It gives away nothing: what follows begins with a fixed text as well.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::io::{AsyncReadExt, AsyncWriteExt};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, Transport as _};
use libp2p::core::upgrade::Version;
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::identity::Keypair;
use libp2p::pnet::{PnetConfig, PnetOutput, PreSharedKey};
use libp2p::{PeerId, noise, tcp, yamux};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::address;
use super::ahead::{self, Ahead};
use super::invitation::{self, Invitee};
use super::rekey_notices::{self, Published};
use super::silence::Watched;
use super::{Direction, Refusal};
use crate::identity::ClusterKey;

/// What each side says first, encrypted with the pre-shared key.
pub(super) const MARK: &[u8; 16] = b"gaggle/phrase/1\n";
/// From the first packet to a usable connection. Loaded desktops take a second for their cryptography.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(6);
/// Silence after which a connection is dead. After a ping is due, it leaves TCP the time for four retransmissions.
pub(super) const LONGEST_SILENCE: Duration = Duration::from_secs(5);
/// Yamux's fixed receive budget for a connection, and the part of it that it reserves for each permitted stream.
const CONNECTION_WINDOW: usize = 1 << 30;
const STREAM_WINDOW: usize = 256 << 10;
/// The unreserved rest, by which windows grow on links with delay: 8 MiB carry 400 MB/s at 20 ms. All of it can arrive
/// while a write waits, so it stays below what [`Ahead`] takes in.
const WINDOW_GROWTH: usize = ahead::MOST / 2;
/// Streams on one connection. Yamux's default of 512 is too few for a node that proxies many requests.
const MAX_STREAMS: usize = (CONNECTION_WINDOW - WINDOW_GROWTH) / STREAM_WINDOW;

type Socket = Ahead<Watched<tcp::tokio::TcpStream>>;

/// The transport under the swarm. Peers with another passphrase are reported to `refusals` before the connection fails.
pub(super) fn build(
    keypair: &Keypair,
    key: PreSharedKey,
    refusals: mpsc::Sender<Refusal>,
    invitees: mpsc::Sender<Invitee>,
    notices: Published,
) -> Result<Boxed<(PeerId, StreamMuxerBox)>, noise::Error> {
    Ok(tcp::tokio::Transport::new(tcp::Config::default().nodelay(true))
        .and_then(move |socket, point| async move {
            if point.is_listener()
                && timeout(LONGEST_SILENCE, begins_with(&socket.0, invitation::MARK)).await??
            {
                // With the queue full it is closed, and the invitee tries again.
                let _ = invitees.try_send(Invitee(socket.0));
                return Err(io::Error::other("it redeems an invitation"));
            }
            if point.is_listener()
                && timeout(LONGEST_SILENCE, begins_with(&socket.0, rekey_notices::MARK)).await??
            {
                rekey_notices::serve(socket.0, &notices).await?;
                return Err(io::Error::other("it asks for the notices of rekeys"));
            }
            admit(Ahead::new(Watched::new(socket, LONGEST_SILENCE)), point, key, refusals).await
        })
        .upgrade(Version::V1Lazy)
        .authenticate(noise::Config::new(keypair)?)
        .multiplex(multiplexer())
        .timeout(HANDSHAKE_DEADLINE)
        .boxed())
}

/// Looks at the first bytes without taking them.
async fn begins_with(socket: &tokio::net::TcpStream, mark: &[u8; 24]) -> io::Result<bool> {
    let mut head = [0; 24];
    loop {
        let length = socket.peek(&mut head).await?;
        if length == 0 || length == mark.len() || head[..length] != mark[..length] {
            return Ok(head == *mark);
        }
        sleep(Duration::from_millis(10)).await;
    }
}

pub(super) fn pre_shared_key(cluster: &ClusterKey) -> PreSharedKey {
    PreSharedKey::new(cluster.derive("transport pre-shared key"))
}

fn multiplexer() -> yamux::Config {
    let mut config = yamux::Config::default();
    config.set_max_num_streams(MAX_STREAMS);
    config
}

async fn admit(
    socket: Socket,
    point: ConnectedPoint,
    key: PreSharedKey,
    refusals: mpsc::Sender<Refusal>,
) -> io::Result<PnetOutput<Socket>> {
    let mut private = PnetConfig::new(key).handshake(socket).await.map_err(io::Error::other)?;
    private.write_all(MARK).await?;
    private.flush().await?;
    let mut heard = [0u8; MARK.len()];
    private.read_exact(&mut heard).await?;
    if &heard == MARK {
        return Ok(private);
    }
    if let Some(address) = address::to_socket(point.get_remote_address()) {
        let direction = match point.to_endpoint() {
            Endpoint::Dialer => Direction::Outbound,
            Endpoint::Listener => Direction::Inbound,
        };
        // Full means that enough of them are told already.
        let _ = refusals.try_send(Refusal::other_passphrase(address, direction));
    }
    Err(io::Error::new(io::ErrorKind::PermissionDenied, "the other side holds another passphrase"))
}

/// The address that is at the other end of an endpoint.
pub(super) fn remote(point: &ConnectedPoint) -> Option<SocketAddr> {
    address::to_socket(point.get_remote_address())
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use libp2p::core::UpgradeInfo;
    use libp2p::core::muxing::StreamMuxerExt;
    use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    const ONE_WAY: Duration = Duration::from_millis(50);
    const PIPE: usize = 64 << 20;

    /// Forwards everything after a delay, at any rate.
    async fn delay(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let (sender, mut queue) = mpsc::unbounded_channel();
        let read = async move {
            let mut piece = vec![0; 1 << 20];
            while let Ok(length @ 1..) = from.read(&mut piece).await {
                let _ = sender.send((tokio::time::Instant::now() + ONE_WAY, piece[..length].to_vec()));
            }
        };
        let write = async move {
            while let Some((due, piece)) = queue.recv().await {
                tokio::time::sleep_until(due).await;
                let _ = to.write_all(&piece).await;
            }
        };
        tokio::join!(read, write);
    }

    async fn drive(mut connection: StreamMuxerBox) {
        poll_fn(|cx| {
            let _ = connection.poll_inbound_unpin(cx);
            connection.poll_unpin(cx).map(drop)
        })
        .await;
    }

    #[tokio::test]
    async fn a_window_grows_on_a_link_with_delay_but_not_past_the_read_ahead() {
        let ((one, near), (far, other)) = (tokio::io::duplex(PIPE), tokio::io::duplex(PIPE));
        let ((from_near, to_near), (from_far, to_far)) = (tokio::io::split(near), tokio::io::split(far));
        tokio::spawn(delay(from_near, to_far));
        tokio::spawn(delay(from_far, to_near));
        let name = multiplexer().protocol_info().next().unwrap();
        let mut dialled =
            StreamMuxerBox::new(multiplexer().upgrade_outbound(one.compat(), name).await.unwrap());
        let mut listened =
            StreamMuxerBox::new(multiplexer().upgrade_inbound(other.compat(), name).await.unwrap());
        let mut outbound = poll_fn(|cx| dialled.poll_outbound_unpin(cx)).await.unwrap();
        tokio::spawn(drive(dialled));
        let sent = Arc::new(AtomicUsize::new(0));
        let counted = sent.clone();
        tokio::spawn(async move {
            let piece = vec![7; 16 << 10];
            while let Ok(length) = outbound.write(&piece).await {
                counted.fetch_add(length, Ordering::Relaxed);
            }
        });
        let mut inbound = poll_fn(|cx| listened.poll_inbound_unpin(cx)).await.unwrap();
        tokio::spawn(drive(listened));
        let (mut received, mut max_in_flight, mut piece) = (0, 0, vec![0; 64 << 10]);
        while received < 4 * ahead::MOST {
            received += inbound.read(&mut piece).await.unwrap();
            max_in_flight = max_in_flight.max(sent.load(Ordering::Relaxed) - received);
        }
        assert!((2 * STREAM_WINDOW..ahead::MOST).contains(&max_in_flight), "{max_in_flight}");
    }
}
