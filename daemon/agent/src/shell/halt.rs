//! Stopping pods because the machine shuts down or suspends.

use super::control::set_frozen;
use super::placeholders::{Mark, is_placeholder};
use super::state::Shell;
use crate::identity::Observed;
use crate::planner::{self, Action, Eviction, Input};
use crate::spec::Context;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;

impl Shell {
    /// From now on, pods are only stopped, and their statuses stay as they are. Returns whether all have stopped.
    ///
    /// While the engine is unreachable, containers count as they were last seen: it may only be slow.
    pub(super) fn halt(&mut self) -> bool {
        self.is_halting = true;
        self.dirty.extend(self.entries.keys().cloned());
        let runs = |it: &Observed| it.is_running() && !is_placeholder(&it.id);
        self.entries.values().all(|entry| !entry.busy && !entry.containers.values().any(runs))
    }

    pub(super) fn settle_halting(&mut self, uid: &str, pod: &Pod, now: Timestamp) {
        let dir = self.pod_dir(uid);
        let (Some(linked), Some(entry)) = (&self.linked, self.entries.get_mut(uid)) else { return };
        // No hook runs in a container that is frozen for the owner.
        let control = &mut entry.control;
        for id in control.frozen.iter().filter(|_| control.failure.is_none()) {
            if control.changing.insert(id.clone()) {
                self.tasks.spawn(set_frozen(
                    linked.engine.clone(),
                    self.reports.clone(),
                    uid.to_owned(),
                    id.clone(),
                    false,
                ));
            }
        }
        if !control.changing.is_empty() {
            return;
        }
        let observed: Vec<_> = entry.containers.values().cloned().collect();
        let (mut actions, ending_since) = self.inputs.view.read(|store| {
            planner::halt(&Input {
                context: Context {
                    pod,
                    store,
                    owner: &self.inputs.owner,
                    desktop: &self.desktop,
                    pod_ips: &[],
                    dir: &dir,
                },
                observed: &observed,
                memory: &entry.memory,
                images: &self.images,
                may: self.inputs.hold.may(entry.is_single()),
                now,
            })
        });
        entry.memory.ending_since = ending_since;
        actions.retain(|action| !matches!(action, Action::Stop { id, .. } if is_placeholder(id)));
        if !actions.is_empty() && observed.iter().any(|it| is_placeholder(&it.id)) {
            Mark::Lost.set(&dir);
        }
        self.act(uid, actions, now);
    }

    /// Gives the reason why a container is about to be killed. A service's container just starts again.
    pub(super) fn interrupt(&mut self, container: &str, message: &str) {
        let Some(uid) = self.pod_of.get(container).cloned() else { return };
        if self.entries.get(&uid).and_then(|entry| entry.pod()).is_some_and(planner::is_work) {
            self.evict(uid, Eviction { message: message.to_owned(), disrupted: true });
        }
    }
}
