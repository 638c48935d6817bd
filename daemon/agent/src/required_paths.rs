//! This node's answers to pods that require host directories. [`gaggle_sched::required_paths`] has the protocol.

use gaggle_common::ticks;
use gaggle_sched::required_paths::{Findings, Wanted, publish};
use gaggle_sched::state::{Propose, Tracked, View};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A directory is watched for this long after the last pod that waited for it, since the next one follows soon.
const WATCHED_FOR: Duration = Duration::from_secs(600);
/// A file server that hangs for longer than this counts as absent until it answers.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const MAX_PATHS: usize = 64;

struct Watched {
    wanted_at: Instant,
    /// A check that has not returned yet. No second one is started beside it.
    hanging: Option<JoinHandle<bool>>,
}

impl Watched {
    async fn is_directory(&mut self, path: &str) -> bool {
        if self.hanging.as_ref().is_some_and(|check| !check.is_finished()) {
            return false;
        }
        // Looking inside makes autofs mount it.
        let inside = Path::new(path).join(".");
        let mut check = tokio::task::spawn_blocking(move || inside.is_dir());
        let answer = timeout(ANSWER_WITHIN, &mut check).await;
        self.hanging = answer.is_err().then_some(check);
        matches!(answer, Ok(Ok(true)))
    }
}

/// Publishes while the local replica is `current`.
pub(crate) async fn answer_forever(
    node: String,
    view: View,
    current: watch::Receiver<bool>,
    propose: Arc<dyn Propose>,
) {
    let mut wanted = Tracked::<Wanted>::default();
    let mut watched = BTreeMap::<String, Watched>::new();
    loop {
        ticks::tick(CHECK_EVERY).await;
        if !*current.borrow() {
            continue;
        }
        watched.retain(|_, path| path.wanted_at.elapsed() < WATCHED_FOR);
        let wanted_at = Instant::now();
        for path in view.read(|store| wanted.current(store)).paths() {
            if let Some(known) = watched.get_mut(path) {
                known.wanted_at = wanted_at;
            } else if watched.len() < MAX_PATHS {
                watched.insert(path.clone(), Watched { wanted_at, hanging: None });
            }
        }
        let mut findings = Findings::new();
        for (path, state) in &mut watched {
            findings.insert(path.clone(), state.is_directory(path).await);
        }
        if let Some(write) = view.read(|store| publish(store, &node, &findings))
            && let Err(error) = propose.propose(write.into()).await
        {
            tracing::debug!(%error, "failed to publish this node's host directories; will retry");
        }
    }
}
