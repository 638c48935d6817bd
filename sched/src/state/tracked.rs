//! Indexes that follow the store's changes, so that their users need not scan all objects.

use super::{Key, Object, Resource, Seen, Store};
use gaggle_common::panics::{Panic, contain};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Something derived from the objects of one resource.
pub trait Index: Default {
    /// The resource whose changes are passed to [`Index::update`].
    const RESOURCE: Resource;

    /// Replaces what is known of `key`. `None`: the object is gone.
    fn update(&mut self, store: &Store, key: &Key, object: Option<&Arc<Object>>);
}

/// An index of one store, and how far it has followed it.
#[derive(Clone, Debug, Default)]
pub struct Tracked<I> {
    seen: Option<Seen>,
    index: I,
    panicked: BTreeMap<Key, Panic>,
}

impl<I: Index> Tracked<I> {
    /// The index after the changes since the last call. It is rebuilt if history no longer has them.
    pub fn current(&mut self, store: &Store) -> &mut I {
        match self.seen.and_then(|seen| store.keys_changed_since(seen)) {
            Some(keys) => {
                let keys: BTreeSet<&Key> = keys.filter(|key| key.resource == I::RESOURCE).collect();
                keys.into_iter().for_each(|key| self.update(store, key, store.get(key)));
            }
            None => {
                *self = Self::default();
                for (key, object) in store.list(&I::RESOURCE, None) {
                    self.update(store, &key, Some(object));
                }
            }
        }
        self.seen = Some(store.seen());
        &mut self.index
    }

    /// The objects that are missing from the current index, because indexing them panicked.
    pub(crate) fn panicked(&mut self, store: &Store) -> &BTreeMap<Key, Panic> {
        self.current(store);
        &self.panicked
    }

    fn update(&mut self, store: &Store, key: &Key, object: Option<&Arc<Object>>) {
        self.panicked.remove(key);
        let Some(object) = object else { return self.index.update(store, key, None) };
        // Reading an object here should not leave it decoded in the store.
        let object = if object.is_cached() { object.clone() } else { object.compact() };
        if let Err(panic) = contain(&key.name, || self.index.update(store, key, Some(&object))) {
            self.index.update(store, key, None);
            self.panicked.insert(key.clone(), panic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;
    use crate::state::{Expect, Write};
    use k8s_openapi::api::core::v1::Secret;
    use serde_json::json;

    #[derive(Default)]
    struct Names(BTreeSet<String>);

    impl Index for Names {
        const RESOURCE: Resource = Resource::fixed("secrets");

        fn update(&mut self, _: &Store, key: &Key, object: Option<&Arc<Object>>) {
            self.0.remove(&key.name);
            self.0.extend(object.map(|_| key.name.clone()));
            assert!(object.is_none_or(|object| object.label("broken").is_none()));
        }
    }

    #[test]
    fn an_object_that_panics_is_left_out_and_named_until_it_is_gone() {
        let mut world = World::new(1);
        let mut tracked = Tracked::<Names>::default();
        let broken =
            world.create::<Secret>("default", "a", json!({"metadata": {"labels": {"broken": "yes"}}}));
        world.create::<Secret>("default", "b", json!({"metadata": {}}));
        assert_eq!(Vec::from_iter(&tracked.current(&world.store).0), ["b"]);
        assert_eq!(Vec::from_iter(tracked.panicked(&world.store).keys()), [&broken]);
        world.txn(Write::delete(broken, Expect::Any).into());
        assert!(tracked.panicked(&world.store).is_empty());
    }
}
