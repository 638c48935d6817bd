//! Voters that are alive and connected, but so busy that only their gossip runs.

use super::super::clock::Micros;
use super::ledger::Id;
use super::world::{Event, World, name};

/// All voters stall at once.
#[derive(Clone, Copy, Debug)]
pub struct Stall {
    /// The virtual time at which the stall begins.
    pub at: Micros,
    /// How long the voters stay stalled.
    pub lasts: Micros,
    /// Without it, a majority of the members is enough for a new epoch. That bends the rule, to see that the check notices.
    pub needs_consent: bool,
}

impl World<'_> {
    pub(crate) fn plan_stall(&mut self, stall: Stall) {
        self.stall = Some(stall);
        self.queue.at(stall.at, Event::Stalls);
    }

    pub(crate) fn begin_stall(&mut self) {
        self.stalled = (0..self.plan.nodes).filter(|node| self.part(*node).is_some()).collect();
    }

    /// For how much longer a node is stalled.
    pub(crate) fn stall_left(&self, node: usize) -> Option<Micros> {
        let stall = self.stall.filter(|_| self.stalled.contains(&node))?;
        (stall.at + stall.lasts).checked_sub(self.queue.now()).filter(|left| *left > 0)
    }

    pub(crate) fn needs_consent(&self) -> bool {
        self.stall.is_none_or(|stall| stall.needs_consent)
    }

    /// A new epoch begins with `state`.
    pub(crate) fn check_stalled_voters(&mut self, state: Id) {
        let is_lost = |node: &usize| {
            let commit =
                self.part(*node).filter(|_| self.stall_left(*node).is_some()).map(|part| part.commit);
            commit.is_some_and(|commit| !self.ledger.holds(state, self.ledger.last_change(commit)))
        };
        if let Some(node) = (0..self.plan.nodes).find(is_lost) {
            self.violated("a new epoch keeps what its live voters have committed", name(node));
        }
        if self.needs_consent() && self.stalled.iter().any(|node| self.stall_left(*node).is_some()) {
            self.violated("slow voters cause no epoch", format!("{:?} are stalled", self.stalled));
        }
    }
}
