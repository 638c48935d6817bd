//! Indexes that follow the store's changes, so that their users need not scan all objects.

use super::{Key, Object, Resource, Seen, Store};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Something derived from the objects of one resource.
pub trait Index: Default {
    const RESOURCE: Resource;

    /// Replaces what is known of `key`. `None`: the object is gone.
    fn update(&mut self, store: &Store, key: &Key, object: Option<&Arc<Object>>);
}

/// An index of one store, and how far it has followed it.
#[derive(Clone, Debug, Default)]
pub struct Tracked<I> {
    seen: Option<Seen>,
    index: I,
}

impl<I: Index> Tracked<I> {
    /// The index after the changes since the last call. It is rebuilt if history no longer has them.
    pub fn current(&mut self, store: &Store) -> &mut I {
        let update = |index: &mut I, key: &Key, object: Option<&Arc<Object>>| {
            // Reading an object here should not leave it decoded in the store.
            let object =
                object.map(|object| if object.is_cached() { object.clone() } else { object.compact() });
            index.update(store, key, object.as_ref());
        };
        match self.seen.and_then(|seen| store.keys_changed_since(seen)) {
            Some(keys) => {
                let keys: BTreeSet<&Key> = keys.filter(|key| key.resource == I::RESOURCE).collect();
                keys.into_iter().for_each(|key| update(&mut self.index, key, store.get(key)));
            }
            None => {
                self.index = I::default();
                for (key, object) in store.list(&I::RESOURCE, None) {
                    update(&mut self.index, &key, Some(object));
                }
            }
        }
        self.seen = Some(store.seen());
        &mut self.index
    }
}
