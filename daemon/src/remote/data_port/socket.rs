//! Supervision of established connections: each is shut down when its peer is evicted or lost.
//!
//! libp2p already detects dead peers, so idle connections need no keep-alives of their own.

use crate::pods::Connection;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{ConnectedPeers, Transport};
use std::io;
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
    let (mut refused, connected) = (transport.refused(), transport.connected());
    let supervisor = tokio::spawn(async move {
        tokio::select! {
            _ = refused.wait_for(|refused| refused.contains(&peer)) => {}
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
