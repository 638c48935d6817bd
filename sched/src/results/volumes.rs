//! Merge of bindings, provisioned volumes and claims made by controllers, so that no claim loses its data.
//!
//! A claim keeps the volume that it has in the current state. If it had another one in the old state, that
//! volume is kept as Released. Two shared volumes are the exception: their files are merged instead.

use super::{includes, may_restore};
use crate::claims::binding::{self, Claim, Volume};
use crate::claims::{self, PREFERRED_NODE, PROVISIONED_BY, SHARED_DRIVER, VOLUMES, provision};
use crate::controller::loaded::{set, unset};
use crate::controller::owners::controller_key;
use crate::state::{Expect, Key, Store, Txn, Write};
use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

pub(super) fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let unseen = binding::volumes(old).filter(|volume| !includes(old, current, volume.object.revision()));
    unseen
        .filter_map(|volume| carry(old, current, &volume))
        .filter(|writes| !writes.is_empty())
        .map(Txn::from)
        .collect()
}

fn carry(old: &Store, current: &Store, volume: &Volume) -> Option<Vec<Write>> {
    let claim_key = claims::claim_ref(volume.spec.as_ref()?)?;
    let was = volume.object.value();
    was["spec"]["claimRef"]["uid"].as_str()?;
    let mut merged = match Volume::get(current, &volume.key) {
        Some(same) if provision::local_node(&same) != provision::local_node(volume) => {
            return keep_twin(current, volume);
        }
        Some(same) if claims::claim_ref(same.spec.as_ref()?).is_some_and(|key| key != claim_key) => {
            return None;
        }
        Some(same) => same.object.value().clone(),
        None if current.adopted(&volume.key).is_none() => was.clone(),
        None => return None,
    };
    if let Some(node) = volume.object.annotation(PREFERRED_NODE)
        && merged["metadata"]["annotations"][PREFERRED_NODE].is_null()
    {
        set(&mut merged, &["metadata", "annotations", PREFERRED_NODE], json!(node));
    }
    let bound = Claim::get(old, &claim_key).filter(|claim| {
        binding::is_reserved_for(volume, claim) && claims::volume_name(claim) == Some(&volume.key.name)
    });
    let is_free = |claim: &Value| {
        claim["spec"]["volumeName"].as_str().is_none_or(|name| name.is_empty() || name == volume.key.name)
    };
    if let Some(mut claim) = bound.as_ref().and_then(|claim| successor(current, claim)).filter(is_free) {
        binding::link(&mut claim, &mut merged);
        return Some(
            put(current, &volume.key, merged).into_iter().chain(put(current, &claim_key, claim)).collect(),
        );
    }
    let is_shared = |volume: &_| claims::handle(volume, SHARED_DRIVER).is_some();
    let rival = Claim::get(current, &claim_key).and_then(|claim| claims::bound_volume(current, &claim));
    let is_known = current.get(&volume.key).is_some() && merged["status"]["phase"].is_string();
    if (is_known && !merged["spec"]["claimRef"]["uid"].is_null())
        || (bound.is_some() && is_shared(volume) && rival.is_some_and(|rival| is_shared(&rival)))
    {
        return None;
    }
    release(&mut merged, volume);
    Some(put(current, &volume.key, merged).into_iter().collect())
}

/// The claim as `current` has it, or as it is to be restored there.
fn successor(current: &Store, claim: &Claim) -> Option<Value> {
    if let Some(same) = current.get(&claim.key) {
        return Some(same.value().clone());
    }
    let mut restored = claim.object.value().clone();
    if may_restore(current, &claim.key, &claim.object) {
        return Some(restored);
    }
    // A set that both sides created has another uid now. Its controller writes the reference again.
    current.get(&controller_key::<StatefulSet>(&claim.key, &claim.object)?)?;
    unset(&mut restored, &["metadata", "ownerReferences"]);
    Some(restored)
}

/// Both sides provisioned a local volume for one claim, on different nodes. The old one gets another name.
fn keep_twin(current: &Store, volume: &Volume) -> Option<Vec<Write>> {
    let key = Key::new(VOLUMES, "", format!("{}-{}", volume.key.name, provision::local_node(volume)?));
    let mut value = volume.object.value().clone();
    set(&mut value, &["metadata", "name"], json!(key.name));
    release(&mut value, volume);
    current.get(&key).is_none().then(|| put(current, &key, value).into_iter().collect())
}

/// Marks a volume as used. One that loses its claim only through the merge is never deleted automatically.
fn release(merged: &mut Value, old: &Volume) {
    set(merged, &["spec", "claimRef"], old.object.value()["spec"]["claimRef"].clone());
    set(merged, &["status"], json!({"phase": "Released"}));
    if claims::phase(old) == "Bound" {
        let message = "when two parts of the cluster merged, the claim was gone or had another volume";
        set(merged, &["status", "message"], json!(message));
        if old.object.annotation(PROVISIONED_BY).is_some() {
            set(merged, &["spec", "persistentVolumeReclaimPolicy"], json!("Retain"));
        }
    }
}

fn put(current: &Store, key: &Key, value: Value) -> Option<Write> {
    let expect = match current.get(key) {
        Some(same) if *same.value() == value => return None,
        Some(same) => Expect::Revision(same.revision()),
        None => Expect::Absent,
    };
    Some(Write::put(key.clone(), value, expect))
}
