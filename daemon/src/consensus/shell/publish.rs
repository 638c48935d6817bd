//! Publication of this node's consensus status, to the daemon and to other nodes.

use super::founding::name_of;
use super::{Shell, millis};
use crate::consensus::{ConsensusStatus, Part};
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{GroupFacts, Member, Role as GossipRole};
use gaggle_sched::quorum::assembly::Muster;
use gaggle_sched::quorum::lease::LEASE_MS;
use gaggle_sched::quorum::roster::Count;
use gaggle_sched::raft::{self, Role};
use gaggle_sched::scheduler::Lead;
use std::str::FromStr;
use std::time::Duration;
use tokio::time::Instant;

const GOSSIP_REVISION_EVERY: Duration = Duration::from_secs(3);
/// In a larger cluster the interval is this per member, so that a node hears one new revision a second.
const GOSSIP_REVISION_PER_MEMBER: Duration = Duration::from_secs(1);

impl Shell {
    /// The active leader of this node's group: one heard within a lease period, or this node.
    pub(super) fn quorate_leader(&self) -> Option<PeerId> {
        let of = self.of.borrow().clone()?;
        if self.has_quorum() {
            return Some(self.me);
        }
        let heard = self.promises.heard();
        let heard = heard.borrow();
        let heard = heard.as_ref().filter(|heard| heard.quorate && heard.lineage == of && heard.is_recent());
        // This node's last request to itself may be older than its current leases.
        heard.map(|heard| heard.peer).filter(|peer| *peer != self.me)
    }

    /// Whether this node is the active leader.
    pub(super) fn has_quorum(&self) -> bool {
        let leading = self.leases.leading();
        let leading = leading.borrow();
        let of = self.of.borrow();
        leading.has_quorum && leading.of.as_ref().map(|(lineage, _)| lineage) == of.as_ref()
    }

    /// The nodes that grant the leader leases, or those present while there is no leader.
    fn count(&self) -> Option<Count> {
        let leading = self.leases.leading();
        if let Some(count) = leading.borrow().count {
            return Some(count);
        }
        let heard = self.promises.heard();
        let heard = heard.borrow();
        let of = self.of.borrow();
        let heard = heard.as_ref().filter(|heard| Some(&heard.lineage) == of.as_ref() && heard.is_recent());
        heard.map(|heard| heard.count).or(self.founding.here)
    }

    /// What this node waits for, for users; normally empty with quorum.
    fn waits_for(&self, known: Option<&raft::Status>, count: Option<Count>, has_quorum: bool) -> String {
        if let Some(failed) = known.and_then(|known| known.failed.as_ref()) {
            return format!("the local Raft instance failed: {failed}");
        }
        if !self.why.is_empty() {
            return self.why.clone();
        }
        if has_quorum {
            return self.caveat();
        }
        if let Some(absent) = &self.absent {
            return absent.clone();
        }
        if !self.founding.why.is_empty() {
            return self.founding.why.clone();
        }
        let leads = known.is_some_and(|known| known.leader.is_some());
        match count {
            // A leader that has just begun has not been answered yet.
            Some(count)
                if leads && count.there * 2 <= count.of && millis(self.without_quorum_since) > LEASE_MS =>
            {
                match self.gathered {
                    true => slow_nodes(count),
                    false => format!(
                        "{} of {} nodes are reachable: more than half are needed",
                        count.there, count.of
                    ),
                }
            }
            _ if leads => "the leader is waiting for leases from a majority of the nodes".into(),
            _ if known.is_some() => "waiting for a leader to be elected".into(),
            _ => "looking for the other nodes of this cluster".into(),
        }
    }

    pub(super) fn publish(&mut self) {
        let me = peer_text(self.me);
        let own = self.own_status();
        let known = self.known();
        let part = match &own {
            Some(own) if own.role == Role::Leader => Part::Leader,
            Some(own) if own.voters.contains(&me) => Part::Voter,
            _ => Part::Follower,
        };
        let quorate = self.quorate_leader();
        let count = self.count();
        let of = self.of.borrow().clone();
        let (there, roster) = count.map_or((0, 0), |count| (count.there, count.of));
        let why = self.waits_for(known.as_ref(), count, quorate.is_some());
        let peer = |name: &String| PeerId::from_str(name).ok();
        let named = known.as_ref().and_then(|known| known.leader.as_ref()).and_then(peer);
        // After this node has stepped down, the voter that it replicates from may still name it.
        let leader = named.filter(|leader| *leader != self.me || part == Part::Leader).or(quorate);
        let status = match (&of, known) {
            (Some(of), Some(known)) => ConsensusStatus {
                group: of.group.clone(),
                epoch: known.epoch,
                term: known.term,
                leader,
                voters: known.voters.iter().filter_map(peer).collect(),
                part,
                quorum: quorate.is_some() && leader.is_some(),
                there,
                roster,
                gathered: self.gathered,
                current: is_replicated(&known)
                    && !self.promises.carry_over().is_blocking()
                    && self.view.read(|store| store.lineage() == Some(of)),
                why,
            },
            (Some(of), None) => ConsensusStatus {
                group: of.group.clone(),
                epoch: of.epoch,
                part,
                there,
                roster,
                gathered: self.gathered,
                why: match &self.unfollowed {
                    Some(why) if self.absent.is_none() => {
                        format!("cannot replicate from any voter of Raft group {}: {why}", of.group)
                    }
                    _ => why,
                },
                ..ConsensusStatus::default()
            },
            (None, _) => ConsensusStatus { why: self.why.clone(), ..ConsensusStatus::default() },
        };
        let status = match &self.trouble {
            Some(trouble) => ConsensusStatus { why: trouble.clone(), ..status },
            None => status,
        };
        let has_quorum = self.has_quorum();
        // A leader that is about to merge starts nothing: pods of the other group's objects would briefly run twice, and the
        // long-running copies might then be deleted as surplus.
        let acts_on = has_quorum && self.contest.is_none();
        let lead = own.filter(|own| acts_on && own.role == Role::Leader && own.quorum).map(|own| Lead {
            group: own.group.to_string(),
            epoch: own.epoch,
            term: own.term,
        });
        self.lead.send_if_modified(|now| std::mem::replace(now, lead.clone()) != lead);
        self.gossip(GroupFacts {
            group: status.group.clone(),
            epoch: status.epoch,
            term: status.term,
            revision: self.view.revision().0,
            revision_term: self.view.read(gaggle_sched::state::Store::term),
            role: match (&of, part) {
                (None, _) => GossipRole::None,
                (_, Part::Leader) => GossipRole::Leader,
                (_, Part::Voter) => GossipRole::Voter,
                (_, Part::Follower) => GossipRole::Follower,
            },
            leader: status.leader.map(peer_text),
            members: self.roster() as u32,
            quorum: status.quorum,
            lost: self.lost(),
            could_be_quorate: self.muster != Muster::Few,
        });
        if self.status.send_if_modified(|now| std::mem::replace(now, status.clone()) != status) {
            self.active_at = Instant::now();
        }
    }

    /// Every node keeps track, and the one that leads afterwards reports.
    pub(super) fn report_outages(&mut self, members: &[Member]) {
        let status = self.status.borrow().clone();
        let name = |peer: PeerId| name_of(members, &peer_text(peer));
        let is_reachable =
            |peer| members.iter().any(|member| member.peer == peer && member.alive && member.connected);
        let is_together = self.muster == Muster::Together;
        for report in self.outages.observe(&status, is_together, is_reachable, Instant::now().into_std()) {
            self.tell.outage(report.reason(), report.describe(name(self.me), name));
        }
    }

    fn gossip(&mut self, facts: GroupFacts) {
        if self.gossiped.as_ref().is_none_or(|(last, at)| is_due(&facts, last, at.elapsed())) {
            self.membership.publish_group(facts.clone());
            self.gossiped = Some((facts, Instant::now()));
        }
    }
}

/// For a cluster without quorum whose nodes need not be switched on.
pub(super) fn slow_nodes(Count { there, of }: Count) -> String {
    format!("more than half of the nodes are connected, but only {there} of {of} answer in time")
}

/// A new leader lacks its predecessor's last commits until it has committed an entry of its own term.
fn is_replicated(status: &raft::Status) -> bool {
    status.leader.is_some() && (status.role != Role::Leader || status.caught_up)
}

fn same_but_revision(one: &GroupFacts, other: &GroupFacts) -> bool {
    *one == GroupFacts { revision: one.revision, ..other.clone() }
}

/// Whether the members differ in nothing but their revisions.
pub(super) fn only_progressed(before: &[Member], now: &[Member]) -> bool {
    let is_same = |(before, now): (&Member, &Member)| {
        let is_same_group = match (&before.group, &now.group) {
            (Some(before), Some(now)) => same_but_revision(before, now),
            (before, now) => before == now,
        };
        is_same_group
            && (before.peer, before.generation, before.alive, before.connected, &before.node)
                == (now.peer, now.generation, now.alive, now.connected, &now.node)
    };
    before.len() == now.len() && before.iter().zip(now).all(is_same)
}

/// Whether `facts` should replace those that were gossiped `age` ago.
///
/// Each commit changes the revision of every node, and each change wakes all the others. Only a recovery needs the exact
/// revisions, so they are rationed while there is quorum.
fn is_due(facts: &GroupFacts, last: &GroupFacts, age: Duration) -> bool {
    let is_progress = same_but_revision(facts, last);
    let interval = GOSSIP_REVISION_EVERY.max(GOSSIP_REVISION_PER_MEMBER * facts.members);
    facts != last && (!is_progress || !facts.quorum || age >= interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_is_not_current_until_it_has_applied_the_earlier_terms() {
        let status = |leader: Option<&str>, role: &str, caught_up: bool| -> raft::Status {
            let status = serde_json::json!({
                "group": "0123456789abcdef", "epoch": 1, "term": 5, "revision": 9, "voters": ["a", "b", "c"], "quorum": true,
                "applied": 9, "leader": leader, "role": role, "caught_up": caught_up,
            });
            serde_json::from_value(status).unwrap()
        };
        assert!(!is_replicated(&status(Some("a"), "Leader", false)));
        assert!(is_replicated(&status(Some("a"), "Leader", true)));
        assert!(is_replicated(&status(Some("a"), "Voter", false)));
        assert!(!is_replicated(&status(None, "Voter", false)));
    }

    #[test]
    fn only_new_revisions_with_quorum_wait_to_be_gossiped() {
        let facts = |quorum, revision| GroupFacts { quorum, revision, ..GroupFacts::default() };
        assert!(!is_due(&facts(true, 2), &facts(true, 1), Duration::ZERO));
        assert!(is_due(&facts(true, 2), &facts(true, 1), GOSSIP_REVISION_EVERY));
        assert!(is_due(&facts(false, 2), &facts(true, 1), Duration::ZERO));
        assert!(is_due(&facts(false, 2), &facts(false, 1), Duration::ZERO));
        assert!(is_due(&GroupFacts { term: 2, ..facts(true, 2) }, &facts(true, 1), Duration::ZERO));
        assert!(!is_due(&facts(true, 1), &facts(true, 1), GOSSIP_REVISION_EVERY));
        let of_thirty = |revision| GroupFacts { members: 30, ..facts(true, revision) };
        assert!(!is_due(&of_thirty(2), &of_thirty(1), Duration::from_secs(29)));
        assert!(is_due(&of_thirty(2), &of_thirty(1), Duration::from_secs(30)));
    }

    #[test]
    fn any_change_of_a_member_but_its_revision_is_news() {
        let before = [Member {
            peer: PeerId::random(),
            generation: 1,
            alive: true,
            connected: true,
            node: None,
            group: Some(GroupFacts::default()),
            images: Default::default(),
            since: std::time::Instant::now(),
        }];
        let member = || before[0].clone();
        let further = GroupFacts { revision: 9, ..GroupFacts::default() };
        assert!(only_progressed(&before, &[Member { group: Some(further.clone()), ..member() }]));
        assert!(!only_progressed(&before, &[]));
        for changed in [
            Member { group: Some(GroupFacts { term: 2, ..further }), ..member() },
            Member { group: None, ..member() },
            Member { alive: false, ..member() },
            Member { connected: false, ..member() },
            Member { generation: 2, ..member() },
        ] {
            assert!(!only_progressed(&before, &[changed]));
        }
    }
}
