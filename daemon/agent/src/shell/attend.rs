//! Launch of running containers' `postStart` hooks, and then of their probes.

use super::reports::Report;
use super::state::Shell;
use super::subject::Subject;
use super::{hooks, probes};
use crate::engine::RunState;
use crate::identity::Role;
use crate::planner::Hook;
use crate::spec::find_container;

impl Shell {
    pub(crate) fn attend(&mut self, uid: &str) {
        self.run_hooks(uid);
        self.watch_health(uid);
    }

    fn run_hooks(&mut self, uid: &str) {
        let Some(entry) = self.entries.get(uid) else { return };
        let next = entry.containers.values().filter_map(|observed| {
            let Role::Container(name) = &observed.role else { return None };
            let is_next = entry.memory.hook(name, observed.restart_count) == Some(&Hook::Next);
            // A container that is stopping needs neither.
            let stays = observed.is_running() && !entry.memory.is_stopping(&observed.id, false);
            (is_next && stays).then(|| (observed.id.clone(), name.clone(), observed.restart_count))
        });
        for (id, name, restart_count) in next.collect::<Vec<_>>() {
            let Some(subject) = self.subject(uid, &id) else { continue };
            let lifecycle = subject.container.lifecycle.clone();
            let hook = lifecycle.and_then(|lifecycle| lifecycle.post_start);
            if let Some(entry) = self.entries.get_mut(uid) {
                entry.memory.set_hook(&name, restart_count, hook.as_ref().map(|_| Hook::Runs));
            }
            let (Some(hook), reports) = (hook, self.reports.clone()) else { continue };
            let task = self.tasks.spawn(async move {
                let result = hooks::run(&subject, &hook).await;
                let _ = reports.send(Report::HookEnded { id: subject.id, result }).await;
            });
            self.hooks.insert(id, task);
        }
    }

    fn watch_health(&mut self, uid: &str) {
        let Some(entry) = self.entries.get(uid).filter(|entry| entry.control.is_thawed()) else { return };
        let Some(spec) = entry.pod().and_then(|pod| pod.spec.as_ref()) else { return };
        let unwatched = entry.containers.values().filter_map(|observed| {
            let Role::Container(name) = &observed.role else { return None };
            let RunState::Running { started_at } = observed.state else { return None };
            let has_probes = find_container(spec, name).is_some_and(|container| probes::wanted(&container));
            let has_started = entry.memory.hook(name, observed.restart_count).is_none();
            let is_watched = self.probes.contains_key(&observed.id);
            (has_probes && has_started && !is_watched).then(|| (observed.id.clone(), started_at))
        });
        for (id, started_at) in unwatched.collect::<Vec<_>>() {
            let Some(subject) = self.subject(uid, &id) else { continue };
            let task = self.tasks.spawn(probes::watch(subject, started_at, self.reports.clone()));
            self.probes.insert(id, task);
        }
    }

    /// The target of a probe or hook, if the pod is wanted and the engine is connected.
    pub(crate) fn subject(&self, uid: &str, id: &str) -> Option<Subject> {
        let (entry, linked) = (self.entries.get(uid)?, self.linked.as_ref()?);
        let Role::Container(name) = &entry.containers.get(id)?.role else { return None };
        let container = find_container(entry.pod()?.spec.as_ref()?, name)?.into_owned();
        let address = entry.memory.status.as_ref().and_then(|status| status.pod_ip.clone());
        // Without a sandbox, the status repeats the address in the pod's object, which may be the machine's loopback.
        let is_own =
            |address: &String| entry.containers.values().any(|observed| observed.ips.contains(address));
        let address = address.filter(|address| self.gate.is_none() || is_own(address));
        Some(Subject {
            engine: linked.engine.clone(),
            id: id.to_owned(),
            pod: entry.id.clone(),
            container,
            address: address.unwrap_or_default(),
        })
    }
}
