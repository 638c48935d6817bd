//! Requests for Argo's kinds in one namespace.

use crate::Place;
use crate::connection::{Connection, JSON, RequestError};
use crate::follow;
use crate::json::{items, text};
use crate::query::{Query, check_name};
use anyhow::{Context, Result};
use gaggle_workflow::overview::Overview;
use gaggle_workflow::pool::{QUEUE, Running, TaskList};
use gaggle_workflow::submit::{collection, plural};
use serde_json::Value;
use std::time::Duration;

/// The plural of the kind Workflow.
pub const WORKFLOWS: &str = "workflows";
/// A table's rows carry the objects without `status.nodes`, which may be large.
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// How often a command that waits asks for a workflow.
pub const POLL: Duration = Duration::from_millis(250);

/// Whether the workflow has reached a final phase.
pub fn is_finished(workflow: &Value) -> bool {
    matches!(text(&workflow["status"]["phase"]), "Succeeded" | "Failed" | "Error")
}

/// Set if a queue gives the workflow's tasks to workers, as in a run of `gaggle map`.
pub fn task_list(workflow: &Value) -> Option<TaskList> {
    let mut templates = items(&workflow["spec"]["templates"]).iter();
    serde_json::from_str(templates.find_map(|template| template["annotations"][QUEUE].as_str())?).ok()
}

/// A connection and a namespace.
#[derive(Clone)]
pub struct Client {
    /// The connection to the API.
    pub connection: Connection,
    /// Empty for all namespaces.
    pub namespace: String,
    /// The namespace that the command line names.
    pub asked: Option<String>,
}

impl Client {
    /// Connects. Without `asked`, the namespace is the kubeconfig's.
    pub async fn open(place: &Place, asked: Option<String>) -> Result<Self> {
        Self::on(Connection::open(place).await?, asked)
    }

    /// As [`Self::open`], on an existing connection.
    pub fn on(connection: Connection, asked: Option<String>) -> Result<Self> {
        let namespace = asked.clone().unwrap_or_else(|| connection.namespace().into());
        check_name(&namespace)?;
        Ok(Self { connection, namespace, asked })
    }

    /// The client for another namespace.
    pub fn within(&self, namespace: &str) -> Self {
        Self { namespace: namespace.into(), ..self.clone() }
    }

    /// The client for the namespace of an object.
    pub fn beside(&self, object: &Value) -> Self {
        self.within(object["metadata"]["namespace"].as_str().unwrap_or(&self.namespace))
    }

    /// The path of an object.
    pub fn path(&self, plural: &str, name: &str) -> Result<String> {
        check_name(name)?;
        Ok(format!("{}/{name}", collection(plural, &self.namespace)))
    }

    /// The whole object.
    pub async fn get(&self, plural: &str, name: &str) -> Result<Value> {
        Ok(self.connection.get(&self.path(plural, name)?, JSON).await?)
    }

    /// A workflow without its nodes.
    pub async fn summary(&self, name: &str) -> Result<Value> {
        let table = self
            .connection
            .get(&format!("{}?includeObject=Object", self.path(WORKFLOWS, name)?), TABLE)
            .await?;
        Ok(table["rows"][0]["object"].clone())
    }

    /// The tasks of a workflow that has a [`task_list`], or only the one of this name.
    pub async fn tasks(&self, workflow: &str, name: Option<&str>) -> Result<Overview> {
        let path = Query::default()
            .with_some("name", name)
            .on(&format!("{}/tasks", self.path(WORKFLOWS, workflow)?));
        Ok(serde_json::from_value(self.connection.get(&path, JSON).await?)?)
    }

    /// Those that have been running for a while. It costs the node far less than [`Self::tasks`].
    pub async fn running(&self, workflow: &str) -> Result<Vec<Running>> {
        let path = format!("{}/tasks/running", self.path(WORKFLOWS, workflow)?);
        Ok(serde_json::from_value(self.connection.get(&path, JSON).await?)?)
    }

    /// Objects without their nodes, the newest first.
    pub async fn list(&self, plural: &str, query: Query) -> Result<Vec<Value>> {
        let table = follow::list(
            &self.connection,
            &collection(plural, &self.namespace),
            &query.with("includeObject", "Object"),
            TABLE,
        )
        .await?;
        let mut objects: Vec<_> = items(&table["rows"]).iter().map(|row| row["object"].clone()).collect();
        objects.sort_by_cached_key(|object| {
            let metadata = &object["metadata"];
            (
                text(&metadata["creationTimestamp"]).to_owned(),
                text(&metadata["resourceVersion"]).parse::<u64>().ok(),
            )
        });
        objects.reverse();
        Ok(objects)
    }

    /// The name itself, or that of the newest object for `@latest`.
    pub async fn resolve(&self, plural: &str, name: &str) -> Result<String> {
        if name != "@latest" {
            return Ok(name.into());
        }
        let objects = self.list(plural, Query::default()).await?;
        let newest = objects
            .first()
            .with_context(|| format!("there are no {plural} in the namespace {}", self.namespace))?;
        Ok(text(&newest["metadata"]["name"]).into())
    }

    /// Creates the object in its own namespace, if it names one.
    pub async fn create(&self, object: &Value, query: Query) -> Result<Value, RequestError> {
        let path =
            collection(plural(text(&object["kind"])).unwrap_or(WORKFLOWS), &self.beside(object).namespace);
        self.connection.post(&query.on(&path), object).await
    }

    /// Applies a merge patch.
    pub async fn patch(&self, plural: &str, name: &str, patch: &Value) -> Result<Value> {
        Ok(self.connection.patch(&self.path(plural, name)?, patch).await?)
    }
}
