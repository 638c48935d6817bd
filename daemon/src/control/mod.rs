//! What a daemon answers about itself, beside the Kubernetes API and behind the same door: `/gaggle/v1`.

mod capacity;
mod evict;
mod images;
mod leaving;
mod links;
mod metrics;
mod outdated;
mod owner_only;
pub(crate) mod path_check;
pub(crate) mod pause;
mod peers;
mod status;
pub(crate) mod tasks;
pub(crate) mod totals;

pub(crate) use leaving::refuse_writes;
pub(crate) use metrics::measure;
pub(crate) use owner_only::owner_only;
pub(crate) use peers::peer_routes;
pub(crate) use status::{NodeStatus, StatusReport};

use crate::consensus::{Consensus, ConsensusStatus};
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::StreamExt;
use gaggle_agent::Agent;
use gaggle_gossip::membership::Member;
use gaggle_sched::state::{Key, Propose, View};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

const LEAVE: &str = "/gaggle/v1/leave";
const IMAGES: &str = "/gaggle/v1/images";

/// Lines of progress that wait for a slow reader; more are dropped.
const PROGRESS_LINES: usize = 64;

/// What a line begins with that says why the node could not leave properly.
pub(crate) const LEAVE_FAILED: &str = "error: ";

/// The last line of a node that has left and keeps nothing.
pub(crate) const ERASED: &str =
    "erased this node's keys and data; rejoining needs the passphrase or an invitation";

/// Somebody asked this node to leave, and reads what happens.
pub(crate) struct LeaveRequest {
    pub progress: mpsc::Sender<String>,
}

#[derive(Clone)]
pub(crate) struct ControlState {
    pub cluster: String,
    /// This node's name.
    pub node: String,
    pub consensus: watch::Receiver<ConsensusStatus>,
    pub members: watch::Receiver<Arc<Vec<Member>>>,
    pub view: View,
    pub agent: Agent,
    pub propose: Arc<dyn Propose>,
    pub leave: mpsc::Sender<LeaveRequest>,
    pub recover: Consensus,
}

/// The routes, to be put behind the API's authentication.
pub(crate) fn routes(state: ControlState) -> Router {
    Router::new()
        .route("/gaggle/v1/status", get(status))
        .route(gaggle_base::paths::CLUSTER_UID, get(cluster_uid))
        .route(LEAVE, post(leave))
        .route("/gaggle/v1/evict", post(evict::evict))
        .route("/gaggle/v1/recover", post(recover))
        .route(IMAGES, get(images::list).post(images::load_for_all).delete(images::remove_for_all))
        .route("/gaggle/v1/namespaces/{namespace}/images", post(images::load_own).delete(images::remove_own))
        .route("/gaggle/v1/namespaces/{namespace}/image-builds", get(images::current))
        .route("/gaggle/v1/namespaces/{namespace}/image-pulls", post(images::pull))
        .route("/gaggle/v1/namespaces/{namespace}/capacity", get(capacity::list))
        .with_state(state)
}

/// This node's ports, and what is wrong with its network.
#[derive(Clone)]
pub(crate) struct NetworkStatus {
    pub tcp_ports: Vec<u16>,
    pub transport: gaggle_gossip::transport::Transport,
    pub problems: Vec<watch::Receiver<Vec<String>>>,
}

#[derive(serde::Serialize)]
struct StatusAnswer {
    #[serde(flatten)]
    report: StatusReport,
    /// How many more nodes may fail without the cluster losing quorum; `null` without quorum.
    may_fail: Option<usize>,
    /// More than half of the members are connected, so quorum needs no node to be switched on.
    majority_connected: bool,
    capacity: std::collections::BTreeMap<String, status::Capacity>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<String>,
    /// The ports that this node's firewall must open.
    tcp_ports: Vec<u16>,
    #[serde(flatten)]
    links: links::Links,
}

async fn status(
    State(state): State<ControlState>,
    network: Option<axum::Extension<NetworkStatus>>,
) -> Json<StatusAnswer> {
    let consensus = state.consensus.borrow().clone();
    let members = state.members.borrow().clone();
    let report = state.view.read(|store| status::report(&state.cluster, &consensus, &members, store));
    let capacity = state.view.read(status::capacities);
    let sources = network.iter().flat_map(|network| &network.problems);
    let outdated = state.view.read(|store| outdated::problem(&network.as_ref()?.transport, store));
    Json(StatusAnswer {
        may_fail: status::may_fail(&consensus),
        majority_connected: consensus.gathered,
        report,
        capacity,
        links: state.view.read(|store| links::Links::of(store, &members, &state.recover.topology())),
        problems: sources.flat_map(|source| source.borrow().clone()).chain(outdated).collect(),
        tcp_ports: network.map(|network| network.0.tcp_ports).unwrap_or_default(),
    })
}

/// Unlike the ID in the status, it outlasts a rekey, and differs for a new cluster with the same passphrase. It is
/// `null` until the cluster has created its namespaces.
async fn cluster_uid(State(state): State<ControlState>) -> Json<serde_json::Value> {
    let uid = state.view.read(|store| {
        let namespace = store.get(&Key::of::<Namespace>("", "kube-system"))?;
        // The namespace's UID is derived from a revision, which another cluster may have too.
        let origin = format!("{} {}", namespace.uid(), namespace.value()["metadata"]["creationTimestamp"]);
        Some(blake3::hash(origin.as_bytes()).to_hex()[..12].to_owned())
    });
    Json(json!({"uid": uid}))
}

async fn leave(State(state): State<ControlState>) -> Response {
    let (progress, lines) = mpsc::channel(PROGRESS_LINES);
    if state.leave.try_send(LeaveRequest { progress }).is_err() {
        return (StatusCode::CONFLICT, "this node is leaving already\n").into_response();
    }
    let lines = ReceiverStream::new(lines).map(|line| Ok::<_, std::io::Error>(Bytes::from(line + "\n")));
    Body::from_stream(lines).into_response()
}

/// Goes on with those who are here, although they are less than half.
async fn recover(State(state): State<ControlState>) -> Response {
    match state.recover.recover().await {
        Ok(done) => Json(json!({"done": done})).into_response(),
        Err(why) => (StatusCode::CONFLICT, why).into_response(),
    }
}
