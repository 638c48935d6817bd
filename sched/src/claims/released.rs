//! Local volumes whose claim was deleted. Their node keeps the directory for a day, and a claim that names such a
//! volume gets it back.
//!
//! The node marks the PersistentVolume for deletion before it touches the directory, and such a volume binds to
//! nothing. So no claim gets a directory that is partly erased.

use super::binding::{self, Claim, Volume};
use super::{LOCAL_DRIVER, VOLUME_PROTECTION, VOLUMES, claim_ref, delete_volume, handle, reclaiming_node};
use crate::controller::loaded::{set, to_json, unset};
use crate::controller::{deletion, instant};
use crate::state::{Key, Object, Store, Write};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// How long a deleted volume, shared or local, can be brought back.
pub const KEPT_FOR: Duration = Duration::from_hours(24);
/// Annotation of a released volume: a [`Kept`], as JSON.
const KEPT: &str = "gaggle.dev/kept";
/// Annotation of a volume that was provisioned for a pod's `ephemeral` volume. It is not kept.
pub(super) const EPHEMERAL: &str = "gaggle.dev/ephemeral";

/// A node's statement that it keeps a volume's directory.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Kept {
    /// The UID of the deleted claim. The statement is void once the volume has had another.
    claim: String,
    /// When the node inspected the directory. [`KEPT_FOR`] counts from here.
    pub since: Time,
    /// What the directory held then.
    #[serde(flatten)]
    pub contents: Contents,
}

/// The size of a volume's directory.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Contents {
    /// The space that its files take.
    pub bytes: u64,
    /// The number of files.
    pub files: u64,
}

/// A local volume that is Released and has the policy Delete.
pub struct Released {
    volume: Volume,
    pub(crate) node: String,
    /// The CSI `volumeHandle`, which names its directory on the node.
    pub handle: String,
    /// `None` until the node has inspected the directory.
    pub kept: Option<Kept>,
}

/// What a node does next with one of its released volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Look at the directory, and propose [`Released::keep`], or [`Released::give_up`] if it is empty.
    Inspect,
    /// Propose [`Released::give_up`].
    GiveUp,
    /// Remove the directory, and then propose [`Released::finish`].
    Erase,
}

impl Released {
    fn of(volume: Volume) -> Option<Self> {
        let node = reclaiming_node(&volume)?.to_owned();
        let handle = handle(&volume, LOCAL_DRIVER)?.to_owned();
        let kept = volume.object.annotation(KEPT).and_then(|text| serde_json::from_str::<Kept>(text).ok());
        let kept = kept.filter(|kept| kept.claim == claim_uid(&volume.object));
        Some(Self { volume, node, handle, kept })
    }

    /// Those kept longest come first.
    fn all(store: &Store) -> Vec<Self> {
        let mut all: Vec<_> = binding::volumes(store).filter_map(Self::of).collect();
        all.sort_by_key(|released| released.kept.as_ref().map(|kept| kept.since.0));
        all
    }

    /// The volumes that a claim in this namespace can get back.
    pub fn restorable(store: &Store, namespace: &str) -> impl Iterator<Item = Self> {
        Self::all(store).into_iter().filter(move |released| released.is_restorable(store, namespace))
    }

    fn is_restorable(&self, store: &Store, namespace: &str) -> bool {
        self.kept.is_some()
            && !self.volume.object.is_terminating()
            && self.claim().is_some_and(|claim| claim.namespace == namespace)
            && store.get(&Key::of::<Node>("", &self.node)).is_some()
    }

    /// The key of the PersistentVolume.
    pub fn key(&self) -> &Key {
        &self.volume.key
    }

    /// The PersistentVolume as it is stored.
    pub fn volume(&self) -> Arc<PersistentVolume> {
        self.volume.shared()
    }

    /// In bytes.
    pub fn capacity(&self) -> u64 {
        binding::capacity_bytes(&self.volume).max(0) as u64
    }

    /// The deleted claim.
    pub fn claim(&self) -> Option<Key> {
        claim_ref(self.volume.spec.as_ref()?)
    }

    /// The write that annotates the volume as kept from `now` on.
    pub fn keep(&self, contents: Contents, now: &Time) -> Write {
        let kept = Kept { claim: claim_uid(&self.volume.object).into(), since: now.clone(), contents };
        let text = json!(to_json(&kept).to_string());
        self.volume.edit(|volume| set(volume, &["metadata", "annotations", KEPT], text))
    }

    /// Starts the deletion. The volume's finalizer holds it until the directory is gone.
    pub fn give_up(&self, now: &Time) -> Option<Write> {
        let Volume { key, object, .. } = &self.volume;
        deletion::delete_with(key, object, Some(VOLUME_PROTECTION), deletion::Grace::AsSpecified, now)
    }

    /// The write that completes the deletion once the directory is gone; `None` if there is nothing to write.
    pub fn finish(&self, now: &Time) -> Option<Write> {
        delete_volume(&self.volume.key, &self.volume.object, now)
    }
}

fn claim_uid(volume: &Object) -> &str {
    volume.value()["spec"]["claimRef"]["uid"].as_str().unwrap_or_default()
}

/// What is due on a node. A disk that is short of space costs one volume at a time, the oldest first.
pub fn due(
    store: &Store,
    node: &str,
    is_disk_short: impl FnOnce() -> bool,
    now: &Time,
) -> Vec<(Released, Step)> {
    let step = |released: &Released| match &released.kept {
        _ if released.volume.object.is_terminating() => Some(Step::Erase),
        _ if released.volume.object.annotation(EPHEMERAL).is_some() => Some(Step::GiveUp),
        None => Some(Step::Inspect),
        Some(kept) => instant::remaining(now, &kept.since, KEPT_FOR).is_none().then_some(Step::GiveUp),
    };
    let mut due = Vec::new();
    let mut oldest = None;
    for released in Released::all(store).into_iter().filter(|released| released.node == node) {
        match step(&released) {
            // Only other finalizers hold it, and its directory is gone.
            Some(Step::Erase) if released.finish(now).is_none() => {}
            Some(step) => due.push((released, step)),
            None => oldest = oldest.or(Some(released)),
        }
    }
    if let Some(oldest) = oldest.filter(|_| due.is_empty() && is_disk_short()) {
        due.push((oldest, Step::GiveUp));
    }
    due
}

/// The transaction that binds the claim to the kept volume `name`, if it may have it.
pub(crate) fn undelete(store: &Store, claim: &Claim, name: &str) -> Option<Vec<Write>> {
    let released = Released::of(Volume::get(store, &Key::new(VOLUMES, "", name))?)?;
    if !released.is_restorable(store, &claim.key.namespace) {
        return None;
    }
    let mut value = released.volume.object.value().clone();
    unset(&mut value, &["spec", "claimRef"]);
    unset(&mut value, &["metadata", "annotations", KEPT]);
    let free = Arc::new(Object::new(released.volume.object.revision(), value));
    let free = Volume::from_object(released.volume.key, &free)?;
    binding::mismatch(&free, claim).is_none().then(|| binding::bind(claim, &free))
}
