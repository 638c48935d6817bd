//! A namespace's limits, and room in its quotas on counts, which include finished pods and Jobs.

use super::api::{Api, JOB_NAME, OVER_QUOTA, unless_forbidden};
use super::status;
use crate::manifest::job::HELPER;
use crate::manifest::limits::Limits;
use crate::manifest::pod::LABEL;
use crate::plan::{Kind, Lifecycle};
use anyhow::Result;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_client_base::connection::RequestError;
use gaggle_client_base::volume::PARALLEL;
use k8s_openapi::Resource;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, Time};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The names of the pods of finished Jobs.
#[derive(Default)]
struct Finished {
    succeeded: Vec<String>,
    /// With the times of their creation.
    failed: Vec<(Option<Time>, String)>,
}

impl Finished {
    fn add(&mut self, pod: Pod) {
        let pod = status::without_sidecars(pod);
        let name = pod.metadata.name.clone().unwrap_or_default();
        if status::phase(&pod) == "Succeeded" {
            self.succeeded.push(name);
        } else {
            self.failed.push((pod.metadata.creation_timestamp, name));
        }
    }
}

impl Api<'_> {
    pub(crate) async fn limits(&self) -> Result<Limits> {
        let ranges = unless_forbidden(self.list("", "").await)?;
        Ok(Limits::of(&ranges, &unless_forbidden(self.list("", "").await)?))
    }

    /// On Kubernetes, waits while a quota is full, and deletes what earlier runs have left in it.
    pub(crate) async fn create_within_quota<T>(&self, object: &T) -> Result<T>
    where
        T: Resource + Serialize + DeserializeOwned,
    {
        if self.kind == Kind::Workflow {
            return self.create(object).await;
        }
        let mut is_told = false;
        loop {
            let created = self.create(object).await;
            let why = match created.as_ref().err().and_then(|error| error.downcast_ref()) {
                Some(RequestError::Refused(status)) if status.message.contains(OVER_QUOTA) => &status.message,
                _ => return created,
            };
            let has_freed = if why.contains("count/pods=") {
                self.delete_finished_pods(1).await? > 0
            } else {
                why.contains("count/jobs.batch=") && self.delete_oldest_job().await?
            };
            if !has_freed && !std::mem::replace(&mut is_told, true) {
                self.events.note(format!("waiting: {why}"));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// How many pods fit into a quota of `max_pods`, after making room for `wanted`.
    pub(crate) async fn room_for_pods(&self, max_pods: usize, wanted: usize) -> Result<usize> {
        let free = max_pods.saturating_sub(self.fold("", "", |count: &mut usize, _: Pod| *count += 1).await?);
        if free >= wanted {
            return Ok(free);
        }
        // Failed pods have their tasks' logs, so they may take half of the quota.
        Ok(free + self.delete_finished_pods(wanted.min(max_pods / 2).saturating_sub(free)).await?)
    }

    /// Deletes the succeeded pods of this volume's finished Jobs, and as many failed ones as it takes to reach `least`, the
    /// oldest first. Returns how many that were.
    async fn delete_finished_pods(&self, least: usize) -> Result<usize> {
        let jobs = self.finished_jobs().await?;
        let add = |finished: &mut Finished, pod: Pod| {
            let job = pod.metadata.labels.as_ref().and_then(|labels| labels.get(JOB_NAME));
            if job.is_some_and(|job| jobs.contains_key(job)) && pod.metadata.deletion_timestamp.is_none() {
                finished.add(pod);
            }
        };
        let Finished { succeeded: mut doomed, mut failed } = self.fold(&self.own_label(), "", add).await?;
        failed.sort();
        doomed.extend(failed.into_iter().take(least.saturating_sub(doomed.len())).map(|(_, name)| name));
        let count = doomed.len();
        unless_forbidden(self.delete_pods(doomed).await.map(|()| count))
    }

    /// Those of commands that were killed.
    pub(crate) async fn delete_ended_helpers(&self) -> Result<()> {
        let mut helpers: Vec<Pod> = self.list(&format!("{},{HELPER}", self.own_label()), "").await?;
        helpers.retain(status::has_exited);
        unless_forbidden(self.delete_pods(helpers.into_iter().filter_map(|pod| pod.metadata.name)).await)
    }

    async fn delete_pods(&self, names: impl IntoIterator<Item = String>) -> Result<()> {
        stream::iter(names)
            .map(Ok)
            .try_for_each_concurrent(PARALLEL, async |name| {
                self.delete::<Pod>(&name, DeleteOptions::default()).await
            })
            .await
    }

    /// Returns whether there was a finished one.
    async fn delete_oldest_job(&self) -> Result<bool> {
        let oldest = self.finished_jobs().await?.into_iter().min_by_key(|(_, created)| created.clone());
        let Some((name, _)) = oldest else { return Ok(false) };
        let options = DeleteOptions { propagation_policy: Some("Background".into()), ..Default::default() };
        self.delete::<Job>(&name, options).await.map(|()| true)
    }

    /// When each was created, by name.
    async fn finished_jobs(&self) -> Result<BTreeMap<String, Option<Time>>> {
        let add = |finished: &mut BTreeMap<_, _>, job: Job| {
            if status::lifecycle(&job) == Lifecycle::Finished {
                finished.insert(job.metadata.name.unwrap_or_default(), job.metadata.creation_timestamp);
            }
        };
        self.fold(&self.own_label(), "", add).await
    }

    fn own_label(&self) -> String {
        format!("{LABEL}={}", self.spec.volume)
    }
}
