//! Tests of the pod network with real packets. Another node's kernel answers them, so its release does not matter.

mod packets;
mod path;

pub use path::{PathCheck, Probe, Target};

use crate::subnet::{self, Peer};
use crate::tunnel::Carrier;
use futures::StreamExt;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PROBE_EVERY: Duration = Duration::from_secs(10);
/// A daemon's restart must not outlast these.
const ATTEMPTS: usize = 3;
const PROBES_AT_ONCE: usize = 64;
/// A daemon that accepts a connection within this has had the time to pass on a probe.
const PROMPT: Duration = Duration::from_secs(1);

/// Why a node's gateway does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Silence {
    /// Its daemon answered promptly all along.
    Dropped,
    /// Its daemon did not, so the packets may only be late.
    Slow,
}

/// By node name.
pub(crate) type Silent = BTreeMap<String, Silence>;

/// The names and gateways of the live nodes that have a pod network.
fn gateways(peers: &[Peer]) -> Vec<(String, Ipv4Addr)> {
    let alive = peers.iter().filter(|peer| peer.alive);
    alive.filter_map(|peer| Some((peer.name.clone(), subnet::gateway(peer.claim()?.subnet)))).collect()
}

/// Publishes the nodes whose gateway does not answer through the tunnel.
///
/// Each round probes those and one other node, since a probe keeps a connection open for a minute.
pub(crate) async fn watch_peers(
    own_subnet: watch::Receiver<Option<Ipv4Addr>>,
    peers: watch::Receiver<Vec<Peer>>,
    carrier: Arc<dyn Carrier>,
    unreachable: watch::Sender<Silent>,
) {
    let mut turn = usize::from(rand::random::<u16>());
    loop {
        tokio::time::sleep(PROBE_EVERY).await;
        turn += 1;
        let all = gateways(&peers.borrow());
        let next = turn.checked_rem(all.len());
        let chosen = all
            .into_iter()
            .enumerate()
            .filter(|(index, (name, _))| Some(*index) == next || unreachable.borrow().contains_key(name));
        let chosen: Vec<_> = chosen.map(|(_, (name, _))| name).collect();
        let probes =
            futures::stream::iter(chosen).map(|name| name_if_silent(name, &own_subnet, &peers, &*carrier));
        let silent = probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).collect().await;
        unreachable.send_if_modified(|last| std::mem::replace(last, silent) != *last);
    }
}

/// The name, if the node fails every attempt. Either node may move its subnet or leave meanwhile.
async fn name_if_silent(
    name: String,
    own_subnet: &watch::Receiver<Option<Ipv4Addr>>,
    peers: &watch::Receiver<Vec<Peer>>,
    carrier: &dyn Carrier,
) -> Option<(String, Silence)> {
    let mut silence = Silence::Dropped;
    for _ in 0..ATTEMPTS {
        let from = subnet::gateway(subnet::of((*own_subnet.borrow())?));
        let (_, to) = gateways(&peers.borrow()).into_iter().find(|(other, _)| *other == name)?;
        if packets::host_answers(from, to).await {
            return None;
        }
        let id = peers.borrow().iter().find(|peer| peer.name == name)?.id.clone();
        if !answers_promptly(carrier, &id).await {
            silence = Silence::Slow;
        }
    }
    Some((name, silence))
}

async fn answers_promptly(carrier: &dyn Carrier, peer: &str) -> bool {
    matches!(tokio::time::timeout(PROMPT, carrier.open(peer)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_base::pods::Connection;
    use std::io;

    /// A peer's id is the milliseconds that it takes to accept a connection.
    struct Delays;

    #[async_trait::async_trait]
    impl Carrier for Delays {
        async fn open(&self, peer: &str) -> io::Result<Box<dyn Connection>> {
            tokio::time::sleep(Duration::from_millis(peer.parse().map_err(io::Error::other)?)).await;
            Ok(Box::new(tokio::io::duplex(1).0))
        }

        async fn accept(&self) -> Option<Box<dyn Connection>> {
            None
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_prompt_daemon_puts_the_blame_on_a_filter() {
        assert!(answers_promptly(&Delays, "200").await);
        assert!(!answers_promptly(&Delays, "3000").await);
        assert!(!answers_promptly(&Delays, "refuses").await);
    }
}
