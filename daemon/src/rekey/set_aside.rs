//! What a node has accepted under a replaced key must not reach the cluster.
//!
//! Nodes that missed a rekey may even have had quorum among themselves. So such a node gives up its whole replica, and
//! fetches the cluster's. Its old documents stay until it has listed those with writes that the cluster lacks.

use crate::consensus::ConsensusStatus;
use crate::consensus::adoption::object_key;
use crate::node::datadir::{DataDir, remove_if_present, write_atomically};
use crate::node::erase::erase_parts;
use anyhow::{Context, Result};
use gaggle_gossip::intent::{Heads, Intent, KubernetesLists};
use gaggle_sched::state::View;
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const DOCUMENTS: &str = "intent.redb";
const OLD_DOCUMENTS: &str = "set-aside.redb";
const LIST: &str = "set-aside.json";
/// All else from which a write could reach the cluster.
const REPLICA: [&str; 5] = ["unmerged-", "evicted.json", "raft", "view", "word"];
/// How far this node's clock may be behind that of the node that made the notice.
const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// After this, documents that have yet to arrive are listed too.
const SYNCED_WITHIN: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The log has all of them.
const NAMES_SHOWN: usize = 20;

/// Whether the node has run since the rekey. One that was off all the time keeps its replica, which may have results from
/// before that no other node has.
pub(crate) fn has_run_since(dir: &Path, rekey: SystemTime) -> bool {
    let log = fs::read_dir(dir.join("raft")).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = log.chain([DOCUMENTS, "view"].map(|name| dir.join(name)));
    files.filter_map(|file| file.metadata().ok()?.modified().ok()).any(|at| at + CLOCK_SKEW > rekey)
}

/// The documents go last, so that it is repeated after a crash.
pub(crate) fn give_up_replica(dir: &DataDir) -> Result<()> {
    erase_parts(dir, &REPLICA)?;
    let documents = dir.path(DOCUMENTS);
    if documents.exists() {
        let moved = fs::rename(&documents, dir.path(OLD_DOCUMENTS));
        moved.with_context(|| format!("cannot move {}", documents.display()))?;
    }
    erase_parts(dir, &[DOCUMENTS])
}

/// Once the node has the cluster's state, lists what was set aside, and deletes the old documents.
pub(crate) async fn list(
    dir: PathBuf,
    (view, intent): (View, Intent),
    mut status: watch::Receiver<ConsensusStatus>,
    problems: watch::Sender<Vec<String>>,
) {
    let file = dir.join(OLD_DOCUMENTS);
    if !file.exists() || status.wait_for(|status| status.quorum && status.current).await.is_err() {
        return;
    }
    let told = match write_list(&dir, &view, &intent).await {
        Ok(names) if names.is_empty() => None,
        Ok(names) => {
            tracing::warn!(
                "not committed, since this node accepted them under the old passphrase: {}",
                names.join(", ")
            );
            let more = names.len().checked_sub(NAMES_SHOWN + 1).map(|more| format!(" and {} more", more + 1));
            Some(format!(
                "writes that this node accepted under the old passphrase were not committed: {}{}. Repeat those that you \
                 trust; {} has the objects, except Secrets",
                names[..names.len().min(NAMES_SHOWN)].join(", "),
                more.unwrap_or_default(),
                dir.join(LIST).display()
            ))
        }
        Err(error) => Some(format!("cannot list the writes that were set aside at the rekey: {error:#}")),
    };
    let unremoved = remove_if_present(&file).err().map(|error| format!("{error:#}"));
    problems.send_replace(told.into_iter().chain(unremoved).collect());
}

/// Returns the names of the objects.
async fn write_list(dir: &Path, view: &View, intent: &Intent) -> Result<Vec<String>> {
    let file = dir.join(OLD_DOCUMENTS);
    let old = tokio::task::spawn_blocking(move || Intent::open(&file, "", KubernetesLists)).await??;
    let deadline = Instant::now() + SYNCED_WITHIN;
    let (mut names, mut objects) = (Vec::new(), Vec::new());
    for (doc, _, heads) in old.digest() {
        if is_committed(&doc, &heads, view, intent, deadline).await? {
            continue;
        }
        match old.value(&doc).await? {
            Some(object) => {
                objects.extend(Some(object).filter(|_| !doc.starts_with("secrets/")));
                names.push(doc);
            }
            None if intent.is_deleted(&doc) || intent.heads(&doc).is_none() => {}
            None => names.push(format!("{doc} (deleted)")),
        }
    }
    if !names.is_empty() {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        write_atomically(&dir.join(LIST), &serde_json::to_vec_pretty(&list)?)?;
    }
    Ok(names)
}

/// Whether the cluster has a document's changes up to `heads`. Waits for the cluster's document to arrive.
async fn is_committed(
    doc: &str,
    heads: &Heads,
    view: &View,
    intent: &Intent,
    deadline: Instant,
) -> Result<bool> {
    let adopted = view.read(|store| store.adopted(&object_key(doc)?).cloned());
    if let Some(adopted) = adopted {
        if adopted == *heads {
            return Ok(true);
        }
        while !intent.covers(doc, &adopted).await? && Instant::now() < deadline {
            sleep(LOOK_EVERY).await;
        }
    }
    Ok(intent.covers(doc, heads).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_ran_since_the_rekey_sets_its_replica_aside() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = DataDir::open(scratch.path()).unwrap();
        let rekey = SystemTime::now() - Duration::from_secs(3600);
        let write =
            |name: &str, at: SystemTime| fs::File::create(dir.path(name)).unwrap().set_modified(at).unwrap();
        fs::create_dir(dir.path("raft")).unwrap();
        let written = [DOCUMENTS, "view", "raft/raft.log"];
        let others = ["unmerged-1-2.replica", "evicted.json", "word", "node.key"];
        written.iter().chain(&others).for_each(|name| write(name, rekey - 2 * CLOCK_SKEW));
        for name in written {
            assert!(!has_run_since(scratch.path(), rekey));
            write(name, rekey - CLOCK_SKEW / 2);
            assert!(has_run_since(scratch.path(), rekey), "{name}");
            write(name, rekey - 2 * CLOCK_SKEW);
        }

        give_up_replica(&dir).unwrap();
        let mut left: Vec<_> =
            fs::read_dir(scratch.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        left.sort();
        assert_eq!(left, ["lock", "node.key", OLD_DOCUMENTS]);
    }
}
