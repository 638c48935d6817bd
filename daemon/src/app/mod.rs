//! The daemon's life: start its parts, and run until something stops it.

mod addresses;
mod descriptors;
mod facts;

mod janitor;
pub(crate) mod join;
mod leave;
mod name;
mod network;
pub(crate) mod new_key;
mod notes;
mod power;
mod progress;
mod revocations;
mod sharing;
mod signals;
mod sleep;
mod start;
mod stop;
mod storage;
mod unused;
mod watches;
mod workflows;

pub(crate) use crate::rekey::Rekeyed;
pub(crate) use name::NAME_FILE;
pub(crate) use name::Renamed;
pub(crate) use sleep::Resumed;
pub(crate) use stop::Excluded;

use crate::consensus::{self, Consensus, ConsensusStatus};
use crate::control;
use crate::guard::{Guard, GuardConfig};
use crate::node::datadir::{DataDir, Remembered};
use crate::node::keys;
use crate::node::options::UpOptions;
use crate::node::owner::OwnerState;
use crate::node::pki::ServerCertificate;
use crate::rekey::{Rekey, missed};
use anyhow::Context;
use facts::Offer;
use gaggle_agent::Agent;
pub(crate) use gaggle_base::now;
use gaggle_common::tasks::{self, Supervisor};
use gaggle_gossip::intent::Intent;
use gaggle_gossip::membership::Membership;
use gaggle_gossip::transport::Transport;
use gaggle_sched::scheduler::sleep::WakeAddress;
use gaggle_sched::state::View;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// How often what helps a restart (peers' addresses) is written down.
const REMEMBER_EVERY: Duration = Duration::from_secs(10);

const AFTER_FAILURE: &str = "This is a bug in gaggle. The daemon stops so that other nodes can take over. Start it \
                             again with `gaggle up`; a service restarts by itself";

/// What a person in front of `gaggle up` should see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Milestone {
    /// A passphrase was made: the line to type on the other desktops.
    MadePassphrase {
        passphrase: String,
    },
    /// What is being done or waited for.
    Step(String),
    /// Something that a person should mend (Docker is absent, a passphrase that others do not share).
    Problem(String),
    Ready {
        name: String,
        nodes: usize,
        data_dir: PathBuf,
    },
    Leaving(String),
    Stopped,
}

/// Runs the daemon until it is told to leave (`gaggle down`) or switched off (SIGINT, SIGTERM, SIGHUP).
/// SIGUSR1 ends it for a restart, with its pods running.
///
/// # Errors
/// [`Renamed`], [`Resumed`] and [`Rekeyed`] ask the caller to start the process again.
pub(crate) async fn run(
    options: UpOptions,
    report: impl Fn(Milestone) + Send + Sync + 'static,
) -> anyhow::Result<()> {
    let supervisor = Supervisor::default();
    supervisor.scope(run_supervised(options, Arc::new(report), &supervisor)).await
}

async fn run_supervised(
    mut options: UpOptions,
    report: Arc<impl Fn(Milestone) + Send + Sync + 'static>,
    supervisor: &Supervisor,
) -> anyhow::Result<()> {
    descriptors::take_all();
    let (dir, key) = join::enrol(&options, &*report).await?;
    options.name = name::substitute(&options)?.unwrap_or(options.name);
    // Before anything that takes its time: containers of the daemon before this one may run on.
    let guard = Guard::start(GuardConfig {
        data_dir: options.data_dir.clone(),
        docker_host: options.docker_host.to_string(),
        cluster: keys::label(&options.data_dir, &key)?,
        node: options.name.to_string(),
    });
    let named = options.peers.iter().map(ToString::to_string).collect();
    anyhow::ensure!(
        !missed::is_left_out(&options.data_dir, &key, named).await,
        Excluded(missed::ADVICE.into())
    );
    let daemon = Daemon::start(options, dir, key, guard, &*report).await?;
    let outcome = daemon.run(report.clone(), supervisor).await;
    report(Milestone::Stopped);
    outcome
}

/// Everything that runs, and what ends it.
struct Daemon {
    options: UpOptions,
    dir: Arc<DataDir>,
    /// Until it is dismissed.
    guard: Option<Guard>,
    _threads: consensus::Threads,
    transport: Transport,
    membership: Membership,
    view: View,
    intent: Intent,
    consensus: Consensus,
    rekey: Rekey,
    key_problems: watch::Receiver<Vec<String>>,
    agent: Agent,
    storage: storage::Service,
    network: network::Service,
    owner: watch::Receiver<OwnerState>,
    power: power::Power,
    availability: watch::Receiver<sharing::Availability>,
    sleep_request: watch::Sender<Option<WakeAddress>>,
    offer: watch::Sender<Offer>,
    certificate: Arc<ServerCertificate>,
    leave: mpsc::Receiver<control::LeaveRequest>,
    stop_writes: CancellationToken,
    stop_api: CancellationToken,
    api: tokio::task::JoinHandle<()>,
}

impl Daemon {
    async fn run(
        mut self,
        report: Arc<impl Fn(Milestone) + Send + Sync + 'static>,
        supervisor: &Supervisor,
    ) -> anyhow::Result<()> {
        let mut status = self.consensus.status.clone();
        let mut engine = self.agent.engine();
        let mut images = self.agent.images();
        let mut listening = self.transport.listening();
        let mut owner = self.owner.clone();
        let mut subnet = self.network.labels.clone();
        let mut refusals = self.transport.refusals();
        let mut revisions = self.view.subscribe();
        let mut remember = tokio::time::interval(REMEMBER_EVERY);
        let mut signals = signals::StopSignals::listen()?;
        let mut restart = signals::restart()?;
        let mut connected = self.transport.connected();
        let mut known = self.transport.known();
        let rekey = self.rekey.clone();
        let mut left_out =
            Box::pin(missed::until_left_out(self.options.data_dir.clone(), self.transport.clone()));
        let mut key_problems = self.key_problems.clone();
        let mut has_met_peer = false;
        let mut ready = false;
        let mut last_step = String::new();
        // That Docker is being looked for is no news at the start.
        let mut last_problem = engine.borrow().problem.clone().unwrap_or_default();
        let (view, transport) = (self.view.clone(), self.transport.clone());
        let mut evicted = Box::pin(consensus::until_evicted(view, transport, status.clone()));
        let (name, me, members) =
            (self.options.name.clone(), self.transport.local(), self.membership.members());
        let mut name_taken =
            Box::pin(name::until_taken(name, me, self.view.clone(), members, status.clone()));
        let (started_ms, file) = (self.offer.borrow().started_ms, self.dir.path("addresses"));
        let members = self.membership.members();
        let cloned =
            consensus::until_cloned(self.transport.clone(), members, started_ms, file, addresses::reachable);
        let mut cloned = Box::pin(cloned);
        let (mut availability, mut sleep_request) =
            (self.availability.clone(), self.sleep_request.subscribe());
        let (sleepy_report, mut suspends) = (report.clone(), false);
        let mut sleepy = Box::pin(self.sleeper().until_due(move |milestone| sleepy_report(milestone)));
        let alone = join::watch_alone(
            self.options.clone(),
            self.transport.clone(),
            self.intent.clone(),
            report.clone(),
        );
        let mut alone = Box::pin(alone);
        self.publish_facts();
        self.membership.publish_images(images.borrow_and_update().clone());
        let progress = AbortOnDropHandle::new(tasks::spawn(
            "start-up progress",
            progress::report_forever(
                self.view.clone(),
                status.clone(),
                self.options.name.to_string(),
                report.clone(),
            ),
        ));
        let request = loop {
            tokio::select! {
                // As in a crash: the leases run out, and the fencing watchdog stays.
                failure = supervisor.failure() => anyhow::bail!("{failure}. {AFTER_FAILURE}"),
                changed = status.changed() => changed.context("the consensus task ended")?,
                changed = engine.changed() => { changed.context("the agent's task ended")?; self.publish_facts(); }
                changed = images.changed() => {
                    changed.context("the agent's task ended")?;
                    self.membership.publish_images(images.borrow_and_update().clone());
                }
                changed = listening.changed() => { changed.context("the transport's task ended")?; self.publish_facts(); }
                changed = refusals.changed() => {
                    changed.context("the transport's task ended")?;
                    if let Some(refusal) = &*refusals.borrow_and_update() {
                        report(Milestone::Problem(refusal.to_string()));
                    }
                }
                changed = owner.changed() => { changed.context("the owner activity monitor ended")?; self.publish_facts(); }
                Ok(()) = subnet.changed() => self.publish_facts(),
                Ok(()) = availability.changed() => self.publish_facts(),
                Ok(()) = sleep_request.changed() => self.publish_facts(),
                () = &mut sleepy => {
                    suspends = true;
                    break None;
                }
                Some(suspend) = self.power.suspends.recv() => {
                    if self.suspend(suspend, &*report).await == power::AfterSuspend::Rejoin {
                        return self.stop_after_resume().await;
                    }
                }
                why = &mut evicted => return self.stop_evicted(why, &*report).await,
                () = &mut name_taken => {
                    self.stop_duplicate(&*report).await;
                    return Err(name::rename(&self.options, me)?.into());
                }
                others = &mut cloned => {
                    self.stop_duplicate(&*report).await;
                    return Err(cloned_key(&self.options, &others));
                }
                moved = &mut alone => {
                    self.stop_duplicate(&*report).await;
                    return Err(moved.into());
                }
                // Where the peers are decides which address comes first.
                Ok(()) = connected.changed() => self.publish_facts(),
                _ = restart.recv() => return self.stop_for_restart(&*report).await,
                () = rekey.committed() => return self.stop_for_rekey().await,
                () = &mut left_out => return self.stop_left_out(&*report).await,
                Ok(()) = key_problems.changed() => {
                    key_problems.borrow().iter().for_each(|problem| report(Milestone::Problem(problem.clone())));
                }
                _ = revisions.changed(), if !ready => {}
                // At once, because it ends the time in which the cluster gives way to another passphrase.
                Ok(()) = known.changed(), if !has_met_peer => {
                    has_met_peer = true;
                    self.remember();
                }
                _ = remember.tick() => self.remember(),
                Some(request) = self.leave.recv() => break Some(request),
                () = signals.recv() => break None,
            }
            let now = status.borrow_and_update().clone();
            // Not marked as seen: that is for the branch above, which tells the others.
            let problem = engine.borrow().problem.clone().unwrap_or_default();
            // A command waits for this node, so it does not wait for Docker.
            let failure =
                engine.borrow().failure().filter(|_| self.options.is_private && !ready).map(str::to_owned);
            if let Some(failure) = failure {
                return self.stop_without_engine(failure).await;
            }
            if problem != last_problem && !problem.is_empty() {
                report(Milestone::Problem(problem.clone()));
            }
            last_problem = problem;
            if !now.why.is_empty() && now.why != last_step {
                last_step = now.why.clone();
                tracing::info!("{last_step}");
            }
            if !ready && self.is_ready(&now) {
                ready = true;
                report(Milestone::Ready {
                    name: self.options.name.to_string(),
                    nodes: self.view.read(|store| store.list(&facts::nodes(), None).count()),
                    data_dir: self.options.data_dir.clone(),
                });
            }
        };
        drop(progress);
        if suspends {
            report(Milestone::Leaving("no work: switching off to suspend".into()));
        }
        match self.finish(request, report.clone()).await {
            _ if !suspends => Ok(()),
            leave::Left::Gone(_) => sleep::suspend(signals, &*report).await,
            leave::Left::Interrupted => Ok(()),
            // The others still count on this node's vote.
            leave::Left::Last | leave::Left::TimedOut => {
                report(Milestone::Problem(
                    "not suspending, because the cluster still needs this node".into(),
                ));
                Err(Resumed.into())
            }
        }
    }

    /// The group is followed and has taken this node in.
    fn is_ready(&self, status: &ConsensusStatus) -> bool {
        status.current
            && status.quorum
            && (!self.options.is_private || self.agent.engine().borrow().problem.is_none())
            && self.view.read(|store| {
                let (name, peer) = (self.options.name.as_str(), self.transport.local().to_string());
                facts::holds_name(store, name, &peer) && facts::node_is_ready(store, name)
            })
    }

    fn remember(&self) {
        let mut peers = self.transport.known().borrow().to_vec();
        // The transport knows only those that it has met since the start, and the others are needed most now.
        if !self.consensus.status.borrow().quorum {
            let earlier = self.dir.remembered().peers.into_iter().filter(|peer| !peers.contains(peer));
            peers.extend(Vec::from_iter(earlier));
        }
        let remembered = Remembered { peers, name: self.options.name.to_string() };
        if let Err(error) = self.dir.remember(&remembered) {
            tracing::warn!(%error, "failed to save the peer list");
        }
    }
}

fn cloned_key(options: &UpOptions, others: &std::collections::BTreeSet<std::net::IpAddr>) -> anyhow::Error {
    let at = others.first().map_or_else(|| "on this machine".to_owned(), |address| format!("at {address}"));
    let dir = options.data_dir.display();
    anyhow::Error::new(Excluded(format!(
        "this node's key is in use by another daemon {at}: the data directory was copied, perhaps with a disk \
         image. On the copy, run `gaggle reset` or move {dir} away, then `gaggle up --ask` to join with a key of \
         its own"
    )))
}

/// Waits until `deadline` for something to become true of a watched value.
async fn eventually<T>(
    watched: &mut watch::Receiver<T>,
    deadline: Instant,
    holds: impl FnMut(&T) -> bool,
) -> bool {
    matches!(tokio::time::timeout_at(deadline, watched.wait_for(holds)).await, Ok(Ok(_)))
}
