//! Whether the cluster has quorum, and riding out an election, a new epoch or a restart of the daemon.

use super::api::{Api, is_transient};
use crate::plan::Kind;
use anyhow::{Result, bail};
use axum::http::Method;
use gaggle_base::health::NO_LEADER;
use gaggle_client_base::connection::RequestError;
use gaggle_client_base::outage::{PATIENCE, is_outage};
use gaggle_client_base::workflow::POLL;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const NO_QUORUM: &str = "the cluster has no quorum: switch on more of its nodes, or go on without them with \
                         `sudo gaggle recover`. `gaggle status` lists them";
/// Nodes that have just started find each other within this.
pub(crate) const QUORUM_WITHIN: Duration = Duration::from_secs(5);
/// Longer than the cluster waits for stuck voters.
const LEADER_WITHIN: Duration = Duration::from_secs(180);
/// Attempts after a broken connection, if the daemon seems well.
const RECONNECTS: usize = 3;

/// Why there is no quorum.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoQuorum {
    NoLeader,
    TooFewNodes,
}

impl NoQuorum {
    pub(crate) fn explain(self) -> &'static str {
        match self {
            Self::NoLeader => NO_LEADER,
            Self::TooFewNodes => NO_QUORUM,
        }
    }
}

impl Api<'_> {
    /// Never, on Kubernetes.
    pub(crate) async fn lacks_quorum(&self) -> Result<Option<NoQuorum>> {
        if self.kind == Kind::Job {
            return Ok(None);
        }
        match self.client.connection.stream(Method::GET, "/readyz", "*/*").await {
            Err(RequestError::Refused(status)) if status.message.contains(NO_LEADER) => {
                Ok(Some(NoQuorum::NoLeader))
            }
            Err(RequestError::Refused(status)) if status.code >= 500 => Ok(Some(NoQuorum::TooFewNodes)),
            answer => Ok(answer.map(|_| None)?),
        }
    }

    pub(crate) async fn has_quorum(&self) -> Result<bool> {
        Ok(self.lacks_quorum().await?.is_none())
    }

    pub(crate) async fn require_quorum(&self) -> Result<()> {
        self.await_quorum().await.map(drop)
    }

    /// Returns once too few nodes are left for quorum.
    pub(crate) async fn majority_lost(&self) {
        loop {
            sleep(QUORUM_WITHIN).await;
            if matches!(self.lacks_quorum().await, Ok(Some(NoQuorum::TooFewNodes))) {
                return;
            }
        }
    }

    /// Returns whether it had to wait.
    async fn await_quorum(&self) -> Result<bool> {
        let began = Instant::now();
        let mut too_few_since = None;
        let mut has_waited = false;
        let mut is_mentioned = false;
        loop {
            let lack = self.lacks_quorum().await;
            too_few_since = too_few_since.filter(|_| matches!(lack, Ok(Some(NoQuorum::TooFewNodes))));
            let why = match lack {
                Ok(None) => return Ok(has_waited),
                Ok(Some(NoQuorum::TooFewNodes)) => {
                    if too_few_since.get_or_insert_with(Instant::now).elapsed() >= QUORUM_WITHIN {
                        bail!(NO_QUORUM);
                    }
                    None
                }
                Ok(Some(NoQuorum::NoLeader)) if began.elapsed() < LEADER_WITHIN => Some(NO_LEADER.to_owned()),
                Ok(Some(NoQuorum::NoLeader)) => bail!("{NO_LEADER}; see `gaggle status`"),
                Err(error) if is_outage(&error) && began.elapsed() < PATIENCE => Some(error.to_string()),
                Err(error) => return Err(error),
            };
            if let Some(why) = why.filter(|_| began.elapsed() >= QUORUM_WITHIN && !is_mentioned) {
                is_mentioned = true;
                self.events.note(format!("waiting: {why}"));
            }
            has_waited = true;
            sleep(POLL).await;
        }
    }

    /// Whether the error came with an outage, which is over now.
    pub(crate) async fn has_recovered_from(&self, error: &anyhow::Error) -> bool {
        is_transient(error) && self.await_quorum().await.unwrap_or(false)
    }

    /// Repeats `work` after an outage. It must be safe to repeat.
    pub(crate) async fn ride_out<T>(&self, work: impl AsyncFn() -> Result<T>) -> Result<T> {
        let mut reconnects = 0..RECONNECTS;
        loop {
            let error = match work().await {
                Err(error) if is_transient(&error) => error,
                outcome => return outcome,
            };
            let is_broken = matches!(
                error.downcast_ref(),
                Some(RequestError::Broken { .. } | RequestError::Unreachable { .. })
            );
            match self.await_quorum().await {
                Ok(true) => {}
                Ok(false) if is_broken && reconnects.next().is_some() => sleep(POLL).await,
                Ok(false) | Err(_) => return Err(error),
            }
        }
    }
}
