//! The subresource `workflows/tasks`: the tasks of a run of `gaggle map`, and their logs. A result's path is below
//! `workflows/artifacts`, so it takes the same right as other outputs.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::routing::get;
use axum::{Json, Router};
use gaggle_model::status::ApiError;
use gaggle_queue::{Error, Reader};
use gaggle_sched::state::Key;
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::overview::{Overview, Selection};
use gaggle_workflow::pool::Running;

const WORKFLOW: &str = "/apis/argoproj.io/v1alpha1/namespaces/{namespace}/workflows/{name}";

type Answer<T> = Result<T, ApiError>;

pub(crate) fn routes(reader: Reader) -> Router {
    Router::new()
        .route(&format!("{WORKFLOW}/tasks"), get(overview))
        .route(&format!("{WORKFLOW}/tasks/running"), get(running))
        .route(&format!("{WORKFLOW}/tasks/log"), get(logs))
        .route(&format!("{WORKFLOW}/tasks/{{key}}/log"), get(log))
        .route(&format!("{WORKFLOW}/artifacts/tasks/{{key}}"), get(packed))
        .with_state(reader)
}

async fn overview(
    State(reader): State<Reader>,
    Path((namespace, name)): Path<(String, String)>,
    Query(selection): Query<Selection>,
) -> Answer<Json<Overview>> {
    let overview = reader.overview(&Key::new(WORKFLOWS, namespace, &name), &selection).await;
    found(overview, &name, "list of tasks").map(Json)
}

async fn running(
    State(reader): State<Reader>,
    Path((namespace, name)): Path<(String, String)>,
) -> Answer<Json<Vec<Running>>> {
    found(Ok(reader.running(&Key::new(WORKFLOWS, namespace, &name))), &name, "list of tasks").map(Json)
}

async fn logs(State(reader): State<Reader>, Path((namespace, name)): Path<(String, String)>) -> Answer<Body> {
    found(reader.logs(&Key::new(WORKFLOWS, namespace, &name)).await, &name, "list of tasks")
        .map(Body::from_stream)
}

async fn log(
    State(reader): State<Reader>,
    Path((namespace, name, key)): Path<(String, String, String)>,
) -> Answer<Vec<u8>> {
    found(reader.log(&Key::new(WORKFLOWS, namespace, &name), &key).await, &name, "log of this task")
}

async fn packed(
    State(reader): State<Reader>,
    Path((namespace, name, key)): Path<(String, String, String)>,
) -> Answer<Vec<u8>> {
    found(reader.packed(&Key::new(WORKFLOWS, namespace, &name), &key).await, &name, "result of this task")
}

fn found<T>(read: Result<Option<T>, Error>, workflow: &str, what: &str) -> Answer<T> {
    let missing = || format!("the workflow {workflow} has no {what}; it may have been pruned");
    let read = read.map_err(|error| ApiError::new(409, "Conflict", error.to_string()))?;
    read.ok_or_else(|| ApiError::new(404, "NotFound", missing()))
}
