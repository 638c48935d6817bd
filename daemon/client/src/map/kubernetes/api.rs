//! The requests on Jobs, pods and Events that the helper and the runner share.

use crate::connection::{JSON, RequestError};
use crate::follow;
use crate::target::Query;
use crate::workflow::items;
use anyhow::{Context, Result};
use axum::http::Method;
use gaggle_client_base::workflow::Client;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, Pod};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The label with a Job's name on its pods.
pub const JOB_NAME: &str = "batch.kubernetes.io/job-name";

pub fn jobs(client: &Client) -> String {
    format!("/apis/batch/v1/namespaces/{}/jobs", client.namespace)
}

pub fn core(client: &Client, plural: &str) -> String {
    format!("/api/v1/namespaces/{}/{plural}", client.namespace)
}

pub async fn list<T: DeserializeOwned>(client: &Client, path: &str, query: Query) -> Result<Vec<T>> {
    let list = follow::list(&client.connection, path, &query, JSON).await?;
    items(&list["items"]).iter().map(|item| Ok(T::deserialize(item)?)).collect()
}

/// `None` if it does not exist.
pub async fn get<T: DeserializeOwned>(client: &Client, collection: &str, name: &str) -> Result<Option<T>> {
    match client.connection.get(&format!("{collection}/{name}"), JSON).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(serde_json::from_value(found?)?)),
    }
}

pub async fn create_job(client: &Client, job: &Value) -> Result<Job> {
    let created = client.connection.write(Method::POST, &jobs(client), JSON, job).await;
    Ok(serde_json::from_value(created.context("cannot create a Job")?)?)
}

/// The Job's pods are deleted once it is this old.
pub async fn set_deadline(client: &Client, job: &str, seconds: u64) -> Result<()> {
    let patch = json!({"spec": {"activeDeadlineSeconds": seconds}});
    let path = format!("{}/{job}", jobs(client));
    client.connection.write(Method::PATCH, &path, "application/merge-patch+json", &patch).await?;
    Ok(())
}

pub async fn pods_of(client: &Client, job: &str) -> Result<Vec<Pod>> {
    let query = Query::default().with("labelSelector", format!("{JOB_NAME}={job}"));
    list(client, &core(client, "pods"), query).await
}

/// Why the cluster would refuse pods of this template. A Job would only retry them. A full quota is no refusal.
pub async fn refusal(client: &Client, template: &Value) -> Result<Option<String>> {
    let mut pod = template.clone();
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod["metadata"]["generateName"] = "map-".into();
    let path = Query::default().with("dryRun", "All").on(&core(client, "pods"));
    match client.connection.write(Method::POST, &path, JSON, &pod).await {
        Err(RequestError::Refused(status)) if matches!(status.code, 400 | 403 | 422) => {
            Ok(Some(status.message).filter(|message| !message.contains("exceeded quota")))
        }
        answer => Ok(answer.map(|_| None)?),
    }
}

/// The latest warning about the object of this name.
pub async fn warning(client: &Client, name: &str) -> Result<Option<Event>> {
    let query = Query::default().with("fieldSelector", format!("involvedObject.name={name},type=Warning"));
    let events: Vec<Event> = list(client, &core(client, "events"), query).await?;
    Ok(events.into_iter().max_by_key(|event| event.last_timestamp.clone()))
}
