//! The leader's side: requests and counts leases, reports whether it has quorum, and changes the member list.
//!
//! It runs on the gossip thread, and so never waits for the store's lock.

use super::arrivals::Arrivals;
use super::{Answer, LEASE_PROTOCOL, LeaseAsk, Promises, Request, ask};
use crate::consensus::events::Tell;
use crate::consensus::rpc::Rpc;
use crate::consensus::{Runtimes, roster};
use gaggle_base::boottime::boottime_ms;
use gaggle_common::{tasks, ticks};
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{Member, Membership};
use gaggle_gossip::transport::{ConnectedPeers, Transport};
use gaggle_sched::quorum::lease::{self, ASK_EVERY_MS, LEASE_MS, NoLease, STEP_ASIDE_MS, Standing};
use gaggle_sched::quorum::roster::{Count, Roster};
use gaggle_sched::raft::{self, Gate, Group, Role};
use gaggle_sched::state::{Lineage, Resource, Revision, Shown, View};
use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

/// A leader that lacks quorum this long, although a majority of members is alive, resigns: another node may be better connected.
const RESIGN_AFTER: Duration = Duration::from_secs(6);
/// How long it then stays silent. Doubles up to the bound, so that a cluster in which no node can lead does not hold elections
/// constantly.
const RESIGN_MIN: Duration = Duration::from_secs(2);
const RESIGN_MAX: Duration = Duration::from_secs(60);
/// A change of the roster that was refused is not tried again sooner.
const CHANGE_AGAIN: Duration = Duration::from_millis(100);
/// No batch starts in this last part of a lease, so that it commits in time, or at least before another leader is active. The
/// members' hold outlasts the lease and adds to this margin.
const COMMIT_MARGIN_MS: u64 = 500;
/// How long it takes to find a running node and see it alive in gossip.
const DISCOVERY: Duration = Duration::from_secs(4);
/// How often a settled leader asks for leases. Otherwise it is [`ASK_EVERY_MS`].
const SETTLED_ASK_EVERY: Duration = Duration::from_millis(LEASE_MS / 4);
/// When the store was locked, the roster is read again after this.
const READ_AGAIN: Duration = Duration::from_millis(10);
/// Far beyond anything that still matters; the timer for it is never due.
const NEVER: Duration = Duration::from_secs(3600);

/// Whether this node is the active leader, for watchers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::consensus) struct Leading {
    /// The lineage and the term that this node leads.
    pub(crate) of: Option<(Lineage, u64)>,
    pub(crate) has_quorum: bool,
    pub(crate) count: Option<Count>,
    /// The peers whose leases are valid now.
    pub(crate) held: Arc<BTreeSet<String>>,
}

/// The current leases, for callers that need an exact answer.
#[derive(Clone)]
pub(in crate::consensus) struct Leases {
    until: Arc<Mutex<Option<(Lineage, u64, u64)>>>,
    leading: watch::Receiver<Leading>,
}

impl Leases {
    /// Opens for the lineage and term in which this node is the active leader.
    pub(crate) fn gate(&self) -> Gate {
        let until = self.until.clone();
        Gate::new(move |lineage, term| {
            let until = until.lock().unwrap_or_else(PoisonError::into_inner);
            until.as_ref().is_some_and(|(of, in_term, until_ms)| {
                of == lineage && *in_term == term && boottime_ms() + COMMIT_MARGIN_MS < *until_ms
            })
        })
    }

    pub(crate) fn leading(&self) -> watch::Receiver<Leading> {
        self.leading.clone()
    }
}

/// One task: idle unless this node leads.
pub(in crate::consensus) struct Leader {
    me: PeerId,
    rpc: Rpc,
    view: View,
    membership: Membership,
    tell: Tell,
    promises: Option<Promises>,
    until: Arc<Mutex<Option<(Lineage, u64, u64)>>>,
    leading: watch::Sender<Leading>,
    /// The lead that `leases` were given for.
    lead: Option<(Lineage, u64)>,
    leases: lease::Leases,
    lead_since: Instant,
    /// Whether it may commit in this term. Once set, it stays set: see `lease::may_order`.
    orders: bool,
    voters: usize,
    max_voters: usize,
    roster: (Roster, Revision),
    roster_changes: watch::Receiver<Shown>,
    roster_read: RosterRead,
    runtimes: Runtimes,
    asking: BTreeSet<PeerId>,
    answers: JoinSet<Heard>,
    changing: Option<JoinHandle<()>>,
    change_after: Instant,
    waits_since: Option<Instant>,
    /// No leases are requested until then ([`boottime_ms`]), so that all members can recover into a new epoch.
    aside_until_ms: Option<u64>,
    resigns_for: Duration,
    connected: watch::Receiver<ConnectedPeers>,
    arrivals: Arrivals,
    started: Instant,
    paused: watch::Sender<bool>,
}

/// Whether the roster by which the leader counts is the one in the store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RosterRead {
    Current,
    /// This lead has taken one more step. Counting by the stage before is safe, but a further step is not.
    Outdated,
    /// Not since this lead began, so nothing may be counted.
    Missing,
}

/// When the next round of lease requests is due; see [`Leader::is_settled`].
struct NextRound {
    settled: Instant,
    unsettled: Instant,
}

impl NextRound {
    fn from_now() -> Self {
        let unsettled = Instant::now() + Duration::from_millis(ASK_EVERY_MS);
        Self { settled: ticks::next_tick(SETTLED_ASK_EVERY), unsettled }
    }
}

/// A peer's answer to a lease request of this term.
struct Heard {
    peer: PeerId,
    lead: (Lineage, u64),
    asked_ms: u64,
    answer: Result<Answer, String>,
}

impl Leader {
    /// `max_voters`: the largest voter set.
    pub(crate) fn new(
        transport: Transport,
        view: View,
        membership: Membership,
        tell: Tell,
        max_voters: usize,
        runtimes: Runtimes,
    ) -> (Self, Leases) {
        let (leading, watching) = watch::channel(Leading::default());
        let until = Arc::default();
        let leases = Leases { until: Arc::clone(&until), leading: watching };
        let leader = Self {
            me: transport.local(),
            connected: transport.connected(),
            arrivals: Arrivals::default(),
            started: Instant::now(),
            paused: watch::Sender::new(false),
            rpc: Rpc::new(transport, LEASE_PROTOCOL, super::FRAME_LIMIT),
            roster_changes: view.subscribe_to(&Roster::key()),
            roster_read: RosterRead::Missing,
            runtimes,
            view,
            membership,
            tell,
            promises: None,
            until,
            leading,
            lead: None,
            leases: lease::Leases::default(),
            lead_since: Instant::now(),
            orders: false,
            voters: 0,
            max_voters,
            roster: (Roster::default(), Revision::default()),
            asking: BTreeSet::new(),
            answers: JoinSet::new(),
            changing: None,
            change_after: Instant::now(),
            waits_since: None,
            aside_until_ms: None,
            resigns_for: RESIGN_MIN,
        };
        (leader, leases)
    }

    /// Whether this node leads and its controllers wait for results; see [`Arrivals`].
    pub(crate) fn paused(&self) -> watch::Receiver<bool> {
        self.paused.subscribe()
    }

    /// Runs until the sender of `instance` is dropped.
    pub(crate) async fn run(mut self, promises: Promises, mut instance: watch::Receiver<Option<Group>>) {
        self.promises = Some(promises);
        let mut next_round = NextRound::from_now();
        let mut status = instance.borrow().as_ref().map(Group::status);
        loop {
            let expiry = Instant::now() + self.left();
            let round = if self.is_settled() { next_round.settled } else { next_round.unsettled };
            let mut ask_now = false;
            // Nothing announces that a leader is no longer stuck, or is followed again.
            let is_elected = status.as_ref().is_some_and(|status| status.borrow().role == Role::Leader)
                || self.lead.is_some();
            tokio::select! {
                () = tokio::time::sleep_until(round), if is_elected => ask_now = true,
                Some(heard) = self.answers.join_next() => match heard {
                    Ok(heard) => self.hear(heard),
                    // The request that panicked is unknown, so every peer may be asked again.
                    Err(_) => self.asking.clear(),
                },
                changed = instance.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    status = instance.borrow_and_update().as_ref().map(Group::status);
                }
                changed = next_status(&mut status) => if changed.is_err() { status = None },
                changed = self.roster_changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    if self.roster_read == RosterRead::Current {
                        self.roster_read = RosterRead::Outdated;
                    }
                }
                () = tokio::time::sleep(READ_AGAIN), if self.lead.is_some() && self.roster_read != RosterRead::Current => {}
                Ok(()) = self.connected.changed() => {}
                () = tokio::time::sleep_until(expiry) => {}
            }
            let group = instance.borrow().clone();
            let lead = status.as_ref().and_then(|status| lead_of(&status.borrow()));
            // The status is the Raft thread's, which may be late.
            let lead = lead.filter(|_| {
                group.as_ref().is_some_and(Group::is_followed) && !self.runtimes.progress.is_stuck()
            });
            self.voters = status.as_ref().map_or(0, |status| status.borrow().voters.len());
            if lead != self.lead {
                self.begin(lead);
                ask_now = true;
            }
            self.read_roster();
            if ask_now {
                next_round = NextRound::from_now();
            }
            self.step_aside();
            let paused = self.lead.is_some() && self.awaits_results();
            self.paused.send_if_modified(|last| std::mem::replace(last, paused) != paused);
            self.recompute();
            if self.lead.is_some() && self.aside_until_ms.is_none() && ask_now {
                self.ask_all();
            }
            if let Some(group) = group.filter(|_| self.lead.is_some()) {
                self.tend_roster(&group, ask_now);
                self.resign_if_forlorn(&group);
            }
        }
    }

    /// Whether every member holds a lease, and nothing waits for the next round of requests.
    fn is_settled(&self) -> bool {
        let leading = self.leading.borrow();
        let has_all_leases = leading.has_quorum && leading.count.is_some_and(|count| count.there == count.of);
        let is_changing = self.changing.is_some() || self.roster.0.before.is_some();
        has_all_leases && self.orders && self.asking.is_empty() && !is_changing && !*self.paused.borrow()
    }

    /// Starts a new term, in which earlier leases do not count.
    fn begin(&mut self, lead: Option<(Lineage, u64)>) {
        self.lead = lead;
        self.arrivals = Arrivals::default();
        (self.lead_since, self.orders) = (Instant::now(), false);
        self.leases = lease::Leases::default();
        self.waits_since = None;
        self.aside_until_ms = None;
        self.roster_read = RosterRead::Missing;
    }

    /// Stops asking while members are past this leader's epoch; resumes once they have had time to start the next.
    fn step_aside(&mut self) {
        let now_ms = boottime_ms();
        match self.aside_until_ms {
            Some(until_ms) if now_ms >= until_ms => {
                self.aside_until_ms = None;
                self.leases = lease::Leases::default();
            }
            None if self.lead.is_some() && self.leases.steps_aside(&self.roster.0, now_ms) => {
                tracing::warn!("stepping down as leader: other nodes have promised a newer epoch");
                self.aside_until_ms = Some(now_ms + STEP_ASIDE_MS);
            }
            _ => {}
        }
    }

    fn awaits_results(&mut self) -> bool {
        let (members, connected) =
            (self.membership.members().borrow().clone(), self.connected.borrow().clone());
        let alive =
            members.iter().filter(|member| member.alive && member.connected).map(|member| member.peer);
        let new =
            connected.iter().filter(|(_, link)| link.since.elapsed() < DISCOVERY).map(|(peer, _)| *peer);
        let arriving = self.arrivals.update(&alive.chain(new).collect(), boottime_ms());
        let is_other =
            |group: &str| !group.is_empty() && self.lead.as_ref().is_some_and(|(own, _)| own.group != group);
        for member in
            members.iter().filter(|member| member.group.as_ref().is_some_and(|facts| is_other(&facts.group)))
        {
            self.arrivals.seen_in_other_group(member.peer);
        }
        // Nodes that were switched off before this one may have resumed without it.
        let nodes =
            || self.view.try_read(|store| store.count(&Resource::fixed("nodes"))).unwrap_or(usize::MAX);
        let members = self.roster.0.members.len();
        arriving || (self.started.elapsed() < DISCOVERY && members > 0 && nodes() > members)
    }

    /// Counts by the roster that is in force now.
    fn read_roster(&mut self) {
        if self.roster_read != RosterRead::Current
            && let Some(roster) = self.view.try_read(|store| Roster::of(store).unwrap_or_default())
        {
            self.roster = roster;
            self.roster_read = RosterRead::Current;
        }
    }

    fn recompute(&mut self) {
        let now_ms = boottime_ms();
        let standing = self
            .lead
            .as_ref()
            .filter(|_| self.roster_read != RosterRead::Missing)
            .map(|_| self.leases.standing(&self.roster.0, now_ms));
        let until = match (&self.lead, standing) {
            (Some((lineage, term)), Some(Standing::Quorate { until_ms })) => {
                Some((lineage.clone(), *term, until_ms))
            }
            _ => None,
        };
        let has_quorum = until.is_some();
        let count = self.lead.as_ref().map(|_| self.roster.0.count(|peer| self.leases.holds(peer, now_ms)));
        let leads_for_ms = u64::try_from(self.lead_since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let there = count.map_or(0, |count| count.there);
        self.orders |= has_quorum && lease::may_order(self.voters, there, self.max_voters, leads_for_ms);
        *self.until.lock().unwrap_or_else(PoisonError::into_inner) = until.filter(|_| self.orders);
        let members = self.roster.0.members.iter();
        let held = Arc::new(members.filter(|peer| self.leases.holds(peer, now_ms)).cloned().collect());
        let leading = Leading { of: self.lead.clone(), has_quorum, count, held };
        self.leading.send_if_modified(|last| {
            if last.has_quorum != leading.has_quorum {
                let (there, of) = leading.count.map_or((0, 0), |count| (count.there, count.of));
                tracing::info!(
                    has_quorum,
                    leads = leading.of.is_some(),
                    there,
                    of,
                    "this leader's quorum changed"
                );
            }
            std::mem::replace(last, leading.clone()) != leading
        });
    }

    /// Time until the next expiry.
    fn left(&self) -> Duration {
        let until = self.until.lock().unwrap_or_else(PoisonError::into_inner);
        until.as_ref().map_or(NEVER, |(_, _, until_ms)| {
            Duration::from_millis(until_ms.saturating_sub(boottime_ms()).max(1))
        })
    }

    /// Asks every member, and nodes that follow but are not yet listed; one request at a time to each.
    fn ask_all(&mut self) {
        let (Some(lead), Some(promises)) = (self.lead.clone(), self.promises.clone()) else { return };
        let leading = self.leading.borrow().clone();
        let count = leading.count.unwrap_or(Count { there: 0, of: 0 });
        let question = LeaseAsk {
            lineage: lead.0.clone(),
            term: lead.1,
            quorate: leading.has_quorum,
            holds: false,
            there: count.there,
            of: count.of,
            roster: self.roster.1,
        };
        let members = self.membership.members().borrow().clone();
        let reachable = members.iter().filter(|member| member.connected && member.peer != self.me);
        let concerned = reachable.filter(|member| self.concerns(member, &lead.0));
        let peers: Vec<PeerId> =
            std::iter::once(self.me).chain(concerned.map(|member| member.peer)).collect();
        for peer in peers {
            if !self.asking.insert(peer) {
                continue;
            }
            let holds = self.leases.holds(&peer_text(peer), boottime_ms());
            let question = LeaseAsk { holds, ..question.clone() };
            let (lead, rpc, promises) = (lead.clone(), self.rpc.clone(), promises.clone());
            let here = peer == self.me;
            self.answers.spawn(async move {
                let asked_ms = boottime_ms();
                let answer = match here {
                    true => Ok(promises.lease(peer, &question).await),
                    false => {
                        // Later than this the answer is worth nothing.
                        let deadline = Duration::from_millis(LEASE_MS);
                        ask(&rpc, peer, &Request::Lease(question), deadline).await
                    }
                };
                Heard { peer, lead, asked_ms, answer }
            });
        }
    }

    fn concerns(&self, member: &Member, lineage: &Lineage) -> bool {
        let peer = peer_text(member.peer);
        let follows = member.group.as_ref().is_some_and(|group| group.group == lineage.group);
        follows || self.roster.0.names(&peer)
    }

    fn hear(&mut self, heard: Heard) {
        self.asking.remove(&heard.peer);
        if self.lead.as_ref() != Some(&heard.lead) {
            return;
        }
        let peer = peer_text(heard.peer);
        match heard.answer {
            Ok(Answer::Lease { merging, .. }) => self.arrivals.granted(heard.peer, merging),
            Ok(Answer::NoLease(_)) => self.arrivals.refused(heard.peer, boottime_ms()),
            _ => {}
        }
        match heard.answer {
            Ok(Answer::Lease { noted, .. }) => self.leases.granted(&peer, heard.asked_ms, noted),
            Ok(Answer::NoLease(NoLease::Passed(epoch))) => {
                tracing::debug!(%peer, epoch, "no lease: the peer has promised a newer epoch");
                self.leases.passed(&peer, heard.asked_ms);
            }
            Ok(Answer::NoLease(NoLease::Elsewhere(of))) if self.is_older_than(&of) => {
                tracing::debug!(%peer, epoch = of.epoch, "no lease: it follows a newer epoch");
                self.leases.passed(&peer, heard.asked_ms);
            }
            Ok(answer @ (Answer::NoLease(_) | Answer::Stranger)) => {
                tracing::debug!(%peer, ?answer, "no lease");
                self.leases.refused(&peer);
            }
            // This answer does not affect the peer's earlier lease.
            Ok(answer) => tracing::debug!(%peer, ?answer, "no answer about a lease"),
            Err(error) => tracing::debug!(%peer, error, "no answer about a lease"),
        }
    }

    fn is_older_than(&self, of: &Lineage) -> bool {
        self.lead.as_ref().is_some_and(|(lead, _)| lead.group == of.group && lead.epoch < of.epoch)
    }

    /// Takes the next step of a member list change, if this leader would keep quorum under it.
    fn tend_roster(&mut self, group: &Group, all: bool) {
        if self.changing.take_if(|change| change.is_finished()).is_some() {
            self.change_after = Instant::now() + CHANGE_AGAIN;
        }
        let settles = self.roster.0.before.is_some();
        let has_quorum = self.leading.borrow().has_quorum;
        if self.changing.is_some() || Instant::now() < self.change_after || !has_quorum || !(all || settles) {
            return;
        }
        let members = self.membership.members().borrow().clone();
        let leaving = members.iter().filter(|member| member.node.as_ref().is_some_and(|node| node.leaving));
        let leaving: BTreeSet<String> = leaving.map(|member| peer_text(member.peer)).collect();
        let now_ms = boottime_ms();
        let step = self.view.try_read(|store| {
            let in_force = store.get(&Roster::key()).map(|object| object.revision()).unwrap_or_default();
            roster::step(store, &leaving, &self.leases, now_ms).filter(|_| in_force == self.roster.1)
        });
        let Some(step) = step.flatten() else { return };
        tracing::info!(why = step.why, "changing the member list");
        let (group, tell) = (group.clone(), self.tell.clone());
        self.changing = Some(self.runtimes.consensus.spawn(tasks::supervised("member change", async move {
            match group.propose(step.txn).await {
                // The end of a joint stage is not reported to users.
                Ok(Ok(_)) if settles => {}
                Ok(Ok(_)) => tell.roster(&step.why),
                Ok(Err(refused)) => tracing::debug!(%refused, "failed to change the member list"),
                Err(error) => tracing::debug!(%error, "failed to change the member list"),
            }
        })));
    }

    fn resign_if_forlorn(&mut self, group: &Group) {
        let has_quorum = self.leading.borrow().has_quorum;
        let members = self.membership.members().borrow().clone();
        let alive = |peer: &str| {
            let known = PeerId::from_str(peer).ok();
            members.iter().any(|member| Some(member.peer) == known && member.alive)
        };
        if has_quorum {
            self.resigns_for = RESIGN_MIN;
        }
        if has_quorum || !self.roster.0.has_majority(alive) {
            self.waits_since = None;
            return;
        }
        if self.waits_since.get_or_insert_with(Instant::now).elapsed() >= RESIGN_AFTER {
            tracing::warn!(
                "a majority of nodes is alive but grants this leader no lease; another node may lead"
            );
            group.resign(self.resigns_for);
            self.resigns_for = (self.resigns_for * 2).min(RESIGN_MAX);
            self.waits_since = None;
        }
    }
}

/// The lineage and term that this node leads, once it has applied all commits of earlier terms: it must count by the newest
/// member list.
fn lead_of(status: &raft::Status) -> Option<(Lineage, u64)> {
    let leads = status.role == Role::Leader && status.quorum && status.caught_up && status.failed.is_none();
    leads.then(|| (Lineage { group: status.group.to_string(), epoch: status.epoch }, status.term))
}

/// Waits for a change of a status that may not be there.
async fn next_status(
    status: &mut Option<watch::Receiver<raft::Status>>,
) -> Result<(), watch::error::RecvError> {
    match status {
        Some(status) => status.changed().await,
        None => std::future::pending().await,
    }
}
