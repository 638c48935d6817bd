//! A node's NVIDIA GPUs. It reports their number as a label, which leaders of every version pass on.

use super::super::loaded::{set, unset};
use super::NodeReport;
use super::object::reported_labels;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

/// The extended resource by which containers request GPUs.
pub const GPU_RESOURCE: &str = "nvidia.com/gpu";
/// The node label with the number of its GPUs.
pub const GPU_COUNT_LABEL: &str = "gaggle.dev/nvidia-gpus";

/// Puts the reported number into the capacity. A capacity that a user set on a node without GPUs stays.
pub(super) fn apply(value: &mut Value, node: &Node, report: &NodeReport) {
    let path = ["status", "capacity", GPU_RESOURCE];
    match report.labels.get(GPU_COUNT_LABEL).and_then(|count| count.parse::<u16>().ok()) {
        Some(count) => set(value, &path, json!(count.to_string())),
        None if reported_labels(node).contains_key(GPU_COUNT_LABEL) => unset(value, &path),
        None => {}
    }
}
