//! What pods have used over time, as `gaggle usage` gets it from the daemon.

use serde::{Deserialize, Serialize};

/// The path of the API group that serves usage totals.
pub const ROOT: &str = "/apis/usage.gaggle.dev/v1";
/// The route with one [`Item`] for each namespace, which every user may read.
pub const BY_NAMESPACE: &str = "/gaggle/v1/usage";

/// Whose use it is. All but the namespace is empty for pods that no Job or Workflow owns.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    /// The pods' namespace.
    pub namespace: String,
    /// `Job` or `Workflow`.
    pub kind: String,
    /// The name of the Job or Workflow.
    pub name: String,
    /// Tells it from another of the same name.
    pub uid: String,
    /// Of a workflow's pod.
    pub template: String,
    /// The container's name in the pods' spec.
    pub container: String,
}

/// CPU and memory, used and requested, summed over time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Total {
    /// The CPU time used.
    pub core_seconds: f64,
    /// The memory used, integrated over time.
    pub byte_seconds: f64,
    /// The CPU request, integrated over time.
    pub requested_core_seconds: f64,
    /// The memory request, integrated over time.
    pub requested_byte_seconds: f64,
    /// The highest use and request of any one container.
    pub peak_millicores: u64,
    /// The highest memory use of any one container.
    pub peak_bytes: u64,
    /// The highest CPU request of any one container.
    pub request_millicores: u64,
    /// The highest memory request of any one container.
    pub request_bytes: u64,
}

impl Total {
    /// Adds up the sums, and keeps the higher of each peak and request.
    pub fn add(&mut self, more: &Self) {
        self.core_seconds += more.core_seconds;
        self.byte_seconds += more.byte_seconds;
        self.requested_core_seconds += more.requested_core_seconds;
        self.requested_byte_seconds += more.requested_byte_seconds;
        self.peak_millicores = self.peak_millicores.max(more.peak_millicores);
        self.peak_bytes = self.peak_bytes.max(more.peak_bytes);
        self.request_millicores = self.request_millicores.max(more.request_millicores);
        self.request_bytes = self.request_bytes.max(more.request_bytes);
    }
}

/// The answer to a query for usage totals.
#[derive(Default, Serialize, Deserialize)]
pub struct Totals {
    /// One for each owner.
    pub items: Vec<Item>,
    /// The nodes that did not answer.
    pub missing: Vec<String>,
}

/// One owner's usage.
#[derive(Serialize, Deserialize)]
pub struct Item {
    /// Whose pods are counted.
    #[serde(flatten)]
    pub owner: Owner,
    /// What they used and requested.
    #[serde(flatten)]
    pub total: Total,
}
