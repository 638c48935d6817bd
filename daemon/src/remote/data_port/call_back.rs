//! Connections to a peer that can only dial out, as behind NAT. It is asked over libp2p to dial this node.

use super::{Accepted, DataPort, HANDSHAKE_TIMEOUT, MAX_FRAME_BYTES, lock};
use crate::remote::{SERVED, request, serve_accepted};
use gaggle_base::pods::Connection;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_gossip::PeerId;
use gaggle_gossip::transport::{Acceptor, Stream};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::sync::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

pub(super) const PROTOCOL: &str = "/gaggle/data-port/call-back/1";

/// Where each connection that was asked for goes, by its peer and nonce.
pub(super) type Awaited = Mutex<HashMap<(PeerId, u64), mpsc::OwnedPermit<Accepted>>>;

/// Answered with whether the connection was made.
#[derive(Serialize, Deserialize)]
struct Request {
    nonce: u64,
    protocol: String,
}

/// Withdraws a request, also one whose caller has given up.
struct Pending<'a>(&'a Awaited, (PeerId, u64));

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        lock(self.0).remove(&self.1);
    }
}

pub(super) async fn ask(port: &DataPort, peer: PeerId, protocol: &str) -> io::Result<Box<dyn Connection>> {
    let nonce = rand::random();
    let (sender, mut arrived) = mpsc::channel(1);
    lock(&port.0.call_backs)
        .insert((peer, nonce), sender.try_reserve_owned().map_err(|_| io::ErrorKind::Other)?);
    let _pending = Pending(&port.0.call_backs, (peer, nonce));
    let asked = async {
        let mut stream = port.open_stream(peer, PROTOCOL).await?;
        write_frame(&mut stream, &Request { nonce, protocol: protocol.to_owned() }).await?;
        let connection =
            if read_frame(&mut stream, MAX_FRAME_BYTES).await? { arrived.recv().await } else { None };
        connection.map(|(_, connection)| connection).ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    };
    timeout(HANDSHAKE_TIMEOUT, asked).await?
}

/// Calls peers back until the transport shuts down.
pub(super) async fn serve(port: DataPort, requests: Acceptor) {
    serve_accepted(requests, PROTOCOL, SERVED, move |peer, stream| answer(port.clone(), peer, stream)).await;
}

async fn answer(port: DataPort, peer: PeerId, mut stream: Stream) -> io::Result<()> {
    let Request { nonce, protocol } = request(&mut stream).await?;
    let mut is_made = false;
    if let Some((slot, address)) = port.0.reserve(&protocol).zip(port.locate(peer).await?) {
        match port.dial(peer, address, &protocol, Some(nonce)).await {
            Ok(Some(connection)) => {
                slot.send((peer, connection));
                is_made = true;
            }
            Ok(None) => {}
            Err(_) => _ = lock(&port.0.blocked).insert(peer, Instant::now()),
        }
    }
    write_frame(&mut stream, &is_made).await
}
