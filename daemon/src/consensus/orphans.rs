//! Client writes that an abandoned group committed. They are kept as offline writes for the surviving group to commit.

use gaggle_gossip::intent::Intent;
use gaggle_sched::state::{Revision, Store, View};

/// Changes of documents, each with the document's key.
type Changes = Vec<(String, Vec<u8>)>;

/// The document changes in a store's remaining history.
fn written(store: &Store) -> Changes {
    let changes = match store.changes_after(Revision::default()) {
        Ok(changes) => changes,
        // Changes older than the log have long been in the documents.
        Err(expired) => store.changes_after(expired.oldest).unwrap_or_default(),
    };
    let written = changes.iter().filter_map(|change| Some((change.key.to_string(), change.intent.as_ref()?)));
    let written = written.filter(|(_, intent)| !intent.change.is_empty());
    written.map(|(doc, intent)| (doc, intent.change.clone())).collect()
}

/// Puts what a log held into this node's documents.
pub(super) async fn keep_intent(store: &Store, intent: &Intent) {
    keep(written(store), intent).await;
}

/// Puts the replica's changes into this node's documents before a new epoch ends its history. Otherwise objects would refer to
/// document changes that no node has.
pub(super) async fn keep_intent_of_view(view: &View, intent: &Intent) {
    keep(view.read(written), intent).await;
}

async fn keep(changes: Changes, intent: &Intent) {
    let count = changes.len();
    let failed = match intent.apply_many(changes).await {
        Ok(outcomes) => outcomes.into_iter().find_map(Result::err),
        Err(error) => Some(error),
    };
    match failed {
        Some(error) => {
            tracing::error!(%error, "failed to store writes from an abandoned Raft log")
        }
        None if count > 0 => {
            tracing::info!(count, "writes from an abandoned Raft log are stored locally, not yet committed")
        }
        None => {}
    }
}
