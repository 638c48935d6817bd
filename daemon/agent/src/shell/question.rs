//! Requests to the loop, which alone knows the pods' containers.

use crate::engine::Attachment;
use crate::interactive::{Address, Running};
use gaggle_base::pods::{LogOptions, PodRef, Reach, Stdio, StreamError};
use tokio::sync::oneshot;

/// Capacity of the request queue.
pub(crate) const QUESTIONS_WAITING: usize = 64;

/// The reply channel of a request.
pub(super) type Answer<T> = oneshot::Sender<Result<T, StreamError>>;

/// A request about a pod on this node.
pub(crate) enum Question {
    /// Resolves a log request to the id of its container.
    Log { pod: PodRef, options: LogOptions, answer: Answer<String> },
    /// Resolves a running container for exec.
    Running { pod: PodRef, container: String, answer: Answer<Running> },
    /// The same for attach, with the attachment's settings.
    Attach { pod: PodRef, container: String, stdio: Stdio, answer: Answer<(String, Attachment)> },
    /// Resolves the address of the pod's ports.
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
