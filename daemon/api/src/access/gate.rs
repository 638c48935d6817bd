//! The one place through which every request comes in.

use super::attributes::Attributes;
use super::policy::{Policy, Verdict};
use super::{impersonation, privilege};
use crate::http::auth::{User, open_to_all};
use crate::http::serve::Visitor;
use crate::http::target::segments;
use crate::state::ApiState;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gaggle_model::status::ApiError;

/// Where the sender of a request is. Only somebody on a node may give the cluster that node's images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Location {
    /// On the node that serves the request.
    OnNode,
    /// On another machine, or not known to be on this node.
    #[default]
    Elsewhere,
}

impl Location {
    fn of(state: &ApiState, user: &User, visitor: Option<&Visitor>) -> Self {
        let is_administrator = || state.view.read(|store| Policy(store).is_administrator(user));
        match visitor {
            Some(visitor) if visitor.is_local() || visitor.is_own_address() && is_administrator() => {
                Self::OnNode
            }
            _ => Self::Elsewhere,
        }
    }
}

/// For `axum::middleware::from_fn_with_state`, behind the one that finds out who asks: answers 403 where that one
/// may not, and makes the user the one that it wants to be taken for. What the request is about goes along with it.
pub(crate) async fn guard(State(state): State<ApiState>, mut request: Request, next: Next) -> Response {
    match admitted(&state, &request) {
        Ok((user, attributes)) => {
            let location = Location::of(&state, &user, request.extensions().get());
            request.extensions_mut().insert(location);
            request.extensions_mut().insert(user);
            request.extensions_mut().insert(attributes);
            next.run(request).await
        }
        Err(error) => error.into_response(),
    }
}

fn admitted(state: &ApiState, request: &Request) -> Result<(User, Attributes), ApiError> {
    let user = request.extensions().get::<User>().cloned().ok_or_else(ApiError::unauthorized)?;
    let user = impersonation::desired(state, user, request.headers())?;
    let path = request.uri().path();
    if ["/api/", "/apis/"].iter().any(|root| path.starts_with(root)) && segments(path).is_none() {
        // What cannot be read as an object's path must not reach a route that reads it otherwise.
        return Err(ApiError::no_such_path());
    }
    let attributes = Attributes::of(request.method(), request.uri());
    // Whether a desktop is well is told to anybody, also before there is anything in its store.
    if !open_to_all(path) {
        authorize(state, &user, &attributes)?;
    }
    Ok((user, attributes))
}

/// Whether somebody may do something by what this desktop's view holds.
pub(crate) fn authorize(state: &ApiState, user: &User, attributes: &Attributes) -> Result<(), ApiError> {
    match state.view.read(|store| Policy(store).decide(user, attributes)) {
        Verdict::Allowed(_) => {
            state.view.read(|store| privilege::refusal(store, user, attributes)).map_or(Ok(()), Err)
        }
        Verdict::Denied(reason) => {
            tracing::debug!(user = %user.name, ?attributes, "a request is forbidden");
            Err(attributes.refusal(&user.name, &reason))
        }
    }
}
