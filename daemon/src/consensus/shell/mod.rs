//! The task that owns this node's group membership: one loop, whose steps are in the sibling files.

mod following;
mod founding;
mod guest;
mod instance;
mod publish;
mod recover;
mod resume;
mod saving;
mod voters;

pub(crate) use guest::is_guest;
pub(super) use instance::take_up;

use super::events::{Begun, Tell};
use super::follow::Heard;
use super::handle::{ConsensusConfig, Keep, RecoverOrder, Stop};
use super::lease::{Errand, LEASE_PROTOCOL, Leases, Promises};
use super::outages::Outages;
use super::raft_net::{Invitation, RaftNetwork};
use super::rpc::Rpc;
use super::{ConsensusStatus, NodeKind};
use following::Following;
use founding::Founding;
use gaggle_base::boottime::boottime_ms;
use gaggle_common::ticks;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::intent::Intent;
use gaggle_gossip::membership::{GroupFacts, Member, Membership, Role as GossipRole};
use gaggle_gossip::transport::Transport;
use gaggle_sched::quorum::Tenure;
use gaggle_sched::quorum::assembly::{
    self, AssemblyRules, Claim, Contest, Decision, Mine, Muster, Seen, Situation,
};
use gaggle_sched::quorum::founding::FoundingRules;
use gaggle_sched::quorum::lease::LEASE_MS;
use gaggle_sched::quorum::roster::Roster;
use gaggle_sched::raft::{self, Group, Salvaged};
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Lineage, Resource, View};
use saving::Saved;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The rules are evaluated at least this often, since some depend on elapsed time.
const TICK: Duration = Duration::from_millis(100);
/// The same while the cluster is idle: it has quorum, and nothing has changed for [`IDLE_AFTER`].
const IDLE_TICK: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// Each so many members lengthen a settled non-voter's tick by [`TICK`].
const MEMBERS_PER_TICK: usize = 5;
/// For this long after its start, a node without a group waits for the peers that it is connecting to.
const MAX_DISCOVERY: Duration = Duration::from_secs(10);
/// A group status is stale after this, which is several heartbeats.
const STALE: Duration = Duration::from_millis(2500);

/// How long the local Raft instance may lag the term of the leader that requests leases. Current voters learn of a later term
/// within a heartbeat.
const PASSED_AFTER: Duration = Duration::from_millis(500);

pub(super) struct Shell {
    config: ConsensusConfig,
    kind: NodeKind,
    me: PeerId,
    transport: Transport,
    membership: Membership,
    view: View,
    network: Arc<RaftNetwork>,
    rules: AssemblyRules,
    founding_rules: FoundingRules,
    intent: Intent,
    promises: Promises,
    leases: Leases,
    /// The client of the lease protocol.
    rpc: Rpc,
    /// The local Raft instance.
    instance: watch::Sender<Option<Group>>,
    /// The contents of the files of a Raft instance that was stopped for a recovery and is still kept.
    aside: Option<Salvaged>,
    founding: Founding,
    /// The voters of this node's lineage, as last known.
    voters: BTreeSet<String>,
    outages: Outages,
    /// Which nodes are waited for after a shutdown, for users.
    absent: Option<String>,
    tell: Tell,
    /// A group or epoch that this node has started and not yet reported.
    begun: Option<Begun>,
    /// This node's group and epoch.
    of: watch::Sender<Option<Lineage>>,
    /// The peer that first announced it: gossip may not yet show a voter to follow.
    told_by: Option<PeerId>,
    /// Whether it has had quorum since this node started.
    confirmed: bool,
    without_quorum_since: Instant,
    heard: Option<(Heard, Instant)>,
    heard_tx: mpsc::Sender<Heard>,
    heard_rx: mpsc::Receiver<Heard>,
    following: Option<Following>,
    follow_after: Instant,
    /// Why the last stream ended, until another one brings something.
    unfollowed: Option<String>,
    /// Since when a leader has been active in a term that the local Raft instance does not know.
    passed_since: Option<Instant>,
    status: watch::Sender<ConsensusStatus>,
    lead: watch::Sender<Option<Lead>>,
    started: Instant,
    live: BTreeSet<PeerId>,
    live_since: Instant,
    /// The last event, or change of the status.
    active_at: Instant,
    gossiped: Option<(GroupFacts, Instant)>,
    contest: Option<(Lineage, Instant)>,
    muster: Muster,
    apart_since: Option<Instant>,
    /// Whether a majority of members is connected, even if silent for some seconds: a leader will return. A node that lost power
    /// does not stay connected for long.
    gathered: bool,
    /// Of the current Raft instance.
    tenure: Tenure,
    changing: Option<JoinHandle<()>>,
    tending: voters::Tending,
    change_after: Instant,
    /// When to restart a failed Raft instance.
    revive_at: Option<Instant>,
    /// Why the restart fails, for users.
    trouble: Option<String>,
    saved: Saved,
    why: String,
}

/// The shell's dependencies.
pub(super) struct Surroundings {
    pub kind: NodeKind,
    pub(crate) transport: Transport,
    pub(crate) membership: Membership,
    pub view: View,
    pub network: Arc<RaftNetwork>,
    pub tell: Tell,
}

/// Requests to the shell.
pub(super) struct Inlets {
    pub invitations: mpsc::Receiver<Invitation>,
    pub errands: mpsc::Receiver<Errand>,
    pub recover: mpsc::Receiver<RecoverOrder>,
    pub stop: mpsc::Receiver<Stop>,
}

/// The watches that the shell publishes.
pub(super) struct Outlets {
    pub instance: watch::Sender<Option<Group>>,
    pub of: watch::Sender<Option<Lineage>>,
    pub status: watch::Sender<ConsensusStatus>,
    pub lead: watch::Sender<Option<Lead>>,
}

impl Shell {
    pub(super) fn new(
        config: ConsensusConfig,
        surroundings: Surroundings,
        intent: Intent,
        promises: Promises,
        leases: Leases,
        outlets: Outlets,
        aside: Option<Salvaged>,
    ) -> Self {
        let Surroundings { kind, transport, membership, view, network, tell } = surroundings;
        let now = Instant::now();
        let outages = Outages::new(transport.local());
        // The channel lives as long as the shell: its own tasks send, it receives.
        let (heard_tx, heard_rx) = mpsc::channel(64);
        Self {
            saved: Saved::at_start(config.view.clone(), &view, now),
            config,
            kind,
            me: transport.local(),
            rpc: Rpc::new(transport.clone(), LEASE_PROTOCOL, super::lease::FRAME_LIMIT),
            transport,
            membership,
            view,
            network,
            rules: AssemblyRules::default(),
            founding_rules: FoundingRules::default(),
            intent,
            promises,
            leases,
            instance: outlets.instance,
            aside,
            founding: Founding::default(),
            voters: BTreeSet::new(),
            outages,
            absent: None,
            tell,
            begun: None,
            of: outlets.of,
            told_by: None,
            confirmed: false,
            without_quorum_since: now,
            heard: None,
            heard_tx,
            heard_rx,
            following: None,
            follow_after: now,
            unfollowed: None,
            passed_since: None,
            status: outlets.status,
            lead: outlets.lead,
            started: now,
            live: BTreeSet::new(),
            live_since: now,
            active_at: now,
            gossiped: None,
            contest: None,
            muster: Muster::Few,
            apart_since: None,
            gathered: false,
            tenure: Tenure::default(),
            changing: None,
            tending: voters::Tending::default(),
            change_after: now,
            revive_at: None,
            trouble: None,
            why: "looking for other nodes".into(),
        }
    }

    pub(super) async fn run(mut self, inlets: Inlets) {
        let Inlets { mut invitations, mut errands, mut recover, mut stop } = inlets;
        let mut members = self.membership.members();
        let (mut leading, mut heard_leader) = (self.leases.leading(), self.promises.heard());
        let mut due = Instant::now();
        let mut own_status: Option<watch::Receiver<raft::Status>> = None;
        let mut known: Option<raft::Status> = None;
        let mut ticked = members.borrow().clone();
        loop {
            if own_status.is_none() {
                // A status whose sender is gone says nothing any more.
                let status = self.instance.borrow().as_ref().map(Group::status);
                own_status = status.filter(|status| status.has_changed().is_ok());
            }
            let mut is_event = true;
            tokio::select! {
                () = tokio::time::sleep_until(due) => is_event = false,
                changed = members.changed() => match changed {
                    Err(_) => break,
                    // Revisions change all the time in a busy cluster, and matter only without quorum.
                    Ok(()) if self.is_settled() && publish::only_progressed(&ticked, &members.borrow()) => continue,
                    Ok(()) => {}
                },
                changed = changed(&mut own_status) => match (changed, &mut own_status) {
                    (Ok(()), Some(status)) => {
                        let now = status.borrow_and_update().clone();
                        let only_progress = known.as_ref().is_some_and(|known| known.same_but_progress(&now));
                        known = Some(now);
                        // Mere progress can wait for the next tick: a busy group advances hundreds of times a second.
                        if only_progress {
                            continue;
                        }
                    }
                    _ => own_status = None,
                },
                Some(news) = self.heard_rx.recv() => {
                    // Mostly a heartbeat. Real news changes the status.
                    is_event = false;
                    let is_repeated = self.heard.as_ref().is_some_and(|(last, _)| {
                        last.from == news.from && last.status.same_but_progress(&news.status)
                    });
                    self.hear(news).await;
                    if is_repeated && self.is_settled() {
                        continue;
                    }
                }
                // The senders live as long as the tasks that this daemon is made of.
                _ = leading.changed() => {}
                _ = heard_leader.changed() => {}
                Some(errand) = errands.recv() => self.run_errand(errand).await,
                Some(order) = recover.recv() => self.recover_for_people(order).await,
                Some(invitation) = invitations.recv() => {
                    let group = self.accept(invitation.from).await;
                    let _ = invitation.answer.send(group);
                }
                Some(order) = stop.recv() => {
                    self.end(order.keep).await;
                    let _ = order.done.send(());
                    break;
                }
            }
            if is_event {
                self.active_at = Instant::now();
            }
            ticked = members.borrow_and_update().clone();
            self.tick(&ticked).await;
            due = self.next_tick(ticked.len());
        }
    }

    fn next_tick(&self, members: usize) -> Instant {
        let is_settled = self.is_settled();
        if is_settled && self.active_at.elapsed() >= IDLE_AFTER {
            return ticks::next_tick(IDLE_TICK);
        }
        // A tick's cost grows with the members, and a settled non-voter has nothing urgent to do.
        let may_slow = is_settled && self.instance.borrow().is_none();
        let factor = if may_slow { (members / MEMBERS_PER_TICK).max(1) as u32 } else { 1 };
        Instant::now() + IDLE_TICK.min(TICK * factor)
    }

    /// Whether nothing is under way, and the leader's lease outlasts an idle tick.
    fn is_settled(&self) -> bool {
        let next_ms = boottime_ms() + IDLE_TICK.as_millis() as u64;
        let is_leased =
            self.promises.heard().borrow().as_ref().is_some_and(|heard| next_ms < heard.at_ms + LEASE_MS);
        let status = self.status.borrow();
        is_leased && status.quorum && status.current && self.contest.is_none() && self.changing.is_none()
    }

    /// Whether this new node is about to hear of more peers. On busy machines a handshake outlasts the usual wait for
    /// them, and many nodes would each bootstrap a group.
    fn expects_peers(&self, members: &[Member]) -> bool {
        if self.of.borrow().is_some() {
            return false;
        } else if self.started.elapsed() >= MAX_DISCOVERY {
            // An outdated node has a group, which this one joins once that is upgraded.
            let outdated = self.transport.outdated().borrow().clone();
            return self.transport.connected().borrow().keys().any(|peer| outdated.contains_key(peer));
        }
        let is_heard = |peer: &PeerId| members.iter().any(|member| member.peer == *peer && member.alive);
        self.transport.is_discovering() || !self.transport.connected().borrow().keys().all(is_heard)
    }

    async fn tick(&mut self, members: &[Member]) {
        self.observe(members);
        let is_guest = self.kind == NodeKind::Guest;
        match self.decide(members) {
            Decision::Found { .. } if is_guest => self.why = guest::NO_HOST.into(),
            Decision::Stay => self.why.clear(),
            Decision::Wait { why } => self.why = why,
            Decision::Found { why } => self.found(why).await,
            Decision::Follow { lineage, why, .. } => {
                self.promises.carry_over().save(self.view.clone()).await;
                self.turn_to(lineage, why);
            }
            Decision::Merge { to, why } => self.merge_into(to, why).await,
        }
        if is_guest {
            self.wait_for_hosts(members);
        } else {
            self.tend_founding(members).await;
            self.tend_resuming(members).await;
        }
        self.note_passed();
        self.keep_following(members).await;
        self.update_instance_voters();
        self.revive_failed_instance().await;
        self.drop_unnamed_instance().await;
        if self.has_quorum() {
            if let Some(begun) = self.begun.take_if(|begun| self.of.borrow().as_ref() == Some(&begun.of)) {
                self.tell.begun(&begun);
            }
            self.tend_voters(members);
        }
        self.publish();
        self.report_outages(members);
        self.save();
    }

    fn observe(&mut self, members: &[Member]) {
        let live: BTreeSet<PeerId> = members
            .iter()
            .filter(|member| member.alive && !is_guest(member))
            .map(|member| member.peer)
            .collect();
        if live != self.live || self.expects_peers(members) {
            (self.live, self.live_since) = (live, Instant::now());
        }
        if let Some(known) = self.known() {
            self.voters = known.voters;
        }
        if self.quorate_leader().is_some() {
            self.confirmed = true;
            self.without_quorum_since = Instant::now();
        }
    }

    fn decide(&mut self, members: &[Member]) -> Decision {
        let others =
            members.iter().filter(|member| member.peer != self.me && !is_guest(member)).map(|member| Seen {
                peer: peer_text(member.peer),
                alive: member.alive,
                connected: member.connected,
                group: member.group.as_ref().and_then(claim),
            });
        let others: Vec<Seen> = others.collect();
        let held_up = |seen: &Seen| Seen { alive: seen.connected, ..seen.clone() };
        let connected: Vec<Seen> = others.iter().map(held_up).collect();
        let known = self.of.borrow().clone().zip(self.best_known());
        let muster = |others: &[Seen]| {
            known.as_ref().map_or(Muster::Few, |(of, known)| {
                Muster::of(&peer_text(self.me), &of.group, &known.roster, others)
            })
        };
        (self.muster, self.gathered) = (muster(&others), muster(&connected) == Muster::Together);
        self.apart_since = match self.muster {
            Muster::Together => None,
            Muster::Scattered | Muster::Few => self.apart_since.or_else(|| Some(Instant::now())),
        };
        let of = self.of.borrow().clone();
        let me = peer_text(self.me);
        let votes = |own: raft::Status| own.failed.is_none() && own.voters.contains(&me);
        let mine = of.map(|lineage| Mine {
            members: self.roster(),
            muster: self.muster,
            apart_for_ms: self.apart_since.map_or(0, millis),
            votes: self.own_status().is_some_and(votes),
            quorate: self.quorate_leader().map(peer_text),
            heard: self.confirmed,
            holds: self.holds_anything_of(&lineage),
            lineage,
            without_quorum_ms: millis(self.without_quorum_since),
        });
        let mut situation = Situation {
            me: &me,
            quiet_for_ms: millis(self.live_since),
            up_for_ms: millis(self.started),
            mine: mine.as_ref(),
            others: &others,
            contest: None,
            rules: &self.rules,
        };
        self.contest = match (assembly::rival(&situation), self.contest.take()) {
            (None, _) => None,
            (Some(rival), Some((same, since))) if rival == same => Some((same, since)),
            (Some(rival), _) => Some((rival, Instant::now())),
        };
        let contest = self.contest.as_ref();
        let contest =
            contest.map(|(lineage, since)| Contest { lineage: lineage.clone(), for_ms: millis(*since) });
        situation.contest = contest.as_ref();
        assembly::decide(&situation)
    }

    /// The local Raft instance's status. It names no leader once the others have continued without it.
    fn own_status(&self) -> Option<raft::Status> {
        let own = self.instance.borrow().as_ref().map(|group| group.status().borrow().clone())?;
        let passed = self.passed_since.is_some_and(|since| since.elapsed() > PASSED_AFTER);
        Some(if passed { raft::Status { leader: None, quorum: false, ..own } } else { own })
    }

    /// A voter removed together with its leader learns of neither from Raft: the remaining voters do not contact it.
    fn note_passed(&mut self) {
        let term = self.instance.borrow().as_ref().map(|group| group.status().borrow().term);
        let heard = self.promises.heard();
        let heard = heard.borrow();
        let of = self.of.borrow();
        let leads = heard.as_ref().filter(|heard| Some(&heard.lineage) == of.as_ref());
        let leads = leads.filter(|heard| heard.quorate && heard.is_recent() && heard.peer != self.me);
        let passed = leads.zip(term).is_some_and(|(heard, term)| heard.term > term);
        self.passed_since = passed.then(|| self.passed_since.unwrap_or_else(Instant::now));
    }

    /// The number of members, as far as this node knows.
    fn roster(&self) -> usize {
        let listed = |store: &gaggle_sched::state::Store| store.list(&Resource::fixed("nodes"), None).count();
        self.view
            .read(|store| Roster::of(store).map_or_else(|| listed(store), |(roster, _)| roster.members.len()))
    }

    /// Whether a Raft instance, running or set aside, or the replica came from that group.
    fn holds_anything_of(&self, lineage: &Lineage) -> bool {
        let is_it = |other: &Lineage| other.group == lineage.group;
        self.instance.borrow().is_some()
            || self.aside.as_ref().is_some_and(|left| is_it(&left.lineage))
            || self.view.read(|store| store.lineage().is_some_and(is_it))
    }

    /// Moves this node to that lineage.
    fn turn_to(&mut self, lineage: Lineage, why: String) {
        if self.of.borrow().as_ref() != Some(&lineage) {
            tracing::info!(
                group = lineage.group,
                epoch = lineage.epoch,
                why,
                "replicating from a Raft group"
            );
            self.stop_following();
            self.founding.abandon();
            self.voters.clear();
            (self.muster, self.apart_since) = (Muster::Few, None);
            self.heard = None;
            self.told_by = None;
            self.confirmed = false;
            self.without_quorum_since = Instant::now();
            self.of.send_replace(Some(lineage));
        }
        self.why = why;
    }

    /// Leaves the current group for another. Client writes in its log are kept as offline writes.
    async fn merge_into(&mut self, to: Lineage, why: String) {
        tracing::info!(group = to.group, epoch = to.epoch, why, "this Raft group merges into another");
        self.stop_following();
        // Until the next tick the old group must not look current, or its replica would be merged into itself.
        self.status.send_modify(|status| (status.quorum, status.current) = (false, false));
        self.give_up_instance().await;
        self.turn_to(to, why);
    }

    async fn end(&mut self, keep: Keep) {
        self.stop_following();
        if keep == Keep::Replica {
            return self.drop_instance().await;
        }
        if keep == Keep::Nothing {
            self.drop_instance().await;
            // The promise record stays: a leader may count on this node a little longer, even if it restarts soon. A missing file
            // is as good as a removed one.
            let _ = std::fs::remove_file(&self.config.view);
            return;
        }
        if let Some(group) = self.instance.send_replace(None) {
            self.lead.send_replace(None);
            group.stop().await;
        } else if let Err(why) = self.save_now().await {
            tracing::warn!(why, "failed to save the local replica");
        }
    }
}

fn claim(facts: &GroupFacts) -> Option<Claim> {
    let part = match facts.role {
        GossipRole::None => return None,
        GossipRole::Leader => assembly::Part::Leader,
        GossipRole::Voter => assembly::Part::Voter,
        GossipRole::Follower => assembly::Part::Follower,
    };
    let lineage = Lineage { group: facts.group.clone(), epoch: facts.epoch };
    let members = facts.members as usize;
    (!facts.group.is_empty()).then_some(Claim {
        lineage,
        members,
        part,
        quorum: facts.quorum,
        could_be_quorate: facts.could_be_quorate,
    })
}

fn millis(since: Instant) -> u64 {
    since.elapsed().as_millis() as u64
}

/// Waits for a change of a status that may not be there.
async fn changed(status: &mut Option<watch::Receiver<raft::Status>>) -> Result<(), watch::error::RecvError> {
    match status {
        Some(status) => status.changed().await,
        None => std::future::pending().await,
    }
}
