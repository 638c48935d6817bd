//! The group's housekeeping: publishes its status, keeps the log short, finishes what another leader began.

use super::change;
use super::config::{Retention, Timings};
use super::log::{Identity, Log};
use super::snapshot::SnapshotFile;
use super::status::{Pulse, Role, Status, derive};
use super::types::{Id, NodeId, Raft, RaftPeer};
use crate::state::View;
use openraft::{RaftMetrics, ServerState};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(super) struct Keeper {
    pub raft: Raft,
    pub log: Log,
    pub view: View,
    pub identity: Identity,
    pub pulse: Arc<Pulse>,
    pub timings: Timings,
    pub retention: Retention,
    pub snapshot: SnapshotFile,
    pub status: watch::Sender<Status>,
    /// Held while the voters are being changed.
    pub changing: Arc<Mutex<()>>,
}

/// How far the log has been shortened.
#[derive(Default)]
struct Shortening {
    /// Bytes that had gone into the log when the last snapshot was asked for.
    at: u64,
    /// What the last one covers of which anything was dropped.
    covered: Option<Id>,
    /// Entries to keep behind the next one.
    keep: u64,
}

/// What of a node's part is told at once. How far its log is can wait for the next look at the clock: a busy group is further
/// a thousand times a second, and whoever hears the status would be woken each time.
#[derive(PartialEq, Eq)]
struct Standing {
    term: u64,
    state: ServerState,
    leader: Option<NodeId>,
    named_at: Option<Id>,
    failed: bool,
}

impl Standing {
    fn of(metrics: &RaftMetrics<NodeId, RaftPeer>) -> Self {
        Self {
            term: metrics.current_term,
            state: metrics.state,
            leader: metrics.current_leader,
            named_at: *metrics.membership_config.log_id(),
            failed: metrics.running_state.is_err(),
        }
    }
}

/// Whether a status waits for nothing that progress brings: a quorum, what was ordered before a leader's term, or that a change
/// of the voters is committed.
fn is_settled(status: &Status) -> bool {
    status.quorum
        && status.leader.is_some()
        && (status.role != Role::Leader || status.caught_up)
        && status.applied >= status.named_at
}

impl Keeper {
    pub(super) async fn run(self, stop: CancellationToken) {
        let (mut metrics, flushed) = (self.raft.metrics(), self.log.flushed());
        let mut standing = None;
        // Silence makes no event, so the clock has to look for it.
        let heartbeat = self.timings.heartbeat;
        let mut ticked_at = Instant::now();
        let mut due = ticked_at;
        let mut shortening = Shortening { keep: self.retention.entries_kept, ..Shortening::default() };
        loop {
            // Each heartbeat changes the metrics and serves as a tick, so the timer fires only if one is missing.
            let next_tick = tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep_until(due) => Some(heartbeat),
                changed = metrics.changed() => match changed {
                    Ok(()) => (ticked_at.elapsed() >= heartbeat / 2).then_some(2 * heartbeat),
                    Err(_) => return,
                },
            };
            let ticked = next_tick.is_some();
            if let Some(after) = next_tick {
                ticked_at = Instant::now();
                due = ticked_at + after;
            }
            let (applied, snapshot, news) = {
                let now = metrics.borrow_and_update();
                let before = standing.replace(Standing::of(&now));
                let is_news = ticked || before != standing || !is_settled(&self.status.borrow());
                (now.last_applied, now.snapshot, is_news.then(|| now.clone()))
            };
            let (mut leads, mut joint) = (false, false);
            if let Some(now) = news {
                let revision = self.view.revision();
                let status = derive(&now, &self.identity, &self.pulse, &self.timings, revision, &flushed);
                leads = status.role == Role::Leader && status.quorum;
                joint = now.membership_config.membership().get_joint_config().len() > 1;
                self.status.send_if_modified(|last| {
                    let changed = *last != status;
                    *last = status;
                    changed
                });
            }
            self.shorten(&mut shortening, applied, snapshot).await;
            // Each attempt is itself a change of the metrics, also one that has to wait for the change before it.
            if leads && joint && ticked {
                self.settle(&stop).await;
            }
        }
    }

    /// Drops what a new snapshot covers, and takes another one as soon as the log has grown enough.
    async fn shorten(&self, state: &mut Shortening, applied: Option<Id>, snapshot: Option<Id>) {
        // A failure shows in the metrics, as the group's own.
        if snapshot > state.covered {
            state.covered = snapshot;
            let upto = snapshot.and_then(|id| id.index.checked_sub(state.keep));
            if let Some(upto) = upto {
                _ = self.raft.trigger().purge_log(upto).await;
            }
        }
        let bytes = self.log.appended() - state.at;
        if applied > snapshot && bytes >= self.retention.log_after(self.snapshot.bytes()) {
            let entries = [applied, snapshot].map(|id| id.map_or(0, |id| id.index));
            state.keep = self.retention.kept(entries[0] - entries[1], bytes);
            state.at += bytes;
            _ = self.raft.trigger().snapshot().await;
        }
    }

    async fn settle(&self, stop: &CancellationToken) {
        // While the lock is taken, whoever holds it is changing the voters and will finish.
        let Ok(_changing) = self.changing.try_lock() else { return };
        let settled = tokio::select! {
            () = stop.cancelled() => return,
            settled = change::settle(&self.raft, self.timings.quorum_timeout) => settled,
        };
        if let Err(error) = settled {
            tracing::warn!(%error, group = %self.identity.group, "a change of the voters is still half-done");
        }
    }
}
