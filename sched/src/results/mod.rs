//! Carry-over of results: state that records finished work and cannot be recomputed.
//!
//! A node saves its replica before another group's or epoch's state replaces it. It then commits what
//! [`merge`] plans, round after round until nothing is left, and finally [`record_merge`]. Everything
//! here is pure; the daemon's `consensus::carry_over` does the I/O.

mod ancestry;
pub(crate) mod pods;
mod volumes;

pub use ancestry::{includes, record_merge};

use crate::controller::{job, node};
use crate::state::{Key, Object, Store, Txn};
use serde_json::Value;

/// Plans the transactions that bring one kind of result from `old` into `current`.
///
/// - `old` is a complete replica, with its lineage and original revisions. [`includes`] tells an object
///   that `current` never had from one that it has since changed or deleted.
/// - The function is called until it returns nothing, and several nodes may merge the same replica at
///   once, so every write needs an expectation that makes a repeat fail.
/// - The transactions of one round are proposed concurrently. One that depends on another belongs in a
///   later round.
/// - Objects that clients created in `old`, except pods, are normally in `current` before the first
///   round, without their status. Controllers are paused until the last round.
pub type Merge = fn(old: &Store, current: &Store) -> Vec<Txn>;

const MERGES: &[Merge] = &[node::merge, job::merge, pods::merge, volumes::merge, crate::storage::merge];

/// The next round of transactions; empty once `current` has every result of `old`.
pub fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    if includes(old, current, old.revision()) {
        return Vec::new();
    }
    MERGES.iter().flat_map(|merge| merge(old, current)).collect()
}

/// Whether an object that `current` lacks may be created there: neither it nor its owners were deleted.
pub fn may_restore(current: &Store, key: &Key, object: &Object) -> bool {
    let exists = |owner: &Value| {
        let name = owner["name"].as_str().unwrap_or_default();
        let keys = current.resources().flat_map(|resource| {
            [key.namespace.as_str(), ""].map(|namespace| Key::new(resource.clone(), namespace, name))
        });
        keys.filter_map(|key| current.get(&key))
            .any(|found| owner["uid"] == found.uid() && !found.is_terminating())
    };
    let owners = object.value().pointer("/metadata/ownerReferences").and_then(Value::as_array);
    current.adopted(key).is_none() && owners.into_iter().flatten().all(exists)
}

#[cfg(test)]
pub(crate) mod tests;
