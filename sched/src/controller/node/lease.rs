//! The Lease that every Node has, as Kubernetes' agents keep it: `kubectl describe node` shows it.
//!
//! Nobody here goes by it. It is renewed with the Node's heartbeat, about every five minutes and not every ten seconds,
//! since each write goes to every desktop. So most of the time it has run out, also where the desktop lives: whether it
//! does is for the Node's conditions to say, which change within seconds. Whoever watches Leases all the same takes one for
//! lost that was not renewed for two heartbeats.

use super::super::loaded::{create, edit_object, set, to_json};
use super::super::names::Origin;
use super::object::is_due;
use crate::state::{Key, Store, Write};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference, Time};
use serde_json::json;

pub(super) const NAMESPACE: &str = "kube-node-lease";
/// What Kubernetes' agents state.
const DURATION_S: i32 = 40;

/// Makes the Lease of a living desktop, or renews it where that is due. It goes with its Node, which owns it.
pub(super) fn renewed(store: &Store, node: &Node, now: &Time) -> Option<Write> {
    let (name, uid) = (node.metadata.name.as_ref()?, node.metadata.uid.as_ref()?);
    let owner = OwnerReference {
        api_version: "v1".into(),
        kind: "Node".into(),
        name: name.clone(),
        uid: uid.clone(),
        ..OwnerReference::default()
    };
    let spec = LeaseSpec {
        holder_identity: Some(name.clone()),
        lease_duration_seconds: Some(DURATION_S),
        renew_time: Some(MicroTime(now.0)),
        ..LeaseSpec::default()
    };
    let key = Key::of::<Lease>(NAMESPACE, name.as_str());
    let Some(there) = store.get(&key) else {
        let origin = Origin::of(store, uid, "lease");
        return Some(create(&Lease {
            metadata: ObjectMeta {
                namespace: Some(key.namespace),
                owner_references: Some(vec![owner]),
                ..origin.metadata(&key.name, now)
            },
            spec: Some(spec),
        }));
    };
    let lease = there.typed::<Lease>();
    let last = lease.and_then(|lease| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0));
    // One of the same name may have been another Node's.
    if last.is_some_and(|last| !is_due(last, now)) && there.owner_uids().eq([uid.as_str()]) {
        return None;
    }
    Some(edit_object(&key, there, |value| {
        set(value, &["metadata", "ownerReferences"], json!([owner]));
        set(value, &["spec"], to_json(&spec));
    }))
}
