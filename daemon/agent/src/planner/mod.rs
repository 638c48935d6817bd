//! The pure planner of a pod's next actions and status.
//!
//! `plan` maps the desired state (the pod), the observed state (its containers) and memory (back-offs, pulls, refusals) to
//! actions and a status. It is deterministic, and must not access the engine, the clock or any channel.

mod action;
mod backoff;
mod conditions;
mod draft;
mod ending;
mod eviction;
mod halt;
mod image_index;
mod images;
mod input;
mod interruption;
mod memory;
mod notes;
mod running;
mod standing;
mod status;
mod waiting;
mod writes;

pub use action::{Action, Plan};
use draft::Draft;
pub(crate) use eviction::EVICTED;
pub use eviction::Eviction;
pub(crate) use halt::halt;
pub use image_index::ImageIndex;
pub(crate) use images::pull_policy;
pub use input::Input;
pub(crate) use interruption::is_work;
pub use memory::Memory;
pub(crate) use memory::{Health, Hook};
pub(crate) use notes::PodNote;
pub(crate) use notes::notes_between;
pub(crate) use standing::status_of;
pub use status::with_others;
pub(crate) use status::{FROZEN, RESIZE_IN_PROGRESS, RESIZE_PENDING};
pub use writes::Writes;

use super::hold::May;
use super::identity::{Observed, Role};
use gaggle_sched::controller::Note;
use std::time::Duration;

/// The next actions and the status of a pod, given the state of its writes to shared volumes and its eviction, if any.
pub fn plan(input: &Input, writes: &Writes, eviction: Option<&Eviction>) -> Plan {
    let mut draft = Draft::default();
    let pod = standing::PodStanding::of(input);
    let mut ending = ending::ending(input, &pod, &mut draft);
    writes::fail_if_lost(input, writes, &mut ending, &mut draft);
    eviction.inspect(|eviction| eviction.end(&mut ending, &mut draft));
    match ending {
        Some(ending) => ending::wind_down(input, &pod, &ending, &mut draft),
        None if input.may == May::Run => running::carry_on(input, &pod, &mut draft),
        None => waiting::wait(input, &pod, &mut draft),
    }
    eviction.inspect(|eviction| eviction.hurry(&mut draft));
    let drain = writes::hold(input, &pod, writes, &mut draft);
    let status = status::compose(input, &pod, &draft);
    Plan { actions: draft.actions, status, ending_since: draft.ending_since, wake_at: draft.wake_at, drain }
}

/// Stops and then removes the agent's containers that belong to no pod.
pub fn clear_away<'a>(orphans: impl Iterator<Item = &'a Observed>, memory: &Memory) -> Vec<Action> {
    /// No pod waits for them, but their writes to the node's disk should complete.
    const GRACE: Duration = Duration::from_secs(10);
    let orphans: Vec<_> = orphans.collect();
    let running = |orphan: &&&Observed| orphan.is_running() && orphan.role != Role::Sandbox;
    if orphans.iter().any(|orphan| running(&orphan)) {
        let stoppable =
            orphans.iter().filter(running).filter(|orphan| !memory.is_stopping(&orphan.id, orphan.single));
        return stoppable
            .map(|orphan| Action::Stop {
                id: orphan.id.clone(),
                container: match &orphan.role {
                    Role::Container(name) => name.clone(),
                    Role::Sandbox => String::new(),
                },
                // An orphaned at-most-once container may already run elsewhere.
                grace: if orphan.single { Duration::ZERO } else { GRACE },
                pre_stop: None,
                why: "no pod on this node explains it".to_owned(),
            })
            .collect();
    }
    let removals = orphans.iter().map(|orphan| Action::Remove {
        id: orphan.id.clone(),
        volumes: orphan.volumes.clone(),
        is_over: false,
    });
    removals.collect()
}

/// An Event about a pod, as shown by `kubectl describe`.
pub(crate) fn note_for(pod: &super::identity::PodId, note: PodNote) -> Note {
    use gaggle_sched::controller::NoteKind;
    use gaggle_sched::state::Key;
    Note {
        about: Key::of::<k8s_openapi::api::core::v1::Pod>(pod.namespace.clone(), pod.name.clone()),
        kind: if note.warning { NoteKind::Warning } else { NoteKind::Normal },
        reason: note.reason.to_owned(),
        message: note.message,
        source: "agent",
    }
}

#[cfg(test)]
mod tests;
