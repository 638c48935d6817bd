//! The addresses that the user named (`--peer`): dialled for ever, whoever answers there.
//!
//! Pure: time, jitter and the answers of the name service are arguments.

use std::net::SocketAddr;
use std::time::Instant;

use libp2p::PeerId;

use super::address::Target;
use super::book::pause;

/// Addresses that can be wanted at once: typed by people, so more is a mistake.
const MAX_TARGETS: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting {
        due: Instant,
    },
    Trying,
    Reached {
        peer: PeerId,
    },
    /// It is our own address: one list of peers for all desktops is a sensible thing to have.
    Ourselves,
}

#[derive(Debug)]
struct Demand {
    target: Target,
    phase: Phase,
    failures: u32,
    /// Which of the answers of the name service to try: the next one after each failure.
    turn: usize,
    /// Who answered there last.
    last: Option<PeerId>,
}

/// A wish whose time has come.
#[derive(Debug)]
pub(super) struct Due {
    pub(super) id: DemandId,
    pub(super) target: Target,
    /// Who answered there last: when that peer is connected by now, there is nothing to do.
    pub(super) last: Option<PeerId>,
}

/// What the user wants to be connected to.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    demands: Vec<Demand>,
}

/// A wish by its place: wishes are never taken back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DemandId(usize);

impl Wanted {
    /// Adds an address, due at once; false when there are too many.
    pub(super) fn add(&mut self, target: Target, now: Instant) -> bool {
        if let Some(demand) = self.demands.iter_mut().find(|demand| demand.target == target) {
            if let Phase::Waiting { due } = &mut demand.phase {
                *due = now;
            }
            return true;
        }
        if self.demands.len() >= MAX_TARGETS {
            return false;
        }
        self.demands.push(Demand {
            target,
            phase: Phase::Waiting { due: now },
            failures: 0,
            turn: 0,
            last: None,
        });
        true
    }

    /// Takes the wishes whose time has come, at most `limit`.
    pub(super) fn take_due(&mut self, now: Instant, limit: usize) -> Vec<Due> {
        let due = |demand: &Demand| matches!(demand.phase, Phase::Waiting { due } if due <= now);
        let mut taken = Vec::new();
        for (index, demand) in
            self.demands.iter_mut().enumerate().filter(|(_, demand)| due(demand)).take(limit)
        {
            demand.phase = Phase::Trying;
            taken.push(Due { id: DemandId(index), target: demand.target.clone(), last: demand.last });
        }
        taken
    }

    /// When [`Wanted::take_due`] has something next.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let due = |demand: &Demand| match demand.phase {
            Phase::Waiting { due } => Some(due),
            _ => None,
        };
        self.demands.iter().filter_map(due).min()
    }

    /// Which of the addresses found for a wish to dial now.
    pub(super) fn choose(&self, id: DemandId, found: &[SocketAddr]) -> Option<SocketAddr> {
        let turn = self.demands.get(id.0)?.turn;
        found.get(turn.checked_rem(found.len())?).copied()
    }

    pub(super) fn reached(&mut self, id: DemandId, peer: PeerId) {
        if let Some(demand) = self.demands.get_mut(id.0) {
            demand.phase = Phase::Reached { peer };
            demand.last = Some(peer);
            demand.failures = 0;
        }
    }

    pub(super) fn is_ourselves(&mut self, id: DemandId) {
        if let Some(demand) = self.demands.get_mut(id.0) {
            demand.phase = Phase::Ourselves;
        }
    }

    pub(super) fn failed(&mut self, id: DemandId, now: Instant, jitter: f64) {
        if let Some(demand) = self.demands.get_mut(id.0) {
            demand.failures = demand.failures.saturating_add(1);
            demand.turn = demand.turn.wrapping_add(1);
            demand.phase = Phase::Waiting { due: now + pause(demand.failures, jitter) };
        }
    }

    /// The last connection to a peer is gone: whatever led to it is wanted again.
    pub(super) fn disconnected(&mut self, gone: &PeerId, now: Instant, jitter: f64) {
        for demand in &mut self.demands {
            if matches!(demand.phase, Phase::Reached { peer } if peer == *gone) {
                demand.phase = Phase::Waiting { due: now + pause(0, jitter) };
            }
        }
    }

    /// Our own addresses changed (DHCP): what was ourselves may be another desktop now.
    pub(super) fn own_addresses_changed(&mut self, now: Instant) {
        for demand in self.demands.iter_mut().filter(|demand| demand.phase == Phase::Ourselves) {
            demand.phase = Phase::Waiting { due: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_demand_is_tried_for_ever_at_each_address_in_turn() {
        let start = Instant::now();
        let found = [SocketAddr::from(([10, 0, 0, 1], 1)), SocketAddr::from(([10, 0, 0, 2], 1))];
        let mut wanted = Wanted::default();
        assert!(wanted.add(Target::parse("lab").unwrap(), start));
        let mut now = start;
        for attempt in 0..50 {
            let taken = wanted.take_due(now, 9);
            assert_eq!(taken.len(), 1, "attempt {attempt}");
            assert!(wanted.take_due(now, 9).is_empty());
            assert_eq!(wanted.choose(taken[0].id, &found), Some(found[attempt % 2]));
            wanted.failed(taken[0].id, now, 0.0);
            now += Duration::from_secs(5);
        }
    }

    #[test]
    fn a_reached_peer_is_left_alone_until_it_is_lost() {
        let (now, peer) = (Instant::now(), PeerId::random());
        let mut wanted = Wanted::default();
        wanted.add(Target::parse("lab").unwrap(), now);
        let id = wanted.take_due(now, 9)[0].id;
        wanted.reached(id, peer);
        assert_eq!(wanted.next_due(), None);
        wanted.disconnected(&PeerId::random(), now, 0.0);
        assert_eq!(wanted.next_due(), None);
        wanted.disconnected(&peer, now, 0.0);
        assert!(wanted.next_due().is_some());
    }

    #[test]
    fn our_own_address_in_the_list_is_not_dialled_again_before_it_moves() {
        let now = Instant::now();
        let mut wanted = Wanted::default();
        wanted.add(Target::parse("lab").unwrap(), now);
        let id = wanted.take_due(now, 9)[0].id;
        wanted.is_ourselves(id);
        assert_eq!(wanted.next_due(), None);
        wanted.own_addresses_changed(now);
        assert_eq!(wanted.next_due(), Some(now));
        assert_eq!(wanted.choose(id, &[]), None);
    }
}
