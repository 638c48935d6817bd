//! Bounds on the store's memory: its history, and the decoded caches of its objects.

use super::{Key, Resource, Store};
use crate::state::by_key::Slot;

/// Readers fill the caches of old objects again. After this many writes, as many objects in turn lose theirs.
const SWEEP_BATCH: usize = 64;
/// A store with fewer objects than this is not swept.
const SWEEP_FROM: usize = 2000;

impl Store {
    /// Bounds the history, and drops the caches of objects that have not changed lately.
    pub(super) fn trim(&mut self) {
        for history in [&mut self.history, &mut self.record_history] {
            history.trim(|change| {
                let current = self.objects.slot(&change.key).and_then(Slot::plain);
                if let Some(object) = current.filter(|it| it.revision() == change.revision && it.is_cached())
                {
                    self.objects.insert(&change.key, object.compact());
                }
            });
        }
        let (next, writes) = &mut self.sweep;
        if *writes < SWEEP_BATCH {
            return;
        }
        let batch = std::mem::take(writes);
        if self.objects.len() < SWEEP_FROM {
            return;
        }
        // Records have no caches, and sort before all other objects.
        let first = next.take().unwrap_or_else(|| Key::new(Resource::fixed("a"), "", ""));
        let mut objects =
            self.objects.slots(Some(first)).filter_map(|(place, slot)| Some((place, slot.plain()?)));
        let cached = objects.by_ref().take(batch).filter(|(_, object)| object.is_cached());
        let compact: Vec<_> = cached.map(|(place, object)| (place.key(), object.compact())).collect();
        *next = objects.next().map(|(place, _)| place.key());
        drop(objects);
        for (key, object) in compact {
            self.objects.insert(&key, object);
        }
    }
}

/// For tests of how many objects something reads.
#[cfg(test)]
impl Store {
    pub(crate) fn drop_caches(&mut self) {
        for (place, object) in self.objects.clone().slots(None) {
            self.objects.insert(&place.key(), object.load().compact());
        }
    }

    pub(crate) fn cached_objects(&self) -> usize {
        self.objects.iter().filter(|(_, object)| object.is_cached()).count()
    }
}
