//! The workflows that have tasks of a run. Two must not work on one key at the same time: they would share its directory.

use super::batch::store::Members;
use super::cache::Cache;
use super::plan::Plan;
use super::workflow::{self, LABEL};
use crate::target::Query;
use crate::workflow::client::{Client, WORKFLOWS};
use crate::workflow::text;
use crate::workflow::watch::is_finished;
use anyhow::Result;
use serde_json::Value;

pub struct Related {
    pub name: String,
    pub workflow: Value,
    /// Of an unfinished workflow of batches.
    pub members: Option<Members>,
}

/// A finished workflow of batches is listed if it could have had such tasks.
pub async fn list(client: &Client, volume: &str, plan: &Plan, cache: &Cache<'_>) -> Result<Vec<Related>> {
    let reduce = cache.reduce("").map(|reduce| reduce.key);
    let is_ours = |key: &str| plan.task(key).is_some() || Some(key) == reduce.as_deref();
    let query = Query::default().with("labelSelector", format!("{LABEL}={volume}"));
    let mut related = Vec::new();
    for workflow in client.list(WORKFLOWS, query).await? {
        let name = text(&workflow["metadata"]["name"]).to_owned();
        let has_batches = workflow::has_batches_of(&workflow, plan);
        let members = match has_batches && !is_finished(&workflow) {
            true => Some(cache.batches.members(&name).await?),
            false => None,
        };
        let is_related = match &members {
            Some(members) => members.iter().flatten().any(|key| is_ours(key)),
            None => has_batches || workflow::keys(&workflow).any(is_ours),
        };
        related.extend(is_related.then_some(Related { name, workflow, members }));
    }
    Ok(related)
}
