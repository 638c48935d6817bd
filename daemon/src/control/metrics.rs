//! Where the group stands, as this desktop's part of `/metrics`.

use crate::consensus::{ConsensusStatus, Part};
use gaggle_model::format::exposition::Page;

pub(crate) fn measure(consensus: &ConsensusStatus, page: &mut Page) {
    for (name, help, value) in [
        (
            "gaggle_flock_quorum",
            "Whether the leader holds leases from a majority of the nodes.",
            consensus.quorum.into(),
        ),
        ("gaggle_flock_desktops", "Nodes in the member list.", consensus.roster as u64),
        (
            "gaggle_flock_desktops_there",
            "Nodes that grant the leader a lease, or reachable nodes while there is no leader.",
            consensus.there as u64,
        ),
        ("gaggle_flock_epoch", "The Raft group's epoch, which rises with each recovery.", consensus.epoch),
        ("gaggle_raft_term", "The leader's Raft term, as known to this node.", consensus.term),
        ("gaggle_raft_voters", "Nodes that are Raft voters.", consensus.voters.len() as u64),
        ("gaggle_raft_leader", "Whether this node is the leader.", (consensus.part == Part::Leader).into()),
        ("gaggle_view_current", "Whether this node's local replica is up to date.", consensus.current.into()),
    ] {
        page.gauge(name, help, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_without_a_quorum_can_be_seen_from_outside() {
        let shown = |consensus: ConsensusStatus| {
            let mut page = Page::default();
            measure(&consensus, &mut page);
            page.into_text()
        };
        let alone =
            ConsensusStatus { there: 1, roster: 3, term: 7, part: Part::Voter, ..ConsensusStatus::default() };
        let text = shown(alone.clone());
        for line in [
            "gaggle_flock_quorum 0",
            "gaggle_flock_desktops 3",
            "gaggle_flock_desktops_there 1",
            "gaggle_raft_term 7",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
        }
        let text = shown(ConsensusStatus { quorum: true, part: Part::Leader, ..alone });
        assert!(
            text.contains("gaggle_flock_quorum 1\n") && text.contains("gaggle_raft_leader 1\n"),
            "{text}"
        );
    }
}
