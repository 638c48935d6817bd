//! Handlers for task reports and engine events. They only change state and start engine queries.

use super::engine_run::EngineRun;
use super::entry::Entry;
use super::link::{self};
use super::placeholders::{Mark, is_solo};
use super::pulls::Pulls;
use super::pulse;
use super::reports::{Listing, Report, Source};
use super::state::{Linked, Shell};
use super::work::KILLED;
use crate::EngineState;
use crate::engine::{EngineError, EngineEvent, Exit, Found, Image, ROUTED_ADDRESS, RunState, WAS_STOPPED};
use crate::identity::{Observed, Role};
use crate::planner::{Hook, ImageIndex, PodNote, note_for};
use crate::spec::PullSpec;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Retry delay after a failed kill. It is short, because the pod may already run elsewhere.
const KILL_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Retry delay after a failed removal.
const REMOVE_AGAIN_AFTER: Duration = Duration::from_secs(5);

impl Shell {
    /// Starts connecting to the engine.
    pub(crate) fn link(&mut self) {
        self.tasks.spawn(link::link(
            self.inputs.connector.clone(),
            self.executor_for(),
            self.reports.clone(),
        ));
    }

    fn linked(&mut self, listing: Listing) {
        let Listing { engine, facts, containers, images, frozen } = listing;
        tracing::info!(version = %facts.version, containers = containers.len(), "Docker answers");
        // A node with running pods is ready unless its trial fails, so that a restart does not get them evicted.
        let is_working = containers.iter().any(Observed::is_running);
        let problem = self.inputs.engine_state.borrow().problem.clone().filter(|_| !is_working);
        self.inputs.engine_state.send_replace(EngineState { facts: facts.clone(), problem });
        self.desktop.cpus = facts.cpus;
        self.desktop.memory_bytes = facts.memory_bytes;
        self.desktop.gateway = facts.gateway;
        for entry in self.entries.values_mut() {
            entry.containers.clear();
            entry.concluding.clear();
        }
        self.pod_of.clear();
        self.out_of_memory.clear();
        self.killed.clear();
        self.early_ends.clear();
        self.engine_run =
            Some(EngineRun::find(self.engine_run.take(), engine.run_id(), &containers, &self.inputs.dir));
        for observed in containers {
            self.observe(observed);
        }
        for entry in self.entries.values_mut() {
            entry.control.frozen =
                entry.containers.keys().filter(|id| frozen.contains(id)).cloned().collect();
        }
        self.end_hooks_without_container();
        self.inputs.engine.send_replace(Some(engine.clone()));
        let events = engine.events(facts.clock);
        let pulls = Arc::new(Pulls::new(
            engine.clone(),
            self.inputs.peers.clone(),
            self.inputs.builds.clone(),
            self.inputs.seeds.clone(),
        ));
        let pulse = self.tasks.spawn(pulse::watch(engine.clone(), self.reports.clone()));
        let trial = super::admit::try_engine(engine.clone(), self.inputs.dir.clone(), self.reports.clone());
        let trial = self.tasks.spawn(trial);
        let copies = pulls.clone().copy_from_guests(self.inputs.owner.node.clone(), self.inputs.view.clone());
        let copies = self.tasks.spawn(copies);
        self.linked = Some(Linked { engine, events, pulls, pulse, trial, copies, has_passed: false });
        self.know_images(&images);
        self.follow_all();
    }

    fn unlinked(&mut self, error: &EngineError) {
        let news = self.inputs.engine_state.send_if_modified(|state| {
            let problem = Some(error.to_string());
            std::mem::replace(&mut state.problem, problem.clone()) != problem
        });
        // The connection is retried indefinitely, so log only once.
        if news {
            tracing::warn!(%error, "no pods can run here now");
        }
        self.inputs.engine.send_replace(None);
        if let Some(linked) = self.linked.take() {
            linked.pulse.abort();
            linked.trial.abort();
            linked.copies.abort();
        }
        self.images_listing = None;
        for (_, probe) in std::mem::take(&mut self.probes) {
            probe.abort();
        }
    }

    fn observe(&mut self, observed: Observed) {
        let uid = observed.pod.uid.clone();
        let entry = self
            .entries
            .entry(uid.clone())
            .or_insert_with(|| Entry::new(observed.pod.clone(), Timestamp::now()));
        entry.fencing_token = entry.fencing_token.max(observed.fencing_token);
        // The event or reply for its start or exit may have been lost with the connection.
        match observed.state {
            RunState::Created => {}
            RunState::Running { .. } => entry.memory.started(&observed),
            RunState::Exited(_) => entry.memory.ended(&observed),
        }
        self.pod_of.insert(observed.id.clone(), uid.clone());
        self.single_candidates.extend(observed.single.then(|| uid.clone()));
        entry.containers.insert(observed.id.clone(), observed);
        self.dirty.insert(uid);
    }

    fn container(&mut self, id: &str) -> Option<&mut Observed> {
        let uid = self.pod_of.get(id)?;
        self.dirty.insert(uid.clone());
        self.entries.get_mut(uid)?.containers.get_mut(id)
    }

    fn entry_of(&mut self, id: &str) -> Option<&mut Entry> {
        let uid = self.pod_of.get(id)?;
        self.dirty.insert(uid.clone());
        self.entries.get_mut(uid)
    }

    pub(crate) fn event(&mut self, event: Option<Result<EngineEvent, EngineError>>) {
        match event {
            Some(Ok(event)) => self.happened(event),
            Some(Err(error)) => {
                self.unlinked(&error);
                self.link();
            }
            None => {
                let why = EngineError::Refused("Docker's event stream ended".to_owned());
                self.unlinked(&why);
                self.link();
            }
        }
    }

    fn happened(&mut self, event: EngineEvent) {
        match event {
            EngineEvent::Started { id, labels, at } => self.started(id, labels, at),
            EngineEvent::Died { id, labels, code, at } => self.died(id, labels, code, at),
            EngineEvent::OutOfMemory { id } => match self.killed.remove(&id) {
                Some(told) => _ = told.send(()),
                None if self.pod_of.contains_key(&id) => _ = self.out_of_memory.insert(id),
                None => {}
            },
            EngineEvent::Destroyed { id } => self.gone(&id),
            EngineEvent::ImagesChanged => self.list_images(),
        }
    }

    /// Registers a container that is known only from its events, using its labels.
    fn known(&mut self, id: &str, labels: BTreeMap<String, String>, state: RunState) -> bool {
        if !self.pod_of.contains_key(id) {
            let found = Found { id: id.to_owned(), labels, image_id: String::new(), state, ips: Vec::new() };
            let Some(observed) = self.inputs.owner.recognise(found) else { return false };
            self.observe(observed);
        }
        true
    }

    fn started(&mut self, id: String, labels: BTreeMap<String, String>, at: Timestamp) {
        // A sandbox or solo container in the pod network has started once it is attached, which its task reports. If an earlier
        // daemon asked for the start, no task does, and it is replaced.
        if labels.contains_key(ROUTED_ADDRESS) || !self.known(&id, labels, RunState::Created) {
            return;
        }
        let Some(entry) = self.entry_of(&id) else { return };
        let Some(observed) = entry.containers.get_mut(&id) else { return };
        let news = match &observed.state {
            RunState::Created => true,
            RunState::Running { .. } => false,
            RunState::Exited(exit) => exit.finished_at < at,
        };
        if news {
            observed.state = RunState::Running { started_at: at };
            entry.memory.started(observed);
        }
    }

    fn died(&mut self, id: String, labels: BTreeMap<String, String>, code: i32, at: Timestamp) {
        let is_solo = is_solo(&labels);
        let was_stopped = labels.contains_key(WAS_STOPPED);
        if !self.known(&id, labels, RunState::Created) {
            return;
        }
        if is_solo && self.container(&id).is_some_and(|observed| observed.state == RunState::Created) {
            self.early_ends.insert(id, (code, at));
            return;
        }
        // `docker stop $(docker ps -q)` would have ended a real sandbox too.
        let entry = self.pod_of.get(&id).and_then(|uid| self.entries.get(uid));
        if let Some(entry) =
            entry.filter(|entry| is_solo && was_stopped && !entry.memory.is_stopping(&id, false))
        {
            Mark::Lost.set(&self.pod_dir(&entry.id.uid));
        }
        self.conclude(id, code, at);
    }

    fn conclude(&mut self, id: String, code: i32, at: Timestamp) {
        let oom_killed = self.out_of_memory.remove(&id);
        let dir = self.pod_of.get(&id).map(|uid| self.pod_dir(uid)).unwrap_or_default();
        let (Some(executor), Some(entry)) = (self.executor(), self.entry_of(&id)) else { return };
        let Some(observed) = entry.containers.get(&id) else { return };
        let started_at = match &observed.state {
            RunState::Running { started_at } => Some(*started_at),
            RunState::Created => None,
            RunState::Exited(_) => return,
        };
        let exit = Exit { code, oom_killed, started_at, finished_at: at, error: String::new() };
        let observed = observed.clone();
        let is_ours = entry.memory.is_stopping(&id, false) || !matches!(observed.role, Role::Container(_));
        let is_work = entry.pod().is_some_and(crate::planner::is_work);
        entry.concluding.insert(id.clone());
        let memory_ran_out = (code == KILLED && !oom_killed && !is_ours).then(|| {
            let (told, tells) = oneshot::channel();
            self.killed.insert(id, told);
            tells
        });
        match is_work {
            true => self.tasks.spawn(executor.conclude_work(observed, exit, memory_ran_out, dir)),
            false => self.tasks.spawn(executor.conclude(observed, exit, memory_ran_out, dir)),
        };
    }

    fn gone(&mut self, id: &str) {
        if let Some(entry) = self.entry_of(id) {
            entry.containers.remove(id);
            entry.memory.gone(id);
            entry.concluding.remove(id);
        }
        self.pod_of.remove(id);
        self.out_of_memory.remove(id);
        self.killed.remove(id);
        self.early_ends.remove(id);
        self.leave_alone(id);
    }

    /// Cancels the probes and hooks of a container that has stopped.
    fn leave_alone(&mut self, id: &str) {
        for task in [self.probes.remove(id), self.hooks.remove(id)].into_iter().flatten() {
            task.abort();
        }
    }

    /// Hooks outlive a lost engine connection, but their containers may not.
    fn end_hooks_without_container(&mut self) {
        self.hooks.retain(|id, hook| {
            let entry = self.pod_of.get(id).and_then(|uid| self.entries.get(uid));
            let runs = entry.and_then(|entry| entry.containers.get(id)).is_some_and(Observed::is_running);
            if !runs {
                hook.abort();
            }
            runs
        });
    }

    pub(crate) fn take(&mut self, report: Report) {
        match report {
            Report::Linked(listing) => self.linked(*listing),
            Report::Unreachable(error) => self.unlinked(&error),
            Report::Silent { engine, error } => {
                // Ignore a connection that has since been replaced.
                if self.linked.as_ref().is_some_and(|linked| Arc::ptr_eq(&linked.engine, &engine)) {
                    self.event(Some(Err(error)));
                }
            }
            Report::Tried { engine, result } => self.tried(&engine, result),
            Report::Created { observed, image } => self.created(*observed, &image),
            Report::SandboxUp { id, ips } => {
                if let Some(observed) = self.container(&id) {
                    observed.ips = ips;
                    if observed.state == RunState::Created {
                        observed.state = RunState::Running { started_at: Timestamp::now() };
                    }
                }
            }
            Report::Started { id, at } => {
                if let Some(entry) = self.entry_of(&id)
                    && let Some(observed) = entry.containers.get_mut(&id)
                {
                    entry.memory.started(observed);
                    if observed.state == RunState::Created {
                        observed.state = RunState::Running { started_at: at };
                    }
                }
                if let Some((code, at)) = self.early_ends.remove(&id) {
                    self.conclude(id, code, at);
                }
            }
            Report::HookEnded { id, result } => self.hook_ended(&id, result),
            Report::Ended { id, exit, message } => self.ended(&id, exit, message),
            Report::Gone { id } => self.gone(&id),
            Report::Failed { id } => {
                if let Some(entry) = self.entry_of(&id) {
                    entry.retry_at = Some(Instant::now() + REMOVE_AGAIN_AFTER);
                }
            }
            Report::StopEnded { id, ok } => {
                if let Some(entry) = self.entry_of(&id).filter(|_| !ok) {
                    entry.memory.stopping.remove(&id);
                    entry.memory.killing.remove(&id);
                    entry.retry_at = Some(Instant::now() + REMOVE_AGAIN_AFTER);
                    entry.stop_after = Some(Instant::now() + KILL_AGAIN_AFTER);
                }
            }
            Report::Refused { uid, container, reason, message } => {
                if let Some(entry) = self.entries.get_mut(&uid) {
                    entry.memory.refused(container.as_deref(), reason, message, Timestamp::now());
                    self.dirty.insert(uid);
                }
            }
            Report::Done { uid } => {
                if let Some(entry) = self.entries.get_mut(&uid) {
                    entry.busy = false;
                    entry.memory.starts_are_over(entry.containers.values());
                    self.dirty.insert(uid);
                }
            }
            Report::Forgotten { uid } => {
                if let Some(entry) = self.entries.get_mut(&uid) {
                    entry.forgotten = true;
                    entry.memory.is_over();
                    self.dirty.insert(uid);
                }
            }
            Report::Workflow { uid, progress } => self.task_progressed(uid, progress),
            Report::Drained { uid, result } => self.drained(uid, result),
            Report::Note { pod, note } => self.note(note_for(&pod, note)),
            Report::Changed { uid, id, outcome } => self.changed(uid, &id, outcome),
            Report::ImagesChanged => self.list_images(),
            Report::Images(images) => self.listed_images(images),
            Report::PullProgress { request, current, total } => self.pull_progress(&request, current, total),
            Report::PullEnded { request, result, images, took, with_waiting } => {
                let mut size = String::new();
                if let Some(images) = images {
                    self.know_images(&images);
                    let id = self.images.find(&request.image);
                    if let Some(image) = images.iter().find(|listed| Some(listed.id.as_str()) == id) {
                        size = format!(" Image size: {} bytes.", image.bytes);
                    }
                }
                let seconds = |duration: Duration| format!("{:.3}s", duration.as_secs_f64());
                let how =
                    format!("in {} ({} including waiting).{size}", seconds(took), seconds(with_waiting));
                self.pull_ended(&request, &result, &how);
            }
            Report::Probed { id, health } => {
                if let Some(entry) = self.entry_of(&id) {
                    entry.memory.health.insert(id, health);
                }
            }
        }
    }

    fn created(&mut self, mut observed: Observed, image: &str) {
        observed.image_id = self.images.find(image).unwrap_or_default().to_owned();
        if let Some(known) = self.container(&observed.id) {
            // Its events arrived first.
            known.image_id = observed.image_id;
        } else {
            self.observe(observed);
        }
    }

    fn ended(&mut self, id: &str, mut exit: Exit, message: String) {
        self.killed.remove(id);
        self.leave_alone(id);
        let Some(entry) = self.entry_of(id) else { return };
        entry.concluding.remove(id);
        if let Some(observed) = entry.containers.get_mut(id) {
            entry.memory.ended(observed);
            // A listing in the meantime may have shown the OOM kill.
            exit.oom_killed |= matches!(&observed.state, RunState::Exited(listed) if listed.oom_killed);
            observed.state = RunState::Exited(exit);
            observed.message = message;
        }
    }

    fn hook_ended(&mut self, id: &str, result: Result<(), String>) {
        self.hooks.remove(id);
        let Some(entry) = self.entry_of(id) else { return };
        let Some(Observed { role: Role::Container(name), restart_count, .. }) = entry.containers.get(id)
        else {
            return;
        };
        let failure = result.err();
        // The container may have exited before the hook.
        if entry.memory.hook(name, *restart_count).is_some() {
            entry.memory.set_hook(name, *restart_count, failure.clone().map(Hook::Failed));
        }
        if failure.is_some() {
            // The hook's output may be secret, and more users can read Events than pods.
            let note = PodNote::warning("FailedPostStartHook", "PostStartHook failed");
            let note = note_for(&entry.id, note);
            self.note(note);
        }
    }

    fn list_images(&mut self) {
        match &mut self.images_listing {
            Some(again) => *again = true,
            None => {
                let Some(linked) = &self.linked else { return };
                self.images_listing = Some(false);
                let (engine, reports) = (linked.engine.clone(), self.reports.clone());
                self.tasks.spawn(async move {
                    let images = engine.images().await.ok();
                    let _ = reports.send(Report::Images(images)).await;
                });
            }
        }
    }

    fn listed_images(&mut self, images: Option<Vec<Image>>) {
        if let Some(images) = images {
            self.know_images(&images);
        }
        if self.images_listing.take() == Some(true) {
            self.list_images();
        }
    }

    fn know_images(&mut self, images: &[Image]) {
        let mut index = ImageIndex::new(images);
        index.catalog = self.images.catalog.clone();
        if index != self.images {
            self.inputs.builds.request_sync();
            self.images = index;
            self.inputs.images.send_replace(self.images.shared_names());
            self.dirty.extend(self.entries.keys().cloned());
        }
    }

    fn pull_progress(&mut self, request: &PullSpec, current: u64, total: u64) {
        const MEGABYTE: f64 = 1e6;
        let (current, total) = (current as f64 / MEGABYTE, total as f64 / MEGABYTE);
        let message = format!("Pulling image \"{}\": {current:.1} of {total:.1} MB", request.origin());
        self.note_waiters(request, &[PodNote::normal("Pulling", message)]);
    }

    fn note_waiters(&self, request: &PullSpec, notes: &[PodNote]) {
        for (uid, ..) in self.awaited.get(request).into_iter().flatten() {
            let Some(entry) = self.entries.get(uid) else { continue };
            for note in notes {
                self.note(note_for(&entry.id, note.clone()));
            }
        }
    }

    /// `how`: the times and the size, as the kubelet words them.
    fn pull_ended(&mut self, request: &PullSpec, result: &Result<Source, String>, how: &str) {
        let image = request.origin();
        let notes = match result {
            Ok(Source::Registry) => {
                vec![PodNote::normal("Pulled", format!("Successfully pulled image \"{image}\" {how}"))]
            }
            Ok(Source::Peer(why)) => vec![PodNote::normal(
                "Pulled",
                format!("Image \"{image}\" came from another node {how} Its registry: {why}"),
            )],
            Ok(Source::Present(why)) => vec![PodNote::normal(
                "Pulled",
                format!("Container image \"{image}\" already present on machine. Its registry: {why}"),
            )],
            Ok(Source::Outdated(current)) => vec![PodNote::warning(
                "ImageOutdated",
                format!(
                    "Running an older build of image \"{image}\": the newest, {}, could not be fetched from \
                     node {} or a registry. `gaggle image ls` lists the builds.",
                    current.build.id, current.node
                ),
            )],
            Err(why) => vec![
                PodNote::warning("Failed", format!("Failed to pull image \"{image}\": {why}")),
                PodNote::warning("Failed", "Error: ErrImagePull"),
            ],
        };
        self.note_waiters(request, &notes);
        let now = Timestamp::now();
        for (uid, container, restart_count) in self.awaited.remove(request).unwrap_or_default() {
            if let Some(entry) = self.entries.get_mut(&uid) {
                let result = result.as_ref().map(drop).map_err(Clone::clone);
                entry.memory.pull_ended(&container, restart_count, result, now);
                self.dirty.insert(uid);
            }
        }
    }
}
