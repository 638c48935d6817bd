//! Starts what Argo Workflows needs beside its controllers: the REST port and the executor of requests.

use axum::Router;
use gaggle_api::ApiState;
use gaggle_api::argo::{REST_PORT, WorkflowRules, execute_forever, rest_router};
use gaggle_sched::controller::Controller;
use gaggle_sched::runner::Lead;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub fn controllers() -> Vec<Box<dyn Controller>> {
    gaggle_workflow::controllers(Arc::new(WorkflowRules))
}

pub async fn serve(
    state: ApiState,
    api: Router,
    lead: watch::Receiver<Option<Lead>>,
    address: IpAddr,
    tls: Arc<rustls::ServerConfig>,
    stop: CancellationToken,
) {
    let rest = rest_router(api.clone(), state.tokens.clone());
    tokio::spawn(execute_forever(state, api, lead));
    match TcpListener::bind((address, REST_PORT)).await {
        Ok(listener) => gaggle_api::serve(listener, tls, rest, stop).await,
        // Workflows run without it, and a node that started before must still start.
        Err(error) => {
            tracing::warn!(%error, port = REST_PORT, "cannot serve Argo's REST API on this node; free the port and restart")
        }
    }
}
