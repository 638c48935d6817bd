//! Argo's resources, labels and generated names.

use gaggle_sched::state::{Key, Object, Resource};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The API group of Argo's kinds.
pub const GROUP: &str = "argoproj.io";
/// The `apiVersion` of Argo's kinds.
pub const API_VERSION: &str = "argoproj.io/v1alpha1";
/// The source of Events.
pub(crate) const CONTROLLER: &str = "workflow-controller";

/// The resource of Workflows.
pub const WORKFLOWS: Resource = Resource::fixed("workflows.argoproj.io");
pub(crate) const TEMPLATES: Resource = Resource::fixed("workflowtemplates.argoproj.io");
pub(crate) const CLUSTER_TEMPLATES: Resource = Resource::fixed("clusterworkflowtemplates.argoproj.io");
/// The resource of CronWorkflows.
pub const CRON_WORKFLOWS: Resource = Resource::fixed("cronworkflows.argoproj.io");
pub(crate) const PODS: Resource = Resource::fixed("pods");
pub(crate) const CLAIMS: Resource = Resource::fixed("persistentvolumeclaims");
pub(crate) const BUDGETS: Resource = Resource::fixed("poddisruptionbudgets.policy");
pub(crate) const CONFIG_MAPS: Resource = Resource::fixed("configmaps");

/// Labels an object that a Workflow created with that Workflow's name.
pub const WORKFLOW: &str = "workflows.argoproj.io/workflow";
pub(crate) const PHASE: &str = "workflows.argoproj.io/phase";
/// The label that is `true` once a Workflow has finished.
pub const COMPLETED: &str = "workflows.argoproj.io/completed";
pub(crate) const CRON_WORKFLOW: &str = "workflows.argoproj.io/cron-workflow";
pub(crate) const TEMPLATE: &str = "workflows.argoproj.io/workflow-template";
pub(crate) const CLUSTER_TEMPLATE: &str = "workflows.argoproj.io/cluster-workflow-template";
/// Labels a resubmitted Workflow with the name of the original.
pub const RESUBMITTED_FROM: &str = "workflows.argoproj.io/resubmitted-from-workflow";
/// Annotates a Workflow with the name of an earlier one, whose successful steps it does not run again.
pub(crate) const MEMOIZED_FROM: &str = "gaggle.dev/memoized-from";
/// Annotates a pod with the full name of its workflow node.
pub const NODE_NAME: &str = "workflows.argoproj.io/node-name";
/// Annotates a pod with the name of its template.
pub const POD_TEMPLATE: &str = "gaggle.dev/workflow-template";
/// Annotates a template with the display name of its nodes, in which input parameters are substituted.
pub const DISPLAY_NAME: &str = "workflows.argoproj.io/display-name";
pub(crate) const SCHEDULED_TIME: &str = "workflows.argoproj.io/scheduled-time";
/// Keeps a pod until the engine has recorded how it ended.
pub(crate) const FINALIZER: &str = "gaggle.dev/workflow-tracking";

/// The 32-bit FNV-1a hash of a node's name. It collides in large workflows; a `salt` above 0 gives another.
fn node_hash(workflow: &str, path: &str, salt: u32) -> u32 {
    let step = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    workflow.bytes().chain(path.bytes()).fold(0x811c_9dc5_u32.wrapping_add(salt), step)
}

pub(crate) fn node_id(workflow: &str, path: &str, salt: u32) -> String {
    pod_name(workflow, "", path, salt)
}

pub(crate) fn pod_name(workflow: &str, template: &str, path: &str, salt: u32) -> String {
    let hash = node_hash(workflow, path, salt);
    match template {
        _ if path.is_empty() && salt == 0 => workflow.to_owned(),
        "" => format!("{workflow}-{hash}"),
        _ => format!("{workflow}-{}-{hash}", template.to_lowercase()),
    }
}

/// 128 bits of SHA-256, in hexadecimal.
pub(crate) fn digest(text: &str) -> String {
    let number = Sha256::digest(text)[..16].iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
    format!("{number:032x}")
}

pub(crate) fn owner_reference(owner: &Object) -> Value {
    let value = owner.value();
    json!({
        "apiVersion": API_VERSION, "kind": value["kind"], "name": value["metadata"]["name"],
        "uid": owner.uid(), "controller": true, "blockOwnerDeletion": true,
    })
}

/// The key and uid of the Workflow that owns an object.
pub(crate) fn owning_workflow<'a>(key: &Key, object: &'a Object) -> Option<(Key, &'a str)> {
    let mut owners = object.value()["metadata"]["ownerReferences"].as_array()?.iter();
    let owner = owners.find(|owner| owner["kind"] == "Workflow")?;
    Some((Key::new(WORKFLOWS, &key.namespace, owner["name"].as_str()?), owner["uid"].as_str()?))
}
