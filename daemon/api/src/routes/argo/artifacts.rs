//! The subresource `workflows/artifacts`: an output artifact as a tar archive.

use crate::model::status::ApiError;
use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use gaggle_base::storage::PodStorage;
use gaggle_sched::state::{Key, View};
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::record::Records;
use gaggle_workflow::task::artifact_file;
use std::sync::Arc;

/// Routes for [`crate::router_with`], which authorizes them.
pub fn artifact_routes(view: View, storage: Arc<dyn PodStorage>) -> Router {
    let download = move |Path((namespace, name, blob)): Path<(String, String, String)>| async move {
        let key = Key::new(WORKFLOWS, &namespace, &name);
        let nodes =
            view.read(|store| Records::of(store, &key).map(|records| records.nodes())).unwrap_or_default();
        let is_output = nodes
            .iter()
            .flat_map(|node| &node.outputs.artifacts)
            .any(|output| output.blob.as_ref() == Some(&blob));
        let content = storage.read_artifact(&artifact_file(&namespace, &blob)).ok().filter(|_| is_output);
        let content = content.ok_or_else(|| {
            ApiError::new(404, "NotFound", format!("the workflow {name} has no artifact {blob}"))
        })?;
        Ok::<_, ApiError>(([(CONTENT_TYPE, "application/x-tar")], Body::from_stream(content)))
    };
    Router::new().route(
        "/apis/argoproj.io/v1alpha1/namespaces/{namespace}/workflows/{name}/artifacts/{blob}",
        get(download),
    )
}
