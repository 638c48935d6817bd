//! The subresource `workflows/artifacts`: an output artifact as a tar archive.

use axum::Router;
use axum::body::Body;
use axum::extract::Path;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use gaggle_base::storage::PodStorage;
use gaggle_model::status::ApiError;
use gaggle_sched::state::{Key, View};
use gaggle_workflow::names::WORKFLOWS;
use gaggle_workflow::record::Records;
use gaggle_workflow::task::artifact_file;
use std::sync::Arc;

/// A response header with the artifact's `archive` strategy: [`NO_ARCHIVE`] or `tar`.
pub(super) const ARCHIVE: &str = "gaggle-archive";
pub(super) const NO_ARCHIVE: &str = "none";

/// Routes for [`crate::router_with`], which authorizes them.
pub fn artifact_routes(view: View, storage: Arc<dyn PodStorage>) -> Router {
    let download = move |Path((namespace, name, blob)): Path<(String, String, String)>| async move {
        let key = Key::new(WORKFLOWS, &namespace, &name);
        let archive = view.read(|store| archive_of(Records::of(store, &key)?, &blob));
        let content = archive.and_then(|_| storage.read_artifact(&artifact_file(&namespace, &blob)).ok());
        let content = content.ok_or_else(|| {
            ApiError::new(404, "NotFound", format!("the workflow {name} has no artifact {blob}"))
        })?;
        let headers = [(CONTENT_TYPE.as_str(), "application/x-tar"), (ARCHIVE, archive.unwrap_or_default())];
        Ok::<_, ApiError>((headers, Body::from_stream(content)))
    };
    Router::new().route(
        "/apis/argoproj.io/v1alpha1/namespaces/{namespace}/workflows/{name}/artifacts/{blob}",
        get(download),
    )
}

/// The strategy that the producing template declares. `None` if the blob is no output of the workflow.
fn archive_of(records: Records, blob: &str) -> Option<&'static str> {
    let nodes = records.nodes();
    let outputs =
        nodes.iter().flat_map(|node| node.outputs.artifacts.iter().map(move |output| (node, output)));
    let mut outputs = outputs.filter(|(_, output)| output.blob.as_deref() == Some(blob)).peekable();
    outputs.peek()?;
    let program = records.program();
    let is_plain = outputs.any(|(node, output)| {
        let template = program.as_ref().and_then(|program| program.templates.get(&node.template));
        let mut declared = template.into_iter().flat_map(|template| &template.outputs.artifacts);
        output.plain
            || declared.any(|declared| declared.name == output.name && declared.archive.none.is_some())
    });
    Some(if is_plain { NO_ARCHIVE } else { "tar" })
}
