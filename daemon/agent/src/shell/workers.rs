//! Keeps the [sockets of a worker's pod](crate::workers) open from before its first container starts until its last has ended.

use super::state::Shell;
use crate::engine::RunState;
use crate::identity::{Observed, Role};
use crate::planner::Action;
use crate::spec::is_worker;
use crate::workers::Server;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::watch;

impl Shell {
    /// `actions` are about to be performed.
    pub(super) fn serve_worker(&mut self, uid: &str, pod: &Pod, actions: &[Action]) {
        let dir = self.pod_dir(uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let has_sockets = |observed: &&Observed| {
            matches!(&observed.role, Role::Container(name) if is_worker(pod, name))
                && !matches!(observed.state, RunState::Exited(_))
        };
        let ids: Vec<_> = entry.containers.values().filter(has_sockets).map(|it| it.id.clone()).collect();
        let starts =
            |action: &Action| matches!(action, Action::StartContainer { needs, .. } if needs.is_worker);
        let is_needed = !ids.is_empty() || actions.iter().any(starts);
        match &entry.workers {
            // A busy pod may be about to create its container.
            Some(containers) if is_needed || entry.busy => _ = containers.send_replace(ids),
            Some(_) => entry.workers = None,
            None if is_needed => {
                let containers = watch::Sender::new(ids);
                let server = Server {
                    pod: entry.id.clone(),
                    queues: self.inputs.queues.clone(),
                    engine: self.inputs.engine.subscribe(),
                    containers: containers.subscribe(),
                };
                match server.listen(&dir) {
                    Ok(serving) => {
                        self.tasks.spawn(serving);
                        entry.workers = Some(containers);
                    }
                    Err(error) => {
                        tracing::warn!(error = %error.full(), pod = entry.id.name, "a worker has no sockets");
                    }
                }
            }
            None => {}
        }
    }
}
