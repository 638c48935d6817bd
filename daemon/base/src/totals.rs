//! What pods have used over time, as `gaggle usage` gets it from the daemon.

use serde::{Deserialize, Serialize};

pub const ROOT: &str = "/apis/usage.gaggle.dev/v1";
/// The route with one [`Item`] for each namespace, which every user may read.
pub const BY_NAMESPACE: &str = "/gaggle/v1/usage";

/// Whose use it is. All but the namespace is empty for pods that no Job or Workflow owns.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Owner {
    pub namespace: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    /// Of a workflow's pod.
    pub template: String,
    pub container: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Total {
    pub core_seconds: f64,
    pub byte_seconds: f64,
    pub requested_core_seconds: f64,
    pub requested_byte_seconds: f64,
    /// The highest use and request of any one container.
    pub peak_millicores: u64,
    pub peak_bytes: u64,
    pub request_millicores: u64,
    pub request_bytes: u64,
}

impl Total {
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

#[derive(Default, Serialize, Deserialize)]
pub struct Totals {
    pub items: Vec<Item>,
    /// The nodes that did not answer.
    pub missing: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Item {
    #[serde(flatten)]
    pub owner: Owner,
    #[serde(flatten)]
    pub total: Total,
}
