//! The agent's interface to shared volumes.

use crate::pods::{ByteStream, PodRef};
use std::io::ErrorKind;
use std::path::PathBuf;

/// The reason of the Event of a pod that waits, in a read, for nodes that are off or for the source of a served volume.
pub const INPUT_OFFLINE: &str = "InputOffline";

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

/// Why a workflow's input or output could not be read or stored.
#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// The artifact does not exist.
    #[error("not found")]
    NotFound,
    /// This node runs without a blob store.
    #[error("this node has no blob store")]
    NoStorage,
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// A failure that is not expected to pass.
    #[error("{0}")]
    Failed(String),
}

impl From<std::io::Error> for ArtifactError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            ErrorKind::NotFound => Self::NotFound,
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Self::Failed(
                "the node's disk is full; free space in its data directory, then retry the workflow".into(),
            ),
            _ => Self::Failed(error.to_string()),
        }
    }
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

    /// Opens a workflow artifact in the blob store.
    fn read_artifact(&self, _name: &str) -> Result<ByteStream, ArtifactError> {
        Err(ArtifactError::NoStorage)
    }

    /// Stores a workflow artifact, replacing one of the same name. Returns once it is committed.
    async fn write_artifact(&self, _name: &str, _content: ByteStream) -> Result<(), ArtifactError> {
        Err(ArtifactError::NoStorage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named_with_the_remedy() {
        let error = ArtifactError::from(std::fs::write("/dev/full", "x").unwrap_err());
        assert!(error.to_string().starts_with("the node's disk is full; free space"), "{error}");
    }
}
