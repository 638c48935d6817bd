//! Wiring of the pod network to gossip and the data port.

use crate::node::options::UpOptions;
use crate::remote::data_port::{DataPort, Incoming};
use gaggle_base::pods::Connection;
use gaggle_common::tasks;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{Member, Membership};
use gaggle_network::{Carrier, Config, Network, PROTOCOL, Peer};
use gaggle_sched::controller::Note;
use gaggle_sched::state::View;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::{Mutex, mpsc, watch};

const WAITING_CONNECTIONS: usize = 64;

pub(crate) struct Service {
    /// `None` if this node can never have one: its pods are on Docker's bridge.
    pub network: Option<Network>,
    pub labels: watch::Receiver<BTreeMap<String, String>>,
    pub problems: watch::Receiver<Vec<String>>,
}

struct Tunnel(DataPort, Mutex<Incoming>);

#[async_trait::async_trait]
impl Carrier for Tunnel {
    async fn open(&self, peer: &str) -> io::Result<Box<dyn Connection>> {
        self.0.open(peer.parse().map_err(io::Error::other)?, PROTOCOL).await
    }

    async fn accept(&self) -> Option<Box<dyn Connection>> {
        self.1.lock().await.next().await.map(|(_, connection)| connection)
    }
}

impl Service {
    pub(super) async fn start(
        options: &UpOptions,
        (me, api): (PeerId, SocketAddr),
        view: &View,
        membership: &Membership,
        port: &DataPort,
        notes: mpsc::Sender<Note>,
    ) -> io::Result<Self> {
        let (labels, problems) = (watch::Sender::default(), watch::Sender::default());
        let config = Config {
            node: options.name.to_string(),
            peer: me.to_string(),
            file: options.data_dir.join("pod-subnet.json"),
            api,
            view: view.clone(),
            peers: peers(membership, me),
            carrier: Arc::new(Tunnel(port.clone(), port.accept(PROTOCOL, WAITING_CONNECTIONS)?.into())),
            notes,
            labels: labels.clone(),
            problems: problems.clone(),
        };
        let started = match options.docker_host.as_str().starts_with("unix://") {
            true => Network::start(config, options.confinement).await,
            false => Err("Docker is reached over TCP; give --docker-host its socket".to_owned()),
        };
        if let Err(why) = &started {
            problems
                .send_replace(vec![format!("pods on this node have no pod network, Services or DNS: {why}")]);
        }
        Ok(Self { network: started.ok(), labels: labels.subscribe(), problems: problems.subscribe() })
    }

    /// For a node whose pods are meant to be on Docker's bridge.
    pub(super) fn absent() -> Self {
        Self {
            network: None,
            labels: watch::channel(BTreeMap::new()).1,
            problems: watch::channel(Vec::new()).1,
        }
    }

    /// Removes everything that the pod network added to the desktop.
    pub(super) async fn remove(&mut self, tell: &(impl Fn(String) + ?Sized)) {
        if let Some(network) = self.network.take()
            && let Err(error) = network.remove().await
        {
            tell(format!("failed to remove the pod network: {error}; a reboot removes the rest"));
        }
    }
}

/// The other members. It does not change with their revisions or images.
fn peers(membership: &Membership, me: PeerId) -> watch::Receiver<Vec<Peer>> {
    let peer = move |member: &Member| {
        let facts = member.node.as_ref().filter(|_| member.peer != me)?;
        Some(Peer {
            id: peer_text(member.peer),
            name: facts.name.clone(),
            alive: member.alive,
            addresses: facts.addresses.clone(),
            labels: facts.labels.clone(),
        })
    };
    let (mut members, (sender, receiver)) = (membership.members(), watch::channel(Vec::new()));
    tasks::spawn("network peers", async move {
        while !sender.is_closed() {
            let now: Vec<Peer> = members.borrow_and_update().iter().filter_map(peer).collect();
            sender.send_if_modified(|last| std::mem::replace(last, now) != *last);
            if members.changed().await.is_err() {
                return;
            }
        }
    });
    receiver
}
