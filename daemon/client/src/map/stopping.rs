//! Pods that outlast their workflow.
//!
//! A workflow that is terminated or deleted ends before its pods do. Until a pod has ended, it may still write to the
//! directory of its task, or empty it.

use super::plan::Plan;
use super::preflight::require_quorum;
use super::store::{BATCHES, TASKS};
use super::workflow::LABEL;
use crate::connection::JSON;
use crate::follow;
use crate::target::Query;
use crate::workflow::watch::{POLL, is_finished};
use crate::workflow::{items, text};
use anyhow::Result;
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::names::WORKFLOW;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use serde::Deserialize;
use std::collections::BTreeSet;

/// Waits until no such pod can write to a result of this plan. `reduce` is the key of its reduce step.
pub async fn wait(client: &Client, volume: &str, plan: &Plan, reduce: Option<&str>) -> Result<()> {
    let is_ours = |directory: &str| match directory.split('/').collect::<Vec<_>>()[..] {
        [TASKS, key] => plan.task(key).is_some() || Some(key) == reduce,
        [BATCHES, recipe, _] => recipe == plan.recipe,
        _ => false,
    };
    let mut named = BTreeSet::new();
    loop {
        let mut pods = list(client, volume).await?;
        pods.retain(|pod| directories(pod, volume).any(is_ours));
        if pods.is_empty() {
            return Ok(());
        }
        let nodes = pods.into_iter().filter_map(|pod| pod.node_name);
        let new: Vec<_> = nodes.filter(|node| named.insert(node.clone())).collect();
        if !new.is_empty() {
            eprintln!("waiting for the tasks of a stopped run to end on {}", new.join(", "));
        }
        require_quorum(client).await?;
        tokio::time::sleep(POLL).await;
    }
}

/// The unfinished pods of all workflows, except those that `gaggle map` still runs in this volume.
async fn list(client: &Client, volume: &str) -> Result<Vec<PodSpec>> {
    let query = Query::default().with("labelSelector", format!("{LABEL}={volume}"));
    let workflows = client.list(WORKFLOWS, query).await?;
    let running = workflows.iter().filter(|workflow| !is_finished(workflow));
    let exceptions: String =
        running.map(|workflow| format!(",{WORKFLOW}!={}", text(&workflow["metadata"]["name"]))).collect();
    let query = Query::default()
        .with("labelSelector", format!("{WORKFLOW}{exceptions}"))
        .with("fieldSelector", "status.phase!=Succeeded,status.phase!=Failed");
    let path = format!("/api/v1/namespaces/{}/pods", client.namespace);
    let pods = follow::list(&client.connection, &path, &query, JSON).await?;
    items(&pods["items"]).iter().map(|pod| Ok(Pod::deserialize(pod)?.spec.unwrap_or_default())).collect()
}

/// The directories of a claim that a pod mounts.
fn directories<'a>(pod: &'a PodSpec, claim: &str) -> impl Iterator<Item = &'a str> {
    let volume = pod.volumes.iter().flatten().find(|volume| {
        volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == claim)
    });
    let mounts = pod.containers.iter().flat_map(|container| container.volume_mounts.iter().flatten());
    mounts
        .filter(move |mount| volume.is_some_and(|volume| volume.name == mount.name))
        .filter_map(|mount| mount.sub_path.as_deref())
}
