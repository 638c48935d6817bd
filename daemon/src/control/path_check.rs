//! `/gaggle/v1/path-check`: what a new pod on this node reaches. A node without a pod network lacks the route.

use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use gaggle_network::Network;

pub(crate) const PATH: &str = "/gaggle/v1/path-check";

pub(crate) fn routes(network: Option<&Network>) -> Router {
    let Some(check) = network.map(Network::path_check) else { return Router::new() };
    let run = move || async move {
        check.run().await.map(Json).map_err(|error| (StatusCode::CONFLICT, error.to_string()))
    };
    Router::new().route(PATH, post(run))
}
