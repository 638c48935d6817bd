//! The requests that a confined node takes only from its own machine.

use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use gaggle_api::serve::Visitor;

/// They stop the daemon, override the owner's pause, or fill the owner's disk.
const POSTS: [&str; 3] = [super::LEAVE, super::pause::PATH, super::IMAGES];

const REFUSAL: &str = "this node is confined, and takes this request only from its own machine: run the command there \
                       with sudo and without --kubeconfig, or send it to another node\n";

pub(crate) async fn owner_only(request: Request, next: Next) -> Response {
    let is_owners = request.method() == Method::POST && POSTS.contains(&request.uri().path());
    if is_owners && !request.extensions().get::<Visitor>().is_some_and(Visitor::is_local) {
        return (StatusCode::FORBIDDEN, REFUSAL).into_response();
    }
    next.run(request).await
}
