//! Decoding a [`Snapshot`](super::Snapshot) straight into a store. As a list, its objects would take several times the memory.

use super::Store;
use crate::state::{Gaps, Heads, Key, Object, Revision, TxnId};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;

/// Has the encoding of a [`Snapshot`](super::Snapshot).
#[derive(Deserialize)]
pub(crate) struct Loaded {
    revision: Revision,
    #[serde(deserialize_with = "objects")]
    objects: Store,
    adopted: Vec<(Key, Heads)>,
    #[serde(rename = "ordered")]
    recent_txns: Vec<(TxnId, Revision)>,
    #[serde(default)]
    term: u64,
    #[serde(default)]
    gaps: Gaps,
}

fn objects<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Store, D::Error> {
    struct Objects;

    impl<'de> Visitor<'de> for Objects {
        type Value = Store;

        fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
            f.write_str("a list of objects")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut objects: A) -> Result<Store, A::Error> {
            let mut store = Store::default();
            while let Some(object) = objects.next_element()? {
                store.load(object);
            }
            Ok(store)
        }
    }

    deserializer.deserialize_seq(Objects)
}

impl Loaded {
    pub(crate) fn into_store(self) -> Store {
        let Self { revision, objects, adopted, recent_txns, term, gaps } = self;
        let Store { history, .. } = Store::starting_at(revision);
        let mut store = Store {
            revision,
            history,
            term,
            gaps,
            recent_txns: recent_txns.into_iter().collect(),
            ..objects
        };
        store.adopt(adopted.into_iter().map(|(key, heads)| (key, Arc::new(heads))).collect());
        store
    }
}

impl Store {
    fn load(&mut self, (key, revision, value): (Key, Revision, Value)) {
        self.set(&key, Some(Arc::new(Object::new(revision, value)).compact()));
    }

    /// A store with the snapshot's content, and without history or lineage.
    pub fn from_snapshot(snapshot: super::Snapshot) -> Self {
        let super::Snapshot { revision, objects: listed, adopted, recent_txns, term, gaps } = snapshot;
        let mut objects = Self::default();
        listed.into_iter().for_each(|object| objects.load(object));
        Loaded { revision, objects, adopted, recent_txns, term, gaps }.into_store()
    }
}
