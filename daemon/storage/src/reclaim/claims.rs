//! The holder's side: the nodes that have stored or renewed each local copy within the grace period.

use crate::disk::Disk;
use crate::moment::Moment;
use crate::storage::{locked, prune};
use gaggle_sched::storage::{Hash, NodeId};
use std::collections::HashMap;
use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

#[derive(Clone)]
pub(crate) struct Claim {
    /// Each with the time of its first claim. `None` is an unknown node, which cannot be asked.
    pub writers: Vec<(Option<NodeId>, Moment)>,
    last: Instant,
    /// Changes whenever the piece is claimed.
    number: u64,
}

pub(crate) struct Claims {
    grace: Duration,
    state: Mutex<State>,
}

struct State {
    pieces: HashMap<Hash, Claim>,
    count: u64,
    /// Without quorum a write waits for as long as it must, so no claim expires.
    quorum_since: Instant,
    /// Whether the claims from before the daemon's start, which are lost, have expired.
    is_complete: bool,
}

impl Claims {
    pub(crate) fn new(grace: Duration) -> Self {
        let state =
            State { pieces: HashMap::new(), count: 0, quorum_since: Instant::now(), is_complete: false };
        Self { grace, state: state.into() }
    }

    pub(crate) fn is_complete(&self) -> bool {
        locked(&self.state).is_complete
    }

    /// To be called before a copy is stored or renewed. Reads the disk.
    pub(crate) fn add(&self, disk: &Disk, hash: Hash, writer: Option<NodeId>) {
        let mut state = locked(&self.state);
        let mut claim = self.find(&state, disk, hash);
        if claim.writers.iter().all(|(known, _)| *known != writer) {
            claim.writers.push((writer, Moment::now()));
        }
        state.count += 1;
        let number = state.count;
        state.pieces.insert(hash, Claim { last: Instant::now(), number, ..claim });
    }

    /// Reads the disk.
    pub(crate) fn on(&self, disk: &Disk, hash: Hash) -> Claim {
        self.find(&locked(&self.state), disk, hash)
    }

    fn find(&self, state: &State, disk: &Disk, hash: Hash) -> Claim {
        state.pieces.get(&hash).cloned().unwrap_or_else(|| {
            let is_lost = !state.is_complete && disk.age(hash).is_some_and(|age| age <= self.grace);
            Claim {
                writers: Vec::from_iter(is_lost.then(|| (None, Moment::now()))),
                last: Instant::now(),
                number: 0,
            }
        })
    }

    /// Deletes a copy unless it was claimed after `seen`. Returns the bytes freed.
    pub(crate) fn delete(&self, disk: &Disk, hash: Hash, seen: &Claim) -> io::Result<u64> {
        let mut state = locked(&self.state);
        if state.pieces.get(&hash).is_some_and(|claim| claim.number != seen.number) {
            return Ok(0);
        }
        state.pieces.remove(&hash);
        disk.delete(hash)
    }

    pub(crate) fn note_no_quorum(&self) {
        locked(&self.state).quorum_since = Instant::now();
    }

    /// Does nothing, and returns false, unless there has been quorum for the grace period.
    pub(crate) fn expire(&self) -> bool {
        let mut state = locked(&self.state);
        let is_due = state.quorum_since.elapsed() > self.grace;
        if is_due {
            state.is_complete = true;
            prune(&mut state.pieces, |claim| claim.last.elapsed() < self.grace);
        }
        is_due
    }
}
