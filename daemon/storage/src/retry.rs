//! Retries for the work of a node that is about to stop. Nodes often stop together, the leader among them.

use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longer than an election, but short, since it delays the stop of a node that has no quorum.
const GIVE_UP_AFTER: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Retry {
    first_failure: Option<Instant>,
}

impl Retry {
    /// Call it after a failure. Waits until the next attempt is due, or returns false to give up.
    pub(crate) async fn wait(&mut self) -> bool {
        if self.first_failure.get_or_insert_with(Instant::now).elapsed() >= GIVE_UP_AFTER {
            return false;
        }
        sleep(INTERVAL).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::Network;
    use crate::{PodLogs, Storage};
    use futures::StreamExt;
    use gaggle_base::pods::{
        ByteStream, Connection, LogOptions, PodRef, PodStreams, Process, ProcessOptions, Reach, StreamError,
    };
    use gaggle_sched::storage::{LOGS, ROOT, log_name};
    use serde_json::json;
    use std::sync::Arc;
    use tempfile::TempDir;

    const ELECTION: Duration = Duration::from_secs(1);

    /// Stores a piece on the first node and on another one. Both begin to stop.
    async fn with_leaving_holders(dir: &TempDir) -> (Arc<Network>, Arc<Storage>) {
        let network = Network::start(dir, "writer");
        let writer = network.nodes()[0].clone();
        let content = vec![1; 1 << 20];
        writer.write_for_namespace("default", LOGS, log_name("pod", "main"), &content[..]).await.unwrap();
        let holders = network.nodes().iter().filter(|node| !node.disk.list().unwrap().is_empty());
        holders.for_each(|node| node.announce_leaving());
        assert!(!writer.note_last_copies().await.unwrap().is_empty());
        (network, writer)
    }

    async fn during_an_election<T>(network: &Network, work: impl Future<Output = T>) -> T {
        network.set_has_leader(false);
        let elect = async {
            sleep(ELECTION).await;
            network.set_has_leader(true);
        };
        tokio::join!(work, elect).0
    }

    #[tokio::test]
    async fn a_handover_outlasts_an_election() {
        let dir = TempDir::new().unwrap();
        let (network, writer) = with_leaving_holders(&dir).await;
        during_an_election(&network, writer.hand_over(&|_| {})).await.unwrap();
        assert!(writer.note_last_copies().await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn a_handover_without_quorum_ends_with_the_reason() {
        let dir = TempDir::new().unwrap();
        let (network, writer) = with_leaving_holders(&dir).await;
        network.set_has_leader(false);
        let error = writer.hand_over(&|_| {}).await.unwrap_err();
        assert!(error.to_string().contains("no quorum"), "{error}");
    }

    #[tokio::test]
    async fn of_two_holders_that_stop_together_the_later_one_answers_for_the_data() {
        let dir = TempDir::new().unwrap();
        let network = Network::start(&dir, "writer");
        let [writer, others @ ..] = network.nodes() else { panic!("no node") };
        let content = vec![1; 1 << 20];
        writer.write_for_namespace("default", LOGS, log_name("pod", "main"), &content[..]).await.unwrap();
        let later = others.iter().find(|node| !node.disk.list().unwrap().is_empty()).unwrap();
        writer.announce_leaving();
        writer.hand_over(&|_| {}).await.unwrap();
        later.announce_leaving();
        assert!(writer.note_last_copies().await.unwrap().is_empty());
        assert!(!later.note_last_copies().await.unwrap().is_empty());

        // If it fails before its handover, it warns nobody.
        network.set_is_off(if later.config.node == "first" { "first" } else { "second" }, true);
        assert!(!writer.note_last_copies().await.unwrap().is_empty());
    }

    struct OneLine;

    #[async_trait::async_trait]
    impl PodStreams for OneLine {
        async fn logs(&self, _: &PodRef, _: &LogOptions) -> Result<ByteStream, StreamError> {
            Ok(futures::stream::iter([Ok("2026-01-01T00:00:00Z done\n".into())]).boxed())
        }

        async fn process(&self, _: &PodRef, _: &ProcessOptions) -> Result<Process, StreamError> {
            Err(StreamError::BadRequest("the pod has finished".into()))
        }

        async fn port(&self, _: &PodRef, _: u16, _: Reach) -> Result<Box<dyn Connection>, StreamError> {
            Err(StreamError::BadRequest("the pod has finished".into()))
        }
    }

    #[tokio::test]
    async fn the_last_logs_are_stored_despite_an_election() {
        let dir = TempDir::new().unwrap();
        let network = Network::start(&dir, "writer");
        let writer = &network.nodes()[0];
        let ended = json!([{"name": "main", "state": {"terminated": {}}}]);
        let pod = json!({
            "metadata": {"uid": "pod"},
            "spec": {"nodeName": "writer"},
            "status": {"phase": "Succeeded", "containerStatuses": ended},
        });
        network.put("pods", "default", "finished", pod);
        let logs = PodLogs::start(writer.clone(), Arc::new(OneLine));
        assert!(during_an_election(&network, logs.store_before_stop()).await);
        assert!(writer.read(|records| records.tree(LOGS).lookup(ROOT, &log_name("pod", "main")).is_ok()));
    }
}
