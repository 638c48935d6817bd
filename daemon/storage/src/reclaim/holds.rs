//! The writer's side: the pieces that this node has stored for a commit that may still come.

use crate::moment::Moment;
use crate::storage::locked;
use gaggle_sched::state::Key;
use gaggle_sched::storage::Hash;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

pub(crate) struct Holds {
    started: Moment,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By each [`Hold`].
    guarded: HashMap<Hash, usize>,
    /// How often a pod has stored a piece without committing it, and when it last did.
    pods: HashMap<Key, HashMap<Hash, (usize, Instant)>>,
    /// Those of commits whose outcome is unknown. They may yet be applied.
    in_doubt: HashMap<Hash, Instant>,
}

/// Holds pieces until it is dropped.
pub(crate) struct Hold {
    holds: Arc<Holds>,
    hashes: Vec<Hash>,
    /// If this is set when it is dropped, they stay held for the grace period.
    pub(crate) is_in_doubt: bool,
}

impl Hold {
    pub(crate) fn add(&mut self, hash: Hash) {
        *locked(&self.holds.state).guarded.entry(hash).or_default() += 1;
        self.hashes.push(hash);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = locked(&self.holds.state);
        for hash in &self.hashes {
            if let Some(count) = state.guarded.remove(hash).filter(|count| *count > 1) {
                state.guarded.insert(*hash, count - 1);
            }
            if self.is_in_doubt {
                state.in_doubt.insert(*hash, Instant::now());
            }
        }
    }
}

impl Default for Holds {
    fn default() -> Self {
        Self { started: Moment::now(), state: Mutex::default() }
    }
}

impl Holds {
    /// Of earlier writes, the daemon knows nothing.
    pub(crate) fn running_for(&self) -> Duration {
        self.started.elapsed()
    }

    pub(crate) fn hold(self: &Arc<Self>, hashes: impl IntoIterator<Item = Hash>) -> Hold {
        let mut hold = Hold { holds: self.clone(), hashes: Vec::new(), is_in_doubt: false };
        hashes.into_iter().for_each(|hash| hold.add(hash));
        hold
    }

    /// Holds pieces until the pod commits them or ends.
    pub(crate) fn hold_for(&self, pod: &Key, hashes: impl IntoIterator<Item = Hash>) {
        let mut state = locked(&self.state);
        let held = state.pods.entry(pod.clone()).or_default();
        for hash in hashes {
            let count = held.get(&hash).map_or(0, |(count, _)| *count);
            held.insert(hash, (count + 1, Instant::now()));
        }
    }

    pub(crate) fn note_committed(&self, pod: &Key, hashes: impl IntoIterator<Item = Hash>) {
        let mut state = locked(&self.state);
        let Some(held) = state.pods.get_mut(pod) else { return };
        for hash in hashes {
            if let Some((count @ 2.., at)) = held.remove(&hash) {
                held.insert(hash, (count - 1, at));
            }
        }
    }

    /// Returns those of `hashes` that are held, and calls `forget` for the others before any can be held again.
    pub(crate) fn release(
        &self,
        mut hashes: Vec<Hash>,
        is_running: impl Fn(&Key) -> bool,
        mut forget: impl FnMut(Hash),
    ) -> Vec<Hash> {
        let mut state = locked(&self.state);
        state.pods.retain(|pod, _| is_running(pod));
        hashes.retain(|hash| {
            let is_held = state.guarded.contains_key(hash)
                || state.in_doubt.contains_key(hash)
                || state.pods.values().any(|held| held.contains_key(hash));
            if !is_held {
                forget(*hash);
            }
            is_held
        });
        hashes
    }

    /// Beyond the grace period, no node keeps a piece for its writer.
    pub(crate) fn expire(&self, age: Duration) {
        let mut state = locked(&self.state);
        state.in_doubt.retain(|_, at| at.elapsed() < age);
        state.pods.retain(|_, held| {
            held.retain(|_, (_, at)| at.elapsed() < age);
            !held.is_empty()
        });
    }
}
