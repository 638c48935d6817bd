//! Observation of every node during a run: whether it leads, the pods that it shows, and what its daemon uses.

use super::evidence::Evidence;
use super::timeline::{Timeline, Usage, seconds};
use crate::bench::Desktop;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::pods::{PodExt, PodState};
use anyhow::{Context, Result};
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::WatchEvent;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::Scope;
use std::time::{Duration, Instant};

const STATUS_EVERY: Duration = Duration::from_millis(200);
const USAGE_EVERY: Duration = Duration::from_secs(5);
/// Events expire after an hour.
const EVENTS_EVERY: Duration = Duration::from_secs(600);
/// Short, because the end of a run waits for the watches.
const WATCH_TIME: Duration = Duration::from_secs(3);
const MIB: f64 = 1_048_576.0;

pub(super) struct Monitor<'a> {
    cluster: &'a Cluster<'a>,
    evidence: &'a Evidence<'a>,
    began: Instant,
    timeline: Mutex<Timeline>,
}

impl<'a> Monitor<'a> {
    /// Time 0 is now, with the pods that exist.
    pub(super) fn new(cluster: &'a Cluster<'a>, evidence: &'a Evidence<'a>) -> Result<Self> {
        let pods = cluster.access.list("/api/v1/pods")?;
        pods.iter().for_each(|pod| evidence.see(pod));
        let mut timeline = Timeline::default();
        timeline.see_all(0.0, &pods, 0);
        Ok(Self { cluster, evidence, began: Instant::now(), timeline: Mutex::new(timeline) })
    }

    pub(super) fn now(&self) -> f64 {
        seconds(self.began.elapsed().as_secs_f64())
    }

    pub(super) fn take(&self) -> Timeline {
        std::mem::take(&mut self.timeline())
    }

    fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.timeline.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Each node has its own threads, so that one that hangs hides nothing.
    pub(super) fn spawn<'s>(&'s self, scope: &'s Scope<'s, '_>, stop: &'s Stop) {
        for node in self.cluster.bench.desktops() {
            scope.spawn(|| self.follow_leadership(node, stop));
            scope.spawn(|| {
                let mut revision = None;
                while !stop.is_stopped() {
                    // Errors are expected while a node is down.
                    if self.watch_pods(node.index(), &mut revision).is_err() {
                        stop.wait(STATUS_EVERY);
                    }
                }
            });
        }
        scope.spawn(|| {
            loop {
                let measured: Vec<_> =
                    self.cluster.bench.desktops().iter().flat_map(|node| self.usage(node)).collect();
                self.timeline().usage.extend(measured);
                self.evidence.follow_logs();
                if stop.wait(USAGE_EVERY) {
                    break;
                }
            }
        });
        scope.spawn(|| {
            while !stop.wait(EVENTS_EVERY) {
                // The next call makes up for an error.
                _ = self.evidence.collect_events();
            }
        });
    }

    fn follow_leadership(&self, node: &Desktop, stop: &Stop) {
        let name = node.name();
        // The epoch and term in which it led at its last answer.
        let mut led = None;
        loop {
            let status = self.cluster.access.status(node.index()).ok();
            let leads = status.filter(|status| status.quorum && status.leader.as_ref() == Some(&name));
            let leads = leads.map(|status| (status.epoch, status.term));
            if leads.is_some() {
                self.timeline().leads(&name, self.now(), leads == led);
            }
            led = leads;
            if stop.wait(STATUS_EVERY) {
                return;
            }
        }
    }

    /// Lists the pods if there is no revision to continue from, and otherwise watches them for a while.
    fn watch_pods(&self, node: usize, revision: &mut Option<String>) -> Result<()> {
        let access = &self.cluster.access;
        let Some(from) = revision.as_ref() else {
            let list: List<Pod> =
                access.ask_within(2 * WATCH_TIME, node, "GET", "/api/v1/pods", None)?.parse()?;
            let listed_at = list.metadata.resource_version.context("a list without a revision")?;
            self.timeline().see_all(self.now(), &list.items, listed_at.parse()?);
            list.items.iter().for_each(|pod| self.evidence.see(pod));
            *revision = Some(listed_at);
            return Ok(());
        };
        let path =
            format!("/api/v1/pods?watch=true&resourceVersion={from}&timeoutSeconds={}", WATCH_TIME.as_secs());
        let mut stream = access.watch(node, &path, 2 * WATCH_TIME)?;
        while let Some(line) = stream.line()? {
            let (state, pod) = match serde_json::from_value::<WatchEvent<Pod>>(line) {
                Ok(WatchEvent::Added(pod) | WatchEvent::Modified(pod)) => (pod.state(), pod),
                Ok(WatchEvent::Deleted(pod)) => (PodState::Deleted, pod),
                _ => {
                    *revision = None;
                    anyhow::bail!("the watch has expired");
                }
            };
            self.timeline().see(self.now(), &pod, state);
            self.evidence.see(&pod);
            *revision = pod.metadata.resource_version;
        }
        Ok(())
    }

    /// Fails while the daemon is down.
    fn usage(&self, node: &Desktop) -> Result<Usage> {
        let pid = node.daemon().pid().context("no daemon")?;
        let data = node.inside(&node.data_dir())?;
        let disk = nix::sys::statvfs::statvfs(&data)?;
        let used = (disk.blocks() - disk.blocks_free()) as f64 * disk.fragment_size() as f64;
        let is_meaningful = self.cluster.setup.disk_mib.is_some() && !data.join("filler").exists();
        Ok(Usage {
            at_s: self.now(),
            node: node.name(),
            memory_mib: node.resident_mib()?.round(),
            descriptors: std::fs::read_dir(format!("/proc/{pid}/fd"))?.count(),
            disk_mib: is_meaningful.then_some((used / MIB).round()),
        })
    }
}
