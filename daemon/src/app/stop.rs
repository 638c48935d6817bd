//! The ways in which the daemon stops: switched off, leaving, restarting, evicted, or as a duplicate of another node.

use super::leave::{self, Departure, MustKeep, Remains};
use super::{Daemon, Milestone, Rekeyed, Resumed};
use crate::control;
use crate::node::{left, logind};
use crate::rekey::missed;
use gaggle_sched::controller::node::active_peers;
use std::sync::Arc;
use std::time::Duration;

/// How long open requests may take when the daemon ends.
const DRAIN: Duration = Duration::from_secs(3);

/// The cluster does not take this node's key, so starting again cannot help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Excluded(pub(crate) String);

impl Daemon {
    /// The cluster goes on without this desktop, for good: what ran here for it is removed.
    pub(super) async fn stop_evicted(
        mut self,
        why: String,
        report: &dyn Fn(Milestone),
    ) -> anyhow::Result<()> {
        report(Milestone::Leaving(format!("{why}: removing its containers")));
        leave::clear(&self.agent, &|line| report(Milestone::Leaving(line))).await;
        self.network.remove(&|line| report(Milestone::Leaving(line))).await;
        self.remove_cgroup(&|line| report(Milestone::Leaving(line))).await;
        self.consensus.stop(true).await;
        self.end().await;
        anyhow::bail!(Excluded(format!(
            "{why}. Its key in {} is refused from now on; to come back as a new node, run `gaggle reset` first, or \
             `gaggle up` with another --data-dir",
            self.options.data_dir.display()
        )))
    }

    /// Stays a member, with its pods, network and mounts in place for the next daemon.
    pub(super) async fn stop_for_restart(mut self, report: &dyn Fn(Milestone)) -> anyhow::Result<()> {
        self.announce_restart().await;
        self.stop_in_place().await;
        report(Milestone::Leaving("stopped for a restart; pods keep running".into()));
        Ok(())
    }

    /// As for a restart. Open requests are cut, since all nodes are away meanwhile, and their credentials have ended.
    pub(super) async fn stop_for_rekey(mut self) -> anyhow::Result<()> {
        self.announce_restart().await;
        self.api.abort();
        self.stop_in_place().await;
        Err(Rekeyed.into())
    }

    /// A rekey has left this node out. Its pods go too, since whoever has the old credentials may have started them.
    pub(super) async fn stop_left_out(mut self, report: &dyn Fn(Milestone)) -> anyhow::Result<()> {
        self.stop_writes.cancel();
        self.stop_api.cancel();
        self.stop_duplicate(report).await;
        self.network.remove(&|line| report(Milestone::Leaving(line))).await;
        self.remove_cgroup(&|line| report(Milestone::Leaving(line))).await;
        Err(Excluded(missed::ADVICE.into()).into())
    }

    async fn announce_restart(&self) {
        self.offer.send_modify(|offer| offer.restarting = true);
        self.publish_facts();
        self.membership.flush().await;
    }

    /// The node switched off for a suspend. Only a new daemon can rejoin.
    pub(super) async fn stop_after_resume(mut self) -> anyhow::Result<()> {
        self.stop_in_place().await;
        Err(Resumed.into())
    }

    pub(super) async fn stop_without_engine(mut self, problem: String) -> anyhow::Result<()> {
        self.stop_in_place().await;
        Err(anyhow::anyhow!(problem))
    }

    async fn stop_in_place(&mut self) {
        self.remember();
        self.consensus.stop(false).await;
        self.end_local().await;
        self.transport.shutdown().await;
    }

    /// Stops a node whose name or key another node uses. It disconnects without announcing a departure,
    /// which the cluster would take for the other node's.
    pub(super) async fn stop_duplicate(&mut self, report: &dyn Fn(Milestone)) {
        self.agent.clear();
        self.remember();
        self.consensus.stop(false).await;
        self.transport.shutdown().await;
        leave::clear(&self.agent, &|line| report(Milestone::Leaving(line))).await;
        self.end().await;
    }

    pub(super) async fn finish(
        mut self,
        request: Option<control::LeaveRequest>,
        report: Arc<impl Fn(Milestone) + Send + Sync + 'static>,
    ) -> leave::Left {
        let tell = {
            let (report, request) =
                (report.clone(), request.as_ref().map(|request| request.progress.clone()));
            move |line: String| {
                if let Some(progress) = &request {
                    // The reader may have gone; leaving goes on all the same.
                    let _ = progress.try_send(line.clone());
                }
                report(Milestone::Leaving(line));
            }
        };
        let departure = if request.is_some() { Departure::Down } else { Departure::SwitchOff };
        self.power.stop().await;
        let mut may_erase = Err(MustKeep::StillMember);
        let leaving = async {
            if departure == Departure::Down {
                self.stop_writes.cancel();
            }
            let has_no_own_writes = departure == Departure::Down
                && leave::commit_writes(&self.consensus, &self.view, &self.intent).await;
            leave::finish_merge(&self.consensus, &tell).await;
            self.storage.store_logs().await;
            self.storage.hand_over(departure, &tell).await;
            let name = self.options.name.as_str();
            let left = if self.consensus.is_last_host() {
                leave::Left::Last
            } else {
                self.announce(departure);
                leave::leave(&self.consensus, &self.agent, &self.view, name, departure, &tell).await
            };
            // No leader has stopped the pods, and Docker would skip their hooks and grace periods.
            if !matches!(left, leave::Left::Gone(_)) && logind::is_shutting_down().await {
                leave::halt(&self.agent, &tell).await;
            }
            let verdict = leave::may_erase(
                left,
                self.consensus.kind,
                has_no_own_writes && !self.consensus.has_unmerged_results(),
            );
            if self.options.is_private || (verdict.is_ok() && !matches!(left, leave::Left::Gone(_))) {
                leave::clear(&self.agent, &tell).await;
            }
            // Nodes that gossip takes for dead may only be behind a saturated link.
            let me = self.transport.local().to_string();
            let is_alone =
                left == leave::Left::Last && self.view.read(active_peers).iter().all(|peer| *peer == me);
            match verdict {
                Ok(()) => self.storage.keep_only_last_copies(&tell).await,
                Err(_) => self.storage.report_last_copies(is_alone, &tell).await,
            }
            may_erase = verdict;
            left
        };
        let left = tokio::select! {
            left = leaving => left,
            // A second Ctrl-C: stop at once, as a crash would, which loses nothing.
            _ = tokio::signal::ctrl_c() => leave::Left::Interrupted,
        };
        self.remember();
        match left {
            leave::Left::Gone(_) => self.consensus.retire().await,
            _ => self.consensus.stop(false).await,
        }
        // The last node announces only now, or its own controllers would evict the pods that are to keep running.
        self.announce(if left == leave::Left::Interrupted { Departure::SwitchOff } else { departure });
        // Pods that outlive the daemon keep their network, unless the owner asked for it to go.
        if departure == Departure::Down || matches!(left, leave::Left::Gone(_)) {
            self.network.remove(&tell).await;
        }
        if departure == Departure::Down || self.options.is_private {
            self.remove_cgroup(&tell).await;
        }
        if may_erase.is_err() || matches!(left, leave::Left::Gone(_)) {
            tell(left.to_string());
        }
        if departure == Departure::Down {
            if may_erase.is_ok()
                && let Err(why) = self.agent.remove_cluster_images().await
            {
                tell(format!(
                    "users' images may be left ({why}). List them: docker images | grep gaggle.internal"
                ));
            }
            let erased = match may_erase {
                Ok(()) => self.erase().await,
                Err(why) => Err(Remains::Everything(why)),
            };
            match erased {
                Ok(()) => tell(control::ERASED.into()),
                Err(remains) => tell(format!("{}{remains}", control::LEAVE_FAILED)),
            }
        }
        drop((request, tell));
        if may_erase.is_ok() {
            self.end_api().await;
        } else {
            self.end().await;
        }
        left
    }

    /// Ends all but the API, which has yet to tell the outcome, and erases the node.
    async fn erase(&mut self) -> Result<(), Remains> {
        let has_containers = *self.agent.pods().borrow() > 0;
        self.end_workloads().await;
        self.membership.leave().await;
        self.transport.shutdown().await;
        let dir = self.dir.clone();
        let erased = tokio::task::spawn_blocking(move || left::erase(&dir)).await;
        let last = erased.unwrap_or_else(|error| Err(error.into())).map_err(Remains::Files)?;
        if !last.descriptions.is_empty() {
            return Err(Remains::LastCopies(last.descriptions));
        }
        if has_containers { Err(Remains::Containers) } else { Ok(()) }
    }

    async fn remove_cgroup(&self, tell: &(impl Fn(String) + ?Sized)) {
        if let Err(error) = self.agent.cgroup().remove().await {
            tell(format!("failed to remove the cgroup of pods: {error}; a reboot removes it"));
        }
    }

    /// Tells the other nodes why this one stops. The first reason counts.
    pub(super) fn announce(&self, departure: Departure) {
        self.offer.send_modify(|offer| offer.leaving = offer.leaving.or(Some(departure)));
        self.publish_facts();
    }

    /// Ends all that runs.
    async fn end(&mut self) {
        self.end_local().await;
        self.membership.leave().await;
        self.transport.shutdown().await;
    }

    async fn end_local(&mut self) {
        self.power.stop().await;
        self.end_api().await;
        self.end_workloads().await;
    }

    async fn end_api(&mut self) {
        self.stop_api.cancel();
        if tokio::time::timeout(DRAIN, &mut self.api).await.is_err() {
            self.api.abort();
        }
    }

    async fn end_workloads(&mut self) {
        self.agent.stop().await;
        self.storage.stop().await;
        if let Some(guard) = self.guard.take() {
            guard.dismiss().await;
        }
    }
}
