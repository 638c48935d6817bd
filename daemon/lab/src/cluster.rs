//! The daemons of a cluster that faults are injected into: how each starts, and when all are healthy.

use crate::bench::{Bench, ClusterStatus, Desktop, PASSPHRASE, Up, agree, write_secret};
use crate::history::access::Access;
use crate::history::fixture;
use crate::replicas::{Replicas, Started};
use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::process::Command;
use std::time::Duration;

const SETUP_FILE: &str = "setup.json";
const UNFINISHED_PODS: &str = "/api/v1/pods?fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed";
const STARTS_WITHIN: Duration = Duration::from_secs(180);

/// How the nodes are equipped and started.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub passphrase: String,
    /// The last nodes are guests.
    pub guests: usize,
    /// Whether the daemons' clocks can be set.
    pub own_clock: bool,
    /// The size of a separate disk for each data directory.
    pub disk_mib: Option<u64>,
    /// Whether those disks have a journal.
    #[serde(default)]
    pub has_journal: bool,
    /// How long garbage is kept, if not as in production.
    pub storage_grace: Option<Duration>,
    /// The Docker engine that takes the place of registries.
    pub image_source: Option<String>,
}

/// As [`Bench::up`] starts them.
impl Default for Setup {
    fn default() -> Self {
        Self {
            passphrase: PASSPHRASE.to_owned(),
            guests: 0,
            own_clock: false,
            disk_mib: None,
            has_journal: false,
            storage_grace: None,
            image_source: None,
        }
    }
}

impl Setup {
    fn start_daemon(&self, bench: &Bench, node: &Desktop) -> Result<()> {
        match self.disk_mib {
            Some(mib) if self.has_journal => node.journaled_disk(mib)?,
            Some(mib) => node.own_disk(mib)?,
            None => {}
        }
        let mut up = Up::passphrase(&self.passphrase);
        let hosts = &bench.desktops()[..bench.desktops().len() - self.guests];
        if node.index() > hosts.len() {
            // A confined node would refuse the host directories in which the built-in workloads record.
            up = up.arg("--guest").arg("--confine=false");
            up.arguments.extend(hosts.iter().map(|host| format!("--peer={}", host.address())));
        }
        if self.own_clock {
            up = node.with_own_clock(up)?;
            // Reading the offset once a second, and not at every call, keeps the daemon at its usual speed.
            up.environment.retain(|(name, _)| name != "FAKETIME_NO_CACHE");
            up.environment.push(("FAKETIME_CACHE_DURATION".into(), "0".into()));
        }
        let grace = self.storage_grace.map(|grace| grace.as_secs().to_string());
        up.environment.extend(grace.map(|seconds| ("GAGGLE_STORAGE_GRACE".into(), seconds)));
        up.environment.extend(self.image_source.clone().map(|host| ("GAGGLE_IMAGE_SOURCE".into(), host)));
        node.start_daemon(&up)
    }
}

pub(crate) struct Cluster<'a> {
    pub bench: &'a Bench,
    pub setup: Setup,
    pub access: Access,
}

#[derive(Deserialize)]
struct Storage {
    volumes: Vec<Volume>,
}

#[derive(Deserialize)]
struct Volume {
    claim: String,
    single_copy_bytes: u64,
    unavailable_bytes: u64,
}

impl<'a> Cluster<'a> {
    /// Starts the daemons on nodes that are on, and waits until they form one cluster.
    pub(crate) fn start(bench: &'a Bench, setup: Setup) -> Result<(Self, ClusterStatus)> {
        write_secret(&bench.layout().dir.join(SETUP_FILE), &serde_json::to_string(&setup)?)?;
        bench.each(|node| setup.start_daemon(bench, node))?;
        let access =
            bench.wait_until(STARTS_WITHIN, "the first node to start", || Access::to(bench).map(Some))?;
        let cluster = Self { bench, setup, access };
        let status =
            bench.wait_until(STARTS_WITHIN, "the nodes to join", || cluster.check_nodes().map(Some))?;
        Ok((cluster, status))
    }

    pub(crate) fn attach(bench: &'a Bench) -> Result<Self> {
        let file = bench.layout().dir.join(SETUP_FILE);
        let setup =
            if file.exists() { serde_json::from_slice(&std::fs::read(file)?)? } else { Setup::default() };
        Ok(Self { bench, setup, access: Access::to(bench)? })
    }

    pub(crate) fn start_daemon(&self, node: &Desktop) -> Result<()> {
        self.setup.start_daemon(self.bench, node)
    }

    /// The numbers of all nodes.
    pub(crate) fn nodes(&self) -> Vec<usize> {
        (1..=self.bench.desktops().len()).collect()
    }

    pub(crate) fn hosts(&self) -> usize {
        self.bench.desktops().len() - self.setup.guests
    }

    /// The first node that sees quorum, and what it sees.
    pub(crate) fn with_quorum(&self) -> Result<(usize, ClusterStatus)> {
        let awake = self.bench.desktops().iter().filter(|node| !node.is_suspended()).map(Desktop::index);
        let mut views = awake.filter_map(|node| Some((node, self.access.status(node).ok()?)));
        views.find(|(_, status)| status.quorum && status.leader.is_some()).context("no node sees quorum")
    }

    pub(crate) fn leader(&self) -> Result<usize> {
        let (_, status) = self.with_quorum()?;
        Ok(self.bench.named(&status.leader.unwrap_or_default())?.index())
    }

    /// A gaggle command on a node, in the namespace of the built-in workloads.
    pub(crate) fn gaggle(&self, node: usize, verb: &[&str]) -> Result<Command> {
        let node = self.bench.desktop(node);
        let mut command = node.command(&[&self.bench.layout().binary])?;
        command.args(verb).args(["--namespace", fixture::NAMESPACE]).env("GAGGLE_DATA_DIR", node.data_dir());
        Ok(command)
    }

    /// Succeeds if all nodes are ready, and agree on the leader and a full voter set.
    pub(crate) fn check_nodes(&self) -> Result<ClusterStatus> {
        agree(&self.nodes(), self.hosts(), |node| self.access.status(node))
    }

    /// Lists objects on a node that has quorum.
    pub(crate) fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<T>> {
        self.access.list_on(self.with_quorum()?.0, path)
    }

    /// Succeeds if the nodes are healthy, all replicas are ready, and every file has its second copy. Returns the replicas'
    /// containers.
    pub(crate) fn check_health(&self) -> Result<Started> {
        let leader = self.bench.named(&self.check_nodes()?.leader.unwrap_or_default())?.index();
        let access = &self.access;
        let replicas = Replicas {
            deployments: access.list_on(leader, "/apis/apps/v1/deployments")?,
            replica_sets: access.list_on(leader, "/apis/apps/v1/replicasets")?,
            stateful_sets: access.list_on(leader, "/apis/apps/v1/statefulsets")?,
            daemon_sets: access.list_on(leader, "/apis/apps/v1/daemonsets")?,
            pods: access.list_on(leader, UNFINISHED_PODS)?,
        };
        let nodes: HashMap<_, _> =
            self.bench.desktops().iter().map(|node| (node.name(), node.containers())).collect();
        let started = replicas.check(&|node, id| nodes.get(node).is_some_and(|node| node.is_running(id)))?;
        let storage: Storage = self.access.get("/gaggle/v1/storage")?;
        for volume in storage.volumes {
            ensure!(volume.unavailable_bytes == 0, "volume {} has unreadable files", volume.claim);
            ensure!(volume.single_copy_bytes == 0, "volume {} lacks a second copy", volume.claim);
        }
        Ok(started)
    }
}
