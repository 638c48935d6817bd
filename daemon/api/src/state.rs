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
    pub view: View,
    /// What is served.
    pub kinds: kinds::Kinds,
    pub propose: Arc<dyn Propose>,
    pub documents: Arc<dyn Documents>,
    pub pods: Arc<dyn PodStreams>,
    pub images: Arc<dyn LocalImages>,
    pub usages: Arc<dyn Usages>,
    pub tokens: Arc<TokenKeeper>,
    /// This desktop's name.
    pub node: String,
    /// Whether writes would be ordered now. While it is false they are kept as intent without being proposed.
    pub quorum: Receiver<bool>,
}
