//! The test cluster: nodes on a virtual switch that can be started, killed, partitioned and reconnected.
//!
//! It owns all that it creates on this machine (network namespaces, cgroups, processes, a directory) and removes it on drop.
//! [`reaper`] does so if the owner is killed.

mod address;
mod cgroup;
mod containers;
mod daemon;
mod desktop;
mod faults;
mod harness;
mod image;
mod layout;
pub(crate) mod machine;
mod outcome;
mod private;
mod process;
mod reaper;
mod registry;
mod service;
mod site;
mod status;
mod switch;
mod systemd;
mod wait;

pub use daemon::Up;
pub use desktop::Desktop;
pub use faults::{Damage, LongWires};
pub use harness::{on_bench, on_cluster, with_bench};
pub use image::Image;
pub use layout::Layout;
pub use outcome::{Outcome, Running};
pub use reaper::{live, sweep};
pub use registry::{LOGIN, Registry};
pub use status::{ClusterStatus, NodeStatus};
pub use wait::{eventually, poll, poll_for_text, poll_timed};

pub(crate) use daemon::{PASSPHRASE, write_secret};
pub(crate) use faults::DISK_MEGABYTES;
pub(crate) use outcome::run;
pub(crate) use site::Site;
pub(crate) use status::agree;

use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub struct BenchConfig {
    /// How many nodes, numbered from 1.
    pub desktops: usize,
    /// The binary under test; by default the one that was built beside the running test, or `GAGGLE_BINARY`.
    pub binary: Option<PathBuf>,
    /// Whether the nodes are switched on, with their engines, before `Bench::new` returns.
    pub switched_on: bool,
    /// Whether Docker runs with live restore, or set up for Swarm.
    pub engines: Engines,
}

/// How the nodes' engines are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Engines {
    /// Containers outlive their engine, as gaggle recommends for every node.
    LiveRestore,
    /// For Docker Swarm, which is incompatible with live restore.
    Swarm,
}

impl BenchConfig {
    /// This many nodes, on, with running engines and no daemons yet.
    #[must_use]
    pub fn desktops(desktops: usize) -> Self {
        Self { desktops, binary: None, switched_on: true, engines: Engines::LiveRestore }
    }
}

/// Several nodes on one switch.
///
/// Dropping it ends every process on them and removes every trace.
#[derive(Debug)]
pub struct Bench {
    layout: Arc<Layout>,
    desktops: Vec<Desktop>,
    // Dropped last: closing its pipe is what starts the teardown.
    reaper: Option<reaper::Reaper>,
}

impl Bench {
    /// Creates the switch and the nodes, and starts the engines in parallel.
    pub fn new(config: BenchConfig) -> Result<Self> {
        Self::new_at(&Site::of_tests(), config)
    }

    pub(crate) fn new_at(site: &Site, config: BenchConfig) -> Result<Self> {
        site.sweep().context("removing what an earlier cluster left behind")?;
        let layout = Arc::new(Layout::create_at(site, &config)?);
        let reaper = reaper::Reaper::start(&layout)?;
        let desktops = (1..=config.desktops).map(|index| Desktop::new(Arc::clone(&layout), index)).collect();
        let bench = Self { layout, desktops, reaper: Some(reaper) };
        switch::create(&bench.layout)?;
        if config.switched_on {
            bench.each(Desktop::on)?;
        }
        Ok(bench)
    }

    /// A second handle on a test cluster that another process owns; dropping it changes nothing.
    pub fn attach(dir: &Path) -> Result<Self> {
        let layout = Arc::new(Layout::read(dir)?);
        let desktops = (1..=layout.desktops).map(|index| Desktop::new(Arc::clone(&layout), index)).collect();
        Ok(Self { layout, desktops, reaper: None })
    }

    /// Leaves the cluster to a new process. It is removed when that ends.
    pub(crate) fn hand_over(&mut self, mut owner: Command) -> Result<Child> {
        let owner = self.reaper.as_mut().context("the cluster has another owner")?.hand_over(&mut owner)?;
        self.reaper = None;
        Ok(owner)
    }

    /// A command on the machine's own network that ends with the cluster.
    pub(crate) fn companion(&self, program: &Path) -> Result<Command> {
        let mut command = Command::new("sh");
        command
            .args(["-c", desktop::JOIN, "join"])
            .arg(cgroup::visitors(&self.layout)?)
            .arg("--")
            .arg(program);
        Ok(command)
    }

    /// The names, addresses and paths in use.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The node with this number, counted from 1.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn desktop(&self, index: usize) -> &Desktop {
        &self.desktops[index - 1]
    }

    /// All nodes in order.
    #[must_use]
    pub fn desktops(&self) -> &[Desktop] {
        &self.desktops
    }

    /// Runs an action on all nodes concurrently. The first failure is returned after all have finished.
    pub fn each(&self, action: impl Fn(&Desktop) -> Result<()> + Sync) -> Result<()> {
        self.each_of(&(1..=self.desktops.len()).collect::<Vec<_>>(), action)
    }

    /// Runs an action on these nodes concurrently.
    pub fn each_of(&self, indexes: &[usize], action: impl Fn(&Desktop) -> Result<()> + Sync) -> Result<()> {
        let action = &action;
        std::thread::scope(|scope| {
            let threads: Vec<_> = indexes
                .iter()
                .map(|&index| {
                    let desktop = self.desktop(index);
                    scope.spawn(move || action(desktop).with_context(|| desktop.name()))
                })
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
                .fold(Ok(()), Result::and)
        })
    }

    /// A command with the host's files and the cluster's network, as one more computer on the switch. It ends with the cluster.
    pub fn visitor(&self, line: &str) -> Result<Command> {
        let mut command = self.companion(Path::new("nsenter"))?;
        command.arg(format!("--net=/run/netns/{}", self.layout.switch())).args(["--", "bash", "-c", line]);
        Ok(command)
    }

    /// Partitions the network into these groups. Unlisted nodes stay with the first group.
    pub fn partition(&self, groups: &[&[usize]]) -> Result<()> {
        switch::partition(&self.layout, groups)
    }

    /// Puts a node behind NAT of its own. Call it before the node is first switched on.
    pub fn put_behind_nat(&self, index: usize) -> Result<()> {
        switch::plug_behind_nat(&self.layout, index)
    }

    /// Keeps these nodes from reaching each other, but not the rest. All others lose their isolation.
    pub fn isolate(&self, isolated: &[usize]) -> Result<()> {
        (1..=self.desktops.len())
            .try_for_each(|index| switch::isolate(&self.layout, index, isolated.contains(&index)))
    }

    /// Drops every frame from one node to another, but not in the reverse direction.
    pub fn partition_one_way(&self, from: usize, to: usize) -> Result<()> {
        switch::partition_one_way(&self.layout, from, to)
    }

    /// Ends all partitions.
    pub fn heal(&self) -> Result<()> {
        switch::heal(&self.layout)
    }

    /// Waits until `done` returns `Ok(Some(_))`. The error includes its last result and the tail of every daemon's log.
    #[track_caller]
    pub fn wait_until<T>(
        &self,
        deadline: Duration,
        what: &str,
        done: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        wait::poll(deadline, what, done).map_err(|error| error.context(self.report()))
    }

    /// Like [`Bench::wait_until`], for a condition without a value.
    #[track_caller]
    pub fn eventually(
        &self,
        deadline: Duration,
        what: &str,
        holds: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        eventually(deadline, what, holds).map_err(|error| error.context(self.report()))
    }

    /// The tail of every daemon's log, for a failure report.
    #[must_use]
    pub fn report(&self) -> String {
        self.desktops.iter().map(Desktop::report).collect()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        if let Some(reaper) = self.reaper.take() {
            reaper.finish();
        }
    }
}
