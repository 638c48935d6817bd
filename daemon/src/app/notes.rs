//! From what the agent and consensus noticed to Kubernetes Events that `describe` shows.

use super::now;
use gaggle_sched::controller::{Note, NoteKind, notes};
use gaggle_sched::state::{Propose, Txn, View, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

/// Notes stored in one go.
const AT_ONCE: usize = 128;
/// After a failure (no quorum) notes wait this long.
const AGAIN: Duration = Duration::from_secs(1);
/// How long the routine Events of a pod's start wait for the next ones, to share one Raft entry.
const GATHER: Duration = Duration::from_secs(1);

/// Stores notes as events until the agent ends.
pub(crate) async fn store_forever(
    view: View,
    propose: Arc<dyn Propose>,
    mut notes: mpsc::Receiver<Note>,
    node: String,
) {
    // At once, because an Event names the time and its object's uid.
    let record = |batch: &[Note]| view.read(|store| notes::record(store, batch, &now(), &node));
    let mut batch = Vec::with_capacity(AT_ONCE);
    while !batch.is_empty() || notes.recv_many(&mut batch, AT_ONCE).await > 0 {
        let until = Instant::now() + GATHER;
        let mut gathered: Vec<Txn> = Vec::new();
        loop {
            let txns = record(&batch);
            // A repeated Event is counted on top of the stored one, so these notes wait for the next round.
            if txns.iter().any(|txn| gathered.iter().any(|earlier| is_same_event(txn, earlier))) {
                break;
            }
            gathered.extend(txns);
            let may_wait = batch.iter().all(is_routine) && gathered.len() < AT_ONCE;
            batch.clear();
            if !may_wait || !matches!(timeout_at(until, notes.recv_many(&mut batch, AT_ONCE)).await, Ok(1..))
            {
                break;
            }
        }
        store(&*propose, gathered).await;
    }
}

fn is_routine(note: &Note) -> bool {
    note.kind == NoteKind::Normal && matches!(note.reason.as_str(), "Pulled" | "Created" | "Started")
}

fn is_same_event(one: &Txn, other: &Txn) -> bool {
    one.writes.iter().map(Write::key).eq(other.writes.iter().map(Write::key))
}

async fn store(propose: &dyn Propose, txns: Vec<Txn>) {
    for outcome in futures::future::join_all(txns.into_iter().map(|txn| propose.propose(txn))).await {
        match outcome {
            Ok(Ok(_)) => {}
            Ok(Err(refused)) => tracing::debug!(%refused, "an event was not stored"),
            Err(error) => {
                tracing::debug!(%error, "cannot store Events at the moment");
                return tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::state::{Applied, Key, Refused, Resource, Unavailable};
    use std::sync::Mutex;

    /// Applies each Event, and keeps its time and message.
    struct Log(View, Mutex<Vec<(Instant, String)>>);

    #[async_trait::async_trait]
    impl Propose for Log {
        async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
            let applied = self.0.write(|store| store.apply(&txn)).unwrap();
            let event = self.0.read(|store| store.get(txn.writes[0].key()).unwrap().clone());
            self.1.lock().unwrap().push((Instant::now(), event.value()["message"].as_str().unwrap().into()));
            Ok(Ok(applied))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn routine_events_are_stored_together_and_in_order_and_others_at_once() {
        let log = Arc::new(Log(View::default(), Mutex::default()));
        let (sender, notes) = mpsc::channel(8);
        let storing = tokio::spawn(store_forever(log.0.clone(), log.clone(), notes, "d1".into()));
        let pod = Key::new(Resource::fixed("pods"), "default", "a");
        let began = Instant::now();
        for (millis, reason, message) in [
            (0, "Pulled", "pulled"),
            (100, "Created", "created a"),
            (200, "Created", "created b"),
            (2000, "Started", "started"),
            (2100, "Killing", "killing"),
        ] {
            tokio::time::sleep_until(began + Duration::from_millis(millis)).await;
            sender.send(Note::normal(&pod, "kubelet", reason, message)).await.unwrap();
        }
        drop(sender);
        storing.await.unwrap();
        let stored = log.1.lock().unwrap();
        let stored: Vec<_> =
            stored.iter().map(|(at, text)| ((*at - began).as_millis(), text.as_str())).collect();
        let expected =
            [(200, "pulled"), (200, "created a"), (1200, "created b"), (2100, "started"), (2100, "killing")];
        assert_eq!(stored, expected);
    }
}
