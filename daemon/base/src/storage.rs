//! The agent's interface to shared volumes.

use crate::pods::PodRef;
use std::path::PathBuf;

/// Why a pod's writes are not all committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    /// A write failed. The pod fails with this message, even if its containers exited with 0.
    #[error("{0}")]
    Failed(String),
    /// Writes were lost through no fault of the pod. It fails as disrupted, so a Job replaces it.
    #[error("{0}")]
    Disrupted(String),
}

/// Mounts shared volumes for the pods of one node. The agent drops the futures of a pod that is deleted.
#[async_trait::async_trait]
pub trait PodStorage: Send + Sync + 'static {
    /// Returns the host directory of the volume `handle`, mounted for `pod`. Idempotent; called before every
    /// container start. The directory is outside the pod's own, and I/O on it may block for a long time.
    ///
    /// # Errors
    /// The container waits with a `FailedMount` Event, and the call is retried.
    async fn mount(&self, pod: &PodRef, handle: &str) -> Result<PathBuf, String>;

    /// Waits until everything the pod wrote is committed. Called after its containers have ended and before
    /// its terminal phase is reported, and again if the daemon restarts in between. Not called for a pod
    /// that never had a container.
    async fn drain(&self, pod: &PodRef) -> Result<(), DrainError>;

    /// Why a mount of the pod died, if one did. Polled while a container runs, so it must be cheap.
    fn broken(&self, pod: &PodRef) -> Option<String>;
}
