//! Ancestry of replicas: whether a store already reflects a write that another replica holds.
//!
//! Epochs are drawn at random and form the upper bits of a revision, so a revision identifies a write
//! across groups. A store reflects the write if it descends from it, or if a replica with it was merged.

use crate::state::{Expect, Key, Resource, Revision, Store, Txn, Write};
use std::collections::BTreeMap;

/// Merged epochs that are remembered. A replica of a forgotten one is merged again, which can bring back
/// finished pods that were deleted since.
const MAX_EPOCHS: usize = 1024;

/// A hidden object that maps each merged epoch to its newest merged revision.
fn key() -> Key {
    Key::new(Resource::fixed("merges.gaggle.dev"), "", "epochs")
}

/// Whether `current` reflects the write that has this revision in `old`.
pub fn includes(old: &Store, current: &Store, revision: Revision) -> bool {
    // Two sides that recover separately can draw the same epoch.
    let collides = old.lineage().zip(current.lineage()).is_some_and(|(old, current)| {
        old.group != current.group && old.epoch == current.epoch && revision.epoch() >= old.epoch
    });
    if revision <= current.revision() && !current.has_lost(revision) && !collides {
        return true;
    }
    let merged = current.get(&key()).and_then(|record| record.value()[revision.epoch().to_string()].as_u64());
    merged.is_some_and(|merged| revision.0 <= merged)
}

/// Records that `old` is merged, so that a node that returns later with the same replica, or an older one,
/// does not restore what was deleted in between. `None` if `current` already includes `old`.
pub fn record_merge(old: &Store, current: &Store) -> Option<Txn> {
    if includes(old, current, old.revision()) {
        return None;
    }
    let records = [old, current].into_iter().filter_map(|store| store.get(&key())?.value().as_object());
    let recorded = records.flatten().filter_map(|(_, revision)| revision.as_u64().map(Revision));
    let mut epochs = BTreeMap::<u64, Revision>::new();
    for revision in recorded.chain(old.epoch_ends()) {
        let newest = epochs.entry(revision.epoch()).or_default();
        *newest = revision.max(*newest);
    }
    while epochs.len() >= MAX_EPOCHS {
        epochs.pop_first();
    }
    epochs.insert(old.revision().epoch(), old.revision());
    let expect = current.get(&key()).map_or(Expect::Absent, |record| Expect::Revision(record.revision()));
    Some(Write::put(key(), serde_json::json!(epochs), expect).into())
}
