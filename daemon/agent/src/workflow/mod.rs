//! The agent's work for a workflow's pod: input artifacts before its containers, outputs after them.

mod buckets;
pub(crate) mod inputs;
mod keyed;
mod logs;
pub(crate) mod outputs;
pub(crate) mod placement;

use crate::engine::EngineError;
use futures::{StreamExt, TryStreamExt};
use gaggle_base::bucket::Bucket;
use gaggle_base::pods::ByteStream;
use gaggle_base::storage::{ArtifactError, PodStorage};
use gaggle_base::unpack::{room, too_large};
use gaggle_base::web::{Client, Waiting};
use gaggle_sched::state::View;
use gaggle_workflow::spec::Location;
use gaggle_workflow::task::artifact_file;
use std::io;
use std::path::{Path, PathBuf};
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

    /// Saves a blob's tar archive as the file `to`.
    async fn save_blob(&self, blob: &str, to: &Path) -> Result<(), ArtifactError> {
        let content = self.blobs()?.read_artifact(&artifact_file(&self.namespace, blob))?;
        // The nodes that hold a blob may be switched off for now.
        let content =
            content.map_err(|error| io::Error::other(ArtifactError::Unavailable(error.to_string())));
        let saved = save(content.boxed(), to, room(to.parent().unwrap_or(to))?).await.map(drop);
        saved.map_err(|error| error.downcast().unwrap_or_else(ArtifactError::from))
    }

    fn bucket(&self, location: &Location) -> io::Result<Bucket> {
        Bucket::open(location, &self.view, &self.namespace, self.web.clone())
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

/// Where `below` in `root` really is. It must be inside `bound`, whose own path has no link.
fn resolve(root: &Path, below: &str, bound: &Path) -> io::Result<PathBuf> {
    let path = root.join(below.trim_matches('/')).components().collect::<PathBuf>().canonicalize();
    // The same answer whether or not the path exists on this machine.
    path.ok().filter(|path| path.starts_with(bound)).ok_or_else(|| io::ErrorKind::NotFound.into())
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
