//! The gate of a confined node, between the replica's pods and the agent's entries.
//!
//! A refused pod is never wanted, so nothing is planned from its spec or named after its UID. Containers that it has are
//! removed like those of a deleted pod, and then [`fail_forever`] fails it.

use super::state::Gate;
use super::state::{Refusal, Refusals, Shell};
use crate::files::layouts::LayoutError;
use crate::identity::PodId;
use crate::planner::{self, PodNote, note_for};
use gaggle_sched::confinement::{Violation, check_claims, check_pod};
use gaggle_sched::controller::{deletion, is_finished};
use gaggle_sched::state::{Key, Object, Propose, View, Write};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Of the Event, and of the pod's status.
const REASON: &str = "NodeConfined";
const REMEDY: &str = "Change the pod, or run it on a node without the label gaggle.dev/confined";
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum Refused {
    #[error(transparent)]
    Violation(#[from] Violation),
    #[error(transparent)]
    Layout(#[from] LayoutError),
}

/// A pod as the node may run it, and why it lacks some of its ephemeral containers.
fn permitted(pod: Arc<Pod>) -> Result<(Arc<Pod>, Vec<Violation>), Violation> {
    if check_pod(&pod).is_ok() {
        return Ok((pod, Vec::new()));
    }
    // A refused `kubectl debug` must not terminate its target pod.
    let mut kept = Pod::clone(&pod);
    let ephemeral = kept.spec.as_mut().and_then(|spec| spec.ephemeral_containers.take());
    check_pod(&kept)?;
    let mut violations = Vec::new();
    for container in ephemeral.into_iter().flatten() {
        let mut trial = kept.clone();
        trial.spec.get_or_insert_default().ephemeral_containers.get_or_insert_default().push(container);
        match check_pod(&trial) {
            Ok(()) => kept = trial,
            Err(violation) => violations.push(violation),
        }
    }
    Ok((Arc::new(kept), violations))
}

impl Shell {
    /// The pods among `objects` that this node may run, as it may run them.
    pub(super) fn pass_gate(&mut self, objects: Vec<Arc<Object>>) -> Vec<(Arc<Object>, Arc<Pod>)> {
        let pods = objects.into_iter().filter_map(|object| Some((object.clone(), object.typed::<Pod>()?)));
        let Some(mut gate) = self.gate.take() else { return pods.collect() };
        gate.layouts.prune(|uid| self.entries.contains_key(uid));
        let earlier = std::mem::take(&mut gate.refusals);
        let mut passed = Vec::new();
        for (object, pod) in pods {
            let id = PodId::of(&pod);
            let refused = match self.review(&gate, &id, &object, pod.clone()) {
                Ok(pod) => {
                    passed.push((object, pod));
                    continue;
                }
                Err(refused) => refused,
            };
            let message = format!("Pod was rejected: the node is confined, and {refused}. {REMEDY}");
            let since = earlier.get(&id).map(|refusal| refusal.since);
            if since.is_none() && !is_finished(&pod) {
                tracing::warn!(pod = id.name, namespace = id.namespace, %refused, "refusing a pod");
                self.note(note_for(&id, PodNote::warning(REASON, message.clone())));
            }
            if let Some(entry) = self.entries.get_mut(&id.uid).filter(|entry| entry.id == id) {
                entry.wanted = None;
                entry.offered = None;
                self.dirty.insert(id.uid.clone());
            }
            gate.refusals.insert(id, Refusal { message, since: since.unwrap_or_else(Instant::now) });
        }
        self.gate = Some(gate);
        passed
    }

    fn review(&self, gate: &Gate, id: &PodId, object: &Object, pod: Arc<Pod>) -> Result<Arc<Pod>, Refused> {
        self.inputs.view.read(|store| check_claims(store, &pod))?;
        let known = self.entries.get(&id.uid).and_then(|entry| entry.wanted.as_ref());
        if let Some(known) = known.filter(|known| std::ptr::eq(&*known.object, object)) {
            return Ok(known.pod.clone());
        }
        let before = known.and_then(|known| known.object.typed::<Pod>());
        let has_changed = before.is_none_or(|before| before.spec != pod.spec);
        let (pod, left_out) = permitted(pod)?;
        gate.layouts.pin(id, &pod)?;
        for violation in left_out.into_iter().filter(|_| has_changed) {
            let message = format!(
                "An ephemeral container is not started: the node is confined, and {violation}. {REMEDY}"
            );
            self.note(note_for(id, PodNote::warning(REASON, message)));
        }
        Ok(pod)
    }

    pub(super) fn is_refused(&self, id: &PodId) -> bool {
        self.gate.as_ref().is_some_and(|gate| gate.refusals.contains_key(id))
    }

    pub(super) fn is_refused_key(&self, key: &Key) -> bool {
        let mut refused = self.gate.iter().flat_map(|gate| gate.refusals.keys());
        refused.any(|id| id.namespace == key.namespace && id.name == key.name)
    }

    /// Lets [`fail_forever`] go ahead with the pods that are cleared away. A replacement must not run beside one.
    pub(super) fn publish_refusals(&self) {
        let Some(gate) = &self.gate else { return };
        let mut cleared = gate.refusals.clone();
        cleared.retain(|id, _| self.entries.get(&id.uid).is_none_or(|entry| entry.id != *id));
        gate.cleared.send_if_modified(|last| std::mem::replace(last, cleared) != *last);
    }
}

/// Fails refused pods, and completes their deletion.
pub(crate) async fn fail_forever(
    mut refusals: watch::Receiver<Refusals>,
    view: View,
    propose: Arc<dyn Propose>,
) {
    while let Ok(due) = refusals.wait_for(|all| !all.is_empty()).await.map(|all| all.clone()) {
        for (id, refusal) in due {
            let key = Key::of::<Pod>(id.namespace, id.name);
            let object = view.read(|store| store.get(&key).filter(|object| object.uid() == id.uid).cloned());
            if let Some(write) = object.and_then(|object| ending(&key, &object, refusal))
                && let Err(error) = propose.propose(write.into()).await
            {
                tracing::debug!(%error, "cannot fail a refused pod; will retry");
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// The write that a refused pod needs next, if any.
fn ending(key: &Key, object: &Object, refusal: Refusal) -> Option<Write> {
    if object.is_terminating() {
        return deletion::finish(key, object);
    }
    let pod = object.typed::<Pod>().filter(|pod| !is_finished(pod))?;
    // The leader may send the owner's replacement here again.
    if object.owner_uids().next().is_some()
        && refusal.since.elapsed() < super::admit::OWNED_PATIENCE.unsigned_abs()
    {
        return None;
    }
    let failed = PodStatus {
        phase: Some("Failed".into()),
        reason: Some(REASON.into()),
        message: Some(refusal.message),
        ..PodStatus::default()
    };
    let status = serde_json::json!(planner::with_others(failed, pod.status.as_ref()));
    Some(Write::Status {
        key: key.clone(),
        uid: object.uid().to_owned(),
        status,
        seen: Some(object.revision()),
    })
}
