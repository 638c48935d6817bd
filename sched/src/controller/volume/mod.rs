//! Controllers of persistent storage. The rules that they share with the scheduler are in [`crate::claims`].

mod binder;
mod classes;
mod ephemeral;
mod reclaim;
#[cfg(test)]
mod tests;

pub(super) use binder::ClaimBinder;
pub(super) use classes::StorageClassController;
pub(super) use ephemeral::EphemeralVolumeController;
pub(super) use reclaim::VolumeReclaimer;

/// The source of Events about claims and volumes.
const NAME: &str = "persistentvolume-controller";
