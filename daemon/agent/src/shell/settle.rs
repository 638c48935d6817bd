//! Planning of changed pods, and dispatch of the results: actions to tasks, statuses to the group.

use super::entry::{Entry, Wanted};
use super::state::{Outcome, Shell};
use crate::engine::RunState;
use crate::files::{self, Renew};
use crate::hold::May;
use crate::identity::{Role, fencing_token_of};
use crate::mounts::PodMounts;
use crate::offer::{self, Offer};
use crate::planner::{self, Action, Hook, Input, PodNote, note_for, notes_between};
use crate::removal;
use crate::spec::{self, Context, PullSpec, Source};
use futures::FutureExt;
use gaggle_common::panics::contain;
use gaggle_sched::confinement::check_claims;
use gaggle_sched::controller::{Note, deletion, unlist_disrupted};
use gaggle_sched::images::names::origin;
use gaggle_sched::state::{Key, Txn, Write};
use k8s_openapi::api::core::v1::{LifecycleHandler, Pod};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The wait after a status failed to commit, doubled each time.
const FIRST_RETRY: Duration = Duration::from_millis(200);
const LONGEST_RETRY: Duration = Duration::from_secs(5);
/// Tokens are renewed at least this often, whatever their lifetime.
const LONGEST_RENEWAL: Duration = Duration::from_secs(24 * 3600);
/// When to check again whether a pod without tokens has some.
const LOOK_AGAIN_S: u64 = 600;
/// The limit on status writes in flight. Others wait, and only a pod's latest status is sent.
const PROPOSALS_AT_ONCE: usize = 64;

impl Shell {
    /// Plans every dirty pod.
    pub(crate) fn settle(&mut self) {
        // Without an engine the state is unknown, so no status is written.
        if self.linked.is_none() {
            return;
        }
        let now = Timestamp::now();
        let before = std::mem::replace(&mut self.images.catalog, self.inputs.builds.catalog());
        if !Arc::ptr_eq(&before, &self.images.catalog) {
            // The catalog says which tags are the cluster's.
            let names = self.images.shared_names();
            self.inputs.images.send_if_modified(|last| std::mem::replace(last, names) != *last);
        }
        for uid in std::mem::take(&mut self.dirty) {
            let Some(entry) = self.entries.get(&uid) else { continue };
            match entry.wanted.clone() {
                Some(wanted) if self.is_halting => self.settle_halting(&uid, &wanted.pod, now),
                Some(wanted) => {
                    let key = Key::of::<Pod>(entry.id.namespace.clone(), entry.id.name.clone());
                    if let Err(panic) = contain(&key.name, || self.settle_pod(&uid, &wanted, now)) {
                        self.note(Note::panicked(&key, "agent", &panic));
                        // Fencing does not depend on the plan.
                        self.settle_held(&uid, now);
                    }
                }
                None if self.is_orphan(entry) => self.settle_orphan(&uid, now),
                None => self.settle_held(&uid, now),
            }
        }
        self.publish_refusals();
        self.sweep();
    }

    fn settle_pod(&mut self, uid: &str, wanted: &Wanted, now: Timestamp) {
        if !self.admit(uid, wanted, now) {
            return;
        }
        let awaits_outputs = self.awaits_outputs(uid, &wanted.pod);
        let writes = match self.writes(uid, &wanted.pod) {
            planner::Writes::Committed if awaits_outputs => planner::Writes::Pending,
            writes => writes,
        };
        let dir = self.pod_dir(uid);
        let Some(entry) = self.entries.get(uid) else { return };
        // The containers have a newer fencing token than the local replica, so the desired state is not known yet.
        if fencing_token_of(&wanted.pod) < entry.fencing_token {
            return self.settle_held(uid, now);
        }
        let may = self.inputs.hold.may(entry.is_single());
        let observed: Vec<_> = entry.containers.values().cloned().collect();
        let sandbox_ips =
            observed.iter().filter(|observed| observed.role == Role::Sandbox && observed.is_running());
        let mut pod_ips =
            sandbox_ips.max_by_key(|sandbox| sandbox.restart_count).map(|sandbox| sandbox.ips.clone());
        if wanted.pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true)) {
            pod_ips = Some(self.desktop.host_ips.clone());
        }
        let desktop = self.desktop_for(&wanted.pod, pod_ips.as_deref().unwrap_or_default());
        let planned = self.inputs.view.read(|store| {
            // A claim may have changed since the pod passed the gate. The gate will see that change next.
            if self.gate.is_some() {
                check_claims(store, &wanted.pod).ok()?;
            }
            let input = Input {
                context: Context {
                    pod: &wanted.pod,
                    store,
                    owner: &self.inputs.owner,
                    desktop: &desktop,
                    pod_ips: pod_ips.as_deref().unwrap_or_default(),
                    dir: &dir,
                },
                observed: &observed,
                memory: &entry.memory,
                images: &self.images,
                may,
                now,
            };
            Some(planner::plan(&input, &writes, entry.control.eviction.as_ref()))
        });
        let Some(mut plan) = planned else { return self.settle_held(uid, now) };
        let drain = plan.drain;
        super::network::complete_resolvers(&mut plan.actions, &wanted.pod, &desktop);
        let before = entry.memory.status.as_ref().or(wanted.pod.status.as_ref());
        let notes: Vec<_> =
            notes_between(before, &plan.status).into_iter().map(|note| note_for(&entry.id, note)).collect();
        notes.into_iter().for_each(|note| self.note(note));
        self.amend_for_workflow(uid, &mut plan);
        self.control(uid, &wanted.pod, &mut plan, now);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.memory.status = Some(plan.status);
        entry.memory.ending_since = plan.ending_since;
        entry.wake_at = plan.wake_at;
        self.serve_worker(uid, &wanted.pod, &plan.actions);
        self.act(uid, plan.actions, now);
        // Outputs come first: they may be files in a shared volume.
        if drain && awaits_outputs {
            self.collect_outputs(uid);
        } else if drain {
            self.drain(uid);
        }
        self.watch_mounts(uid, now);
        self.attend(uid);
        self.renew(uid, &wanted.pod, pod_ips.as_deref().unwrap_or_default(), now);
        self.propose(uid);
    }

    /// Rewrites a running pod's files when their content has changed. Tokens are renewed well before expiry, to leave time for a
    /// retry.
    fn renew(&mut self, uid: &str, pod: &Pod, pod_ips: &[String], now: Timestamp) {
        let dir = self.pod_dir(uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let runs = entry.containers.values().any(|observed| observed.is_running());
        let tokens_due = entry.renew_at.is_none_or(|at| now >= at);
        // A task at work on the containers also writes files, and another plan follows it.
        if !runs || entry.busy || !(tokens_due || entry.outdated) {
            return;
        }
        entry.outdated = false;
        let volumes = self.inputs.view.read(|store| {
            spec::present_volumes(&Context {
                pod,
                store,
                owner: &self.inputs.owner,
                desktop: &self.desktop,
                pod_ips,
                dir: &dir,
            })
        });
        if tokens_due {
            let shortest = files::token_specs(&volumes).map(|request| request.seconds).min();
            let wait =
                Duration::from_secs(shortest.map_or(LOOK_AGAIN_S, |seconds| u64::from(seconds) * 2 / 5))
                    .min(LONGEST_RENEWAL);
            entry.renew_at = Some(now.checked_add(wait).unwrap_or(Timestamp::MAX));
        }
        if !volumes.iter().any(|volume| matches!(volume.source, Source::Files { .. })) {
            return;
        }
        let which = if tokens_due { Renew::All } else { Renew::Contents };
        let upkeep = entry.upkeep.clone();
        if !upkeep.note(volumes, which) {
            return;
        }
        let (tokens, pod) = (self.inputs.tokens.clone(), entry.id.name.clone());
        self.tasks.spawn_blocking(move || {
            if let Err(error) = upkeep.renew(&*tokens) {
                tracing::warn!(error = %error.full(), pod, "a pod's files are not renewed");
            }
        });
    }

    /// Offers a pod of a merged group to the surviving group; `false` if the pod must terminate.
    fn offer(&mut self, uid: &str, now: Timestamp) -> bool {
        let Some(entry) = self.entries.get_mut(uid) else { return false };
        let Some((last, until)) = entry.offered.clone().filter(|_| !entry.containers.is_empty()) else {
            return false;
        };
        let status = entry.memory.status.as_ref();
        let made = self.inputs.view.read(|store| offer::offer(store, &last, status, &self.inputs.owner));
        if made == Offer::Never || now >= until {
            tracing::info!(pod = %entry.id.name, "a running pod is not bound to this node in its new Raft group");
            entry.offered = None;
            return false;
        }
        entry.wake_at = Some(until);
        if let Offer::Make(write) = made
            && entry.retry_at.is_none_or(|at| Instant::now() >= at)
        {
            tracing::info!(pod = %entry.id.name, "offering a running pod to this node's new Raft group");
            entry.flying = true;
            let (propose, uid) = (self.inputs.propose.clone(), uid.to_owned());
            self.proposals.push(async move { (uid, propose.propose((*write).into()).await) }.boxed());
        }
        true
    }

    /// Handles containers that the local replica does not explain yet. At-most-once ones are still fenced.
    fn settle_held(&mut self, uid: &str, now: Timestamp) {
        let Some(entry) = self.entries.get(uid) else { return };
        if entry.is_single() && self.inputs.hold.may(true) == May::Stop {
            let running = entry.containers.values().filter(|observed| observed.is_running());
            let actions = planner::clear_away(running, &entry.memory);
            self.act(
                uid,
                actions.into_iter().filter(|action| matches!(action, Action::Stop { .. })).collect(),
                now,
            );
        }
    }

    /// Kills every at-most-once container here, regardless of its plan.
    pub(crate) fn stop_singles(&mut self) {
        let now = Timestamp::now();
        for uid in self.singles() {
            let Some(entry) = self.entries.get(&uid) else { continue };
            let running = entry.containers.values().filter(|observed| observed.is_running());
            let actions = planner::clear_away(running, &entry.memory);
            self.act(
                &uid,
                actions.into_iter().filter(|action| matches!(action, Action::Stop { .. })).collect(),
                now,
            );
        }
    }

    /// Handles containers whose pod is not bound to this node.
    fn settle_orphan(&mut self, uid: &str, now: Timestamp) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.volumes.cancel_waits();
        if entry.busy || entry.flying {
            return;
        }
        if self.offer(uid, now) {
            return;
        }
        let Some(entry) = self.entries.get(uid) else { return };
        if !entry.containers.is_empty() {
            if entry.is_resting() {
                return;
            }
            let actions = planner::clear_away(entry.containers.values(), &entry.memory);
            return self.act(uid, actions, now);
        }
        self.entries.remove(uid);
        self.single_candidates.remove(uid);
        let dir = self.pod_dir(uid);
        let engine = self.inputs.engine.borrow().clone();
        self.removals.spawn(async move {
            if let Err(error) = removal::remove(&dir, engine.as_deref()).await {
                tracing::warn!(%error, "a pod's files stay behind");
            }
        });
    }

    /// Once after startup: removes the files of pods that were deleted while the daemon was down.
    fn sweep(&mut self) {
        if self.swept || !self.knows_all_wanted() {
            return;
        }
        self.swept = true;
        let root = self.inputs.dir.join("pods");
        let known: BTreeSet<String> = self.entries.keys().cloned().collect();
        let engine = self.inputs.engine.borrow().clone();
        self.removals.spawn(async move {
            let listed = root.clone();
            let uids = tokio::task::spawn_blocking(move || files::pods_with_files(&listed))
                .await
                .unwrap_or_default();
            for uid in uids.into_iter().filter(|uid| !known.contains(uid)) {
                if let Err(error) = removal::remove(&root.join(uid), engine.as_deref()).await {
                    tracing::warn!(%error, "an old pod's files stay behind");
                }
            }
        });
    }

    pub(super) fn act(&mut self, uid: &str, actions: Vec<Action>, now: Timestamp) {
        let mut in_order = Vec::new();
        for action in actions {
            match action {
                Action::Stop { id, container, grace, pre_stop, why } => {
                    self.stop_container(uid, id, &container, grace, pre_stop, why, now);
                }
                Action::Pull { container, restart_count, request, unusable_secrets } => {
                    self.pull(uid, container, restart_count, request, &unusable_secrets);
                }
                other => in_order.push(other),
            }
        }
        let (Some(executor), Some(entry)) = (self.executor(), self.entries.get_mut(uid)) else { return };
        let resting = entry.is_resting();
        in_order.retain(|action| match action {
            Action::Remove { .. } => !resting,
            Action::Forget => !entry.forgotten,
            _ => true,
        });
        if in_order.is_empty() || entry.busy {
            return;
        }
        entry.busy = true;
        let mut notes = Vec::new();
        for action in &in_order {
            if let Action::StartContainer { name, restart_count, spec, has_hook, .. } = action {
                remember_start(entry, name, *restart_count);
                entry.memory.set_hook(name, *restart_count, has_hook.then_some(Hook::Due));
                if !entry.memory.pulls.contains_key(&(name.clone(), *restart_count)) {
                    let message =
                        format!("Container image \"{}\" already present on machine", origin(&spec.image));
                    notes.push(note_for(&entry.id, PodNote::normal("Pulled", message)));
                }
            }
        }
        let (id, upkeep) = (entry.id.clone(), entry.upkeep.clone());
        let (mounter, cancel) = (self.inputs.mounter.clone(), entry.volumes.cancel.clone());
        let mounts = self.inputs.view.read(|store| PodMounts::new(mounter, store, entry.pod(), cancel));
        let solo = entry.pod().and_then(spec::solo::container);
        notes.into_iter().for_each(|note| self.note(note));
        self.tasks.spawn(executor.perform(id, solo, upkeep, mounts, in_order));
    }

    #[allow(clippy::too_many_arguments)]
    fn stop_container(
        &mut self,
        uid: &str,
        id: String,
        container: &str,
        grace: Duration,
        pre_stop: Option<Box<LifecycleHandler>>,
        why: String,
        now: Timestamp,
    ) {
        let pre_stop = pre_stop.and_then(|handler| Some((self.subject(uid, &id)?, handler)));
        let (Some(executor), Some(entry)) = (self.executor(), self.entries.get_mut(uid)) else { return };
        let at_once = grace.is_zero();
        let waits = if at_once { entry.stop_after } else { entry.retry_at };
        if entry.concluding.contains(&id) || waits.is_some_and(|at| Instant::now() < at) {
            return;
        }
        if at_once {
            entry.memory.killing.insert(id.clone());
        }
        entry.memory.stopping.insert(id.clone(), now.checked_add(grace).unwrap_or(Timestamp::MAX));
        tracing::debug!(container, pod = %entry.id.name, %why, "stopping a container");
        let note = note_for(&entry.id, PodNote::normal("Killing", why));
        self.note(note);
        self.tasks.spawn(executor.stop(id, grace, pre_stop));
    }

    fn pull(
        &mut self,
        uid: &str,
        container: String,
        restart_count: u32,
        request: PullSpec,
        unusable_secrets: &[String],
    ) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let policy = entry.pod().and_then(|pod| spec::find_container(pod.spec.as_ref()?, &container));
        let policy = policy.map(|container| planner::pull_policy(&container).to_owned()).unwrap_or_default();
        entry.memory.pull_begun(&container, restart_count);
        let mut notes = vec![PodNote::normal("Pulling", format!("Pulling image \"{}\"", request.origin()))];
        if !unusable_secrets.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
                unusable_secrets.join(", ")
            );
            notes.push(PodNote::warning("FailedToRetrieveImagePullSecret", message));
        }
        let notes: Vec<_> = notes.into_iter().map(|note| note_for(&entry.id, note)).collect();
        notes.into_iter().for_each(|note| self.note(note));
        let waiter = (uid.to_owned(), container, restart_count);
        if let Some(waiters) = self.awaited.get_mut(&request) {
            waiters.push(waiter);
            return;
        }
        let Some(linked) = &self.linked else { return };
        self.tasks.spawn(linked.pulls.clone().get(request.clone(), policy, self.reports.clone()));
        self.awaited.insert(request, vec![waiter]);
    }

    /// Proposes a pod's status or removal, unless the local replica already shows it or a write is in flight.
    fn propose(&mut self, uid: &str) {
        let full = self.proposals.len() >= PROPOSALS_AT_ONCE;
        let Some(entry) = self.entries.get_mut(uid) else { return };
        if entry.flying || entry.is_resting() {
            return;
        }
        let key = entry.key();
        let mut writes = Vec::new();
        // The replica's current object, which may be newer than the one being run.
        let shown = self.inputs.view.read(|store| store.get(&key).cloned());
        let Some(shown) = shown.filter(|shown| shown.uid() == uid) else { return };
        let noted = shown.typed::<Pod>().and_then(|pod| pod.status.clone());
        let status = entry.memory.status.clone().map(|status| planner::with_others(status, noted.as_ref()));
        if let Some(typed) = status
            && let Ok(status) = serde_json::to_value(&typed)
            && shown.value().get("status") != Some(&status)
        {
            writes.extend(self.inputs.view.read(|store| unlist_disrupted(store, &key, &shown, &typed)));
            // An earlier write checks the revision, and changes it.
            let seen = writes.is_empty().then(|| shown.revision());
            writes.push(Write::Status { key: key.clone(), uid: uid.to_owned(), status, seen });
        }
        if entry.forgotten
            && let Some(removal @ Write::Delete { .. }) = deletion::finish(&key, &shown)
        {
            writes.push(removal);
        }
        if writes.is_empty() {
            return;
        }
        if full {
            // The first write to complete frees a slot.
            self.dirty.insert(uid.to_owned());
            return;
        }
        entry.flying = true;
        let (propose, uid) = (self.inputs.propose.clone(), uid.to_owned());
        let mut revision = self.inputs.view.subscribe();
        let proposal = async move {
            let outcome = propose.propose(Txn::from(writes)).await;
            // A replica that lags would produce the same proposal again at once.
            if matches!(outcome, Ok(Err(_))) {
                let _ = tokio::time::timeout(FIRST_RETRY, revision.changed()).await;
            }
            (uid, outcome)
        };
        self.proposals.push(proposal.boxed());
    }

    pub(crate) fn proposed(&mut self, (uid, outcome): Outcome) {
        let uid = uid.as_str();
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.flying = false;
        match outcome {
            Ok(Ok(_)) => entry.refusals = 0,
            // Another writer changed or removed the pod, so it is planned again.
            Ok(Err(refused)) => tracing::debug!(%refused, "a status came too late"),
            Err(unavailable) => {
                tracing::debug!(%unavailable, pod = %entry.id.name, "a status waits");
                let wait = FIRST_RETRY.saturating_mul(1 << entry.refusals.min(8)).min(LONGEST_RETRY);
                entry.refusals = entry.refusals.saturating_add(1);
                entry.retry_at = Some(Instant::now() + wait);
            }
        }
        self.follow();
        self.dirty.insert(uid.to_owned());
    }
}

/// Counts a restart for the back-off.
fn remember_start(entry: &mut Entry, name: &str, restart_count: u32) {
    let role = Role::Container(name.to_owned());
    let before = entry.containers.values().filter(|observed| observed.role == role);
    let ran =
        before.max_by_key(|observed| observed.restart_count).and_then(|observed| match &observed.state {
            RunState::Exited(exit) => {
                Duration::try_from(exit.finished_at.duration_since(exit.started_at?)).ok()
            }
            _ => None,
        });
    entry.memory.restarted(name, restart_count, ran);
    entry.memory.made(None);
}
