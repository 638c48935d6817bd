//! Starting and stopping a node's network.

mod reconcile;
mod recorded;

use crate::host::{self, firewall, links};
use crate::pods::Pods;
use crate::rules;
use crate::subnet::Peer;
use crate::tunnel::{self, Carrier};
use gaggle_base::network::PodNetwork;
use gaggle_common::tasks::supervised;
use gaggle_sched::controller::Note;
use gaggle_sched::state::View;
use reconcile::Node;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// Pods that wait for their rules; more wait for a place.
const RELOADS_WAITING: usize = 64;

pub struct Config {
    pub node: String,
    pub peer: String,
    /// Where the node's subnet is saved.
    pub file: PathBuf,
    /// Where the node's API listens.
    pub api: SocketAddr,
    pub view: View,
    /// The other nodes.
    pub peers: watch::Receiver<Vec<Peer>>,
    pub carrier: Arc<dyn Carrier>,
    pub notes: mpsc::Sender<Note>,
    /// Receives the labels that the node must announce.
    pub labels: watch::Sender<BTreeMap<String, String>>,
    /// Receives what `gaggle status` shows.
    pub problems: watch::Sender<Vec<String>>,
}

/// Dropping it leaves interfaces and rules in place, so that pods keep their connections over a restart.
pub struct Network {
    pods: Arc<Pods>,
    links: links::Links,
    tasks: JoinSet<()>,
}

impl Network {
    /// Checks privileges and nftables without changing anything. The error names the remedy.
    pub async fn check_support() -> Result<(), String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("the daemon is not root; start it with sudo".into());
        }
        let sample = rules::render(Default::default(), &[], &Default::default(), &Default::default());
        firewall::check(&sample.script(None)).await.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                "`nft` is missing; install the package nftables and restart".to_owned()
            }
            _ => format!("nftables does not work: {error}"),
        })
    }

    /// The error says what is missing, and how to provide it.
    pub async fn start(config: Config) -> Result<Self, String> {
        Self::check_support().await?;
        let device = links::open_tunnel().map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy => "another daemon on this machine has the pod network".to_owned(),
            _ => format!("cannot create a TUN device ({error}); load the kernel module tun and restart"),
        })?;
        Self::start_on(Arc::new(device), config).await.map_err(|error| error.to_string())
    }

    async fn start_on(device: Arc<tun_rs::AsyncDevice>, config: Config) -> io::Result<Self> {
        let (links, carrier) = (links::Links::connect()?, config.carrier.clone());
        let (reload, reloads) = mpsc::channel(RELOADS_WAITING);
        let pods = Arc::new(Pods::new(config.view.clone(), links.clone(), reload));
        let (owners, routed) = watch::channel(tunnel::Owners::new());
        let node = Node::new(config, links.clone(), pods.clone(), owners).await?;
        device.persist()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(supervised("pod network", node.run(reloads)));
        tasks.spawn(supervised("tunnel receiver", tunnel::receive_forever(device.clone(), carrier.clone())));
        tasks.spawn(supervised("tunnel sender", tunnel::send_forever(device, carrier, routed)));
        Ok(Self { pods, links, tasks })
    }

    pub fn pods(&self) -> Arc<dyn PodNetwork> {
        self.pods.clone()
    }

    /// Stops, and removes everything that was added to the desktop.
    pub async fn remove(mut self) -> io::Result<()> {
        self.tasks.shutdown().await;
        host::remove(&self.links).await
    }
}
