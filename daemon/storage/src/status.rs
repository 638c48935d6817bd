//! What placement needs to know of each node: this node's own status, and the recent answers of the others.

use crate::Storage;
use crate::disk::Disk;
use crate::placement::{self, Candidate, Status, Uptime};
use crate::storage::{blocking, load_json, locked, save_json};
use futures::future::join_all;
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, Hash, NodeId};
use k8s_openapi::api::core::v1::Node;
use std::collections::HashMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// With the value `true`, this node label overrides the measured uptime.
const ALWAYS_ON_LABEL: &str = "gaggle.dev/always-on";
const UPTIME_FILE: &str = "uptime.json";
const SAVE_UPTIME_EVERY: Duration = Duration::from_secs(600);
const FRESH_FOR: Duration = Duration::from_secs(20);
/// A write does not wait longer for a node's status.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// A node counts as writing for this long after it has stored a piece. On a slow link the next one takes seconds.
const WRITING_FOR: Duration = Duration::from_secs(15);

pub(crate) struct Statuses {
    /// With the time of its last update, on a clock that stands during suspend.
    uptime: Mutex<(Uptime, Instant)>,
    is_leaving: AtomicBool,
    /// The nodes that were staying in the last round of this node's handover.
    pub relied_on: Mutex<Vec<NodeId>>,
    last_write: Mutex<Option<Instant>>,
    /// When each node was last asked, and its answer.
    answers: tokio::sync::Mutex<HashMap<NodeId, (Instant, Option<Status>)>>,
    /// The last answer of each node to [`Storage::recent_status`].
    known: Mutex<HashMap<NodeId, Status>>,
}

fn wall_clock() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl Statuses {
    pub(crate) fn open(dir: &Path) -> Self {
        let mut uptime = load_json(&dir.join(UPTIME_FILE)).unwrap_or_else(|| Uptime::unknown(wall_clock()));
        uptime.advance(wall_clock(), Duration::ZERO);
        Self {
            uptime: Mutex::new((uptime, Instant::now())),
            is_leaving: AtomicBool::new(false),
            relied_on: Mutex::default(),
            last_write: Mutex::default(),
            known: Mutex::default(),
            answers: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    pub(crate) fn note_write(&self) {
        *locked(&self.last_write) = Some(Instant::now());
    }

    pub(crate) fn announce_leaving(&self) {
        self.is_leaving.store(true, Ordering::SeqCst);
    }
}

impl Storage {
    pub(crate) async fn status(&self) -> Result<Status, Error> {
        let node = Key::of::<Node>("", &self.config.node);
        let is_always_on = self.read(|records| {
            records.0.get(&node).is_some_and(|node| node.label(ALWAYS_ON_LABEL) == Some("true"))
        });
        let free_bytes = self.disk.run(Disk::free_bytes).await?;
        let stored_bytes = self.disk.stored_bytes();
        let uptime = if is_always_on { 1.0 } else { locked(&self.statuses.uptime).0.share };
        let recent = WRITING_FOR.min(self.config.grace / 8);
        let is_writing = locked(&self.statuses.last_write).is_some_and(|at| at.elapsed() < recent);
        let is_short = locked(&self.shortage).is_acute(Instant::now());
        Ok(Status {
            free_bytes,
            uptime,
            is_leaving: self.statuses.is_leaving(),
            is_writing,
            stored_bytes,
            is_short,
        })
    }

    /// Whether any node is storing new data. The replica cannot tell: it shows a file only when that is complete.
    pub(crate) async fn has_writers(&self) -> bool {
        let peers = self.config.cluster.peers();
        let asked = peers
            .iter()
            .filter(|peer| peer.is_reachable())
            .map(|peer| self.status_of(peer.id, ANSWER_WITHIN));
        join_all(asked).await.into_iter().flatten().any(|status| status.is_writing)
    }

    pub(crate) async fn record_uptime(&self) -> Result<(), Error> {
        let uptime = {
            let (uptime, since) = &mut *locked(&self.statuses.uptime);
            if since.elapsed() < SAVE_UPTIME_EVERY {
                return Ok(());
            }
            uptime.advance(wall_clock(), std::mem::replace(since, Instant::now()).elapsed());
            *uptime
        };
        let file = self.config.dir.join(UPTIME_FILE);
        Ok(blocking(move || save_json(&file, &uptime)).await?)
    }

    /// Asks a node.
    pub(crate) async fn status_of(&self, node: NodeId, within: Duration) -> Option<Status> {
        match node == self.config.id {
            true => self.status().await.ok(),
            false => tokio::time::timeout(within, self.ask_status(node)).await.ok()?.ok(),
        }
    }

    /// As [`Self::status_of`], or the last answer of a node that is too busy.
    pub(crate) async fn recent_status(&self, node: NodeId, within: Duration) -> Option<Status> {
        let answer = self.status_of(node, within).await;
        let mut known = locked(&self.statuses.known);
        known.extend(answer.map(|status| (node, status)));
        known.get(&node).copied()
    }

    /// The reachable nodes in the order in which they should get the copies of a file; see [`placement::order`].
    pub(crate) async fn order_nodes(&self, seed: Hash, preferred: &[NodeId]) -> Vec<NodeId> {
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.is_reachable() && peer.takes_copies);
        let mut answers = self.statuses.answers.lock().await;
        answers.retain(|_, (asked, _)| asked.elapsed() < FRESH_FOR);
        let unknown: Vec<NodeId> =
            peers.iter().map(|peer| peer.id).filter(|id| !answers.contains_key(id)).collect();
        let asked = join_all(unknown.iter().map(|id| self.status_of(*id, ANSWER_WITHIN))).await;
        answers.extend(unknown.into_iter().zip(asked).map(|(id, status)| (id, (Instant::now(), status))));
        let candidates = peers.iter().map(|peer| Candidate {
            id: peer.id,
            status: answers.get(&peer.id).and_then(|(_, status)| *status),
            on_battery: peer.on_battery,
        });
        placement::order(seed, &candidates.collect::<Vec<_>>(), preferred)
    }
}
