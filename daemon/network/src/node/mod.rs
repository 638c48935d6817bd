//! Starting and stopping a node's network.

mod event_loop;
mod reconcile;
mod recorded;
mod repair;
mod support;

pub(crate) use recorded::recorded_addresses;

use crate::host::{self, links};
use crate::lock;
use crate::pods::Pods;
use crate::probe::{self, PathCheck};
use crate::subnet::Peer;
use crate::tunnel::Carrier;
use event_loop::Node;
use gaggle_base::network::PodNetwork;
use gaggle_common::tasks::supervised;
use gaggle_sched::confinement::Confinement;
use gaggle_sched::controller::Note;
use gaggle_sched::state::View;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use support::Lack;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Pods that wait for their rules; more wait for a place.
const RELOADS_WAITING: usize = 64;

/// What a node's pod network starts with.
pub struct Config {
    /// This node's name.
    pub node: String,
    /// This node's peer ID, which seeds the choice of its subnet and breaks ties.
    pub peer: String,
    /// Where the node's subnet is saved.
    pub file: PathBuf,
    /// Where the node's API listens.
    pub api: SocketAddr,
    /// The local replica.
    pub view: View,
    /// The other nodes.
    pub peers: watch::Receiver<Vec<Peer>>,
    /// Opens the tunnel's connections to other nodes.
    pub carrier: Arc<dyn Carrier>,
    /// Receives the Events to emit.
    pub notes: mpsc::Sender<Note>,
    /// Receives the labels that the node must announce. It is also notified when [`Network::outage`] changes.
    pub labels: watch::Sender<BTreeMap<String, String>>,
    /// Receives what `gaggle status` shows.
    pub problems: watch::Sender<Vec<String>>,
}

/// Dropping it leaves interfaces and rules in place, so that pods keep their connections over a restart.
pub struct Network {
    pods: Arc<Pods>,
    links: links::Links,
    path_check: PathCheck,
    tasks: JoinSet<()>,
}

/// Where pods reach an API that listens on this address. `None` if they cannot.
pub(crate) fn api_for_pods(api: SocketAddr, gateway: Ipv4Addr) -> Option<Ipv4Addr> {
    match api.ip() {
        ip if ip.is_unspecified() => Some(gateway),
        IpAddr::V4(ip) if !ip.is_loopback() => Some(ip),
        _ => None,
    }
}

impl Network {
    /// Checks privileges and nftables without changing anything. The error names the remedy.
    pub async fn check_support() -> Result<(), String> {
        support::check().await.map_err(|(Lack::Permanent(why) | Lack::Transient(why))| why)
    }

    /// Fails only if this daemon can never have a pod network; the error says what is missing, and how to provide it.
    /// Any other failure is an [outage](Self::outage), and is retried.
    ///
    /// A confined node publishes no ports, and keeps pods away from its machine's.
    pub async fn start(config: Config, confinement: Confinement) -> Result<Self, String> {
        let unsupported = match support::check().await {
            Ok(()) => None,
            Err(Lack::Transient(why)) => Some(why),
            Err(Lack::Permanent(why)) => return Err(why),
        };
        let device = links::open_tunnel();
        if let Some(why) = device.as_ref().err().and_then(support::permanent_tunnel_failure) {
            return Err(why);
        }
        let links =
            links::Links::connect().map_err(|error| format!("cannot open a netlink socket: {error}"))?;
        let (reload, reloads) = mpsc::channel(RELOADS_WAITING);
        let pods = Arc::new(Pods::new(config.view.clone(), links.clone(), reload, confinement));
        let path_check = PathCheck::new(pods.clone(), config.peers.clone(), config.api);
        let (unreachable, probed) = watch::channel(probe::Silent::new());
        let probes = probe::watch_peers(
            pods.subnet.subscribe(),
            config.peers.clone(),
            config.carrier.clone(),
            unreachable,
        );

        let mut node = Node::new(config, links.clone(), pods.clone());
        let prepared = match node.start_tunnel(device) {
            Ok(()) => node.prepare().await.map(drop),
            failed => failed,
        };
        node.announce();
        node.set_outage(prepared.err().map(|error| error.to_string()).or(unsupported));
        node.report(None, &probe::Silent::new());
        let mut tasks = JoinSet::new();
        tasks.spawn(supervised("pod network", node.run(reloads, probed)));
        tasks.spawn(supervised("tunnel probes", probes));
        Ok(Self { pods, links, path_check, tasks })
    }

    /// Why the node can start no pods now.
    pub fn outage(&self) -> Option<String> {
        lock(&self.pods.outage).clone().filter(|_| self.pods.disabled.get().is_none())
    }

    /// A handle for probing what pods on this node can reach.
    pub fn path_check(&self) -> PathCheck {
        self.path_check.clone()
    }

    /// The agent's interface to the pod network.
    pub fn pods(&self) -> Arc<dyn PodNetwork> {
        self.pods.clone()
    }

    /// Stops, and removes everything that was added to the desktop.
    pub async fn remove(mut self) -> io::Result<()> {
        self.tasks.shutdown().await;
        host::remove(&self.links).await
    }
}
