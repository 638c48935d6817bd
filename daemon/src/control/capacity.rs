//! The route that tells users of one namespace how large and how busy the nodes are.

use super::ControlState;
use axum::Json;
use axum::extract::{Query, State};
use gaggle_base::capacity::NodeCapacity;
use gaggle_sched::scheduler::quantity;
use gaggle_sched::state::Store;
use k8s_openapi::api::core::v1::Node;

#[derive(serde::Deserialize)]
pub(super) struct Wanted {
    #[serde(default)]
    labels: String,
}

pub(super) async fn list(
    State(state): State<ControlState>,
    Query(wanted): Query<Wanted>,
) -> Json<Vec<NodeCapacity>> {
    Json(state.view.read(|store| {
        store.list_as::<Node>(None).iter().map(|node| capacity(store, node, &wanted.labels)).collect()
    }))
}

fn capacity(store: &Store, node: &Node, labels: &str) -> NodeCapacity {
    let name = node.metadata.name.clone().unwrap_or_default();
    let status = node.status.as_ref();
    let offer = |resource: &str| {
        let offered = status.and_then(|status| status.allocatable.as_ref()?.get(resource));
        offered.map_or(0, |offered| quantity::amount(resource, offered))
    };
    let has_label = |(name, value): (&str, &str)| {
        node.metadata.labels.as_ref().and_then(|labels| labels.get(name)).is_some_and(|own| own == value)
    };
    let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    let pods = store.on_node(&name).filter_map(|key| store.get(key));
    NodeCapacity {
        ready: conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
        selected: labels.split(',').filter_map(|label| label.split_once('=')).all(has_label),
        cpu_millis: offer("cpu"),
        memory_bytes: offer("memory"),
        gpus: offer("nvidia.com/gpu"),
        pods: pods.filter(|pod| !pod.is_finished()).count(),
        awaits_reads: true,
        version: status
            .and_then(|status| Some(status.node_info.as_ref()?.kubelet_version.clone()))
            .unwrap_or_default(),
        name,
    }
}
