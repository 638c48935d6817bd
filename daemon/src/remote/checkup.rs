//! The ports and clocks of the other nodes, for `gaggle doctor`.

use gaggle_base::wire::{read_frame, write_frame};
use gaggle_common::tasks;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::{Member, Members};
use gaggle_gossip::transport::Transport;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;

const PROTOCOL: &str = "/gaggle/checkup/1";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_FRAME_BYTES: usize = 1024;

#[derive(Serialize, Deserialize)]
struct Answer {
    now_ms: i64,
    peer_port: Option<u16>,
    data_port: u16,
}

/// Another node. The optional fields are empty if it is unreachable.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Peer {
    pub name: String,
    pub id: String,
    pub address: Option<IpAddr>,
    pub api_port: u16,
    pub(crate) peer_port: Option<u16>,
    pub(crate) data_port: Option<u16>,
    /// How far its clock is ahead of this node's.
    pub(crate) clock_ahead_ms: Option<i64>,
    /// The node through which it answered, if it has no connection to this one.
    pub(crate) relay: Option<String>,
    pub(crate) is_guest: bool,
    /// It is connected from an address that it does not have itself.
    pub(crate) is_behind_nat: bool,
}

#[derive(Clone)]
pub(crate) struct Checkup {
    transport: Transport,
    members: watch::Receiver<Members>,
}

fn now_ms() -> i64 {
    gaggle_base::now().0.as_millisecond()
}

impl Checkup {
    /// Also answers other nodes, until the transport ends.
    pub(crate) fn start(transport: Transport, members: watch::Receiver<Members>, data_port: u16) -> Self {
        let listening = transport.listening();
        tasks::spawn(
            "checkup server",
            super::serve(transport.clone(), PROTOCOL, super::SERVED, move |mut stream| {
                let peer_port = listening.borrow().first().map(|address| address.port());
                async move {
                    write_frame(&mut stream, &Answer { now_ms: now_ms(), peer_port, data_port }).await?;
                    stream.shutdown().await
                }
            }),
        );
        Self { transport, members }
    }

    /// The other members, except those that left or were switched off.
    pub(crate) async fn peers(&self) -> Vec<Peer> {
        let members = self.members.borrow().clone();
        let peers = futures::future::join_all(members.iter().map(|member| self.peer(member))).await;
        peers.into_iter().flatten().collect()
    }

    async fn peer(&self, member: &Member) -> Option<Peer> {
        let facts =
            member.node.as_ref().filter(|facts| !facts.leaving && member.peer != self.transport.local())?;
        let link = self.transport.connected().borrow().get(&member.peer).cloned();
        let in_use = link.and_then(|link| link.addresses.first().map(|address| address.ip()));
        let asked = tokio::time::timeout(ANSWER_TIMEOUT, self.ask(member.peer)).await.ok().flatten();
        let relay = self.transport.relay_to(member.peer).filter(|_| asked.is_some()).and_then(|hop| {
            Some(self.members.borrow().iter().find(|member| member.peer == hop)?.node.as_ref()?.name.clone())
        });
        Some(Peer {
            relay,
            is_guest: crate::consensus::is_guest(member),
            is_behind_nat: in_use.is_some_and(|ip| !ip.is_loopback() && !facts.addresses.contains(&ip)),
            name: facts.name.clone(),
            id: member.peer.to_string(),
            address: in_use.or(facts.addresses.first().copied()),
            api_port: facts.api_port,
            peer_port: asked.as_ref().and_then(|(answer, _)| answer.peer_port),
            data_port: asked.as_ref().map(|(answer, _)| answer.data_port),
            clock_ahead_ms: asked.map(|(answer, own_ms)| answer.now_ms.saturating_sub(own_ms)),
        })
    }

    /// With this node's time halfway through the exchange.
    async fn ask(&self, peer: PeerId) -> Option<(Answer, i64)> {
        let started = Instant::now();
        let mut stream = self.transport.open(peer, PROTOCOL).await.ok()?;
        let answer = read_frame(&mut stream, MAX_FRAME_BYTES).await.ok()?;
        Some((answer, now_ms() - started.elapsed().as_millis() as i64 / 2))
    }
}
