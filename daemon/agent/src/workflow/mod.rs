//! The agent's work for a workflow's pod: input artifacts before its containers, outputs after them.

mod buckets;
pub(crate) mod inputs;
pub(crate) mod outputs;

pub use gaggle_base::unpack::unpack;

use crate::engine::EngineError;
use futures::TryStreamExt;
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::{ArtifactError, PodStorage};
use gaggle_base::unpack::too_large;
use gaggle_sched::state::View;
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
}

impl Stores {
    fn blobs(&self) -> Result<&dyn PodStorage, ArtifactError> {
        self.blobs.as_deref().ok_or(ArtifactError::NoStorage)
    }
}

/// Writes a stream to a file, and takes its size from the bytes that are `left`.
async fn save(mut content: ByteStream, to: &Path, left: &mut u64) -> io::Result<()> {
    let mut file = tokio::fs::File::create(to).await?;
    while let Some(part) = content.try_next().await? {
        *left = left.checked_sub(part.len() as u64).ok_or_else(too_large)?;
        file.write_all(&part).await?;
    }
    file.flush().await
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
