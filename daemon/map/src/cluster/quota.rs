//! A namespace's limits, and room in its quotas on counts, which include finished pods and Jobs.

use super::api::{Api, JOB_NAME, OVER_QUOTA, reason};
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
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashSet;
use std::time::Duration;

const RETRY_AFTER: Duration = Duration::from_secs(2);

/// A role that may not do this only loses the benefit.
fn unless_forbidden<T: Default>(answer: Result<T>) -> Result<T> {
    if reason(&answer) == Some("Forbidden") { Ok(T::default()) } else { answer }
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
        let free = max_pods.saturating_sub(self.list::<Pod>("", "").await?.len());
        if free >= wanted {
            return Ok(free);
        }
        // Failed pods have their tasks' logs, so they may take half of the quota.
        Ok(free + self.delete_finished_pods(wanted.min(max_pods / 2).saturating_sub(free)).await?)
    }

    /// Deletes the succeeded pods of this volume's finished Jobs, and as many failed ones as it takes to reach `least`, the
    /// oldest first. Returns how many that were.
    async fn delete_finished_pods(&self, least: usize) -> Result<usize> {
        let jobs: HashSet<_> =
            self.finished_jobs().await?.into_iter().filter_map(|job| job.metadata.name).collect();
        let mut pods: Vec<Pod> = self.list(&self.own_label(), "").await?;
        let is_over = |pod: &Pod| {
            pod.metadata.labels.iter().filter_map(|it| it.get(JOB_NAME)).any(|job| jobs.contains(job))
        };
        pods.retain(|pod| is_over(pod) && pod.metadata.deletion_timestamp.is_none());
        let has_succeeded = |pod: &Pod| status::phase(&status::without_sidecars(pod.clone())) == "Succeeded";
        let (mut doomed, mut failed): (Vec<_>, Vec<_>) = pods.into_iter().partition(has_succeeded);
        failed.sort_by_key(|pod| pod.metadata.creation_timestamp.clone());
        doomed.extend(failed.into_iter().take(least.saturating_sub(doomed.len())));
        let count = doomed.len();
        unless_forbidden(self.delete_pods(doomed).await.map(|()| count))
    }

    /// Those of commands that were killed.
    pub(crate) async fn delete_ended_helpers(&self) -> Result<()> {
        let mut helpers: Vec<Pod> = self.list(&format!("{},{HELPER}", self.own_label()), "").await?;
        helpers.retain(status::has_exited);
        unless_forbidden(self.delete_pods(helpers).await)
    }

    async fn delete_pods(&self, pods: Vec<Pod>) -> Result<()> {
        let names = stream::iter(pods.into_iter().filter_map(|pod| pod.metadata.name)).map(Ok);
        names
            .try_for_each_concurrent(PARALLEL, async |name| {
                self.delete::<Pod>(&name, DeleteOptions::default()).await
            })
            .await
    }

    /// Returns whether there was a finished one.
    async fn delete_oldest_job(&self) -> Result<bool> {
        let oldest =
            self.finished_jobs().await?.into_iter().min_by_key(|job| job.metadata.creation_timestamp.clone());
        let Some(name) = oldest.and_then(|job| job.metadata.name) else { return Ok(false) };
        let options = DeleteOptions { propagation_policy: Some("Background".into()), ..Default::default() };
        self.delete::<Job>(&name, options).await.map(|()| true)
    }

    async fn finished_jobs(&self) -> Result<Vec<Job>> {
        let mut jobs = self.list(&self.own_label(), "").await?;
        jobs.retain(|job| status::lifecycle(job) == Lifecycle::Finished);
        Ok(jobs)
    }

    fn own_label(&self) -> String {
        format!("{LABEL}={}", self.spec.volume)
    }
}
