//! Shared state of the request handlers.

use crate::tokens::TokenKeeper;
use gaggle_base::documents::Documents;
use gaggle_base::pods::{LocalImages, PodStreams};
use gaggle_base::usage::Usages;
use gaggle_model::kinds;
use gaggle_sched::state::{Propose, View};
use std::sync::Arc;
use tokio::sync::watch::Receiver;

/// All that the API needs of the desktop that it runs on.
#[derive(Clone)]
pub struct ApiState {
    /// The local replica, which serves reads and watches.
    pub view: View,
    /// What is served.
    pub kinds: kinds::Kinds,
    /// Submits writes to the leader.
    pub propose: Arc<dyn Propose>,
    /// The desired state, which takes writes without quorum too.
    pub documents: Arc<dyn Documents>,
    /// Logs, exec and ports of pods on any node.
    pub pods: Arc<dyn PodStreams>,
    /// The images on this node's engine.
    pub images: Arc<dyn LocalImages>,
    /// The measured CPU and memory use of nodes and pods.
    pub usages: Arc<dyn Usages>,
    /// Issues and verifies bearer tokens.
    pub tokens: Arc<TokenKeeper>,
    /// This desktop's name.
    pub node: String,
    /// Whether writes would be ordered now. While it is false they are kept as intent without being proposed.
    pub quorum: Receiver<bool>,
}
