//! Finding nodes and testing their key without joining them.
//!
//! A node begins each connection with a known mark under the pre-shared key (`wire`). A probe reads that and hangs up,
//! so the node neither lists it as a peer nor warns of a wrong passphrase.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::io::AsyncReadExt as _;
use futures::stream::{self, Stream, StreamExt as _};
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, PortUse, Transport as _};
use libp2p::pnet::PnetConfig;
use libp2p::swarm::{NetworkBehaviour as _, ToSwarm};
use libp2p::{PeerId, mdns};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::compat::TokioAsyncReadCompatExt as _;

use super::address::{self, Reach, Target};
use super::{shell, swarm, wire};
use crate::identity::{ClusterKey, NodeKey};

/// Allows for one lost SYN and a busy node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Addresses that one search yields. Anyone on the network can announce more.
const MAX_FOUND: usize = 256;

/// Whether the node at `address` holds `key`.
///
/// # Errors
/// If nothing there answers as a node does.
pub async fn holds_key(address: SocketAddr, key: &ClusterKey) -> io::Result<bool> {
    let ask = async {
        let socket = TcpStream::connect(address).await?.compat();
        let cipher = PnetConfig::new(wire::pre_shared_key(key));
        let mut private = cipher.handshake(socket).await.map_err(io::Error::other)?;
        let mut mark = [0; wire::MARK.len()];
        private.read_exact(&mut mark).await?;
        Ok(&mark == wire::MARK)
    };
    timeout(ANSWER_TIMEOUT, ask).await?
}

/// The authenticated ID of the node at `address`. `None` unless it holds `key`.
pub async fn peer_at(address: SocketAddr, key: &ClusterKey) -> Option<PeerId> {
    // A full handshake with the wrong key would make the node warn of it.
    holds_key(address, key).await.ok().filter(|holds| *holds)?;
    let stranger = NodeKey::ephemeral();
    let (refusals, invitees) = (mpsc::channel(1).0, mpsc::channel(1).0);
    let mut transport =
        wire::build(stranger.keypair(), wire::pre_shared_key(key), refusals, invitees, Default::default())
            .ok()?;
    let options = DialOpts { role: Endpoint::Dialer, port_use: PortUse::New };
    Some(transport.dial(address::to_multiaddr(address), options).ok()?.await.ok()?.0)
}

/// The addresses of `named` peers, in any form that [`Target`] takes, and of the nodes other than `own` that answer
/// mDNS within `listen_for`. Each comes once.
pub fn find_nodes(
    named: &[String],
    own: Option<PeerId>,
    listen_for: Duration,
) -> impl Stream<Item = SocketAddr> + Send + use<> {
    let targets: Vec<Target> = named.iter().filter_map(|text| Target::parse(text).ok()).collect();
    let lookups = targets.into_iter().map(|target| async move { shell::look_up(&target).await });
    let named = lookups.collect::<stream::FuturesUnordered<_>>();
    let announced = stream::unfold(swarm::discovery(true, PeerId::random()), move |discovery| async move {
        let mut discovery = discovery?;
        let found = match poll_fn(|cx| discovery.poll(cx)).await {
            ToSwarm::GenerateEvent(mdns::Event::Discovered(found)) => found,
            _ => Vec::new(),
        };
        let others = found.iter().filter(|(peer, _)| Some(*peer) != own);
        let addresses = others.filter_map(|(_, address)| address::to_socket(address));
        let addresses: Vec<_> = addresses.filter(|at| address::dialable(*at, Reach::Network)).collect();
        Some((addresses, Some(discovery)))
    });
    let mut seen = BTreeSet::new();
    stream::select(named, announced.take_until(sleep(listen_for)))
        .flat_map(stream::iter)
        .filter(move |address| std::future::ready(seen.insert(*address)))
        .take(MAX_FOUND)
}
