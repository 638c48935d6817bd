//! What others ask about this desktop's pods while the loop goes on: the loop alone knows their containers.

use super::Shell;
use super::entry::Entry;
use crate::engine::Attachment;
use crate::logs::{self, LogTarget};
use crate::talk::{self, Address, Running};
use gaggle_base::pods::{LogOptions, PodRef, Reach, Stdio, StreamError};
use tokio::sync::oneshot;

/// Questions about pods that wait for the loop.
pub const QUESTIONS_WAITING: usize = 64;

/// Where the answer to a question goes.
pub type Answer<T> = oneshot::Sender<Result<T, StreamError>>;

/// What is asked about a pod on this desktop.
pub enum Question {
    /// Which container's log is meant.
    Log { pod: PodRef, options: LogOptions, answer: Answer<LogTarget> },
    /// Which running container can be talked with.
    Running { pod: PodRef, container: String, answer: Answer<Running> },
    /// The same, and how its own process is joined.
    Attach { pod: PodRef, container: String, stdio: Stdio, answer: Answer<(String, Attachment)> },
    /// Where its ports are.
    Address { pod: PodRef, reach: Reach, answer: Answer<Address> },
    /// From the monitor: which pods are here.
    Pods { with_finished: bool, answer: oneshot::Sender<Vec<crate::monitor::Tracked>> },
    /// From the monitor: the containers that are being removed because their pod is no longer assigned to this node.
    DepartingContainers { answer: oneshot::Sender<Vec<String>> },
    /// From the monitor: what containers use now, by the uid of their pod.
    Sampled(Vec<(String, crate::monitor::Total)>),
    /// From the monitor: this pod must go.
    Evict { uid: String, eviction: crate::planner::Eviction },
    /// From the monitor: an Event for this pod.
    Note { uid: String, note: crate::planner::PodNote },
    /// For a pull that no pod asks for.
    Pulls { answer: Answer<std::sync::Arc<super::pulls::Pulls>> },
    /// The machine shuts down. Have all pods stopped?
    Halt { answer: Answer<bool> },
    /// This container is about to be killed.
    Interrupt { container: String, why: &'static str, answer: Answer<()> },
}

impl Shell {
    /// Finds what is asked for among this desktop's pods. Whoever asked may have gone.
    pub fn answer(&mut self, question: Question) {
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
                let found = self
                    .entry_for(&pod)
                    .and_then(|entry| talk::running(entry.pod(), &entry.id, &entry.containers, &container));
                let _ = answer.send(found);
            }
            Question::Attach { pod, container, stdio, answer } => {
                let found = self.entry_for(&pod).and_then(|entry| {
                    let running = talk::running(entry.pod(), &entry.id, &entry.containers, &container)?;
                    let Running { id, tty, end, listens } = running;
                    // What is short says all it has to say before anybody is there.
                    let replays = entry.joined.insert(container, id.clone()).as_ref() != Some(&id) && listens;
                    // Whether there is a terminal was decided when the container was made.
                    Ok((id, Attachment { stdio: Stdio { tty, ..stdio }, end, replays }))
                });
                let _ = answer.send(found);
            }
            Question::Address { pod, reach, answer } => {
                let own = talk::own_address(&self.desktop.host_ips, self.desktop.gateway);
                let found = self
                    .entry_for(&pod)
                    .and_then(|entry| talk::address(entry.pod(), &entry.id, &entry.containers, reach, own));
                let _ = answer.send(found);
            }
        }
    }

    /// The pod, if it is this desktop's and the engine answers.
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
