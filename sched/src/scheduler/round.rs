//! One look at all pending pods, in as many calls as it takes.

use super::backlog::{Backlog, ClassId};
use super::locality::Locality;
use crate::state::{Key, Tracked};
use std::collections::BTreeSet;

/// How many machines and kinds of pods one call holds pods against, give or take what one pod needs: about a quarter of a
/// second. Whoever calls has the store locked meanwhile, and a leader that cannot renew its lease may not act.
const COMPARISON_LIMIT: usize = 250_000;

/// What a call leaves to the next, so that pods which find no node hold up none that come after them. It belongs to
/// one store.
#[derive(Clone, Debug)]
pub struct Round {
    pub(super) backlog: Tracked<Backlog>,
    /// Pods, and whole classes of pods, that have found no node in it.
    pub(super) tried: BTreeSet<Key>,
    pub(super) refused: BTreeSet<ClassId>,
    pub(super) locality: Locality,
    /// The node at which the next sample begins; see [`super::placer`].
    pub(super) next_sample: usize,
    pub(super) comparison_limit: usize,
}

impl Default for Round {
    fn default() -> Self {
        Self::with_limit(COMPARISON_LIMIT)
    }
}

impl Round {
    pub(crate) fn with_limit(comparison_limit: usize) -> Self {
        Self {
            backlog: Tracked::default(),
            tried: BTreeSet::new(),
            refused: BTreeSet::new(),
            locality: Locality::default(),
            next_sample: 0,
            comparison_limit,
        }
    }

    pub(crate) fn finish(&mut self) {
        self.tried.clear();
        self.refused.clear();
    }

    /// Whether pods have been looked at in vain that are not looked at again before the round is over.
    pub(crate) fn is_under_way(&self) -> bool {
        !self.tried.is_empty() || !self.refused.is_empty()
    }
}
