//! Following a user to the namespace of their latest grant.

use super::{Connection, JSON};
use crate::query::{Query, check_name};
use gaggle_base::grants::{HOME, Home};
use kube::config::Kubeconfig;
use std::time::Duration;

/// The command's own requests report a node that is slower.
const ANSWER_WITHIN: Duration = Duration::from_secs(3);

/// Whether the kubeconfig is not the administrator's, whose user a node names after the cluster.
pub(super) fn may_have_moved(kubeconfig: &Kubeconfig) -> bool {
    let context = kubeconfig.contexts.iter().find(|it| Some(&it.name) == kubeconfig.current_context.as_ref());
    let user = context.and_then(|context| context.context.as_ref()?.user.as_deref());
    user.is_some_and(|user| !(user.starts_with("gaggle-") && user.ends_with("-admin")))
}

impl Connection {
    /// Keeps the kubeconfig's namespace if the node does not name another.
    pub(super) async fn at_home(mut self) -> Self {
        let path = Query::default().with("namespace", &self.namespace).on(HOME);
        if let Ok(Ok(answer)) = tokio::time::timeout(ANSWER_WITHIN, self.get(&path, JSON)).await
            && let Ok(Home { namespace }) = serde_json::from_value(answer)
            && check_name(&namespace).is_ok()
        {
            self.namespace = namespace;
        }
        self
    }
}
