//! The paths of a pod, tested from a temporary namespace that is connected like one.

use super::{PROBES_AT_ONCE, gateways, packets};
use crate::host::namespace;
use crate::node::api_for_pods;
use crate::pods::Pods;
use crate::subnet::Peer;
use futures::StreamExt;
use gaggle_base::network::{API_SERVICE, PodNetwork};
use serde::{Deserialize, Serialize};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;

/// How many other nodes' own addresses are tried for [`Target::Lan`].
const LAN_HOSTS: usize = 3;

/// The destination of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// The pods' nameserver.
    Dns,
    /// The Service `default/kubernetes`.
    Api,
    /// Another node's own address, outside the tunnel.
    Lan,
    /// The gateway of the node with this name, through the tunnel.
    Node(String),
}

/// The result of testing one path from a pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The destination that was tried.
    pub target: Target,
    /// Whether it answered.
    pub is_reached: bool,
}

/// Tests what a pod on this node can reach, from a temporary network namespace.
#[derive(Clone)]
pub struct PathCheck {
    pods: Arc<Pods>,
    peers: watch::Receiver<Vec<Peer>>,
    api: SocketAddr,
}

impl PathCheck {
    pub(crate) fn new(pods: Arc<Pods>, peers: watch::Receiver<Vec<Peer>>, api: SocketAddr) -> Self {
        Self { pods, peers, api }
    }

    /// Fails if no pod could be connected now.
    pub async fn run(self) -> io::Result<Vec<Probe>> {
        // As a task, so that the address is released even if the caller gives up.
        let checked = tokio::spawn(async move {
            let address = self.pods.reserve()?;
            let probes = self.run_at(address).await;
            self.pods.release(address);
            probes
        });
        checked.await?
    }

    async fn run_at(&self, address: Ipv4Addr) -> io::Result<Vec<Probe>> {
        let namespace = namespace::create().await?;
        self.pods.connect(address, namespace.try_clone()?).await?;
        let peers = self.peers.borrow().clone();
        let has_api = api_for_pods(self.api, address).is_some();
        let probes = async move {
            let api = async {
                let is_reached = has_api && packets::port_accepts(address, API_SERVICE).await;
                has_api.then_some(Probe { target: Target::Api, is_reached })
            };
            let (is_reached, api, lan, nodes) = tokio::join!(
                packets::nameserver_answers(address),
                api,
                probe_lan(address, &peers),
                probe_nodes(address, &peers)
            );
            [Probe { target: Target::Dns, is_reached }]
                .into_iter()
                .chain(api)
                .chain(lan)
                .chain(nodes)
                .collect()
        };
        let runtime = tokio::runtime::Handle::current();
        namespace::enter(namespace, move || Ok(runtime.block_on(probes))).await
    }
}

/// `None` without another node.
async fn probe_lan(from: Ipv4Addr, peers: &[Peer]) -> Option<Probe> {
    let hosts = peers
        .iter()
        .filter(|peer| peer.alive)
        .filter_map(|peer| peer.ipv4_addresses().find(|address| !address.is_loopback()));
    let answers =
        futures::future::join_all(hosts.take(LAN_HOSTS).map(|to| packets::host_answers(from, to))).await;
    (!answers.is_empty()).then(|| Probe { target: Target::Lan, is_reached: answers.contains(&true) })
}

async fn probe_nodes(from: Ipv4Addr, peers: &[Peer]) -> Vec<Probe> {
    let probe = |(name, to)| async move {
        Probe { target: Target::Node(name), is_reached: packets::host_answers(from, to).await }
    };
    futures::stream::iter(gateways(peers)).map(probe).buffered(PROBES_AT_ONCE).collect().await
}
