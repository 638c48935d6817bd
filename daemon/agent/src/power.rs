//! What the agent does when its machine shuts down or suspends.

use crate::Agent;
use crate::engine::PodCgroup;
use crate::shell::Question;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_EVERY: Duration = Duration::from_millis(50);
const ENGINE_RETURNS_WITHIN: Duration = Duration::from_secs(60);
/// Together these stay below the 5 s for which logind delays a suspend.
const FREEZES_WITHIN: Duration = Duration::from_millis(2500);
const DIES_WITHIN: Duration = Duration::from_millis(1500);
const NOT_FROZEN: &str =
    "The node was about to suspend, and the pod could not be frozen: it was waiting for a volume";

impl Agent {
    /// Stops all pods gracefully, and starts no more. The next agent restarts services, and fails interrupted work as disrupted.
    /// If pods were running, it waits up to a minute for an unreachable engine.
    pub async fn halt(&self) {
        let mut last_reachable = Instant::now();
        loop {
            if self.ask(|answer| Question::Halt { answer }).await.unwrap_or(true) {
                return;
            }
            if self.engine.borrow().is_some() {
                last_reachable = Instant::now();
            } else if last_reachable.elapsed() >= ENGINE_RETURNS_WITHIN {
                return tracing::warn!("cannot stop the pods: Docker does not answer");
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// The cgroup of all pods.
    pub fn cgroup(&self) -> PodCgroup {
        PodCgroup::of(&self.owner.cluster)
    }

    /// Freezes all pods at once, until [`PodCgroup::thaw`] or the next agent's start.
    ///
    /// A process that waits for a shared volume cannot be frozen, and would make the suspend fail. Its container is killed.
    pub async fn freeze_for_suspend(&self) -> io::Result<()> {
        let cgroup = self.cgroup();
        cgroup.freeze()?;
        for container in unfrozen_after(&cgroup, FREEZES_WITHIN).await {
            tracing::warn!(container, "killing a container that cannot be frozen");
            let question =
                |answer| Question::Interrupt { container: container.clone(), why: NOT_FROZEN, answer };
            // An agent that has stopped reports nothing.
            _ = self.ask(question).await;
            cgroup.kill(&container);
        }
        match unfrozen_after(&cgroup, DIES_WITHIN).await.first() {
            Some(container) => {
                Err(io::Error::other(format!("container {container} neither freezes nor ends")))
            }
            None => Ok(()),
        }
    }
}

async fn unfrozen_after(cgroup: &PodCgroup, wait: Duration) -> Vec<String> {
    let deadline = Instant::now() + wait;
    loop {
        let unfrozen = cgroup.unfrozen();
        if unfrozen.is_empty() || Instant::now() >= deadline {
            return unfrozen;
        }
        sleep(POLL_EVERY).await;
    }
}
