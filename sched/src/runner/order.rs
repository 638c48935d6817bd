//! In which order a plan's transactions are proposed: those that rest on each other one after the other, and the others at
//! once, so that a plan of thousands takes as many batches and not as many flushes.

use super::turn::{Origin, Proposal};
use crate::controller::Note;
use crate::state::{Propose, Txn};
use futures::StreamExt;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The way to the group for the plans of one round, which share what may be under way at once.
pub(super) struct Order {
    propose: Arc<dyn Propose>,
    at_once: usize,
    slots: Semaphore,
}

impl Order {
    pub(super) fn new(propose: Arc<dyn Propose>, at_once: usize) -> Self {
        Self { propose, at_once, slots: Semaphore::new(at_once) }
    }

    /// Returns what there is to tell of, and the last reason why something has not happened.
    pub(super) async fn carry_out(
        self: Arc<Self>,
        proposal: Proposal,
    ) -> (Origin, Vec<Note>, Result<(), String>) {
        let Proposal { origin, txns, apart, notes: mut told } = proposal;
        for txn in txns {
            // Later ones may rest on it.
            if let Err(why) = self.propose(txn).await {
                return (origin, Vec::new(), Err(why));
            }
        }
        let mut outcome = Ok(());
        let mut outcomes = futures::stream::iter(apart)
            .map(|(txn, note)| {
                let order = self.clone();
                async move { order.propose(txn).await.map(|()| note) }
            })
            .buffer_unordered(self.at_once);
        while let Some(happened) = outcomes.next().await {
            match happened {
                Ok(note) => told.extend(note),
                Err(why) => outcome = Err(why),
            }
        }
        drop(outcomes);
        (origin, told, outcome)
    }

    async fn propose(&self, txn: Txn) -> Result<(), String> {
        let _slot = self.slots.acquire().await.map_err(|closed| closed.to_string())?;
        match self.propose.propose(txn).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refused)) => Err(refused.to_string()),
            Err(unavailable) => Err(unavailable.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Applied, Expect, Key, Refused, Resource, Revision, Unavailable, Write};
    use std::sync::Mutex;
    use std::time::Duration;
    use tokio::sync::Barrier;

    /// A group that answers nobody whose name begins with `apart` before three such wait.
    struct Group {
        together: Barrier,
        committed: Mutex<Vec<String>>,
    }

    #[async_trait::async_trait]
    impl Propose for Group {
        async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
            let key = txn.writes[0].key().clone();
            if key.name.starts_with("apart") {
                self.together.wait().await;
            }
            if key.name.ends_with("late") {
                return Ok(Err(Refused::NotFound(key)));
            }
            self.committed.lock().unwrap().push(key.name);
            Ok(Ok(Applied { revision: Revision::default() }))
        }
    }

    fn key(name: &str) -> Key {
        Key::new(Resource::fixed("pods"), "default", name)
    }

    fn txn(name: &str) -> Txn {
        Write::delete(key(name), Expect::Any).into()
    }

    async fn carried_out(txns: &[&str]) -> (Vec<String>, Vec<String>, Result<(), String>) {
        let group = Arc::new(Group { together: Barrier::new(3), committed: Mutex::default() });
        let order = Arc::new(Order::new(group.clone(), 3));
        let note = |name: &str| Note::normal(&key(name), "test", "Deleted", name);
        let proposal = Proposal {
            origin: Origin::Nodes,
            txns: txns.iter().map(|name| txn(name)).collect(),
            apart: ["apart-1", "apart-2", "apart-late"].map(|name| (txn(name), Some(note(name)))).into(),
            notes: vec![note("all")],
        };
        let (_, told, outcome) =
            tokio::time::timeout(Duration::from_secs(20), order.carry_out(proposal)).await.unwrap();
        let mut told: Vec<String> = told.into_iter().map(|note| note.message).collect();
        told.sort();
        let committed = group.committed.lock().unwrap().clone();
        (committed, told, outcome)
    }

    #[tokio::test]
    async fn what_rests_on_nothing_goes_at_once_after_the_rest_and_holds_up_no_other() {
        let (mut committed, told, outcome) = carried_out(&["first", "second"]).await;
        committed[2..].sort();
        assert_eq!(committed, ["first", "second", "apart-1", "apart-2"]);
        assert_eq!(told, ["all", "apart-1", "apart-2"], "what has happened is told, and nothing else");
        assert!(outcome.is_err(), "the plan is made again for the one that was refused");
    }

    #[tokio::test]
    async fn nothing_follows_what_was_refused() {
        let (committed, told, outcome) = carried_out(&["first", "too-late", "third"]).await;
        assert_eq!((committed, told), (vec!["first".to_owned()], Vec::new()));
        assert!(outcome.is_err());
    }
}
