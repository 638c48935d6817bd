//! Three storage nodes in one process, for unit tests.

use crate::{Cluster, Config, Peer, Storage};
use gaggle_base::pods::Connection;
use gaggle_sched::claims::SHARED_DRIVER;
use gaggle_sched::state::{self, Expect, Key, Propose, Refused, Resource, Txn, Unavailable, View, Write};
use gaggle_sched::storage::{DURABILITY_ANNOTATION, NodeId};
use serde_json::{Value, json};
use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};

pub(crate) const GRACE: Duration = Duration::from_secs(40);
const NAMES: [&str; 3] = ["writer", "first", "second"];

/// Nodes that are connected in memory. A leader that is not among them never answers.
pub(crate) struct Network {
    nodes: OnceLock<Vec<Arc<Storage>>>,
    leader: &'static str,
    has_leader: AtomicBool,
    is_merging: AtomicBool,
    is_stalled: watch::Sender<bool>,
    off: Mutex<HashSet<&'static str>>,
    view: View,
    unapplied: Mutex<Option<Txn>>,
    refusals: AtomicUsize,
}

/// The network as one node sees it.
struct Member(NodeId, Arc<Network>);

impl Network {
    pub(crate) fn start(dir: &TempDir, leader: &'static str) -> Arc<Self> {
        let network = Arc::new(Self {
            nodes: OnceLock::new(),
            leader,
            has_leader: true.into(),
            is_merging: true.into(),
            is_stalled: watch::Sender::new(false),
            off: Mutex::default(),
            view: View::default(),
            unapplied: Mutex::default(),
            refusals: AtomicUsize::new(0),
        });
        network.put("nodes", "", "writer", json!({}));
        let start = |name: &str| {
            let config = Config {
                id: NodeId::of(name),
                node: name.into(),
                dir: dir.path().join(name),
                grace: GRACE,
                view: network.view.clone(),
                propose: network.clone(),
                cluster: Arc::new(Member(NodeId::of(name), network.clone())),
                events: mpsc::channel(1).0,
            };
            Storage::start(config).unwrap()
        };
        network.nodes.get_or_init(|| NAMES.map(start).into());
        network
    }

    pub(crate) fn nodes(&self) -> &[Arc<Storage>] {
        self.nodes.wait()
    }

    pub(crate) fn set_has_leader(&self, has_leader: bool) {
        self.has_leader.store(has_leader, Ordering::Relaxed);
    }

    /// At first the nodes are merging, which keeps their own garbage collection out of the tests.
    pub(crate) fn set_is_merging(&self, is_merging: bool) {
        self.is_merging.store(is_merging, Ordering::Relaxed);
    }

    /// Proposals wait meanwhile, and are then lost.
    pub(crate) fn set_is_stalled(&self, is_stalled: bool) {
        self.is_stalled.send_replace(is_stalled);
    }

    pub(crate) fn set_is_off(&self, name: &'static str, is_off: bool) {
        let mut off = self.off.lock().unwrap();
        _ = if is_off { off.insert(name) } else { off.remove(name) };
    }

    /// The replica applies this transaction only before the next one, as that of a new leader may.
    pub(crate) fn commit_without_applying(&self, txn: Txn) {
        *self.unapplied.lock().unwrap() = Some(txn);
    }

    /// How many transactions the replica has refused.
    pub(crate) fn refusals(&self) -> usize {
        self.refusals.load(Ordering::Relaxed)
    }

    /// Adds the shared volume `v`, its claim, and the pod `default/pod` with the UID `u`.
    pub(crate) fn add_volume_and_pod(&self, durability: &str) {
        let volume = json!({"spec": {
            "csi": {"driver": SHARED_DRIVER, "volumeHandle": "v"},
            "capacity": {"storage": "1Mi"},
            "claimRef": {"namespace": "default", "name": "claim"},
        }});
        let claim = json!({"metadata": {"annotations": {DURABILITY_ANNOTATION: durability}}, "spec": {"volumeName": "v"}});
        self.put("persistentvolumes", "", "v", volume);
        self.put("persistentvolumeclaims", "default", "claim", claim);
        self.put("pods", "default", "pod", json!({"metadata": {"uid": "u"}}));
    }

    pub(crate) fn put(&self, resource: &'static str, namespace: &str, name: &str, value: Value) {
        let key = Key::new(Resource::fixed(resource), namespace, name);
        let write = Write::Put { key, value, expect: Expect::Any, intent: None };
        self.view.write(|store| store.apply(&write.into())).unwrap();
    }
}

#[async_trait::async_trait]
impl Cluster for Member {
    fn peers(&self) -> Vec<Peer> {
        let peer = |name: &str| Peer {
            id: NodeId::of(name),
            name: name.into(),
            away: self.1.off.lock().unwrap().contains(name).then_some(Duration::ZERO),
            takes_copies: NAMES.contains(&name),
            on_battery: false,
        };
        NAMES.into_iter().chain(Some(self.1.leader).filter(|name| !NAMES.contains(name))).map(peer).collect()
    }

    fn leader(&self) -> Option<NodeId> {
        self.1.has_leader.load(Ordering::Relaxed).then(|| NodeId::of(self.1.leader))
    }

    fn is_merging(&self) -> bool {
        self.1.is_merging.load(Ordering::Relaxed)
    }

    async fn connect(&self, id: NodeId) -> io::Result<Box<dyn Connection>> {
        let Some(node) = self.1.nodes().iter().find(|node| node.config.id == id).cloned() else {
            return std::future::pending().await;
        };
        let (near, far) = tokio::io::duplex(1 << 16);
        let caller = self.0;
        tokio::spawn(async move { node.serve_node(caller, Box::new(far)).await });
        Ok(Box::new(near))
    }
}

#[async_trait::async_trait]
impl Propose for Network {
    async fn propose(&self, txn: Txn) -> Result<Result<state::Applied, Refused>, Unavailable> {
        if *self.is_stalled.borrow() {
            _ = self.is_stalled.subscribe().wait_for(|is_stalled| !is_stalled).await;
            return Err(Unavailable::Never("it was lost".into()));
        }
        if let Some(earlier) = self.unapplied.lock().unwrap().take() {
            self.view.write(|store| store.apply(&earlier)).unwrap();
        }
        let applied = self.view.write(|store| store.apply(&txn));
        self.refusals.fetch_add(usize::from(applied.is_err()), Ordering::Relaxed);
        Ok(applied)
    }
}
