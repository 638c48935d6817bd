//! Stopping all runs of a cluster, which the private node of `--local` does for commands that were killed.

use anyhow::Result;
use axum::http::Method;
use gaggle_client_base::Place;
use gaggle_client_base::connection::JSON;
use gaggle_client_base::json::text;
use gaggle_client_base::query::Query;
use gaggle_client_base::workflow::{Client, POLL, WORKFLOWS, is_finished};
use gaggle_workflow::submit::Change;
use k8s_openapi::List;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

/// The Workflows and pods of all namespaces.
pub struct Runs(Client);

impl Runs {
    /// Connects to the cluster at `place`.
    pub async fn open(place: &Place) -> Result<Self> {
        Ok(Self(Client::open(place, None).await?.within("")))
    }

    /// Terminates the unfinished Workflows, and deletes the unfinished pods that belong to none, such as that of a
    /// `--shell`. Finished tasks keep their results.
    pub async fn stop(&self) -> Result<()> {
        let terminate = Change::default().patch("terminate").map_err(anyhow::Error::msg)?;
        for workflow in self.0.list(WORKFLOWS, Query::default()).await? {
            if !is_finished(&workflow) {
                self.0
                    .beside(&workflow)
                    .patch(WORKFLOWS, text(&workflow["metadata"]["name"]), &terminate)
                    .await?;
            }
        }
        for Pod { metadata, .. } in self.unfinished_pods().await? {
            if metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Workflow") {
                continue;
            }
            let [namespace, name] = [metadata.namespace, metadata.name].map(Option::unwrap_or_default);
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
            match self
                .0
                .connection
                .write(Method::DELETE, &path, JSON, &json!({"gracePeriodSeconds": 1}))
                .await
            {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits until all pods have ended.
    pub async fn await_end(&self) -> Result<()> {
        while !self.unfinished_pods().await?.is_empty() {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    async fn unfinished_pods(&self) -> Result<Vec<Pod>> {
        let query = Query::default().with("fieldSelector", "status.phase!=Succeeded,status.phase!=Failed");
        let pods = self.0.connection.get(&query.on("/api/v1/pods"), JSON).await?;
        Ok(serde_json::from_value::<List<Pod>>(pods)?.items)
    }
}
