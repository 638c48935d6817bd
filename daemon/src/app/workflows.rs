//! Starts what Argo Workflows needs beside its controllers: the executor of requests, and the port with the REST API
//! and the dashboard.

use axum::Router;
use gaggle_api::ApiState;
use gaggle_api::argo::{ArgoServer, Executor, REST_PORT, WorkflowRules, rest_router};
use gaggle_base::network::PodNetwork;
use gaggle_base::web::Loopback;
use gaggle_common::tasks;
use gaggle_sched::controller::Controller;
use gaggle_sched::scheduler::Lead;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(super) fn controllers() -> Vec<Box<dyn Controller>> {
    gaggle_workflow::controllers(Arc::new(WorkflowRules))
}

/// Returns the API, extended so that a port-forward to `argo-server` reaches this port. Without an address, that is the
/// only way to it.
pub(super) fn start(
    state: ApiState,
    api: Router,
    lead: watch::Receiver<Option<Lead>>,
    network: Option<Arc<dyn PodNetwork>>,
    loopback: Loopback,
    (address, tls): (Option<IpAddr>, Arc<rustls::ServerConfig>),
    stop: CancellationToken,
) -> Router {
    let router = gaggle_dashboard::on_node(api.clone(), rest_router(api.clone(), state.tokens.clone()));
    let server = ArgoServer { router, tls, stop };
    let executor = Executor::new(state, api.clone(), network).with_loopback(loopback);
    tasks::spawn_forever("workflow executor", executor.run(lead));
    if let Some(address) = address {
        tasks::spawn("Argo server", serve(address, server.clone()));
    }
    api.layer(axum::Extension(server))
}

async fn serve(address: IpAddr, ArgoServer { router, tls, stop }: ArgoServer) {
    match TcpListener::bind((address, REST_PORT)).await {
        Ok(listener) => gaggle_api::serve(listener, tls, router, stop).await,
        // Workflows run without it, and a node that started before must still start.
        Err(error) => {
            tracing::warn!(%error, port = REST_PORT, "cannot serve Argo's REST API on this node; free the port and restart")
        }
    }
}
