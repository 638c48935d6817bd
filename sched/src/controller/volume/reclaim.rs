//! The life of a volume outside a binding: its phase, its protection, and its reclaim policy.

use super::NAME;
use crate::claims::binding::{self, Claim, Volume};
use crate::claims::{self, CLAIMS, PROVISIONED_BY, SERVED_DRIVER, SHARED_DRIVER, VOLUME_PROTECTION, VOLUMES};
use crate::controller::loaded::set;
use crate::controller::{Controller, Note, Plan, deletion};
use crate::state::{Change, Key, Store, Write};
use crate::storage::Records;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

pub(crate) struct VolumeReclaimer;

impl Controller for VolumeReclaimer {
    fn name(&self) -> &'static str {
        "persistentvolume-reclaimer"
    }

    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key> {
        if change.key.resource == VOLUMES {
            vec![change.key.clone()]
        } else if change.key.resource == CLAIMS {
            let states = change.object.iter().chain(&change.previous);
            let names = states.filter_map(|claim| claim.value()["spec"]["volumeName"].as_str());
            names.map(|name| Key::new(VOLUMES, "", name)).collect()
        } else if change.key.resource.as_str() == "nodes" && change.object.is_none() {
            self.all(store)
        } else {
            Vec::new()
        }
    }

    fn all(&self, store: &Store) -> Vec<Key> {
        store.list(&VOLUMES, None).map(|(key, _)| key).collect()
    }

    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan {
        let mut plan = Plan::default();
        let Some(volume) = Volume::get(store, key) else { return plan };
        let Some(phase) = unbound_phase(store, &volume) else { return plan };
        let failure = reclaim_failure(&volume).filter(|_| phase == "Released");
        let mut updated = volume.object.value().clone();
        binding::protect(&mut updated, VOLUME_PROTECTION);
        match failure {
            Some((_, message)) => {
                set(&mut updated, &["status"], json!({"phase": "Failed", "message": message}))
            }
            None if updated["status"]["phase"] == phase => {}
            None => set(&mut updated, &["status"], json!({"phase": phase})),
        }
        if updated != *volume.object.value() {
            plan.write(volume.edit(|value| *value = updated));
            plan.events.extend(failure.map(|(reason, message)| Note::warning(key, NAME, reason, message)));
        } else if let Some(write) = removal(store, &volume, now) {
            let kept = Records(store.objects()).keep_files(&volume.object, now.0.as_nanosecond() as i64);
            plan.transaction([write].into_iter().chain(kept).collect());
        }
        plan
    }
}

/// The phase that the volume should have; `None` while it belongs to a claim.
fn unbound_phase(store: &Store, volume: &Volume) -> Option<&'static str> {
    let spec = volume.spec.as_ref()?;
    let uid = spec.claim_ref.as_ref().and_then(|reference| reference.uid.as_deref());
    let Some(uid) = uid.filter(|uid| !uid.is_empty()) else { return Some("Available") };
    let claim = claims::claim_ref(spec).and_then(|key| Claim::get(store, &key));
    match claim.filter(|claim| claim.object.uid() == uid) {
        Some(claim) if claims::volume_name(&claim).is_none_or(|name| name == volume.key.name) => None,
        // A volume restored from its desired-state document has no status, and its claim may still follow.
        // Releasing it would delete the claim's data.
        _ if claims::phase(volume) == "Pending" => Some("Pending"),
        _ => Some("Released"),
    }
}

fn policy(volume: &Volume) -> Option<&str> {
    volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref()
}

/// Event reason and message, if nothing can carry out the volume's reclaim policy.
fn reclaim_failure(volume: &Volume) -> Option<(&'static str, &'static str)> {
    match policy(volume)? {
        "Delete" if volume.object.annotation(PROVISIONED_BY).is_none() => Some((
            "VolumeFailedDelete",
            "only provisioned volumes are deleted automatically; remove the files, then delete the volume",
        )),
        "Recycle" => Some((
            "VolumeFailedRecycle",
            "the reclaim policy Recycle is not supported; remove the files, then remove spec.claimRef",
        )),
        _ => None,
    }
}

fn removal(store: &Store, volume: &Volume, now: &Time) -> Option<Write> {
    let is_due = claims::phase(volume) == "Released" && policy(volume) == Some("Delete");
    if is_due && [SHARED_DRIVER, SERVED_DRIVER].iter().any(|driver| claims::handle(volume, driver).is_some())
    {
        return claims::delete_volume(&volume.key, &volume.object, now);
    }
    // The node of a local volume deletes the object after the directory.
    let node = claims::reclaiming_node(volume).and_then(|node| store.get(&Key::of::<Node>("", node)));
    if !volume.object.is_terminating() || node.is_some() {
        return None;
    }
    deletion::without_finalizer(&volume.key, &volume.object, VOLUME_PROTECTION)
}
