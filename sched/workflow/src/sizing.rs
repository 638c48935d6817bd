//! The rules of `gaggle map --memory auto`, which a queue and the command share. All sizes are in bytes.

use serde::{Deserialize, Serialize};

/// The least that a task gets.
pub const MIN_BYTES: u64 = 128 << 20;
/// Sizes are multiples of this.
pub const STEP_BYTES: u64 = 32 << 20;

/// What the sizes of a run start from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sizes {
    /// The most that a task can get without leaving CPUs of some node idle.
    pub share: u64,
    /// What the largest node has for tasks.
    pub most: u64,
    /// How many tasks must be measured before the others follow them: as many as run at once.
    pub samples: usize,
    /// What earlier tasks have [needed](learn).
    pub known: Option<u64>,
}

impl Sizes {
    /// What the first tasks get.
    pub fn first(&self) -> u64 {
        self.known.unwrap_or(self.share).min(self.most)
    }

    /// What a task gets that has run out of `size`.
    pub fn larger(&self, size: u64) -> u64 {
        size.saturating_mul(2).max(self.share).min(self.most)
    }
}

/// Half as much again as nine in ten of these peaks. `None` if there are none.
pub fn learn(mut peaks: Vec<u64>) -> Option<u64> {
    let rank = peaks.len() * 9 / 10;
    let peak = (!peaks.is_empty()).then(|| *peaks.select_nth_unstable(rank).1)?;
    Some((peak.saturating_mul(3) / 2).next_multiple_of(STEP_BYTES).max(MIN_BYTES))
}
