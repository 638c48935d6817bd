//! What a namespace's rules and a pod's class say about a new object: the rules are [`gaggle_sched::admission`]'s, this
//! is their place in a request.

use crate::state::ApiState;
use gaggle_model::definition;
use gaggle_model::kinds::Kind;
use gaggle_model::status::ApiError;
use gaggle_model::value::{set, set_or_remove, text};
use gaggle_sched::admission::{self, Ledger};
use gaggle_sched::state::{Resource, Write};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Fills what the namespace and the class say about a pod that does not say it itself.
pub(crate) fn complete(state: &ApiState, kind: &Kind, object: &mut Value) -> Result<(), ApiError> {
    if kind.is("", "PersistentVolumeClaim") {
        return default_class(state, object);
    }
    if !kind.is("", "Pod") {
        return Ok(());
    }
    let mut pod: Pod = typed(object)?;
    let given = pod.clone();
    let forbidden = |why: String| ApiError::forbidden(kind, text(object, "/metadata/name"), &why);
    let has_quorum = *state.quorum.borrow();
    let completed = state.view.read(|store| {
        // Without a quorum the account may be as much on its way as the pod.
        if has_quorum {
            admission::check_account(store, &pod)?;
        }
        admission::complete(store, &mut pod)
    });
    completed.map_err(forbidden)?;
    if pod != given {
        let completed = serde_json::to_value(&pod).map_err(ApiError::internal)?;
        for part in ["metadata", "spec"] {
            set_or_remove(object, part, completed.get(part));
        }
    }
    Ok(())
}

fn default_class(state: &ApiState, object: &mut Value) -> Result<(), ApiError> {
    let mut claim: PersistentVolumeClaim = typed(object)?;
    state.view.read(|store| gaggle_sched::claims::apply_default_class(store, &mut claim));
    if let Some(class) = claim.spec.and_then(|spec| spec.storage_class_name) {
        set(&mut object["spec"], "storageClassName", class);
    }
    Ok(())
}

/// Whether the namespace allows a new object, and what has to be written together with it.
pub(crate) fn admit(state: &ApiState, kind: &Kind, object: &Value) -> Result<Vec<Write>, ApiError> {
    if kind.is("scheduling.k8s.io", "PriorityClass") {
        return check_class(state, kind, object).map(|()| Vec::new());
    }
    if kind.is("apiextensions.k8s.io", "CustomResourceDefinition") {
        return check_room(state, kind, object).map(|()| Vec::new());
    }
    // Events tell of what happens, also of refusals.
    if !kind.is_namespaced() || kind.resource() == Resource::fixed("events") {
        return Ok(Vec::new());
    }
    check_service(state, kind, object)?;
    let admitted = state.view.read(|store| -> Result<Result<Vec<Write>, String>, ApiError> {
        let mut ledger = Ledger::new(store);
        if kind.is("", "Pod") {
            let pod: Pod = typed(object)?;
            let allowed = admission::security::check(store, &pod)
                .and_then(|()| admission::check_limits(store, &pod))
                .and_then(|()| ledger.charge_pod(&pod));
            return Ok(allowed.map(|()| ledger.writes()));
        }
        if kind.is("", "PersistentVolumeClaim") {
            let claim: PersistentVolumeClaim = typed(object)?;
            if let Err(why) = admission::check_claim(store, &claim) {
                return Ok(Err(why));
            }
        }
        let namespace = text(object, "/metadata/namespace");
        Ok(ledger.charge(&kind.resource(), namespace, object).map(|()| ledger.writes()))
    })?;
    admitted.map_err(|why| ApiError::forbidden(kind, text(object, "/metadata/name"), &why))
}

/// Whether the namespace allows a change of an object, and what has to be written together with it: for what the object
/// takes more than before.
pub(crate) fn admit_change(
    state: &ApiState,
    kind: &Kind,
    before: &Value,
    after: &Value,
) -> Result<Vec<Write>, ApiError> {
    if kind.is("scheduling.k8s.io", "PriorityClass") {
        return check_class(state, kind, after).map(|()| Vec::new());
    }
    if kind.is("apiextensions.k8s.io", "CustomResourceDefinition") && before.get("spec") != after.get("spec")
    {
        return check_room(state, kind, after).map(|()| Vec::new());
    }
    let is_claim = kind.is("", "PersistentVolumeClaim");
    if !is_claim && !kind.is("", "Service") {
        return Ok(Vec::new());
    }
    if before.get("spec") != after.get("spec") {
        check_service(state, kind, after)?;
    }
    let forbidden = |why: String| ApiError::forbidden(kind, text(after, "/metadata/name"), &why);
    let claim: Option<PersistentVolumeClaim> = is_claim.then(|| typed(after)).transpose()?;
    let admitted = state.view.read(|store| {
        if let Some(claim) = claim.filter(|_| before.get("spec") != after.get("spec")) {
            admission::check_claim(store, &claim)?;
        }
        let mut ledger = Ledger::new(store);
        let namespace = text(after, "/metadata/namespace");
        ledger.charge_growth(&kind.resource(), namespace, (before, after))?;
        Ok(ledger.writes())
    });
    admitted.map_err(forbidden)
}

/// Whether Pod Security allows a change of a pod, by whichever subresource.
pub(crate) fn check_pod_change(
    state: &ApiState,
    kind: &Kind,
    before: &Value,
    after: &Value,
) -> Result<(), ApiError> {
    if !kind.is("", "Pod") {
        return Ok(());
    }
    let namespace = text(before, "/metadata/namespace");
    let allowed = state.view.read(|store| admission::security::check_change(store, namespace, before, after));
    allowed.map_err(|why| ApiError::forbidden(kind, text(after, "/metadata/name"), &why))
}

fn check_service(state: &ApiState, kind: &Kind, object: &Value) -> Result<(), ApiError> {
    if !kind.is("", "Service") {
        return Ok(());
    }
    let service: Service = typed(object)?;
    let allowed = state.view.read(|store| admission::security::check_service(store, &service));
    allowed.map_err(|why| ApiError::forbidden(kind, text(object, "/metadata/name"), &why))
}

fn check_room(state: &ApiState, kind: &Kind, object: &Value) -> Result<(), ApiError> {
    let name = text(object, "/metadata/name");
    let fits = state.view.read(|store| {
        let others = store.list(&kind.resource(), None).filter(|(key, _)| key.name != name);
        definition::fits(object, others.map(|(_, other)| other.value()))
    });
    fits.map_err(|why| ApiError::forbidden(kind, name, &why))
}

fn check_class(state: &ApiState, kind: &Kind, object: &Value) -> Result<(), ApiError> {
    let class: PriorityClass = typed(object)?;
    let forbidden = |why: String| ApiError::forbidden(kind, text(object, "/metadata/name"), &why);
    state.view.read(|store| admission::check_global_default(store, &class)).map_err(forbidden)
}

fn typed<T: DeserializeOwned>(object: &Value) -> Result<T, ApiError> {
    T::deserialize(object).map_err(ApiError::internal)
}
