//! Documents without history, for Secrets. Pure.
//!
//! Automerge keeps every value that a document ever had. A *restatement* is the first change of a later incarnation of the
//! same object: it has the present values and lists the changes that it replaces. A node that holds changes beyond that list
//! replays them on the new incarnation, so offline writes survive.

use super::super::leaf::{leaf, scalar};
use super::super::tree::Leaves;
use super::super::{beginning, vet};
use super::{Document, DocumentError, Edit, ended_key};
use automerge::{ChangeHash, ROOT as MAP, ReadDoc};
use std::collections::BTreeSet;

/// The key of the replaced changes' IDs, oldest first and separated by spaces.
pub(super) const REPLACED: &str = "!replaced";
/// Older IDs are dropped. A copy that has none of the listed changes simply loses to the later incarnation.
const MAX_REPLACED: usize = 256;
/// The author of replayed changes. Nodes that replay the same changes on the same heads then make the same change.
const REPLAYER: &str = "replayer";

fn id(hash: &[u8; 32]) -> String {
    hash[..8].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The value of [`REPLACED`].
fn list(ids: impl IntoIterator<Item = String>) -> String {
    let mut seen = BTreeSet::new();
    let ids: Vec<String> = ids.into_iter().filter(|id| seen.insert(id.clone())).collect();
    ids[ids.len().saturating_sub(MAX_REPLACED)..].join(" ")
}

impl Document {
    /// Whether it may hold values that the object no longer has.
    pub(crate) fn has_history(&self) -> bool {
        !self.is_packed() && self.changes_after(&[]).len() > 1
    }

    /// An empty document, `steps` incarnations later, whose first change is a restatement of this one.
    pub(crate) fn successor(&self, steps: u32) -> Result<Self, DocumentError> {
        let mut next = self.later(steps)?;
        // Otherwise a node would take its old copy for another object of this name, and merge the old values back.
        next.ended_before.extend(self.uids().map(|uid| ended_key(&uid)));
        next.replaces = Some(list(self.ancestry()));
        Ok(next)
    }

    /// Whether all these changes of an earlier incarnation are part of this one.
    pub(crate) fn continues(&self, heads: &[[u8; 32]]) -> bool {
        let replaced = self.replaced();
        !replaced.is_empty() && heads.iter().all(|head| replaced.contains(&id(head)))
    }

    /// Replays the changes of `old` that this document does not list, if it restates the same object. A deletion wins. Where
    /// both changed a field, this document's value wins and the other shows in [`conflicts`](Self::conflicts). On an error
    /// the document may hold a part of them: drop it.
    pub(crate) fn replay(&mut self, old: &Self) -> Result<(), DocumentError> {
        let replaced = self.replaced();
        if replaced.is_empty() || old.is_empty() || !old.ancestry().any(|id| replaced.contains(&id)) {
            return Ok(());
        }
        let mut shared = old.changes_after(&[]);
        shared.retain(|hash| replaced.contains(&id(&hash.0)));
        if old.changes_after(&shared).is_empty() {
            return Ok(());
        }
        let current = self.leaves();
        let (before, after) = (old.leaves_at(&shared), old.leaves());
        let (mut edit, mut lost) = (Edit::default(), Edit::default());
        edit.notes.insert(REPLACED.into(), list(replaced.into_iter().chain(old.ancestry())).into());
        let is_field = |path: &&String| !path.starts_with('!');
        match (self.has_object(), old.deleted_at_ms()) {
            (true, Some(at_ms)) if self.uids().all(|uid| !old.is_stranger(&uid)) => {
                edit.gone.extend(current.keys().filter(is_field));
                edit.deleted_at = Some(i64::try_from(at_ms).unwrap_or(i64::MAX));
            }
            (true, None) => {
                for path in before.keys().chain(after.keys()).filter(is_field).collect::<BTreeSet<_>>() {
                    match (before.get(path), after.get(path), current.get(path)) {
                        (was, theirs, ours) if theirs == was || theirs == ours => {}
                        (was, Some(theirs), Some(ours)) if was != Some(ours) => {
                            // Put again, ours has the higher operation counter.
                            edit.put.push((path, ours));
                            lost.put.push((path, theirs));
                        }
                        (_, Some(theirs), _) => edit.put.push((path, theirs)),
                        (was, None, ours) if was == ours => edit.gone.push(path),
                        (_, None, _) => {}
                    }
                }
            }
            _ => {}
        }
        let made = self.commit(REPLAYER, &edit, &current)?.change;
        let mut changes = made.iter().map(|bytes| vet::change(bytes)).collect::<Result<Vec<_>, _>>()?;
        if !lost.put.is_empty() {
            // Without dependencies it is concurrent with everything.
            let values = lost.put.iter().map(|(path, leaf)| ((*path).clone(), scalar(leaf)));
            changes.push(beginning::of(self.actor(REPLAYER, &lost), values));
        }
        self.apply(changes).map(drop)
    }

    fn replaced(&self) -> Vec<String> {
        let lists = self.doc().get_all(MAP, REPLACED).unwrap_or_default();
        let lists = lists.iter().filter_map(|(value, _)| value.as_scalar()?.as_str());
        lists.flat_map(str::split_whitespace).map(str::to_owned).collect()
    }

    /// The IDs of the changes that it replaced, and then of its own.
    fn ancestry(&self) -> impl Iterator<Item = String> + use<> {
        self.replaced().into_iter().chain(self.changes_after(&[]).into_iter().map(|hash| id(&hash.0)))
    }

    fn changes_after(&self, heads: &[ChangeHash]) -> Vec<ChangeHash> {
        self.doc().get_changes_meta(heads).iter().map(|change| change.hash).collect()
    }

    fn leaves_at(&self, heads: &[ChangeHash]) -> Leaves {
        if heads.is_empty() {
            return Leaves::new();
        }
        let items = self.doc().map_range_at(MAP, .., heads);
        items.filter_map(|item| Some((item.key.into_owned(), leaf(item.value)?))).collect()
    }
}
