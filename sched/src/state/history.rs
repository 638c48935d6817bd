//! Recent changes, for watches and replicas, bounded in number and in bytes.

use super::{Change, Expired, Key, Object, Revision};
use std::collections::VecDeque;
use std::sync::Arc;

/// How many changes are kept for watches. A watch that asks for older ones is told `Expired` and lists again.
pub(crate) const HISTORY_LIMIT: usize = 8192;
/// The same in bytes of compact objects. A version counts twice, as one change's result and the next one's start.
pub(super) const HISTORY_BYTES: usize = 64 << 20;
/// For internal records. A replica that falls further behind than this receives a snapshot.
const RECORD_BYTES: usize = 16 << 20;
/// The newest changes keep their decoded objects, which controllers, agents and watches are about to read.
pub(super) const HOT_CHANGES: usize = 512;
const HOT_BYTES: usize = 4 << 20;
/// Estimated memory of a change without its objects.
const OVERHEAD_BYTES: usize = 512;

#[derive(Debug)]
pub(super) struct History {
    /// Older changes. Their objects are compact, and stay so because readers get copies.
    cold: Segment,
    hot: Segment,
    /// Changes up to this revision have been dropped.
    compacted: Revision,
    max_changes: usize,
    max_bytes: usize,
}

#[derive(Debug, Default)]
struct Segment {
    changes: VecDeque<Arc<Change>>,
    bytes: usize,
}

impl Segment {
    fn push(&mut self, change: Arc<Change>) {
        self.bytes += weight(&change);
        self.changes.push_back(change);
    }

    fn pop_oldest(&mut self) -> Option<Arc<Change>> {
        self.changes.pop_front().inspect(|change| self.bytes -= weight(change))
    }

    fn after(&self, revision: Revision) -> impl Iterator<Item = &Arc<Change>> {
        self.changes.range(self.changes.partition_point(|change| change.revision <= revision)..)
    }
}

fn weight(change: &Change) -> usize {
    let objects: usize = change.object.iter().chain(&change.previous).map(|object| object.size()).sum();
    OVERHEAD_BYTES + objects + change.intent.as_ref().map_or(0, |intent| intent.change.len())
}

fn compact(change: &Change) -> Arc<Change> {
    let [object, previous] = [&change.object, &change.previous].map(|it| it.as_ref().map(Object::compact));
    Arc::new(Change { object, previous, ..change.clone() })
}

impl History {
    /// For API objects, starting after `revision`.
    pub(super) fn of_objects(revision: Revision) -> Self {
        let (cold, hot) = Default::default();
        Self { cold, hot, compacted: revision, max_changes: HISTORY_LIMIT, max_bytes: HISTORY_BYTES }
    }

    /// Internal records have a history of their own, so that a busy volume does not expire the watches of API clients.
    pub(super) fn of_records() -> Self {
        Self { max_changes: usize::MAX, max_bytes: RECORD_BYTES, ..Self::of_objects(Revision::default()) }
    }

    pub(super) fn push(&mut self, change: Change) {
        self.hot.push(Arc::new(change));
    }

    /// Takes back what was pushed since the last [`History::trim`].
    pub(crate) fn roll_back_to(&mut self, revision: Revision) {
        while let Some(change) = self.hot.changes.pop_back_if(|change| change.revision > revision) {
            self.hot.bytes -= weight(&change);
        }
    }

    /// Enforces the bounds. `cooled` is called with each change that is no longer among the newest.
    pub(super) fn trim(&mut self, mut cooled: impl FnMut(&Change)) {
        while (self.hot.changes.len() > HOT_CHANGES || self.hot.bytes > HOT_BYTES)
            && let Some(change) = self.hot.pop_oldest()
        {
            cooled(&change);
            self.cold.push(compact(&change));
        }
        while (self.cold.changes.len() + self.hot.changes.len() > self.max_changes
            || self.cold.bytes + self.hot.bytes > self.max_bytes)
            && let Some(change) = self.cold.pop_oldest()
        {
            self.compacted = change.revision;
        }
    }

    /// Drops the newest change that `is_last` selects, and all before it.
    pub(crate) fn drop_through(&mut self, is_last: impl Fn(&Change) -> bool) {
        let mut changes = self.cold.changes.iter().chain(&self.hot.changes);
        let Some(last) = changes.rfind(|change| is_last(change)).map(|change| change.revision) else {
            return;
        };
        for segment in [&mut self.cold, &mut self.hot] {
            while segment.changes.front().is_some_and(|change| change.revision <= last) {
                segment.pop_oldest();
            }
        }
        self.compacted = last;
    }

    pub(super) fn expired(&self) -> Expired {
        Expired { oldest: self.compacted }
    }

    pub(super) fn after(&self, revision: Revision) -> Result<Vec<Arc<Change>>, Expired> {
        if revision < self.compacted {
            return Err(self.expired());
        }
        let cold = self.cold.after(revision).map(|change| compact(change));
        Ok(cold.chain(self.hot.after(revision).cloned()).collect())
    }

    /// Only the keys of [`History::after`].
    pub(crate) fn keys_after(&self, revision: Revision) -> Option<impl Iterator<Item = &Key>> {
        let changes = self.cold.after(revision).chain(self.hot.after(revision));
        (revision >= self.compacted).then_some(changes.map(|change| &change.key))
    }
}
