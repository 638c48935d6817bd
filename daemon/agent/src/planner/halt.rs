//! Stopping a pod that stays bound to its node, because the machine shuts down.

use super::action::Action;
use super::draft::Draft;
use super::ending;
use super::input::Input;
use super::standing::PodStanding;
use crate::spec::is_sidecar;
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;

/// The stops that are due, and the new [`super::Memory::ending_since`].
///
/// The sandbox stops right after the last main container. From that, the next daemon sees that the pod was
/// [interrupted](super::interruption).
pub(crate) fn halt(input: &Input) -> (Vec<Action>, Option<Timestamp>) {
    let pod = PodStanding::of(input);
    let mut draft = Draft::default();
    ending::stop_all(input, &pod, &mut draft);
    if let Some(sandbox) = pod.sandbox.filter(|it| it.is_running() && !input.memory.is_stopping(&it.id, true))
        && pod.running().all(|(container, _)| is_sidecar(container))
    {
        draft.actions.push(Action::Stop {
            id: sandbox.id.clone(),
            container: String::new(),
            grace: Duration::ZERO,
            pre_stop: None,
            why: "The node is shutting down".to_owned(),
        });
    }
    (draft.actions, draft.ending_since)
}
