//! The leader's management of the voter set.

use super::{Shell, is_guest, millis};
use gaggle_common::tasks;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{Member, NodeFacts};
use gaggle_gossip::transport::Transport;
use gaggle_sched::controller::node;
use gaggle_sched::quorum::{self, Candidate, Need, Steadiness, SteadinessRules, VoterRules};
use gaggle_sched::raft::{self, Role};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The leader's state between checks of the voter set. Reset with each term.
#[derive(Default)]
pub(super) struct Tending {
    term: u64,
    steadiness: Steadiness,
    /// When a vote was last moved for steadiness' sake, or this node began to lead.
    swapped_ms: u64,
}

impl Tending {
    fn of_term(&mut self, term: u64) -> &mut Self {
        if self.term != term {
            *self = Self { term, steadiness: Steadiness::default(), swapped_ms: now_ms() };
        }
        self
    }
}

/// A failed voter change is not retried sooner.
const CHANGE_AGAIN: Duration = Duration::from_millis(500);

impl Shell {
    pub(super) fn tend_voters(&mut self, members: &[Member]) {
        match self.changing.take_if(|change| change.is_finished()) {
            Some(_) => self.change_after = Instant::now() + CHANGE_AGAIN,
            None if self.changing.is_some() => return,
            None => {}
        }
        if Instant::now() < self.change_after {
            return;
        }
        let Some(group) = self.instance.borrow().clone() else { return };
        let status = group.status().borrow().clone();
        if status.role != Role::Leader || !status.quorum {
            return;
        }
        // All members, including dead and just restarted ones: the voter set does not shrink because nodes died.
        let mut roster = self.roster_peers();
        let hosts = members.iter().filter(|member| is_host(member) && is_of(member, &status));
        roster.extend(hosts.map(|member| peer_text(member.peer)));
        roster.insert(peer_text(self.me));
        let spares = self.spares(members, &status.voters);
        let tending = self.tending.of_term(status.term);
        tending.steadiness.retain(|peer| roster.contains(peer));
        let (now_ms, started) = (now_ms(), self.started);
        let candidates = roster.into_iter().map(|peer| {
            let id = peer.parse().ok();
            let Some(member) = members.iter().find(|member| Some(member.peer) == id) else {
                let dead_for_ms = millis(started);
                return Candidate {
                    peer,
                    alive: false,
                    connected: false,
                    leaving: false,
                    lost: false,
                    started_ms: 0,
                    steady: true,
                    dead_for_ms,
                };
            };
            let steady = tending.steadiness.note(&peer, is_calm(member), now_ms, &SteadinessRules::default());
            let may_vote = status.voters.contains(&peer) || spares.contains(&member.peer);
            Candidate {
                peer,
                alive: member.alive && (is_of(member, &status) || member.peer == self.me),
                connected: (member.connected && may_vote) || member.peer == self.me,
                leaving: member.node.as_ref().is_some_and(|node| node.leaving),
                lost: is_of(member, &status) && member.group.as_ref().is_some_and(|facts| facts.lost),
                // By its own clock, which may be wrong: it did not start after it was first heard.
                started_ms: member.node.as_ref().map_or(0, |node| node.started_ms).min(heard_ms(member)),
                steady,
                dead_for_ms: if member.alive { 0 } else { member.since.elapsed().as_millis() as u64 },
            }
        });
        let candidates: Vec<Candidate> = candidates.collect();
        let input = quorum::Input {
            now_ms,
            me: &peer_text(self.me),
            voters: &status.voters,
            candidates: &candidates,
            swapped_ms: tending.swapped_ms,
            rules: &VoterRules { max: self.config.voters, ..VoterRules::default() },
        };
        let Some(change) = quorum::next_change(&input) else { return };
        if change.need == Need::Steadier {
            tending.swapped_ms = now_ms;
        }
        let present =
            members.iter().filter(|member| stays(member) && change.voters.contains(&peer_text(member.peer)));
        let present: Vec<_> = present.map(|member| member.peer).collect();
        let transport = self.transport.clone();
        let (tell, before) = (self.tell.clone(), status.voters);
        self.changing = Some(tasks::spawn("voter change", async move {
            for newcomer in present.iter().filter(|peer| !before.contains(&peer.to_string())) {
                if !is_linked_to_all(&transport, *newcomer, &present).await {
                    return tracing::debug!(peer = %newcomer, "no vote for a node that does not reach the other voters");
                }
            }
            tracing::info!(voters = ?change.voters, why = change.why, "changing the voter set");
            match group.set_voters(change.voters.clone()).await {
                Ok(()) => tell.voters(&before, &change.voters, &change.why),
                Err(error) => tracing::warn!(%error, "failed to change the voter set"),
            }
        }));
    }

    /// The hosts that may get a vote: they have connections to the voters and to each other.
    fn spares(&self, members: &[Member], voters: &BTreeSet<String>) -> Vec<PeerId> {
        let fit = members.iter().filter(|member| stays(member) && is_host(member));
        let (voting, others): (Vec<&Member>, Vec<_>) =
            fit.partition(|member| voters.contains(&peer_text(member.peer)));
        let peers = |members: Vec<&Member>| members.iter().map(|member| member.peer).collect::<Vec<_>>();
        self.membership.topology().extend_clique(&peers(voting), peers(others))
    }

    /// The peer IDs of the members, alive or not.
    pub(super) fn roster_peers(&self) -> BTreeSet<String> {
        self.view.read(node::active_peers)
    }
}

/// Gossip tells of a missing link only after seconds, so the node itself is asked.
async fn is_linked_to_all(transport: &Transport, peer: PeerId, others: &[PeerId]) -> bool {
    let neighbours = transport.neighbours_of(peer).await;
    neighbours.is_ok_and(|linked| others.iter().all(|other| *other == peer || linked.contains(other)))
}

/// A node that has not published its kind may be a guest.
fn is_host(member: &Member) -> bool {
    member.node.is_some() && !is_guest(member)
}

fn stays(member: &Member) -> bool {
    member.alive && member.connected && member.node.as_ref().is_none_or(|facts| !facts.leaving)
}

fn is_of(member: &Member, status: &raft::Status) -> bool {
    member.group.as_ref().is_some_and(|facts| facts.group == status.group.as_str())
}

/// Whether the node is neither on battery nor in use. Unknown values count as neither.
fn is_calm(member: &Member) -> bool {
    let says = |fact: fn(&NodeFacts) -> Option<bool>| member.node.as_ref().and_then(fact).unwrap_or_default();
    !says(|node| node.on_battery) && !says(|node| node.owner_active)
}

fn heard_ms(member: &Member) -> u64 {
    now_ms().saturating_sub(member.since.elapsed().as_millis() as u64)
}

fn now_ms() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |now| now.as_millis() as u64)
}
