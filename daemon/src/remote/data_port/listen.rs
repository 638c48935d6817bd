//! The accepting side of the data port.

use super::{HANDSHAKE_TIMEOUT, Shared, lock, socket};
use gaggle_base::wire::write_frame;
use gaggle_gossip::transport::Acceptor;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Connections that have not authenticated yet. Further ones wait in the kernel's backlog.
const MAX_HANDSHAKES: usize = 128;
/// The pause after a failed `accept`, which usually means that descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves the port and requests for its address until the transport shuts down.
pub(super) async fn run(shared: Arc<Shared>, listener: TcpListener, mut locate: Acceptor) {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            request = locate.next() => {
                let Some((_, mut stream)) = request else { return };
                let address = shared.address;
                tokio::spawn(timeout(HANDSHAKE_TIMEOUT, async move {
                    write_frame(&mut stream, &address).await?;
                    stream.shutdown().await
                }));
            }
            accepted = listener.accept(), if handshakes.len() < MAX_HANDSHAKES => match accepted {
                Ok((tcp, _)) => drop(handshakes.spawn(timeout(HANDSHAKE_TIMEOUT, admit(shared.clone(), tcp)))),
                Err(error) => {
                    tracing::warn!(%error, "the data port failed to accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
            Some(ended) = handshakes.join_next() => if let Ok(Ok(Err(error))) = ended {
                tracing::debug!(%error, "the data port refused a connection");
            },
        }
    }
}

async fn admit(shared: Arc<Shared>, tcp: TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let (mut stream, peer, hello) = shared.identify(tcp).await?;
    let slot = match hello.call_back {
        Some(nonce) => {
            socket::tune(stream.get_ref().0, &hello.protocol)?;
            lock(&shared.call_backs).remove(&(peer, nonce))
        }
        None => shared.reserve(&hello.protocol),
    };
    write_frame(&mut stream, &slot.is_some()).await?;
    if let Some(slot) = slot {
        slot.send((peer, socket::supervise(stream, &shared.transport, peer)?));
    }
    Ok(())
}
