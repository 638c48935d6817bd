//! Pulls from registries, and the memory of those that do not answer.

use super::{PROGRESS_EVERY, Pulls, Report};
use crate::engine::{Credentials, EngineError};
use crate::images::Stage;
use crate::spec::PullSpec;
use futures::StreamExt;
use gaggle_sched::images::names;
use gaggle_sched::scheduler::repository;
use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// How long a pull may be silent. Docker may report nothing while it unpacks a large layer.
pub(super) const REGISTRY_SILENCE: Duration = Duration::from_secs(600);

/// Part of the error of a pull that was abandoned for its silence.
pub(super) const NO_ANSWER: &str = "did not answer within";

/// For how long a registry that did not answer is not asked for an image that is here already.
const REGISTRY_REST: Duration = Duration::from_secs(60);

/// How many registries are remembered as silent.
const REGISTRIES: usize = 64;

impl Pulls {
    /// Tries each credential until the pull succeeds. Returns Docker's name for the image.
    pub(super) async fn ask_with_each(
        &self,
        request: &PullSpec,
        registry: &str,
        answer_within: Duration,
        reports: &mpsc::Sender<Report>,
    ) -> Result<String, String> {
        let Some((first, others)) = request.credentials.split_first() else {
            return self.ask_registry(request, None, registry, answer_within, reports).await;
        };
        let mut refused =
            match self.ask_registry(request, Some(first), registry, answer_within, reports).await {
                Ok(name) => return Ok(name),
                Err(why) => vec![why],
            };
        for credentials in others {
            // Other credentials do not help with an unresponsive registry.
            if self.is_silent(registry) {
                break;
            }
            match self.ask_registry(request, Some(credentials), registry, answer_within, reports).await {
                Ok(name) => return Ok(name),
                Err(why) if refused.contains(&why) => {}
                Err(why) => refused.push(why),
            }
        }
        Err(refused.join("; "))
    }

    async fn ask_registry(
        &self,
        request: &PullSpec,
        credentials: Option<&Credentials>,
        registry: &str,
        answer_within: Duration,
        reports: &mpsc::Sender<Report>,
    ) -> Result<String, String> {
        let mut name = request.origin();
        // A pull by tag would move that tag. A lab's nodes have no tags but gaggle's.
        if name != request.image && names::digest_of(&name).is_none() && !self.builds.catalog().has_source {
            let digest =
                tokio::time::timeout(answer_within, self.engine.registry_digest(&name, credentials)).await;
            let digest = digest.map_err(|_| self.note_silence(registry, answer_within))?;
            name = format!(
                "{}@{}",
                repository(&name),
                digest.map_err(|error| self.note_failure(registry, &error))?
            );
        }
        let mut pull = self.engine.pull(&name, credentials);
        let mut layers: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        let (mut patience, mut noted) = (answer_within, Instant::now());
        loop {
            let line = match tokio::time::timeout(patience, pull.next()).await {
                Ok(Some(line)) => line,
                Ok(None) => return Ok(name),
                Err(_) => return Err(self.note_silence(registry, patience)),
            };
            match line {
                Ok(progress) => {
                    patience = REGISTRY_SILENCE;
                    self.builds.fetches().reach(&request.image, Stage::Receiving);
                    if let (Some(current), Some(total)) = (progress.current_bytes, progress.total_bytes)
                        && progress.status == "Downloading"
                    {
                        layers.insert(progress.layer, (current, total));
                    } else if progress.status == "Download complete"
                        && let Some((current, total)) = layers.get_mut(&progress.layer)
                    {
                        // Docker does not report a layer's last bytes.
                        *current = *total;
                    }
                    if noted.elapsed() >= PROGRESS_EVERY && !layers.is_empty() {
                        noted = Instant::now();
                        let (current, total) =
                            layers.values().fold((0, 0), |sum, layer| (sum.0 + layer.0, sum.1 + layer.1));
                        let request = request.clone();
                        let _ = reports.send(Report::PullProgress { request, current, total }).await;
                    }
                }
                Err(error) => return Err(self.note_failure(registry, &error)),
            }
        }
    }

    /// Returns the message.
    fn note_silence(&self, registry: &str, waited: Duration) -> String {
        self.keep_silent(registry);
        format!("{registry} {NO_ANSWER} {} s", waited.as_secs())
    }

    /// Returns the message.
    fn note_failure(&self, registry: &str, error: &EngineError) -> String {
        if is_network(error) {
            self.keep_silent(registry);
        } else {
            self.has_spoken(registry);
        }
        error.to_string()
    }

    pub(super) fn is_silent(&self, registry: &str) -> bool {
        let silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        silent.get(registry).is_some_and(|until| Instant::now() < *until)
    }

    fn has_spoken(&self, registry: &str) {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner).remove(registry);
    }

    fn keep_silent(&self, registry: &str) {
        let mut silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        silent.retain(|_, until| now < *until);
        if silent.len() < REGISTRIES {
            silent.insert(registry.to_owned(), now + REGISTRY_REST);
        }
    }
}

/// Whether an error says that the registry has the image only for other platforms, in the words of either image store.
pub(super) fn lacks_variant(error: &str) -> bool {
    error.contains("no matching manifest for") || error.contains("no match for platform")
}

/// Whether a pull failed because the registry is unreachable, judging by Docker's message.
fn is_network(error: &EngineError) -> bool {
    const SIGNS: [&str; 8] = [
        "dial tcp",
        "lookup ",
        "i/o timeout",
        "no such host",
        "connection refused",
        "network is unreachable",
        "Client.Timeout",
        "TLS handshake timeout",
    ];
    let text = error.to_string();
    SIGNS.iter().any(|sign| text.contains(sign))
}
