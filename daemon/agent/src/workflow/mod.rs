//! The agent's work for a workflow's pod: input artifacts before its containers, outputs after them.

mod buckets;
pub(crate) mod inputs;
pub(crate) mod outputs;

pub use gaggle_base::unpack::unpack;

use crate::engine::EngineError;
use futures::TryStreamExt;
use gaggle_base::bucket::Bucket;
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::{ArtifactError, PodStorage};
use gaggle_base::unpack::too_large;
use gaggle_base::web::{Client, Waiting};
use gaggle_sched::state::View;
use gaggle_workflow::spec::Location;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// Access to the artifacts of one namespace.
pub(crate) struct Stores {
    pub namespace: String,
    pub blobs: Option<Arc<dyn PodStorage>>,
    /// For the Secrets of buckets.
    pub view: View,
    /// It reaches what the pod would reach.
    pub web: Client,
    pub waiting: Waiting,
}

impl Stores {
    fn blobs(&self) -> Result<&dyn PodStorage, ArtifactError> {
        self.blobs.as_deref().ok_or(ArtifactError::NoStorage)
    }

    fn bucket(&self, location: &Location) -> io::Result<Bucket> {
        Bucket::with_client(location, &self.view, &self.namespace, self.web.clone())
    }
}

/// Writes a stream of at most `left` bytes to a file. Returns the bytes that are left then.
async fn save(mut content: ByteStream, to: &Path, mut left: u64) -> io::Result<u64> {
    let mut file = tokio::fs::File::create(to).await?;
    let written = async {
        while let Some(part) = content.try_next().await? {
            left = left.checked_sub(part.len() as u64).ok_or_else(too_large)?;
            file.write_all(&part).await?;
        }
        Ok(left)
    };
    let written = written.await;
    // Also after a failure: a write that is still under way must not reach the file of the next attempt.
    file.flush().await.and(written)
}

impl From<EngineError> for ArtifactError {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::NotFound(_) => Self::NotFound,
            EngineError::Unreachable { .. } => Self::Unavailable(error.to_string()),
            _ => Self::Failed(error.to_string()),
        }
    }
}

/// Names the input or output in an error.
fn about(field: &str, name: &str, error: ArtifactError) -> ArtifactError {
    let message = format!("{field}.{name}: {error}");
    if matches!(error, ArtifactError::Unavailable(_)) {
        ArtifactError::Unavailable(message)
    } else {
        ArtifactError::Failed(message)
    }
}
