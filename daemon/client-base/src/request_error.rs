//! The errors of requests to the API.

use kube::core::Status;
use std::time::Duration;
use tower::BoxError;

/// The daemon itself gives a write up after less than this when no quorum answers.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a request came to nothing.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages describe the variants")]
pub enum RequestError {
    /// The API understood, and refused.
    #[error("{}", refusal(.0))]
    Refused(Box<Status>),
    #[error("cannot reach a daemon at {address} (is it running? `gaggle up` starts it)")]
    Unreachable { address: String, source: BoxError },
    #[error("the request to {address} failed")]
    Broken { address: String, source: BoxError },
    #[error("{address} has not answered within {} s; `gaggle status` shows whether the cluster has quorum",
            ANSWER_TIMEOUT.as_secs())]
    Late { address: String },
    #[error("{address} did not answer with JSON: is it a gaggle daemon?")]
    NotJson { address: String, source: serde_json::Error },
}

impl RequestError {
    /// The reason of the API's refusal, as in `NotFound`; empty for other errors.
    pub fn reason(&self) -> &str {
        match self {
            Self::Refused(status) => &status.reason,
            _ => "",
        }
    }

    /// Whether the API answered 404.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == 404)
    }

    /// The resource version is too old to continue from: list again.
    pub(crate) fn is_expired(&self) -> bool {
        matches!(self, Self::Refused(status) if status.code == 410)
    }
}

fn refusal(status: &Status) -> String {
    match status.reason.as_str() {
        "" => format!("Error from server: {}", status.message),
        reason => format!("Error from server ({reason}): {}", status.message),
    }
}
