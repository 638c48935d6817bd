//! Requests about objects that this node has acknowledged and its replica does not show yet.
//!
//! Clients take 404 to mean that an object was deleted. Such a request therefore waits for the replica, and gets 503 if
//! that takes too long. Without quorum, what is needed to keep working goes on: creating, applying and, in a minority,
//! listing. Objects that other nodes have acknowledged are the matter of [`absence`].

mod absence;
mod unseen;

pub(super) use absence::{Absence, confirm};
pub(super) use unseen::Unseen;

use crate::access::{Asked, Attributes};
use crate::http::body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gaggle_model::status::{ApiError, warn};
use gaggle_sched::state::Key;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const PATIENCE: Duration = Duration::from_secs(3);
const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// Whether more than half of the nodes are connected, with or without a leader. An extension of the API's router.
#[derive(Clone)]
pub struct MajorityConnected(pub watch::Receiver<bool>);

/// Middleware behind [`crate::access::guard`].
pub(super) async fn hold(State(unseen): State<Arc<Unseen>>, request: Request, next: Next) -> Response {
    let Some(asked) = request.extensions().get::<Attributes>().cloned() else {
        return next.run(request).await;
    };
    let is_missing = || unseen.any(|key| depends_on(&asked, key));
    if !is_missing() {
        return next.run(request).await;
    }
    let has_quorum = unseen.has_quorum();
    if !has_quorum && (asked.verb == "create" || is_apply(&request)) {
        return next.run(request).await;
    }
    let majority = request.extensions().get::<MajorityConnected>();
    if !has_quorum && !majority.is_some_and(|majority| *majority.0.borrow()) {
        if !matches!(asked.verb.as_str(), "list" | "watch") {
            let why = "no quorum: this node has accepted a write to this object, which takes effect when more \
                       than half of the cluster is back";
            return ApiError::unavailable(why).into_response();
        }
        let mut response = next.run(request).await;
        warn(&mut response, "no quorum: writes that this node has accepted are missing from this list");
        return response;
    }
    let mut revisions = unseen.view.subscribe();
    let shown = async { while is_missing() && revisions.changed().await.is_ok() {} };
    if tokio::time::timeout(PATIENCE, shown).await.is_err() {
        let why = "this node's replica lags behind a write that it has accepted; try again";
        return ApiError::unavailable(why).into_response();
    }
    next.run(request).await
}

/// Whether the answer would be wrong without the latest write to `key`.
fn depends_on(asked: &Attributes, key: &Key) -> bool {
    let Asked::Objects { group, resource, namespace, name, .. } = &asked.asked else { return false };
    let resource = if group.is_empty() { resource.clone() } else { format!("{resource}.{group}") };
    if key.resource.as_str() == DEFINITIONS && key.name == resource {
        return true;
    }
    let is_same_resource = key.resource.as_str() == resource;
    if asked.verb == "create" && name.is_empty() {
        // A new object may need its namespace, an account or a template, but not its siblings.
        return !is_same_resource && (key.namespace.is_empty() || key.namespace == *namespace);
    }
    let may_create_in =
        asked.verb == "patch" && key.resource.as_str() == "namespaces" && key.name == *namespace;
    let is_in_scope = key.namespace.is_empty() || namespace.is_empty() || key.namespace == *namespace;
    may_create_in || (is_same_resource && is_in_scope && (name.is_empty() || key.name == *name))
}

/// An apply creates what it does not find, and without quorum that merges with the stored write.
fn is_apply(request: &Request) -> bool {
    body::media_type(request.headers()).starts_with("application/apply-patch")
        || request.headers().get("kubectl-command").is_some_and(|command| command == "kubectl apply")
}
