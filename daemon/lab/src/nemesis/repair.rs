//! Healing: every node on and awake, with a working link, disk, engine and clock, and its daemon running.

use crate::bench::{Bench, Desktop, poll};
use crate::cluster::Cluster;
use anyhow::{Context, Result};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const EVICTED_WITHIN: Duration = Duration::from_secs(60);
/// Between the starts of nodes that start in a given order.
const START_GAP: Duration = Duration::from_secs(1);

/// What has to be undone, beyond what the state of a node shows.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Repairs {
    /// The faults in effect, for people.
    pub faults: Vec<String>,
    pub partition: bool,
    pub loss: bool,
    pub delay: bool,
    pub starved: BTreeSet<usize>,
    #[serde(default)]
    pub slow_disks: BTreeSet<usize>,
    pub full_disks: BTreeSet<usize>,
    pub failed_disks: BTreeSet<usize>,
    pub lost_disks: BTreeSet<usize>,
    pub clocks: BTreeSet<usize>,
    pub addresses: BTreeSet<usize>,
    pub start_order: Vec<usize>,
    /// By Docker's id.
    #[serde(default)]
    pub paused_containers: BTreeSet<String>,
    /// The nodes that have isolated pods.
    #[serde(default)]
    pub isolating: BTreeSet<usize>,
}

impl Repairs {
    fn file(bench: &Bench) -> PathBuf {
        bench.layout().dir.join("repairs.json")
    }

    pub(crate) fn load(bench: &Bench) -> Result<Self> {
        let file = Self::file(bench);
        Ok(if file.exists() { serde_json::from_slice(&std::fs::read(file)?)? } else { Self::default() })
    }

    pub(crate) fn save(&self, bench: &Bench) -> Result<()> {
        let file = Self::file(bench);
        let new = file.with_extension("new");
        std::fs::write(&new, serde_json::to_vec(self)?)?;
        Ok(std::fs::rename(new, file)?)
    }

    fn repair(&self, cluster: &Cluster, node: &Desktop) -> Result<()> {
        let index = node.index();
        // A node without CPU time cannot run the commands below.
        if self.starved.contains(&index) {
            node.feed()?;
        }
        if self.slow_disks.contains(&index) {
            node.slow_disk(None)?;
        }
        if node.is_suspended() {
            node.resume()?;
        }
        if !self.paused_containers.is_empty() {
            let containers = node.containers();
            self.paused_containers.iter().try_for_each(|id| containers.signal(id, Signal::SIGCONT))?;
        }
        if self.isolating.contains(&index) {
            node.reconnect_pods()?;
        }
        if self.clocks.contains(&index) {
            node.set_clock(0)?;
        }
        if self.addresses.contains(&index) {
            node.readdress(u8::try_from(index)?)?;
        }
        // The disk is checked at the next boot.
        if self.failed_disks.contains(&index) {
            node.crash()?;
        }
        if !node.is_on() {
            node.on_without_engine()?;
        }
        if self.full_disks.contains(&index) {
            node.empty_disk()?;
        }
        match node.engine().pid() {
            Some(_) => node.engine().resume()?,
            None => node.start_engine()?,
        }
        if node.daemon().pid().is_none() {
            cluster.start_daemon(node)?;
        }
        Ok(())
    }
}

/// Undoes all faults. It does not wait for the cluster to recover.
pub(crate) fn heal(cluster: &Cluster) -> Result<()> {
    let bench = cluster.bench;
    let mut repairs = Repairs::load(bench)?;
    bench.end_delay()?;
    bench.heal()?;
    if repairs.loss {
        bench.heal_cables()?;
    }
    let mut together = cluster.nodes();
    together.retain(|node| !repairs.start_order.contains(node) && !repairs.lost_disks.contains(node));
    bench.each_of(&together, |node| repairs.repair(cluster, node))?;
    for node in &repairs.start_order {
        repairs.repair(cluster, bench.desktop(*node))?;
        std::thread::sleep(START_GAP);
    }
    // A node with an empty disk has a new key. The old one would count against the quorum for a day.
    while let Some(index) = repairs.lost_disks.pop_first() {
        let node = bench.desktop(index);
        evict(cluster, node)
            .with_context(|| format!("cannot replace {}, which lost its disk", node.name()))?;
        repairs.save(bench)?;
        repairs.repair(cluster, node)?;
    }
    Repairs::default().save(bench)
}

fn evict(cluster: &Cluster, lost: &Desktop) -> Result<()> {
    poll(EVICTED_WITHIN, "its eviction", || {
        let (node, _) = cluster.with_quorum().context("try `gaggle lab exec NODE -- gaggle recover`")?;
        let answer =
            cluster.access.ask(node, "POST", &format!("/gaggle/v1/evict?node={}", lost.name()), None)?;
        if answer.code != 404 {
            answer.parse::<Value>()?;
        }
        Ok(Some(()))
    })
}
