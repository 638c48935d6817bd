//! The agent's one loop: it owns all state, passes inputs to the planner and actions to tasks, and writes statuses.
//!
//! It never decides what a pod needs, and never waits for the engine. Imports go one way, which a test enforces:
//!
//! 1. This module runs the loop, and calls the methods that the handlers (`settle`, `inputs`, `follow` and others) add to `Shell`.
//! 2. `state` and `entry` hold the data.
//! 3. `work`, `starts`, `solo`, `pulls` and `probes` run in tasks, and answer with `reports`.

mod admit;
mod answers;
mod attend;
mod confine;
mod confirm;
mod control;
mod engine_run;
mod entry;
mod follow;
mod grpc;
mod halt;
mod hooks;
mod http;
mod inputs;
mod limits;
mod link;
mod network;
mod placeholders;
mod probes;
mod pulls;
mod pulse;
mod question;
mod reports;
mod resize;
mod secrets;
mod settle;
mod solo;
mod starts;
mod state;
mod subject;
mod work;
mod workers;
mod workflow;
mod writes;

pub(crate) use link::Connector;
pub(crate) use placeholders::holder;
pub(crate) use question::QUESTIONS_WAITING;
pub(crate) use question::Question;
pub(crate) use state::{Inputs, Shell};

use reports::Report;
use state::{Gate, Linked};

use super::engine::{Engine, EngineEvent};
use super::identity::Observed;
use super::mounts::local;
use super::planner::ImageIndex;
use super::spec::Desktop;
use crate::files::layouts::Layouts;
use entry::Entry;
use futures::stream::{FuturesUnordered, StreamExt};
use gaggle_base::boottime::boottime_ms;
use gaggle_sched::controller::Note;
use k8s_openapi::jiff::Timestamp;
use limits::Limits;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Capacity of the report queue. A full queue applies backpressure to tasks.
const REPORTS_WAITING: usize = 256;

/// How many reports and events are handled before planning.
const INPUTS_AT_ONCE: usize = 64;

/// The loop's sleep when nothing is due.
const IDLE: Duration = Duration::from_secs(60);

/// The task's pod would wait for a report for ever. A new agent starts from what Docker shows.
fn pass_on_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
        std::panic::resume_unwind(panic);
    }
}

impl Shell {
    pub(crate) async fn run(inputs: Inputs) {
        let (reports, mut reported) = mpsc::channel(REPORTS_WAITING);
        let mut questions_open = true;
        let mut shell = Self::new(inputs, reports);
        let (stop, mut revision) = (shell.inputs.stop.clone(), shell.inputs.view.subscribe());
        let mut current = shell.inputs.current.clone();
        let mut current_open = true;
        let mut frozen = shell.inputs.frozen.clone();
        let (left, mut cleared) = (shell.inputs.left.clone(), false);
        let Inputs { mounter, view, propose, notes, .. } = &shell.inputs;
        shell.tasks.spawn(local::reclaim_forever(
            mounter.clone(),
            shell.inputs.engine.subscribe(),
            view.clone(),
            current.clone(),
            propose.clone(),
            notes.clone(),
        ));
        shell.tasks.spawn(shell.inputs.builds.clone().run(shell.inputs.engine.subscribe(), current.clone()));
        let node = shell.inputs.owner.node.clone();
        // A confined node refuses host paths, and does not say which it has.
        match &shell.gate {
            Some(gate) => {
                shell.tasks.spawn(confine::fail_forever(gate.cleared(), view.clone(), propose.clone()))
            }
            None => shell.tasks.spawn(crate::required_paths::answer_forever(
                node,
                view.clone(),
                current.clone(),
                propose.clone(),
            )),
        };
        if let Some(network) = &shell.inputs.network {
            let engine = shell.inputs.engine.subscribe();
            shell.tasks.spawn(network::follow_subnet(network.subnet(), engine, shell.executor_for()));
        }
        shell.link();
        shell.follow();
        loop {
            shell.heed_the_hold();
            shell.settle();
            let pods = shell.entries.len() + shell.removals.len();
            shell.inputs.pods.send_if_modified(|last| std::mem::replace(last, pods) != pods);
            let wake = shell.next_wake();
            tokio::select! {
                () = stop.cancelled() => break,
                changed = revision.changed() => match changed {
                    Ok(()) => shell.follow(),
                    Err(_) => break,
                },
                changed = current.changed(), if current_open => match changed {
                    Ok(()) => shell.follow_all(),
                    Err(_) => current_open = false,
                },
                Ok(()) = frozen.changed() => shell.follow_owner(),
                () = left.cancelled(), if !cleared => {
                    cleared = true;
                    shell.follow_all();
                }
                Some(report) = reported.recv() => {
                    shell.take(report);
                    for _ in 0..INPUTS_AT_ONCE {
                        let Ok(report) = reported.try_recv() else { break };
                        shell.take(report);
                    }
                }
                event = next_event(&mut shell.linked) => shell.event(event),
                Some(outcome) = shell.proposals.next() => shell.proposed(outcome),
                question = shell.inputs.questions.recv(), if questions_open => match question {
                    Some(question) => shell.answer(question),
                    None => questions_open = false,
                },
                Some(ended) = shell.tasks.join_next() => pass_on_panic(ended),
                Some(ended) = shell.removals.join_next() => pass_on_panic(ended),
                confirmed = confirm::answer(&mut shell.confirming) => shell.confirmed(confirmed),
                () = tokio::time::sleep(wake) => shell.woken(),
            }
        }
        // Containers keep running. The next agent finds them by their labels.
        shell.tasks.shutdown().await;
    }

    fn new(inputs: Inputs, reports: mpsc::Sender<Report>) -> Self {
        let desktop = Desktop {
            dns: inputs.dns.clone(),
            dns_search: inputs.dns_search.clone(),
            api: inputs.api.clone(),
            ..Desktop::default()
        };
        Self {
            gate: inputs.confinement.is_confined().then(|| Gate::new(Layouts::new(&inputs.dir))),
            inputs,
            linked: None,
            engine_run: None,
            entries: BTreeMap::new(),
            single_candidates: BTreeSet::new(),
            pod_of: BTreeMap::new(),
            out_of_memory: BTreeSet::new(),
            killed: BTreeMap::new(),
            images: ImageIndex::default(),
            images_listing: None,
            awaited: BTreeMap::new(),
            probes: BTreeMap::new(),
            hooks: BTreeMap::new(),
            desktop,
            dirty: BTreeSet::new(),
            seen: None,
            swept: false,
            reports,
            limits: Arc::new(Limits::new()),
            placeholders: Arc::default(),
            early_ends: BTreeMap::new(),
            proposals: FuturesUnordered::new(),
            tasks: JoinSet::new(),
            removals: JoinSet::new(),
            confirming: None,
            ask_at_ms: 0,
            looked_ms: boottime_ms(),
            over: true,
            had_singles: false,
            frozen_since: None,
            is_halting: false,
        }
    }

    /// How long until some pod is due again.
    fn next_wake(&self) -> Duration {
        let now = Timestamp::now();
        let longest = self.longest_wait(IDLE);
        let until = |at: Timestamp| Duration::try_from(at.duration_since(now)).unwrap_or_default();
        let planned = |entry: &Entry| {
            let rest = entry.retry_at.map(|at| at.saturating_duration_since(Instant::now()));
            [entry.wake_at.map(until), rest, renewal(entry).map(until)].into_iter().flatten().min()
        };
        self.entries.values().filter_map(planned).min().unwrap_or(longest).min(longest)
    }

    /// Plans use the wall clock. If it was set back, a distant deadline may be overdue, so plan again, which is cheap.
    fn woken(&mut self) {
        if self.over {
            // A kill that failed is tried again.
            self.dirty.extend(self.singles());
        }
        let (now, later) = (Timestamp::now(), Timestamp::now().checked_add(IDLE).unwrap_or(Timestamp::MAX));
        for (uid, entry) in &mut self.entries {
            let planned = entry.wake_at.is_some_and(|at| at <= now || at > later);
            let rested = entry.retry_at.is_some_and(|at| at <= Instant::now());
            if planned {
                entry.wake_at = None;
            }
            if rested {
                entry.retry_at = None;
            }
            let stale = renewal(entry).is_some_and(|at| at <= now);
            if stale {
                entry.renew_at = None;
            }
            if planned || rested || stale {
                self.dirty.insert(uid.clone());
            }
        }
    }

    fn pod_dir(&self, uid: &str) -> PathBuf {
        self.inputs.dir.join("pods").join(uid)
    }

    fn executor(&self) -> Option<work::Executor> {
        Some(self.executor_for()(self.linked.as_ref()?.engine.clone()))
    }

    /// Makes the executor for an engine.
    fn executor_for(&self) -> impl Fn(Arc<dyn Engine>) -> work::Executor + Send + Sync + use<> {
        let Inputs { owner, hold, tokens, network, .. } = &self.inputs;
        let (owner, hold, tokens, network) = (owner.clone(), hold.clone(), tokens.clone(), network.clone());
        let (reports, limits) = (self.reports.clone(), self.limits.clone());
        let dir = self.inputs.dir.clone();
        let placeholders = self.placeholders.clone();
        move |engine| work::Executor {
            engine,
            dir: dir.clone(),
            placeholders: placeholders.clone(),
            owner: owner.clone(),
            reports: reports.clone(),
            limits: limits.clone(),
            hold: hold.clone(),
            tokens: tokens.clone(),
            network: network.clone(),
        }
    }

    fn note(&self, note: Note) {
        if self.inputs.notes.try_send(note).is_err() {
            tracing::debug!("dropped an Event: the queue is full or closed");
        }
    }
}

/// When a pod that runs needs new tokens.
fn renewal(entry: &Entry) -> Option<Timestamp> {
    entry.renew_at.filter(|_| entry.containers.values().any(Observed::is_running))
}

async fn next_event(linked: &mut Option<Linked>) -> Option<Result<EngineEvent, super::engine::EngineError>> {
    match linked {
        Some(linked) => linked.events.next().await,
        None => std::future::pending().await,
    }
}
