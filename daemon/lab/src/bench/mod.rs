//! The bench: desktops on a switch that can be switched on, killed, cut apart and joined again.
//!
//! It owns everything that it makes on this machine (network namespaces, control groups, processes, a directory)
//! and takes it all away when it is dropped; [`reaper`] does so when the owner is killed.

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
pub use harness::{on_bench, with_bench};
pub use image::Image;
pub use layout::Layout;
pub use outcome::{Outcome, Running};
pub use reaper::{live, sweep};
pub use registry::{LOGIN, Registry};
pub use status::{ClusterStatus, NodeStatus};
pub use wait::{poll, poll_timed};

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

/// What a bench is made of.
#[derive(Debug, Clone)]
pub struct BenchConfig {
    /// How many desktops, numbered from 1.
    pub desktops: usize,
    /// The binary under test; by default the one that was built beside the running test, or `GAGGLE_BINARY`.
    pub binary: Option<PathBuf>,
    /// Whether the desktops are switched on, with their engines, before `Bench::new` returns.
    pub switched_on: bool,
    pub engines: Engines,
}

/// How the desktops' engines are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Engines {
    /// Containers outlive their engine, as gaggle asks of every desktop.
    LiveRestore,
    /// As Docker Swarm needs them: it does not go with live restore.
    Swarm,
}

impl BenchConfig {
    /// This many desktops, on, with running engines and no daemons yet.
    #[must_use]
    pub fn desktops(desktops: usize) -> Self {
        Self { desktops, binary: None, switched_on: true, engines: Engines::LiveRestore }
    }
}

/// Several desktops on one switch.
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
    /// Makes the switch and the desktops, and starts the engines side by side.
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

    /// A second handle on a bench that another process owns; dropping it changes nothing.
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

    /// The desktop with this number, counted from 1.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn desktop(&self, index: usize) -> &Desktop {
        &self.desktops[index - 1]
    }

    /// All desktops in order.
    #[must_use]
    pub fn desktops(&self) -> &[Desktop] {
        &self.desktops
    }

    /// Does something to every desktop at the same time; the first failure is returned after all have ended.
    pub fn each(&self, action: impl Fn(&Desktop) -> Result<()> + Sync) -> Result<()> {
        self.each_of(&(1..=self.desktops.len()).collect::<Vec<_>>(), action)
    }

    /// Does something to these desktops at the same time.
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

    /// A command with the machine's files and the bench's network, as one more computer on the same switch.
    /// It ends with the bench.
    pub fn visitor(&self, line: &str) -> Result<Command> {
        let mut command = self.companion(Path::new("nsenter"))?;
        command.arg(format!("--net=/run/netns/{}", self.layout.switch())).args(["--", "bash", "-c", line]);
        Ok(command)
    }

    /// Cuts the network so that only desktops of the same group hear each other.
    /// Those in no group stay with the first one.
    pub fn cut(&self, groups: &[&[usize]]) -> Result<()> {
        switch::cut(&self.layout, groups)
    }

    /// Puts a desktop behind NAT of its own. Call it before the desktop is first switched on.
    pub fn put_behind_nat(&self, index: usize) -> Result<()> {
        switch::plug_behind_nat(&self.layout, index)
    }

    /// Keeps these desktops from reaching each other, but not the rest. All others lose their isolation.
    pub fn isolate(&self, isolated: &[usize]) -> Result<()> {
        (1..=self.desktops.len())
            .try_for_each(|index| switch::isolate(&self.layout, index, isolated.contains(&index)))
    }

    /// Drops every frame from one desktop to another, but not those of the other way.
    pub fn cut_one_way(&self, from: usize, to: usize) -> Result<()> {
        switch::cut_one_way(&self.layout, from, to)
    }

    /// Joins all desktops on one network again.
    pub fn heal(&self) -> Result<()> {
        switch::heal(&self.layout)
    }

    /// Waits until `done` says `Ok(Some(_))`. Its last answer, and the end of every daemon's log, are in the error.
    #[track_caller]
    pub fn wait_until<T>(
        &self,
        deadline: Duration,
        what: &str,
        done: impl FnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        wait::poll(deadline, what, done).map_err(|error| error.context(self.report()))
    }

    /// The end of every daemon's log: what a failed test shows.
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
