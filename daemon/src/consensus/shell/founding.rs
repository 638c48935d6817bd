//! Recovery into a new epoch, when there is no leader and a majority of members is present: the I/O around
//! `sched::quorum::founding`.
//!
//! The candidate first asks whether the others would promise, which changes nothing. If a majority and every reachable voter
//! would (`sched::quorum::consent`), it stops its Raft instance, promises, and asks for their promises. With a majority it starts
//! the epoch. Each step is on disk before the next, so any interruption is recoverable: until the new log exists, the old files
//! or the saved replica hold everything.

use super::{Shell, is_guest, millis};
use crate::consensus::events::Begun;
use crate::consensus::lease::{Answer, Errand, MAX_EPOCH, Request, Unkept, ask, position_in};
use crate::consensus::orphans;
use crate::consensus::rpc::Rpc;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use gaggle_gossip::PeerId;
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::{GroupFacts, Member, Role};
use gaggle_sched::quorum::attempts::Attempts;
use gaggle_sched::quorum::consent::{Prospect, Tally};
use gaggle_sched::quorum::founding::{self, Ask, NoPromise, Position, Situation, Step, Survivor};
use gaggle_sched::quorum::roster::{Count, Roster};
use gaggle_sched::raft::{Group, GroupId, Salvaged, Tail};
use gaggle_sched::state::{Lineage, Revision, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinHandle;

/// The timeout for a preview.
const PREVIEW_WITHIN: Duration = Duration::from_secs(3);
/// The time for peers to stop their Raft instance, read their log and persist their promise.
const PROMISE_WITHIN: Duration = Duration::from_secs(15);

/// The progress of this node's recovery.
#[derive(Default)]
pub(super) struct Founding {
    campaign: Option<Campaign>,
    attempts: Attempts,
    /// Positions that peers reported in refusals, which are newer than gossip.
    corrected: BTreeMap<String, Position>,
    /// The state in this node's log beyond its replica, and the log's tail, while Raft runs without a leader.
    held: Option<(Tail, Option<Known>)>,
    /// The count of present members while there is no leader.
    pub here: Option<Count>,
    /// Why this node has asked for a new epoch.
    cause: String,
    /// How long it had granted no lease then. Its own promise restarts that count.
    unled_ms: u64,
    /// A message for users; may be empty.
    pub why: String,
}

impl Founding {
    /// Abandons the recovery: this node is in another lineage now, and may have dropped the log that it asked with. Starting from
    /// less would lose writes that the promising nodes have seen. The peers' answers are obsolete too.
    pub(super) fn abandon(&mut self) {
        if let Some(campaign) = self.campaign.take() {
            campaign.tally.abort();
        }
        *self = Self::default();
    }
}

struct Campaign {
    ask: Ask,
    roster: Roster,
    stage: Stage,
    tally: JoinHandle<Answers>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Preview,
    Promise,
}

#[derive(Default)]
struct Answers {
    tally: Tally,
    refused: Vec<(String, NoPromise)>,
}

/// A node's newest state of its group: its replica, or its log if that is further.
#[derive(Clone)]
pub(super) struct Known {
    pub position: Position,
    pub roster: Roster,
    pub roster_revision: Revision,
}

impl Shell {
    pub(super) async fn tend_founding(&mut self, members: &[Member]) {
        let unled_ms = self.promises.unled_ms().await;
        let present = self.present_voters(members);
        self.promises.object(self.prospect(members, &present, unled_ms).objects());
        if let Some(done) = self.founding.campaign.take_if(|campaign| campaign.tally.is_finished()) {
            let Campaign { ask, roster, stage, tally } = done;
            let tally = tally.await.unwrap_or_default();
            return self.weigh(ask, roster, stage, tally, members).await;
        }
        if self.founding.campaign.is_some() {
            return;
        }
        if self.quorate_leader().is_some() {
            self.founding = Founding::default();
            return;
        }
        let mut rules = self.founding_rules.clone();
        if !self.confirmed {
            rules = rules.after_start();
        }
        let voting = self.voters.intersection(&present).count();
        let can_elect = voting * 2 > self.voters.len();
        if can_elect {
            rules = rules.with_voters();
        }
        if unled_ms >= rules.wait_ms {
            self.look_into_log().await;
        }
        let Some(known) = self.best_known() else { return };
        let survivors = self.survivors(members);
        let me = peer_text(self.me);
        let situation = Situation {
            me: &me,
            position: known.position,
            roster: &known.roster,
            survivors: &survivors,
            unled_ms,
            rules: &rules,
        };
        let there = |peer: &str| peer == me || survivors.iter().any(|survivor| survivor.peer == peer);
        self.founding.here = Some(known.roster.count(there));
        match founding::next(&situation) {
            Step::Stay => self.founding.why.clear(),
            Step::TooFew(count) if self.gathered => self.founding.why = super::publish::slow_nodes(count),
            Step::TooFew(count) => {
                self.founding.why = format!(
                    "{} of {} nodes are reachable: more than half are needed (`sudo gaggle recover` continues with the nodes present)",
                    count.there, count.of
                );
                let after = self.config.autonomy.map(|after| after.as_millis() as u64);
                if after.is_some_and(|after_ms| founding::is_left_alone(&situation, after_ms)) {
                    self.go_on_alone(members).await;
                }
            }
            Step::Wait { .. } if can_elect => self.founding.why.clear(),
            Step::Wait { founder } => {
                self.founding.why = format!(
                    "waiting for {} to recover the cluster into a new epoch",
                    name_of(members, &founder)
                );
            }
            Step::Ask { why } => {
                if self.founding.attempts.is_due(millis(self.started)) {
                    let reachable = self.voters.iter().filter(|voter| there(voter)).count();
                    let voters =
                        describe_voters(Count { there: reachable, of: self.voters.len() }, voting, unled_ms);
                    self.preview(known, format!("{why}; {voters}"), members).await;
                }
            }
        }
    }

    /// The nodes of this group that are here and run Raft, with this one if it does.
    fn present_voters(&self, members: &[Member]) -> BTreeSet<String> {
        let of = self.of.borrow().clone();
        let votes = |facts: &GroupFacts| {
            of.as_ref().is_some_and(|of| facts.group == of.group && facts.epoch >= of.epoch)
                && matches!(facts.role, Role::Voter | Role::Leader)
        };
        let others =
            members.iter().filter(|member| member.peer != self.me && member.alive && member.connected);
        let others =
            others.filter(|member| member.group.as_ref().is_some_and(votes)).map(|member| member.peer);
        others.chain(self.instance.borrow().is_some().then_some(self.me)).map(peer_text).collect()
    }

    fn prospect(&self, members: &[Member], present: &BTreeSet<String>, unled_ms: u64) -> Prospect {
        let own = self.own_status().filter(|own| own.failed.is_none());
        let could_win = own.as_ref().is_some_and(|own| {
            let position = self.view.read(|store| position_in(own.group.as_str(), store));
            let survivors =
                self.survivors(members).into_iter().filter(|survivor| survivor.position <= position);
            let votes =
                survivors.map(|survivor| survivor.peer).filter(|peer| present.contains(peer)).collect();
            self.instance.borrow().as_ref().is_some_and(|group| group.could_win(&votes))
        });
        let has_leader = own
            .is_some_and(|own| own.leader.is_some() && own.quorum && self.view.read(Store::term) == own.term);
        Prospect { could_win, has_leader, unled_ms }
    }

    /// The state from which this node would start an epoch.
    pub(super) fn best_known(&self) -> Option<Known> {
        let of = self.of.borrow().clone()?;
        let in_view = self.view.read(|store| (position_in(&of.group, store), Roster::of(store)));
        let left = self.aside.as_ref().filter(|left| left.lineage.group == of.group);
        let in_log = left.map(|left| (left.position(), Roster::of(&left.store)));
        let (position, roster) = in_log.into_iter().chain([in_view]).max_by_key(|(position, _)| *position)?;
        let known = roster.filter(|_| position != Position::default());
        let known = known.map(|(roster, roster_revision)| Known { position, roster, roster_revision });
        let held = self
            .founding
            .held
            .as_ref()
            .filter(|_| self.instance.borrow().is_some())
            .and_then(|(_, held)| held.clone());
        held.into_iter().chain(known).max_by_key(|known| known.position)
    }

    /// A node whose log is ahead of its replica must ask with the log's position. Otherwise it and the nodes with newer replicas
    /// would refuse each other.
    async fn look_into_log(&mut self) {
        let group = self.instance.borrow().clone();
        let Some((group, tail)) = group.and_then(|group| Some((group.clone(), group.has_tail()?))) else {
            self.founding.held = None;
            return;
        };
        if self.founding.held.as_ref().is_some_and(|(looked, _)| *looked == tail) {
            return;
        }
        // One that cannot be read is not read again before it has grown.
        let known = match group.salvage().await {
            Ok(held) => Roster::of(&held.store).map(|(roster, roster_revision)| Known {
                position: held.position(),
                roster,
                roster_revision,
            }),
            Err(error) => {
                tracing::warn!(%error, "cannot read the unapplied entries of the Raft log");
                None
            }
        };
        self.founding.held = Some((tail, known));
    }

    /// The other reachable hosts of this group, as reported by gossip or by themselves.
    pub(super) fn survivors(&self, members: &[Member]) -> Vec<Survivor> {
        let Some(of) = self.of.borrow().clone() else { return Vec::new() };
        let there = members
            .iter()
            .filter(|member| member.alive && member.connected && member.peer != self.me && !is_guest(member));
        let survivors = there.filter_map(|member| {
            let facts = member.group.as_ref().filter(|facts| facts.group == of.group)?;
            let (epoch, term) = (facts.epoch, facts.revision_term);
            let said = Position { epoch, term, revision: Revision(facts.revision) };
            let peer = peer_text(member.peer);
            let position = self.founding.corrected.get(&peer).map_or(said, |corrected| said.max(*corrected));
            Some(Survivor { peer, position })
        });
        survivors.collect()
    }

    async fn preview(&mut self, known: Known, why: String, members: &[Member]) {
        let Some(of) = self.of.borrow().clone() else { return };
        let told = members.iter().filter_map(|member| member.group.as_ref());
        let told = told.filter(|facts| facts.group == of.group).map(|facts| facts.epoch);
        let reached = self.promises.reached(&of.group).await;
        let highest =
            told.chain([of.epoch, reached, self.founding.attempts.reached()]).max().unwrap_or_default();
        if highest >= MAX_EPOCH {
            self.founding.why = format!(
                "the Raft group has reached its last epoch, {MAX_EPOCH}: run `gaggle recover` to start a new group"
            );
            return;
        }
        let lineage = Lineage { group: of.group, epoch: highest + 1 };
        let ask = Ask { lineage, position: known.position, roster: known.roster_revision };
        self.founding.attempts.begin(rand::random(), millis(self.started));
        if let Err(no_promise) = self.promises.consent(self.me, &ask).await {
            tracing::debug!(%no_promise, "this node would refuse its own recovery proposal");
            return;
        }
        tracing::info!(
            epoch = ask.lineage.epoch,
            why,
            "asking the other nodes whether to recover into a new epoch"
        );
        self.founding.cause = why;
        self.campaign(ask, known.roster, Stage::Preview).await;
    }

    async fn campaign(&mut self, ask: Ask, roster: Roster, stage: Stage) {
        let members = self.membership.members().borrow().clone();
        let present = self.present_voters(&members);
        let mut others: Vec<String> =
            self.survivors(&members).into_iter().map(|survivor| survivor.peer).collect();
        // A voter that has stopped its Raft instance for another candidate still has its log.
        let voters = others.iter().filter(|peer| present.contains(*peer) || self.voters.contains(*peer));
        let voters: BTreeSet<String> = voters.cloned().collect();
        others.retain(|peer| roster.names(peer) || voters.contains(peer));
        if stage == Stage::Preview {
            self.founding.unled_ms = self.promises.unled_ms().await;
        }
        let tally = Tally::new(peer_text(self.me), voters, self.founding.unled_ms);
        let answers = collect(self.rpc.clone(), ask.clone(), stage, roster.clone(), tally, others);
        self.founding.campaign = Some(Campaign { ask, roster, stage, tally: tokio::spawn(answers) });
    }

    /// Evaluates a finished round of requests.
    async fn weigh(
        &mut self,
        mut ask: Ask,
        roster: Roster,
        stage: Stage,
        answers: Answers,
        members: &[Member],
    ) {
        let Answers { tally, refused } = answers;
        for (peer, no_promise) in refused {
            tracing::info!(peer = name_of(members, &peer), ?stage, %no_promise, "a node refused to promise the new epoch");
            match no_promise {
                NoPromise::Newer(position) => _ = self.founding.corrected.insert(peer, position),
                NoPromise::Passed(epoch) => {
                    self.founding.attempts.passed(epoch.min(MAX_EPOCH), millis(self.started));
                }
                NoPromise::OtherGroup | NoPromise::Led | NoPromise::Unsure | NoPromise::NewerRoster(_) => {}
            }
        }
        if self.quorate_leader().is_some() || !tally.is_won(&roster) {
            tracing::info!(?stage, voters = ?tally.awaited(), "no new epoch for now");
            return;
        }
        if stage == Stage::Promise {
            return self.found_anew(ask, &roster, members).await;
        }
        self.founding.why = format!("recovering into a new epoch: {}", self.founding.cause);
        self.stop_following();
        self.set_aside().await;
        let Some(known) = self.best_known() else { return };
        (ask.position, ask.roster) = (known.position, known.roster_revision);
        match self.promises.promise(self.me, &ask, known.position).await {
            Ok(()) => {
                tracing::info!(
                    epoch = ask.lineage.epoch,
                    "promised the new epoch; asking the other nodes for their promises"
                );
                self.campaign(ask, known.roster, Stage::Promise).await;
            }
            Err(unkept) => {
                tracing::info!(%unkept, "this node abandoned its recovery into a new epoch");
                self.take_up_again().await;
            }
        }
    }

    /// Starts the epoch once a majority has promised.
    async fn found_anew(&mut self, ask: Ask, roster: &Roster, members: &[Member]) {
        let Ok(id) = ask.lineage.group.parse::<GroupId>() else { return };
        tracing::info!(group = %id, epoch = ask.lineage.epoch, revision = %ask.position.revision, "recovering into a new epoch: the voters are lost, and a majority of the nodes is reachable");
        if let Err(why) = self.settle_on_best().await {
            tracing::error!(why, "failed to recover into a new epoch");
            return;
        }
        let here = self.here(members);
        let begun = Begun {
            of: ask.lineage.clone(),
            reason: "GroupFoundedAnew",
            why: format!("recovering into a new epoch: {}", self.founding.cause),
            missing: roster.members.difference(&here).cloned().collect(),
        };
        if self.begin_group(id, ask.lineage.epoch).await {
            self.begun = Some(begun);
        }
    }

    /// The present peers of this group, including this node.
    pub(super) fn here(&self, members: &[Member]) -> BTreeSet<String> {
        let survivors = self.survivors(members).into_iter().map(|survivor| survivor.peer);
        survivors.chain([peer_text(self.me)]).collect()
    }

    /// Makes this node's newest state its replica, and saves it separately from the old log.
    pub(super) async fn settle_on_best(&mut self) -> Result<(), String> {
        self.stop_following();
        self.set_aside().await;
        orphans::keep_intent_of_view(&self.view, &self.intent).await;
        if let Some(Salvaged { lineage, store }) = self.aside.take() {
            orphans::keep_intent(&store, &self.intent).await;
            let left = Salvaged { lineage, store };
            if left.position() > self.view.read(|store| position_in(&left.lineage.group, store)) {
                self.view.write(|store| store.replace(left.store, left.lineage));
            }
        }
        self.save_now().await
    }

    /// Bootstraps a group from the replica, replacing any other group's files.
    pub(super) async fn begin_group(&mut self, id: GroupId, epoch: u64) -> bool {
        if let Err(error) = self.forget_instance().await {
            tracing::error!(error, "failed to remove the previous Raft files");
            return false;
        }
        let config = super::instance::raft_config(&self.config, self.me, self.leases.gate());
        let founded = Group::found(config, self.network.clone(), self.view.clone(), id.clone(), epoch).await;
        match founded {
            Ok(group) => {
                self.founding = Founding::default();
                self.turn_to(Lineage { group: id.to_string(), epoch }, String::new());
                self.instance.send_replace(Some(group));
                true
            }
            Err(error) => {
                tracing::error!(%error, "failed to bootstrap the Raft group");
                false
            }
        }
    }

    /// Handles a peer's request that only the shell can answer.
    pub(super) async fn run_errand(&mut self, errand: Errand) {
        let Errand { from, request, answer } = errand;
        let reply = match request {
            Request::Lease(ask) => return self.summoned(from, ask.lineage).await,
            Request::Promise(ask) => self.promise_to(from, ask).await,
            Request::Recover { group } => self.recover_for_peer(&group).await,
            Request::Join { from: old, to } => self.join(from, &old, to).await,
            Request::Preview(_) => Answer::Unable("that is answered elsewhere".into()),
        };
        // The requester may have given up.
        let _ = answer.send(reply);
    }

    /// A peer leads a newer epoch of this node's group.
    async fn summoned(&mut self, from: PeerId, lineage: Lineage) {
        let of = self.of.borrow().clone();
        if of.is_some_and(|of| of.group == lineage.group && lineage.epoch > of.epoch) {
            self.merge_into(lineage, "the cluster recovered into a new epoch".into()).await;
            self.told_by = Some(from);
        }
    }

    /// Once this node promises, it takes no part in the old epoch: it must not help acknowledge a write that the candidate lacks.
    async fn promise_to(&mut self, from: PeerId, ask: Ask) -> Answer {
        let name = from.to_string();
        let may_ask = |known: Known| founding::may_ask(&name, &ask, &known.roster, known.roster_revision);
        if !self.best_known().is_none_or(may_ask) {
            return Answer::Stranger;
        }
        self.stop_following();
        self.set_aside().await;
        let position = self.best_known().map(|known| known.position).unwrap_or_default();
        match self.promises.promise(from, &ask, position).await {
            Ok(()) => {
                tracing::info!(peer = %from, epoch = ask.lineage.epoch, "promised a new epoch to another node");
                Answer::Promised
            }
            Err(unkept) => {
                let of = self.of.borrow().clone();
                let passed = match of {
                    Some(of) => self.promises.has_passed(&of).await,
                    None => false,
                };
                if !passed {
                    self.take_up_again().await;
                }
                match unkept {
                    Unkept::NoPromise(no_promise) => Answer::NoPromise(no_promise),
                    Unkept::Disk(why) => Answer::Unable(why),
                }
            }
        }
    }
}

/// Why the voters elect no leader. Of the reachable ones, `running` run Raft: a voter stops it when it promises an epoch.
fn describe_voters(Count { there, of }: Count, running: usize, unled_ms: u64) -> String {
    if of == 0 {
        "no voter has answered".into()
    } else if there * 2 <= of {
        format!("only {there} of {of} voters are reachable")
    } else if running * 2 <= of {
        format!("{there} of {of} voters are reachable, but Raft runs on only {running}")
    } else {
        format!("{there} of {of} voters are reachable, but none has led for {} s", unled_ms / 1000)
    }
}

pub(super) fn name_of(members: &[Member], peer: &str) -> String {
    let member = members.iter().find(|member| peer_text(member.peer) == peer);
    let named = member.and_then(|member| Some(member.node.as_ref()?.name.clone()));
    named.unwrap_or_else(|| peer.to_owned())
}

/// Asks all at once, until enough have said yes or all have answered.
async fn collect(
    rpc: Rpc,
    question: Ask,
    stage: Stage,
    roster: Roster,
    mut tally: Tally,
    others: Vec<String>,
) -> Answers {
    let (request, limit) = match stage {
        Stage::Preview => (Request::Preview(question), PREVIEW_WITHIN),
        Stage::Promise => (Request::Promise(question), PROMISE_WITHIN),
    };
    let mut asked: FuturesUnordered<_> = others
        .into_iter()
        .filter_map(|name| name.parse::<PeerId>().ok().map(|peer| (name, peer)))
        .map(|(name, peer)| {
            let (rpc, request) = (rpc.clone(), request.clone());
            async move { (name, ask(&rpc, peer, &request, limit).await) }
        })
        .collect();
    let mut refused = Vec::new();
    while let Some((peer, answer)) = asked.next().await {
        match answer {
            Ok(Answer::Promised) => tally.note(&peer, Some(Ok(()))),
            Ok(Answer::NoPromise(no_promise)) => {
                tally.note(&peer, Some(Err(&no_promise)));
                refused.push((peer, no_promise));
            }
            Ok(Answer::Unable(_) | Answer::Stranger) => tally.note(&peer, None),
            other => tracing::debug!(peer, ?other, "no answer to a recovery request"),
        }
        if tally.is_won(&roster) {
            break;
        }
    }
    Answers { tally, refused }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_has_promised_an_epoch_still_counts_as_reachable() {
        for (there, running, expected) in [
            (1, 0, "only 1 of 3 voters are reachable"),
            (2, 1, "2 of 3 voters are reachable, but Raft runs on only 1"),
            (3, 2, "3 of 3 voters are reachable, but none has led for 120 s"),
        ] {
            assert_eq!(describe_voters(Count { there, of: 3 }, running, 120_000), expected);
        }
    }
}
