//! Pods that outlast their workflow.
//!
//! A workflow that is terminated or deleted ends before its pods do. Until a pod has ended, it may still write to the
//! directory of its task, or empty it.

use crate::cluster::{Api, names};
use crate::plan::Plan;
use crate::plan::layout::{BATCHES, TASKS};
use anyhow::Result;
use gaggle_client_base::workflow::POLL;
use gaggle_workflow::names::WORKFLOW;
use k8s_openapi::api::core::v1::{PersistentVolumeClaimVolumeSource, Pod, PodSpec};
use std::collections::BTreeSet;

/// Waits until no such pod can write to a result of this plan. `reduce` is the key of its reduce step.
pub(crate) async fn wait(api: Api<'_>, plan: &Plan, reduce: Option<&str>) -> Result<()> {
    let is_ours = |directory: &str| match directory.split('/').collect::<Vec<_>>()[..] {
        [TASKS, key] => plan.task(key).is_some() || Some(key) == reduce,
        [BATCHES, recipe, _] => recipe == plan.recipe,
        _ => false,
    };
    let mut named = BTreeSet::new();
    loop {
        let nodes = nodes_of(api, |pod| directories(pod, &api.spec.volume).any(is_ours)).await?;
        if nodes.is_empty() {
            return Ok(());
        }
        let new: Vec<_> = nodes.into_iter().flatten().filter(|node| named.insert(node.clone())).collect();
        if !new.is_empty() {
            api.events.note(format!("waiting for the tasks of a stopped run to end on {}", new.join(", ")));
        }
        api.require_quorum().await?;
        tokio::time::sleep(POLL).await;
    }
}

/// The nodes of the unfinished pods that `is_wanted` accepts, with `None` for unbound ones. It looks at all workflows,
/// except those that `gaggle map` still runs in this volume.
async fn nodes_of(api: Api<'_>, is_wanted: impl Fn(&PodSpec) -> bool) -> Result<BTreeSet<Option<String>>> {
    let workflows = names::workflows(api.client, &api.spec.volume).await?;
    let running = workflows.iter().filter(|(_, has_finished)| !**has_finished);
    let exceptions: String = running.map(|(name, _)| format!(",{WORKFLOW}!={name}")).collect();
    let fields = "status.phase!=Succeeded,status.phase!=Failed";
    let add = |nodes: &mut BTreeSet<_>, pod: Pod| {
        nodes.extend(pod.spec.filter(&is_wanted).map(|spec| spec.node_name));
    };
    api.fold(&format!("{WORKFLOW}{exceptions}"), fields, add).await
}

/// The directories of a claim that a pod mounts.
fn directories<'a>(pod: &'a PodSpec, claim: &str) -> impl Iterator<Item = &'a str> {
    let is_claim = |source: &PersistentVolumeClaimVolumeSource| source.claim_name == claim;
    let volume = pod.volumes.iter().flatten().find(|it| it.persistent_volume_claim.iter().any(is_claim));
    let mounts = pod.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
    let own = mounts.filter(move |mount| volume.is_some_and(|volume| volume.name == mount.name));
    own.filter_map(|mount| mount.sub_path.as_deref())
}
