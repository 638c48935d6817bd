//! Requests that this node's replica would answer with 404.
//!
//! The replica may be behind, so the leader is asked first how far the cluster has come, with an empty transaction. If a
//! connected cluster cannot say, the answer is 503. A node in a minority answers from its replica with a warning, since
//! offline writes begin with such a look.

use super::{MajorityConnected, is_apply};
use crate::access::{Asked, Attributes};
use crate::routes::discovery;
use crate::state::ApiState;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gaggle_model::status::{ApiError, warn};
use gaggle_sched::controller::definition::definition_of;
use gaggle_sched::state::{Key, Resource, Txn};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A node that has just started finds the others within this.
const JOINS_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct Absence {
    state: ApiState,
    started: Instant,
}

impl Absence {
    pub(crate) fn new(state: ApiState) -> Self {
        Self { state, started: Instant::now() }
    }

    /// Whether the replica lacks the object, its kind, or the namespace that it is to be created in.
    fn is_lacking(&self, request: &Request) -> bool {
        let Some(Attributes { verb, asked: Asked::Objects { group, resource, namespace, name, .. } }) =
            request.extensions().get()
        else {
            return false;
        };
        let lacks = |key: &Key| self.state.view.read(|store| store.get(key).is_none());
        let catalogue = self.state.kinds.now();
        let Some(kind) = catalogue.all().find(|kind| kind.plural == *resource && kind.group == *group) else {
            let is_stored = !discovery::answered().any(|one| one.plural == resource && one.group == group);
            return is_stored && !group.is_empty() && lacks(&definition_of(&Resource::new(group, resource)));
        };
        let namespace = if kind.is_namespaced() { namespace.as_str() } else { "" };
        let may_create = name.is_empty() || (request.method() == Method::PATCH && is_apply(request));
        match verb.as_str() {
            "create" | "patch" if may_create => {
                !namespace.is_empty() && lacks(&Key::new(Resource::fixed("namespaces"), "", namespace))
            }
            _ => !name.is_empty() && lacks(&kind.key(namespace, name)),
        }
    }

    /// Whether the replica has everything that was committed before this call.
    async fn catch_up(&self, mut majority: watch::Receiver<bool>) -> bool {
        let mut quorum = self.state.quorum.clone();
        let joined = async {
            tokio::select! {
                _ = majority.wait_for(|is_connected| *is_connected) => {}
                _ = quorum.wait_for(|has_quorum| *has_quorum) => {}
            }
        };
        let _ = tokio::time::timeout_at(self.started + JOINS_WITHIN, joined).await;
        if !*majority.borrow() && !*quorum.borrow() {
            return false;
        }
        let answer = self.state.propose.propose(Txn::default()).await;
        matches!(answer, Ok(Ok(applied)) if self.state.view.revision() >= applied.revision)
    }
}

/// Middleware behind [`crate::access::guard`].
pub(crate) async fn confirm(State(absence): State<Arc<Absence>>, request: Request, next: Next) -> Response {
    let majority = request.extensions().get::<MajorityConnected>().filter(|_| absence.is_lacking(&request));
    let Some(MajorityConnected(majority)) = majority.cloned() else { return next.run(request).await };
    // An apply creates what it does not find, and that merges with a committed object. Without quorum it must not wait.
    let is_apply = is_apply(&request);
    let is_offline = is_apply && !*absence.state.quorum.borrow();
    let is_current = !is_offline && absence.catch_up(majority.clone()).await;
    if is_current || is_apply {
        return next.run(request).await;
    }
    if *majority.borrow() && absence.is_lacking(&request) {
        let why =
            "this node's replica lacks the object, and may be behind: no leader has confirmed it; try again";
        return ApiError::unavailable(why).into_response();
    }
    let mut response = next.run(request).await;
    if response.status() == StatusCode::NOT_FOUND {
        warn(&mut response, "no quorum: this node's replica may lack objects that the cluster has");
    }
    response
}
