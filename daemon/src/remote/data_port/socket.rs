//! Supervision of established connections: each is shut down when its peer is evicted or lost, or an end loses its address.
//!
//! libp2p already detects dead peers, so idle connections need no keep-alives of their own.

use gaggle_base::pods::Connection;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{ConnectedPeers, Transport};
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// A long transfer survives a loss of the libp2p connection that is shorter than this.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);

type Stream = tokio_rustls::TlsStream<tokio::net::TcpStream>;

/// Tunnelled packets are better dropped than late: they get a short send queue, and no long retransmissions.
pub(super) fn tune(tcp: &tokio::net::TcpStream, protocol: &str) -> io::Result<()> {
    if protocol != gaggle_network::PROTOCOL {
        return Ok(());
    }
    let socket = socket2::SockRef::from(tcp);
    socket.set_tcp_notsent_lowat(64 * 1024)?;
    socket.set_tcp_user_timeout(Some(RECONNECT_GRACE))
}

struct Supervised {
    stream: Stream,
    _supervisor: AbortOnDropHandle<()>,
}

pub(super) fn supervise(
    stream: Stream,
    transport: &Transport,
    peer: PeerId,
) -> io::Result<Box<dyn Connection>> {
    let socket = std::net::TcpStream::from(stream.get_ref().0.as_fd().try_clone_to_owned()?);
    let [local, remote] = [socket.local_addr()?, socket.peer_addr()?].map(|end| end.ip().to_canonical());
    let (mut refused, connected) = (transport.refused(), transport.connected());
    let supervisor = tokio::spawn(async move {
        tokio::select! {
            _ = refused.wait_for(|refused| refused.contains(&peer)) => {}
            () = readdressed(connected.clone(), peer, remote, || is_own(local)) => {}
            () = lost(connected, peer) => {}
        }
        // Fails only if the connection has already ended.
        let _ = socket.shutdown(std::net::Shutdown::Both);
    });
    Ok(Box::new(Supervised { stream, _supervisor: AbortOnDropHandle::new(supervisor) }))
}

async fn lost(mut connected: watch::Receiver<ConnectedPeers>, peer: PeerId) {
    while connected.wait_for(|peers| !peers.contains_key(&peer)).await.is_ok() {
        let back = connected.wait_for(|peers| peers.contains_key(&peer));
        if !matches!(tokio::time::timeout(RECONNECT_GRACE, back).await, Ok(Ok(_))) {
            return;
        }
    }
}

/// Returns when libp2p has reconnected to the peer and an end of this connection has another address. That may take less
/// than [`RECONNECT_GRACE`], and TCP would not notice for minutes.
async fn readdressed(
    mut connected: watch::Receiver<ConnectedPeers>,
    peer: PeerId,
    remote: IpAddr,
    has_local_address: impl Fn() -> bool,
) {
    let mut last = None;
    let mut was_at_remote = false;
    loop {
        let now = connected.borrow_and_update().get(&peer).cloned();
        if let Some(now) = now.filter(|now| last.as_ref() != Some(now)) {
            let is_at_remote = now.addresses.iter().any(|address| address.ip().to_canonical() == remote);
            if last.is_some() && ((was_at_remote && !is_at_remote) || !has_local_address()) {
                return;
            }
            was_at_remote = is_at_remote;
            last = Some(now);
        }
        if connected.changed().await.is_err() {
            return;
        }
    }
}

fn is_own(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
}

impl AsyncRead for Supervised {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Supervised {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use gaggle_gossip::transport::Connected;
    use std::net::SocketAddr;

    /// Whether a connection to host 1 ends while libp2p's connections go to these hosts in turn.
    fn ends(steps: &[&[u8]], has_local_address: bool) -> bool {
        let peer = PeerId::random();
        let (sender, receiver) = watch::channel(ConnectedPeers::default());
        let mut ended = Box::pin(readdressed(receiver, peer, [10, 0, 0, 1].into(), || has_local_address));
        steps.iter().zip(1..).any(|(hosts, port)| {
            let addresses = hosts.iter().map(|host| SocketAddr::from(([10, 0, 0, *host], port))).collect();
            let entry = (peer, Connected { addresses, since: std::time::Instant::now() });
            sender.send_replace(ConnectedPeers::new(hosts.first().map(|_| entry).into_iter().collect()));
            (&mut ended).now_or_never().is_some()
        })
    }

    #[test]
    fn a_connection_ends_when_either_end_has_another_address() {
        assert!(ends(&[&[1], &[], &[2]], true));
        assert!(ends(&[&[1], &[1, 2], &[2]], true));
        assert!(ends(&[&[1], &[], &[1]], false));
        assert!(!ends(&[&[1], &[], &[1], &[1, 2]], true), "a short outage");
        assert!(!ends(&[&[2], &[], &[2]], true), "libp2p takes another route");
        assert!(is_own([127, 0, 0, 1].into()));
    }
}
