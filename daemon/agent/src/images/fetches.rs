//! The images that this node is fetching, so that one node pulls an image and the others wait for its copy. Pure.
//!
//! Of the nodes that need an image at the same moment, the first in an agreed order pulls it. No record is kept in the cluster:
//! if that node is lost, it stops answering, and another pulls.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long others wait for a fetch that receives nothing. Otherwise each node would wait for the failure of all before it.
const PATIENCE: Duration = Duration::from_secs(8);
/// How long a failure is remembered.
const MEMORY: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It asks the other nodes.
    Searching,
    /// It waits for the registry's answer.
    Asking,
    /// The registry or a node sends it.
    Receiving,
}

/// Where the asking node stands in the agreed order, relative to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    /// It comes first, so it overtakes this node's search for the image.
    Before,
    /// It comes later, so it may wait for this node's fetch.
    After,
}

struct Fetch {
    /// Of the first attempt, so that other nodes do not wait for the retries of a missing image.
    began: Instant,
    /// `None` after a failure.
    stage: Option<Stage>,
    /// An earlier node has asked during the search, perhaps after it had answered that it needs nothing.
    is_overtaken: bool,
}

#[derive(Default)]
pub(crate) struct Fetches(BTreeMap<String, Fetch>);

impl Fetches {
    pub(crate) fn begin(&mut self, name: &str, now: Instant) {
        self.0.retain(|_, fetch| fetch.stage.is_some() || now - fetch.began < MEMORY);
        self.0
            .entry(name.to_owned())
            .or_insert(Fetch { began: now, stage: None, is_overtaken: false })
            .stage = Some(Stage::Searching);
    }

    /// Has no effect on a fetch that has not begun.
    pub(crate) fn reach(&mut self, name: &str, stage: Stage) {
        if let Some(present) = self.0.get_mut(name).and_then(|fetch| fetch.stage.as_mut()) {
            *present = stage;
        }
    }

    /// Ends a search that has found nothing. `false` if it must be repeated, since another node may be about to pull.
    pub(crate) fn take_turn(&mut self, name: &str) -> bool {
        let is_overtaken = self.0.get_mut(name).is_some_and(|fetch| std::mem::take(&mut fetch.is_overtaken));
        if !is_overtaken {
            self.reach(name, Stage::Asking);
        }
        !is_overtaken
    }

    pub(crate) fn succeed(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn end(&mut self, name: &str) {
        self.0.entry(name.to_owned()).and_modify(|fetch| fetch.stage = None);
    }

    /// Answers a node that needs the image.
    pub(crate) fn is_worth_waiting_for(&mut self, name: &str, asker: Asker, now: Instant) -> bool {
        self.0.get_mut(name).is_some_and(|fetch| match fetch.stage {
            Some(Stage::Receiving) => true,
            _ if now - fetch.began >= PATIENCE => false,
            Some(Stage::Asking) => true,
            Some(Stage::Searching) => {
                fetch.is_overtaken |= asker == Asker::Before;
                asker == Asker::After
            }
            None => false,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_wait_for_a_fetch_that_can_succeed_and_never_for_each_other() {
        let now = Instant::now();
        let late = now + PATIENCE;
        let waits = |fetches: &mut Fetches, at| {
            [Asker::Before, Asker::After].map(|asker| fetches.is_worth_waiting_for("a:1", asker, at))
        };
        let mut fetches = Fetches::default();
        fetches.reach("a:1", Stage::Receiving);
        assert_eq!(waits(&mut fetches, now), [false, false]);
        fetches.begin("a:1", now);
        assert_eq!(waits(&mut fetches, now), [false, true]);
        assert_eq!(
            [fetches.take_turn("a:1"), fetches.take_turn("a:1")],
            [false, true],
            "it was overtaken once"
        );
        assert_eq!([waits(&mut fetches, now), waits(&mut fetches, late)], [[true, true], [false, false]]);
        fetches.end("a:1");
        assert_eq!(waits(&mut fetches, now), [false, false]);
        fetches.begin("a:1", late);
        assert_eq!(waits(&mut fetches, late), [false, false], "a retry");
        fetches.reach("a:1", Stage::Receiving);
        assert_eq!(waits(&mut fetches, late), [true, true]);
        fetches.succeed("a:1");
        assert_eq!(waits(&mut fetches, late), [false, false]);
    }
}
