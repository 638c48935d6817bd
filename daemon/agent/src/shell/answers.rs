//! The loop's answer to each [`Question`].

use super::entry::Entry;
use super::question::Question;
use super::state::Shell;
use crate::engine::Attachment;
use crate::interactive::{self, Running};
use crate::logs::{self};
use gaggle_base::pods::{PodRef, Stdio, StreamError};

impl Shell {
    /// Answers from this node's pods. The caller may have gone.
    pub(crate) fn answer(&mut self, question: Question) {
        match question {
            Question::Pods { with_finished, answer } => _ = answer.send(self.tracked(with_finished)),
            Question::DepartingContainers { answer } => {
                let departing =
                    self.entries.values().filter(|entry| self.is_orphan(entry) && entry.offered.is_none());
                let containers = departing.flat_map(|entry| entry.containers.values());
                _ = answer.send(containers.map(|container| container.id.clone()).collect());
            }
            Question::Sampled(samples) => self.sampled(samples),
            Question::Evict { uid, eviction } => self.evict(uid, eviction),
            Question::Note { uid, note } => {
                if let Some(note) =
                    self.entries.get(&uid).map(|entry| crate::planner::note_for(&entry.id, note))
                {
                    self.note(note);
                }
            }
            Question::Pulls { answer } => {
                let problem = || self.inputs.engine_state.borrow().problem.clone().unwrap_or_default();
                let pulls = self.linked.as_ref().map(|linked| linked.pulls.clone());
                _ = answer.send(pulls.ok_or_else(|| StreamError::Unavailable(problem())));
            }
            Question::Halt { answer } => _ = answer.send(Ok(self.halt())),
            Question::Interrupt { container, why, answer } => {
                self.interrupt(&container, why);
                _ = answer.send(Ok(()));
            }
            Question::Log { pod, options, answer } => {
                let found = self.entry_for(&pod).and_then(|entry| {
                    let status = entry.memory.status.as_ref();
                    logs::target(entry.pod(), &entry.id, &entry.containers, status, &options)
                });
                let _ = answer.send(found);
            }
            Question::Running { pod, container, answer } => {
                let found = self.entry_for(&pod).and_then(|entry| {
                    interactive::running(entry.pod(), &entry.id, &entry.containers, &container)
                });
                let _ = answer.send(found);
            }
            Question::Attach { pod, container, stdio, answer } => {
                let found = self.entry_for(&pod).and_then(|entry| {
                    let running =
                        interactive::running(entry.pod(), &entry.id, &entry.containers, &container)?;
                    let Running { id, tty, end, listens } = running;
                    // A short-lived process writes all its output before a client attaches.
                    let replays = entry.joined.insert(container, id.clone()).as_ref() != Some(&id) && listens;
                    // The TTY setting was fixed when the container was created.
                    Ok((id, Attachment { stdio: Stdio { tty, ..stdio }, end, replays }))
                });
                let _ = answer.send(found);
            }
            Question::Address { pod, reach, answer } => {
                let own = interactive::own_address(&self.desktop.host_ips, self.desktop.gateway);
                let found = self.entry_for(&pod).and_then(|entry| {
                    interactive::address(entry.pod(), &entry.id, &entry.containers, reach, own)
                });
                let _ = answer.send(found);
            }
        }
    }

    /// The pod's entry, if it is on this node and the engine is reachable.
    fn entry_for(&mut self, pod: &PodRef) -> Result<&mut Entry, StreamError> {
        let missing = || StreamError::NotFound(format!("pod \"{}\" is not on this node", pod.name));
        let entry = self.entries.get_mut(&pod.uid).ok_or_else(missing)?;
        if self.linked.is_none() {
            let problem = self.inputs.engine_state.borrow().problem.clone().unwrap_or_default();
            return Err(StreamError::Unavailable(problem));
        }
        Ok(entry)
    }
}
