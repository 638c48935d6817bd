//! Removing a pod's or a volume's directory, with what containers have created in it as other users.

use crate::engine::{Engine, EngineError};
use crate::files::{self, FileError};
use std::path::Path;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RemovalError {
    #[error("{}", .0.full())]
    Files(#[from] FileError),
    #[error("{}, and Docker cannot either: {}", .0.full(), .1)]
    Engine(FileError, EngineError),
}

/// A daemon that is not root needs the engine for the directories of other users.
pub(crate) async fn remove(dir: &Path, engine: Option<&dyn Engine>) -> Result<(), RemovalError> {
    match (remove_own(dir).await, engine) {
        (Err(denied), Some(engine)) if denied.is_denied() => {
            engine.erase_subdirectories(dir).await.map_err(|error| RemovalError::Engine(denied, error))?;
            Ok(remove_own(dir).await?)
        }
        (removed, _) => Ok(removed?),
    }
}

async fn remove_own(dir: &Path) -> Result<(), FileError> {
    let dir = dir.to_owned();
    match tokio::task::spawn_blocking(move || files::remove(&dir)).await {
        Ok(removed) => removed,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}
