//! The agent's work for a workflow's pod: input artifacts before its containers, outputs after them.

pub(crate) mod inputs;
pub(crate) mod outputs;
mod unpack;

pub use unpack::unpack;

use crate::engine::EngineError;
use gaggle_base::storage::ArtifactError;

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
