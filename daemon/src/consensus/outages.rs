//! Why the cluster had no leader, worked out from one node's view of it. Pure.
//!
//! An Event can be stored only once the outage is over, so the causes are kept until then.

use super::ConsensusStatus;
use gaggle_gossip::PeerId;
use std::time::{Duration, Instant};

/// By then a leader that has lost its power is known to be unreachable, which an election does not wait for.
const JUDGED_AFTER: Duration = Duration::from_secs(6);

/// A new leader has no quorum until it has collected its leases. For this long, that is part of its election.
const TAKEOVER: Duration = Duration::from_secs(1);

/// What ended with the return of quorum in the same epoch. A new epoch is reported by the node that begins it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Report {
    Elected { term: u64, previous: PeerId, cause: Succession },
    QuorumLost { lasted: Duration, cause: Loss },
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Succession {
    /// The previous leader had given up its vote.
    Left,
    Unreachable,
    Slow,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Loss {
    TooFew { there: usize, of: usize },
    Late,
}

impl Report {
    /// The reason of its Event.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Self::Elected { .. } => "LeaderElected",
            Self::QuorumLost { .. } => "QuorumLost",
        }
    }

    pub(super) fn describe(&self, leader: String, name: impl Fn(PeerId) -> String) -> String {
        match self {
            Self::Elected { term, previous, cause } => {
                let cause = match cause {
                    Succession::Left => "gave up its vote",
                    Succession::Unreachable => "is unreachable",
                    Succession::Slow => {
                        "is reachable, but had stopped sending heartbeats: it restarted, resigned, \
                                         was briefly cut off, or is short of CPU or disk"
                    }
                };
                format!(
                    "{leader} was elected leader in term {term}: the previous leader, {}, {cause}",
                    name(*previous)
                )
            }
            Self::QuorumLost { lasted, cause } => {
                let cause = match cause {
                    Loss::TooFew { there, of } => format!("only {there} of {of} nodes were reachable"),
                    Loss::Late => {
                        format!("most nodes were reachable, but their answers to {leader} came late")
                    }
                };
                format!("the cluster had no quorum for {:.1} s: {cause}", lasted.as_secs_f64())
            }
        }
    }
}

struct Outage {
    since: Instant,
    /// The lowest count of nodes while they were too few.
    fewest: Option<(usize, usize)>,
}

/// One that this node has won, and whose cause is not known yet.
struct Election {
    term: u64,
    previous: PeerId,
    at: Instant,
}

pub(super) struct Outages {
    me: PeerId,
    /// The last status with quorum.
    led: Option<ConsensusStatus>,
    current: Option<Outage>,
    elections: Vec<Election>,
    /// When this node last won an election.
    won_at: Option<Instant>,
}

impl Outages {
    pub(super) fn new(me: PeerId) -> Self {
        Self { me, led: None, current: None, elections: Vec::new(), won_at: None }
    }

    /// Returns what this node is to report, as the one that led afterwards. `is_together`: more than half of the members
    /// are alive and connected.
    pub(super) fn observe(
        &mut self,
        status: &ConsensusStatus,
        is_together: bool,
        is_reachable: impl Fn(PeerId) -> bool,
        now: Instant,
    ) -> Vec<Report> {
        if !status.quorum {
            let outage = self.current.get_or_insert(Outage { since: now, fewest: None });
            let is_too_few = !is_together && status.there * 2 <= status.roster && status.roster > 0;
            outage.fewest =
                outage.fewest.into_iter().chain(is_too_few.then_some((status.there, status.roster))).min();
        }
        // A voter may know of a new term before its leader has taken over.
        if !status.quorum || !status.current {
            return Vec::new();
        }
        let mut reports = self.end_outage(status, now);
        self.elections.retain(|&Election { term, previous, at }| {
            let cause = match is_reachable(previous) {
                true if now - at < JUDGED_AFTER => return true,
                true => Succession::Slow,
                false => Succession::Unreachable,
            };
            reports.push(Report::Elected { term, previous, cause });
            false
        });
        reports
    }

    fn end_outage(&mut self, status: &ConsensusStatus, now: Instant) -> Vec<Report> {
        let outage = self.current.take();
        let before = self.led.replace(status.clone());
        let before = before.filter(|before| (&before.group, before.epoch) == (&status.group, status.epoch));
        let Some(before) = before.filter(|_| status.leader == Some(self.me)) else { return Vec::new() };
        let term = status.term;
        let previous = before.leader.filter(|_| before.term != term);
        self.won_at = previous.map(|_| now).or(self.won_at);
        let is_takeover = self.won_at.is_some_and(|at| now - at < TAKEOVER);
        let lost = outage.filter(|outage| outage.fewest.is_some() || !is_takeover).map(|outage| {
            let cause = outage.fewest.map_or(Loss::Late, |(there, of)| Loss::TooFew { there, of });
            Report::QuorumLost { lasted: now - outage.since, cause }
        });
        let mut reports = Vec::from_iter(lost);
        match previous {
            Some(previous) if status.voters.contains(&previous) => {
                self.elections.push(Election { term, previous, at: now })
            }
            Some(previous) => reports.push(Report::Elected { term, previous, cause: Succession::Left }),
            None => {}
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outage_is_reported_once_with_its_cause() {
        let [me, other] = [(); 2].map(|()| PeerId::random());
        let led = |leader, term| ConsensusStatus {
            quorum: true,
            current: true,
            leader: Some(leader),
            voters: vec![me, other],
            term,
            ..ConsensusStatus::default()
        };
        let unled = |there| ConsensusStatus { there, roster: 5, ..ConsensusStatus::default() };
        let mut outages = Outages::new(me);
        let mut now = Instant::now();
        let mut see = |status: ConsensusStatus, is_reachable| {
            now += JUDGED_AFTER / 2;
            outages.observe(&status, is_reachable, |_| is_reachable, now)
        };
        let lost = |cause| Report::QuorumLost { lasted: JUDGED_AFTER / 2, cause };
        let elected = |term, cause| Report::Elected { term, previous: other, cause };
        assert_eq!(see(unled(1), false), []);
        assert_eq!(see(led(me, 1), true), [], "the start is no outage");

        see(unled(2), true);
        assert_eq!(see(led(me, 1), true), [lost(Loss::Late)]);
        see(unled(1), false);
        assert_eq!(see(led(me, 1), true), [lost(Loss::TooFew { there: 1, of: 5 })]);
        assert_eq!(see(led(me, 1), true), []);

        see(unled(4), true);
        assert_eq!(see(led(other, 2), true), [], "the winner reports");
        assert_eq!(see(led(me, 3), true), [], "gossip may not know yet");
        assert_eq!(see(led(me, 3), false), [elected(3, Succession::Unreachable)]);

        for status in [led(other, 4), led(me, 5), led(me, 5)] {
            assert_eq!(see(status, true), []);
        }
        assert_eq!(see(led(me, 5), true), [elected(5, Succession::Slow)]);

        see(led(other, 6), true);
        assert_eq!(
            see(ConsensusStatus { voters: vec![me], ..led(me, 7) }, true),
            [elected(7, Succession::Left)]
        );

        see(unled(3), true);
        assert_eq!(see(ConsensusStatus { epoch: 1, ..led(me, 1) }, true), []);
    }

    #[test]
    fn a_new_leader_that_collects_its_leases_reports_no_loss_of_quorum() {
        let [me, other] = [(); 2].map(|()| PeerId::random());
        let mut outages = Outages::new(me);
        let start = Instant::now();
        let mut reasons = |millis, leader: Option<PeerId>, term| {
            let quorum = leader.is_some();
            let status =
                ConsensusStatus { quorum, current: true, leader, term, ..ConsensusStatus::default() };
            let reports = outages.observe(&status, true, |_| false, start + Duration::from_millis(millis));
            Vec::from_iter(reports.iter().map(Report::reason))
        };
        assert!(reasons(0, Some(other), 1).is_empty());
        assert_eq!(reasons(1000, Some(me), 2), ["LeaderElected"]);
        assert!(reasons(1001, None, 2).is_empty());
        assert!(reasons(1004, Some(me), 2).is_empty());
        assert!(reasons(1100, None, 2).is_empty());
        assert_eq!(reasons(2500, Some(me), 2), ["QuorumLost"]);
    }
}
