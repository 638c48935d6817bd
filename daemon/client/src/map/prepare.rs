//! The next workflow of a run, and the upload that it needs.

use super::batch::store::Members;
use super::cache::Cache;
use super::inputs::Source;
use super::plan::{Plan, Reduce, Task};
use super::runner::Prepared;
use super::store::{NewInputs, input_path};
use super::{MapArgs, batch, preflight, workflow};
use crate::volume::Remote;
use crate::workflow::text;
use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_client_base::workflow::Client;
use serde_json::Value;
use std::collections::BTreeSet;

/// Requests at a time.
const PARALLEL: usize = 8;
/// A smaller input is fetched about as fast as its holders are looked up.
const MIN_LOCATED_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy)]
pub struct Preparer<'a> {
    pub client: &'a Client,
    pub args: &'a MapArgs,
    pub plan: &'a Plan,
    pub cache: &'a Cache<'a>,
}

impl<'a> Preparer<'a> {
    /// A workflow with a pod for each of the first tasks that fit, and with the reduce step if those are all.
    pub async fn tasks(self, open: &[&'a Task], reduce: &mut Option<Reduce>) -> Result<Prepared<'a>> {
        let list = workflow::loop_items(self.plan, open);
        let tasks = open[..list.len()].to_vec();
        reduce.take_if(|_| tasks.len() < open.len());
        Ok(Prepared {
            rest: Some(self.cache.store.begin_upload(self.plan, &tasks, reduce.as_ref()).await?),
            object: workflow::build(self.args, self.plan, list, reduce.as_ref()),
            tasks,
            members: None,
        })
    }

    /// A workflow with the first batches that fit.
    pub async fn batches(self, name: &str, open: &[&'a Task], size: batch::Size) -> Result<Prepared<'a>> {
        let nodes = preflight::nodes(self.client, self.args).await?;
        let nodes = nodes.context("--batch needs a newer gaggle on the nodes")?;
        let holders = stream::iter(open).map(|task| self.holders(task)).buffered(PARALLEL);
        let batches = size.divide(self.args, &nodes, &holders.try_collect::<Vec<_>>().await?);
        let mut batches: Vec<Vec<_>> = batches
            .into_iter()
            .map(|indexes| indexes.into_iter().map(|index| open[index]).collect())
            .collect();
        let list = workflow::batch_items(self.plan, &batches);
        batches.truncate(list.len());
        let keys = |tasks: &Vec<&Task>| tasks.iter().map(|task| task.key.clone()).collect();
        let members: Members = batches.iter().map(keys).collect();
        self.cache.batches.write_members(name, &members).await?;
        Ok(Prepared {
            rest: Some(self.upload_batches(name, &members).await?),
            object: workflow::build(self.args, self.plan, list, None),
            tasks: batches.concat(),
            members: Some(members),
        })
    }

    /// The command that submitted a workflow may have ended before it had uploaded all inputs.
    pub async fn resume_upload(
        self,
        workflow: &Value,
        members: Option<&Members>,
    ) -> Result<Option<NewInputs<'a>>> {
        if !workflow::awaits_inputs(workflow) || !workflow["spec"]["shutdown"].is_null() {
            return Ok(None);
        }
        let rest = match members {
            Some(members) => self.upload_batches(text(&workflow["metadata"]["name"]), members).await?,
            None => {
                let tasks = workflow::task_keys(workflow).filter_map(|key| self.plan.task(key));
                let tasks: Vec<_> = tasks.filter(|task| self.cache.result_of(task).is_none()).collect();
                self.cache.store.begin_upload(self.plan, &tasks, None).await?
            }
        };
        Ok(Some(rest).filter(|rest| !rest.is_empty()))
    }

    async fn upload_batches(self, name: &str, members: &Members) -> Result<NewInputs<'a>> {
        let scripts = self.cache.batches.pending(self.args, self.plan, name, members).await?;
        self.cache.store.begin_batch_upload(self.plan, scripts).await
    }

    /// The nodes that store a task's input already.
    async fn holders(self, task: &Task) -> Result<BTreeSet<String>> {
        let Some(input) = &task.item.input else { return Ok(BTreeSet::new()) };
        let (volume, path) = match &input.source {
            Source::File(path) if self.plan.hashed.size(path) >= Some(MIN_LOCATED_BYTES) => {
                (&self.args.volume, input_path(self.plan, task, input))
            }
            Source::Volume(file) => (&file.volume, file.path.clone()),
            Source::File(_) | Source::Address(_) => return Ok(BTreeSet::new()),
        };
        Remote::parse(&self.client.connection, &self.client.namespace, volume.as_ref())?
            .join(path)
            .holders()
            .await
    }
}
