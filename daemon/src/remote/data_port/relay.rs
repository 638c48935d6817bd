//! Connections to a peer that only other nodes reach, along the transport's routes.
//!
//! Each hop is a connection of the data port, so bulk data stays out of the way of Raft and gossip. The two ends run the
//! data port's handshake once more inside, which proves who they are and hides the data from the relays.

use super::{DataPort, HANDSHAKE_TIMEOUT, Incoming};
use crate::remote::request;
use gaggle_base::pods::Connection;
use gaggle_base::wire::write_frame;
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{MAX_RELAYS, Transport};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::sync::Semaphore;
use tokio::time::timeout;

pub(super) const PROTOCOL: &str = "/gaggle/data-port/relay/1";
/// Connections that this node passes on at once. Thirty nodes whose pods all talk to each other need 870.
const MAX_RELAYED: usize = 4096;
const BUFFER_BYTES: usize = 32 << 10;

#[derive(Serialize, Deserialize)]
struct Forward {
    to: String,
    relays_left: u8,
}

/// `None` if the peer does not accept the protocol or its queue is full.
pub(super) async fn open(
    port: &DataPort,
    peer: PeerId,
    protocol: &str,
) -> io::Result<Option<Box<dyn Connection>>> {
    let tunnel = forward(port, peer, MAX_RELAYS).await?;
    let stream = timeout(HANDSHAKE_TIMEOUT, port.0.introduce(tunnel, peer, protocol, None)).await??;
    Ok(stream.map(|stream| match protocol {
        gaggle_network::PROTOCOL => until_connected(stream, &port.0.transport, peer),
        _ => Box::new(stream) as _,
    }))
}

/// The pod network keeps a connection for good. This one ends when the next can be direct.
fn until_connected(
    mut stream: impl Connection + 'static,
    transport: &Transport,
    peer: PeerId,
) -> Box<dyn Connection> {
    let (near, mut far) = tokio::io::duplex(BUFFER_BYTES);
    let mut connected = transport.connected();
    tokio::spawn(async move {
        tokio::select! {
            _ = copy_bidirectional_with_sizes(&mut far, &mut stream, BUFFER_BYTES, BUFFER_BYTES) => {}
            _ = connected.wait_for(|peers| peers.contains_key(&peer)) => {}
        }
    });
    Box::new(near)
}

async fn forward(port: &DataPort, to: PeerId, relays_left: u8) -> io::Result<Box<dyn Connection>> {
    let mut connection = port.open_direct(port.0.transport.relay_to(to).unwrap_or(to), PROTOCOL).await?;
    write_frame(&mut connection, &Forward { to: to.to_string(), relays_left }).await?;
    Ok(connection)
}

/// Relays, and takes relayed connections, until the transport shuts down.
pub(super) async fn serve(port: DataPort, mut incoming: Incoming) {
    let slots = Arc::new(Semaphore::new(MAX_RELAYED));
    while let Some((peer, connection)) = incoming.next().await {
        let Ok(slot) = slots.clone().try_acquire_owned() else {
            tracing::warn!(%peer, "this node relays {MAX_RELAYED} connections, and refuses more");
            continue;
        };
        let port = port.clone();
        tokio::spawn(async move {
            if let Err(error) = pass_on(&port, connection).await {
                tracing::debug!(%peer, %error, "a relayed connection ended early");
            }
            drop(slot);
        });
    }
}

async fn pass_on(port: &DataPort, mut connection: Box<dyn Connection>) -> io::Result<()> {
    let Forward { to, relays_left } = request(&mut connection).await?;
    let to: PeerId = to.parse().map_err(io::Error::other)?;
    if to == port.0.transport.local() {
        return timeout(HANDSHAKE_TIMEOUT, take(port, connection)).await?;
    }
    let relays_left = relays_left.checked_sub(1).ok_or(io::ErrorKind::HostUnreachable)?;
    let mut onward = forward(port, to, relays_left).await?;
    copy_bidirectional_with_sizes(&mut connection, &mut onward, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}

async fn take(port: &DataPort, tunnel: Box<dyn Connection>) -> io::Result<()> {
    let (mut stream, peer, hello) = port.0.identify(tunnel).await?;
    let slot = port.0.reserve(&hello.protocol);
    write_frame(&mut stream, &slot.is_some()).await?;
    if let Some(slot) = slot {
        slot.send((peer, Box::new(stream)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_gossip::transport::MemoryHub;

    /// Whatever a peer sends, the relay must end, and hand no connection to a protocol.
    #[test]
    fn fuzz_relayed_connections() {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let _context = runtime.enter();
        let transport = MemoryHub::new().transport(PeerId::random());
        let port =
            runtime.block_on(DataPort::start(transport, &[7; 32], [127, 0, 0, 1].into(), Some(0))).unwrap();
        let mut incoming = port.accept("/test/1", 1).unwrap();
        let seeds = [port.0.transport.local(), PeerId::random()].map(|to| {
            let mut bytes = Vec::new();
            runtime
                .block_on(write_frame(&mut bytes, &Forward { to: to.to_string(), relays_left: 1 }))
                .unwrap();
            // Gets as far as its ClientHello.
            _ = runtime.block_on(port.0.tls.connect(to, tokio::io::join(tokio::io::empty(), &mut bytes)));
            bytes
        });
        gaggle_fuzz::run(seeds, |bytes| {
            let connection = tokio::io::join(io::Cursor::new(bytes.to_vec()), tokio::io::sink());
            assert!(runtime.block_on(pass_on(&port, Box::new(connection))).is_err());
            assert!(incoming.direct.try_recv().is_err());
        });
    }
}
