//! What stands between the wish for a new object and the object: the rules of its namespace (LimitRanges,
//! ResourceQuotas, Pod Security), the limits of unprivileged users, and what its PriorityClass and RuntimeClass mean.
//!
//! Pure, and the same for what clients write and what controllers make. It knows objects and the store, and nothing of
//! who asks. Refusals have Kubernetes' words; whoever tells them adds what was refused.

mod account;
pub(crate) mod amount;
pub mod fields;
mod limits;
mod pod;
mod priority;
pub(crate) mod quota;
mod runtime_class;
pub mod security;
pub mod unprivileged;
mod usage;

pub use account::{TOKEN_PATH, account_name, check_account};
pub use priority::SYSTEM_CLASSES;
pub use quota::Ledger;
pub use runtime_class::runtime_class;

use crate::state::Store;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::scheduling::v1::PriorityClass;

/// Fills what a pod has that its template has not, and what the namespace and the priority class say about
/// one that does not say it itself.
pub fn complete(store: &Store, pod: &mut Pod) -> Result<(), String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    if containers.filter_map(|container| container.image.as_deref()).any(is_argo_controller) {
        return Err("gaggle runs Argo Workflows itself, so Argo's controller is not needed".into());
    }
    priority::resolve(store, pod)?;
    runtime_class::resolve(store, pod)?;
    // First: a range says only what is still open.
    pod::complete(pod);
    limits::complete(store, pod);
    crate::autoscale::vertical::complete(store, pod);
    account::complete(store, pod);
    Ok(())
}

/// Whether an image is Argo's workflow controller, which would compete with the built-in engine.
pub fn is_argo_controller(image: &str) -> bool {
    let tag = image.split_once("argoproj/workflow-controller").map(|(_, tag)| tag);
    tag.is_some_and(|tag| tag.is_empty() || tag.starts_with([':', '@']))
}

/// Whether the namespace's LimitRanges allow a pod, defaults included.
pub fn check_limits(store: &Store, pod: &Pod) -> Result<(), String> {
    one_of(limits::check(store, pod))
}

/// The same of a claim.
pub fn check_claim(store: &Store, claim: &PersistentVolumeClaim) -> Result<(), String> {
    one_of(limits::check_claim(store, claim))
}

/// Whether a priority class may be the one for pods that name none.
pub fn check_global_default(store: &Store, class: &PriorityClass) -> Result<(), String> {
    let name = class.metadata.name.as_deref().unwrap_or_default();
    match priority::other_global(store, name).filter(|_| class.global_default == Some(true)) {
        None => Ok(()),
        Some(other) => {
            Err(format!("PriorityClass {other} is already marked as default. Only one default can exist"))
        }
    }
}

/// Several reasons are told together.
fn one_of(reasons: Vec<String>) -> Result<(), String> {
    match reasons.as_slice() {
        [] => Ok(()),
        [one] => Err(one.clone()),
        many => Err(format!("[{}]", many.join(", "))),
    }
}

#[cfg(test)]
mod tests;
