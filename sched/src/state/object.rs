//! One stored object at one revision.
//!
//! An object is kept as MessagePack, about a tenth of the size of its JSON tree. The tree and the Kubernetes type are
//! caches: they are filled on first use, and the store drops them by swapping in [`Object::compact`].

use super::Revision;
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::any::Any;
use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

/// An object as committed: its JSON (with `metadata.resourceVersion` set) and the revision that wrote it.
#[derive(Debug)]
pub struct Object {
    revision: Revision,
    /// `None` for a record that is a plain string: its tree is compact already, and always present.
    packed: Option<Arc<Packed>>,
    tree: OnceLock<Value>,
    /// Decoded once, by the first reader that asks; every kind is decoded as one type.
    typed: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
}

/// The encoded object, and the fields that indexes and scans read without decoding it.
#[derive(Debug)]
struct Packed {
    bytes: Box<[u8]>,
    uid: Box<str>,
    owners: Box<[Box<str>]>,
    node: Option<Box<str>>,
    phase: Box<str>,
    terminating: bool,
}

impl Packed {
    fn new(value: &Value) -> Self {
        let metadata = &value["metadata"];
        let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let owners = owners.filter_map(|owner| owner["uid"].as_str()).filter(|uid| !uid.is_empty());
        Self {
            bytes: rmp_serde::to_vec(value).expect("JSON encodes as MessagePack").as_slice().into(),
            uid: metadata["uid"].as_str().unwrap_or_default().into(),
            owners: owners.map(Into::into).collect(),
            node: value["spec"]["nodeName"].as_str().map(Into::into),
            phase: value["status"]["phase"].as_str().unwrap_or_default().into(),
            terminating: !metadata["deletionTimestamp"].is_null(),
        }
    }
}

impl Object {
    pub(crate) fn new(revision: Revision, mut value: Value) -> Self {
        if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.insert("resourceVersion".into(), Value::String(revision.to_string()));
        }
        let packed = (!value.is_string()).then(|| Arc::new(Packed::new(&value)));
        Self { revision, packed, tree: value.into(), typed: OnceLock::new() }
    }

    /// The revision of the write that produced this version.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The JSON tree, which stays cached. For one pass over many objects, use [`Object::decoded`].
    pub fn value(&self) -> &Value {
        self.tree.get_or_init(|| self.unpack())
    }

    /// The JSON tree, without caching it.
    pub fn decoded(&self) -> Cow<'_, Value> {
        self.tree.get().map_or_else(|| Cow::Owned(self.unpack()), Cow::Borrowed)
    }

    /// The JSON tree with at least its `metadata`. For a large object, that is much faster than [`Object::decoded`].
    pub fn head(&self) -> Cow<'_, Value> {
        #[derive(serde::Deserialize)]
        struct Head {
            metadata: Value,
        }
        let packed = self.packed.as_ref().filter(|_| self.tree.get().is_none());
        match packed.and_then(|packed| rmp_serde::from_slice(&packed.bytes).ok()) {
            Some(Head { metadata }) => Cow::Owned(Value::from_iter([("metadata", metadata)])),
            None => self.decoded(),
        }
    }

    fn unpack(&self) -> Value {
        let packed = self.packed.as_ref().expect("an object without a tree is packed");
        rmp_serde::from_slice(&packed.bytes).expect("an object is shallower than the decoder's limit")
    }

    /// The same object with empty caches of its own.
    pub(super) fn compact(self: &Arc<Self>) -> Arc<Self> {
        let Some(packed) = self.packed.clone() else { return self.clone() };
        let (revision, tree, typed) = (self.revision, OnceLock::new(), OnceLock::new());
        Arc::new(Self { revision, packed: Some(packed), tree, typed })
    }

    /// The same object without its cached tree, for a reader that needs only its type. Decoding the copy fills no cache of
    /// the original.
    pub fn without_tree(self: &Arc<Self>) -> Arc<Self> {
        let Some(packed) = self.packed.clone() else { return self.clone() };
        let (revision, tree, typed) = (self.revision, OnceLock::new(), self.typed.clone());
        Arc::new(Self { revision, packed: Some(packed), tree, typed })
    }

    /// Whether [`Object::compact`] would free memory.
    pub(super) fn is_cached(&self) -> bool {
        self.packed.is_some() && (self.tree.get().is_some() || self.typed.get().is_some())
    }

    /// The tree as MessagePack; `None` for a plain string.
    pub(crate) fn packed_bytes(&self) -> Option<&[u8]> {
        self.packed.as_ref().map(|packed| &*packed.bytes)
    }

    /// Bytes in the compact form.
    pub(super) fn size(&self) -> usize {
        match &self.packed {
            Some(packed) => packed.bytes.len(),
            None => self.value().as_str().map_or(0, str::len),
        }
    }

    /// The object as a Kubernetes type; `None` if the JSON is not one (the API validates before it writes, so
    /// that is a bug or another version's object, and readers pass it over).
    pub fn typed<T: DeserializeOwned + Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        let cached = self.typed.get_or_init(|| match T::deserialize(&*self.decoded()) {
            Ok(object) => Some(Arc::new(object)),
            Err(error) => {
                tracing::warn!(%error, revision = %self.revision, "a stored object does not decode");
                None
            }
        });
        cached.clone()?.downcast().ok()
    }

    /// `metadata.uid`; empty if there is none.
    pub fn uid(&self) -> &str {
        self.packed.as_ref().map_or("", |packed| &packed.uid)
    }

    /// The value of an entry of `metadata.labels`.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.value()["metadata"]["labels"][name].as_str()
    }

    /// The value of an entry of `metadata.annotations`.
    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.value()["metadata"]["annotations"][name].as_str()
    }

    /// Whether deletion was asked for and something still holds the object.
    pub fn is_terminating(&self) -> bool {
        self.packed.as_ref().is_some_and(|packed| packed.terminating)
    }

    /// The uids of its owners, as far as they have one.
    pub fn owner_uids(&self) -> impl Iterator<Item = &str> {
        self.packed.iter().flat_map(|packed| &packed.owners).map(|uid| &**uid)
    }

    /// `spec.nodeName`.
    pub fn node(&self) -> Option<&str> {
        self.packed.as_ref()?.node.as_deref()
    }

    /// `status.phase`, or nothing.
    pub fn phase(&self) -> &str {
        self.packed.as_ref().map_or("", |packed| &packed.phase)
    }

    /// Whether the object, a pod, has succeeded or failed.
    pub fn is_finished(&self) -> bool {
        is_final_phase(self.phase())
    }
}

/// Whether `phase` is one that a pod never leaves.
pub fn is_final_phase(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// As its JSON tree.
impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.decoded().serialize(serializer)
    }
}
