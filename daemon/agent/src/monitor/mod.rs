//! Watches what pods use: it keeps the usage ledger, reports pressure, and decides on evictions.

pub(crate) mod disk;
mod eviction;
mod ledger;
mod memory_cap;
mod process_cap;
mod sampler;

pub(crate) use ledger::Ledger;
pub use ledger::{Owner, Total, TotalsQuery};

use crate::engine::Engine;
use crate::environments::Saver;
use crate::images::Builds;
use crate::planner::Eviction;
use crate::shell::Question;
use eviction::{Resource, Supply};
use gaggle_common::ticks;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use sampler::Sampler;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Measuring a pod's files means walking them.
const DISK_EVERY: Duration = Duration::from_secs(10);
/// Short enough for a machine that is on for an hour a day.
const EXPIRE_EVERY: Duration = Duration::from_secs(600);
/// How long a condition outlasts the shortage, so that pods do not flow straight back.
const PRESSURE_LASTS: Duration = Duration::from_secs(30);
/// What an eviction needs to take effect.
const BETWEEN_EVICTIONS: Duration = Duration::from_secs(6);
/// Pods that arrive within this time of a shortage were placed before the scheduler knew of it.
const PLACED_UNAWARE: SignedDuration = SignedDuration::from_secs(10);
/// The containers of a finished pod are kept under pressure unless they take this much.
const WORTH_RECLAIMING: u64 = 10 << 20;

/// What the node is short of, each as a label value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// `None` without memory pressure.
    pub memory: Option<&'static str>,
    /// `None` without disk pressure.
    pub disk: Option<&'static str>,
}

/// A pod on this node.
pub(crate) struct Tracked {
    pub pod: Arc<Pod>,
    pub dir: PathBuf,
    pub accepted: Timestamp,
    pub is_finished: bool,
    pub is_evicted: bool,
    pub containers: Vec<TrackedContainer>,
}

pub(crate) struct TrackedContainer {
    pub id: String,
    pub name: String,
    /// `None` unless it runs.
    pub started: Option<Timestamp>,
}

#[derive(Clone)]
pub(crate) struct Monitor {
    pub questions: mpsc::Sender<Question>,
    pub engine: watch::Receiver<Option<Arc<dyn Engine>>>,
    pub builds: Arc<Builds>,
    pub saver: Arc<Saver>,
    pub ledger: Arc<Ledger>,
    /// Where pods' files are.
    pub dir: PathBuf,
    /// What the cgroup of pods is named after.
    pub cluster: String,
}

/// One resource's shortage over time.
#[derive(Default)]
struct Shortage {
    /// The supply that was last short, since when there is pressure, and when it was last seen.
    seen: Option<(&'static str, Timestamp, Instant)>,
}

impl Shortage {
    fn update(&mut self, short: Option<&Supply>) -> Option<&'static str> {
        let since = self.seen.map_or_else(Timestamp::now, |(_, since, _)| since);
        let lasting = self.seen.filter(|(.., last)| last.elapsed() < PRESSURE_LASTS);
        self.seen = short.map(|supply| (supply.name, since, Instant::now())).or(lasting);
        self.seen.map(|(name, ..)| name)
    }
}

async fn memory_of(engine: &dyn Engine, containers: &[String]) -> u64 {
    let mut bytes = 0;
    for id in containers {
        bytes += engine.counters(id).await.unwrap_or_default().memory_bytes;
    }
    bytes
}

impl Monitor {
    /// Runs until it is dropped. A slow walk of files holds up neither the ledger nor the watch on memory.
    pub(crate) async fn run(self, pressure: watch::Sender<Pressure>) {
        tokio::join!(
            self.account(),
            self.watch_memory(&pressure),
            self.watch_cap(),
            self.watch_processes(),
            self.watch_disk(&pressure),
            self.expire()
        );
    }

    async fn pods(&self, with_finished: bool) -> Vec<Tracked> {
        let (answer, answered) = oneshot::channel();
        _ = self.questions.send(Question::Pods { with_finished, answer }).await;
        answered.await.unwrap_or_default()
    }

    pub(crate) async fn departing_containers(&self) -> Vec<String> {
        let (answer, answered) = oneshot::channel();
        _ = self.questions.send(Question::DepartingContainers { answer }).await;
        answered.await.unwrap_or_default()
    }

    async fn evict(&self, pod: &Tracked, eviction: Eviction) {
        let uid = pod.pod.metadata.uid.clone().unwrap_or_default();
        _ = self.questions.send(Question::Evict { uid, eviction }).await;
    }

    /// The engine at the next tick of `period` at which there is one.
    async fn engine_after(&self, period: Duration) -> Arc<dyn Engine> {
        loop {
            ticks::tick(period).await;
            if let Some(engine) = self.engine.borrow().clone() {
                return engine;
            }
        }
    }

    async fn account(&self) {
        let mut sampler = Sampler::default();
        loop {
            let engine = self.engine_after(SAMPLE_EVERY).await;
            let samples = sampler.sample(&*engine, &self.pods(false).await, &self.ledger).await;
            if !samples.is_empty() {
                _ = self.questions.send(Question::Sampled(samples)).await;
            }
        }
    }

    async fn expire(&self) {
        loop {
            let engine = self.engine_after(EXPIRE_EVERY).await;
            self.saver.clean_up(&*engine).await;
            self.builds.expire(&*engine, Timestamp::now()).await;
        }
    }

    /// The memory that all pods use, and its cap.
    async fn capped_memory(&self, engine: &dyn Engine) -> Option<(u64, u64)> {
        let Some(cap) = engine.unenforced_memory_cap() else { return engine.capped_memory() };
        let containers = self.pods(false).await.into_iter().flat_map(|pod| pod.containers);
        let running =
            containers.filter(|container| container.started.is_some()).map(|container| container.id);
        Some((memory_of(engine, &Vec::from_iter(running)).await, cap))
    }

    /// The supply that is short even if `departing` more bytes become free.
    async fn short_memory(&self, engine: &dyn Engine, departing: u64) -> Option<Supply> {
        let capped = self.capped_memory(engine).await;
        let capped = capped
            .map(|(used, cap)| Supply::new("offered-memory", (cap + departing).saturating_sub(used), cap));
        let meminfo = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let (available, capacity) = crate::usage::memory(&meminfo);
        let mut supplies =
            capped.into_iter().chain([Supply::new("system-memory", available + departing, capacity)]);
        supplies.find(|supply| supply.is_short(Resource::Memory))
    }

    async fn watch_memory(&self, pressure: &watch::Sender<Pressure>) {
        let mut shortage = Shortage::default();
        loop {
            let engine = self.engine_after(CHECK_EVERY).await;
            let short = self.short_memory(&*engine, 0).await;
            let name = shortage.update(short.as_ref());
            pressure.send_if_modified(|now| std::mem::replace(&mut now.memory, name) != name);
            if short.is_none() {
                continue;
            }
            let (pods, mut used) = (self.pods(false).await, Vec::new());
            for pod in &pods {
                let running = pod.containers.iter().filter(|container| container.started.is_some());
                let ids: Vec<_> = running.map(|container| container.id.clone()).collect();
                used.push((pod, memory_of(&*engine, &ids).await));
            }
            let departing = memory_of(&*engine, &self.departing_containers().await).await;
            // Asking Docker takes time, in which the cause may have ended.
            let Some(short) = self.short_memory(&*engine, departing).await else { continue };
            if let Some((pod, eviction)) = eviction::choose(Resource::Memory, &short, used) {
                self.evict(pod, eviction).await;
                sleep(BETWEEN_EVICTIONS).await;
            }
        }
    }

    async fn watch_disk(&self, pressure: &watch::Sender<Pressure>) {
        let (mut shortage, mut next_walk, mut finished) =
            (Shortage::default(), Instant::now(), BTreeSet::new());
        loop {
            let engine = self.engine_after(CHECK_EVERY).await;
            let docker = || disk::short_supply("Docker-data-root", &engine.data_root()?);
            let images = || {
                engine
                    .containerd_root()
                    .map_or_else(docker, |root| disk::short_supply("containerd-root", &root))
            };
            let short = docker().or_else(images).or_else(|| disk::short_supply("data-directory", &self.dir));
            let name = shortage.update(short.as_ref());
            pressure.send_if_modified(|now| std::mem::replace(&mut now.disk, name) != name);
            if Instant::now() < next_walk {
                continue;
            }
            let mut pods = self.pods(short.is_some()).await;
            pods.retain(|pod| short.is_some() || eviction::has_storage_limit(&pod.pod));
            // Images go first: they can be fetched again.
            if images().is_some() && self.builds.collect(&*engine, &pods, || images().is_some()).await {
                continue;
            }
            let mut used = Vec::new();
            for pod in &pods {
                let uid = pod.pod.metadata.uid.clone().unwrap_or_default();
                if pod.is_finished && !finished.insert(uid) {
                    continue;
                }
                let usage = disk::usage(&*engine, pod).await;
                let broken = eviction::broken_limit(&pod.pod, &usage);
                match broken.filter(|_| !pod.is_finished) {
                    Some(eviction) => self.evict(pod, eviction).await,
                    None => used.push((pod, usage.total())),
                }
            }
            next_walk = Instant::now() + DISK_EVERY;
            match (short, shortage.seen) {
                (Some(short), Some((_, since, _))) => self.relieve_disk(&short, since, used).await,
                _ => finished.clear(),
            }
        }
    }

    async fn relieve_disk(&self, short: &Supply, since: Timestamp, mut used: Vec<(&Tracked, u64)>) {
        let mut has_reclaimed = false;
        for (pod, bytes) in &used {
            let is_stuck = pod.containers.iter().all(|container| container.started.is_none())
                && pod.accepted < since + PLACED_UNAWARE
                && gaggle_sched::controller::node::is_movable(&pod.pod);
            let is_garbage = pod.is_finished && *bytes >= WORTH_RECLAIMING;
            has_reclaimed |= is_garbage;
            if is_garbage || (is_stuck && !pod.is_finished) {
                self.evict(pod, eviction::for_shortage(Resource::Disk, short, *bytes, true)).await;
            }
        }
        used.retain(|(pod, _)| !pod.is_finished && !has_reclaimed);
        if let Some((pod, eviction)) = eviction::choose(Resource::Disk, short, used) {
            self.evict(pod, eviction).await;
        }
    }
}
