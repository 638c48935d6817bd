//! Founding the group anew. As the daemon's `consensus::shell::founding` does it.

use super::super::faults::Moment;
use super::Mutation;
use super::lease::counted;
use super::ledger::Id;
use super::message::Message;
use super::node::{Campaign, Place};
use super::world::{World, index, name};
use gaggle_sched::quorum::attempts::Attempts;
use gaggle_sched::quorum::consent::{Prospect, Tally};
use gaggle_sched::quorum::founding::{
    self, Ask, FoundingRules, NoPromise, Position, Situation, Step, Survivor,
};
use gaggle_sched::quorum::roster::Roster;
use gaggle_sched::state::{Lineage, Revision};
use std::collections::BTreeSet;
use std::rc::Rc;

const PREVIEW_WITHIN_MS: u64 = 3_000;
const PROMISE_WITHIN_MS: u64 = 15_000;

/// What a node knows best of its group.
pub(crate) struct Best {
    pub id: Id,
    pub position: Position,
    pub roster: Rc<Roster>,
    pub revision: Revision,
}

impl World<'_> {
    pub(crate) fn best_known(&self, node: usize) -> Option<Best> {
        let machine = &self.machines[node];
        let process = machine.process.as_ref()?;
        let of = process.of.as_ref()?;
        // Also while the part runs: who holds more in its log than in its view must not ask as if it held less.
        let left = machine.disk.part.as_ref().map(|part| part.head);
        let of_group =
            left.into_iter().chain(process.view).filter(|id| self.ledger.get(*id).lineage.group == of.group);
        let best = of_group.max_by_key(|id| self.ledger.get(*id).position)?;
        let entry = self.ledger.get(best);
        (entry.roster_revision != Revision::default()).then(|| Best {
            id: best,
            position: entry.position,
            roster: entry.roster.clone(),
            revision: entry.roster_revision,
        })
    }

    fn survivors(&self, node: usize) -> Vec<Survivor> {
        let Some(process) = &self.machines[node].process else { return Vec::new() };
        let Some(of) = &process.of else { return Vec::new() };
        let there = (0..self.plan.nodes).filter(|peer| *peer != node);
        let there = there.filter(|peer| self.is_alive(node, *peer) && self.is_connected(node, *peer));
        let survivors = there.filter_map(|peer| {
            let facts = self.facts_of(node, peer)?;
            facts.of.as_ref().filter(|theirs| theirs.group == of.group)?;
            let position = facts.position.max(process.corrected.get(&peer).copied().unwrap_or_default());
            Some(Survivor { peer: name(peer), position })
        });
        survivors.collect()
    }

    pub(crate) fn tend_founding(&mut self, node: usize) {
        let now_ms = self.ms(node);
        if let Some(campaign) = &self.process(node).campaign {
            if campaign.tally.is_won(&campaign.roster)
                || campaign.waits_for.is_empty()
                || now_ms >= campaign.until_ms
            {
                self.weigh(node);
            }
            return;
        }
        if self.quorate(node).is_some() {
            let process = self.process(node);
            process.corrected.clear();
            process.attempts = Attempts::default();
            return;
        }
        let Some(known) = self.best_known(node) else { return };
        let survivors = self.survivors(node);
        let mut rules = FoundingRules::default();
        let process = self.process(node);
        if !process.confirmed {
            rules = rules.after_start();
        }
        let unled_ms = now_ms.saturating_sub(process.given_ms);
        let again = process.attempts.is_due(now_ms);
        let me = name(node);
        let here = |peer: &str| peer == me || survivors.iter().any(|survivor| survivor.peer == peer);
        let roster = counted(&known.roster, self.plan.mutation, here);
        let situation = Situation {
            me: &me,
            position: known.position,
            roster: &roster,
            survivors: &survivors,
            unled_ms,
            rules: &rules,
        };
        if matches!(founding::next(&situation), Step::Ask { .. }) && again {
            self.preview(node, known);
        }
    }

    fn preview(&mut self, node: usize, known: Best) {
        let now_ms = self.ms(node);
        let Some(of) = self.process(node).of.clone() else { return };
        let told = (0..self.plan.nodes).filter_map(|peer| self.facts_of(node, peer)?.of.clone());
        let told = told.filter(|other| other.group == of.group).map(|other| other.epoch).max();
        let drawn = self.random.within(0, 1_000) as f64 / 1_000.0;
        let process = self.process(node);
        let reached = process.grants.reached(&of.group);
        let highest =
            [told.unwrap_or(0), of.epoch, reached, process.attempts.reached()].into_iter().max().unwrap_or(0);
        process.attempts.begin(drawn, now_ms);
        let lineage = Lineage { group: of.group.clone(), epoch: highest + 1 };
        let ask = Ask { lineage, position: known.position, roster: known.revision };
        if self.consent(node, node, &ask).is_ok() {
            self.note(node, || format!("asks whether epoch {} should be founded", ask.lineage.epoch));
            let unled_ms = now_ms.saturating_sub(self.process(node).given_ms);
            self.campaign(node, ask, known.roster, (false, unled_ms));
        }
    }

    fn campaign(&mut self, node: usize, ask: Ask, roster: Rc<Roster>, (pledging, unled_ms): (bool, u64)) {
        let now_ms = self.ms(node);
        let roster = Rc::new(counted(&roster, self.plan.mutation, |peer| {
            index(peer) == node || self.is_connected(node, index(peer))
        }));
        let mut waits_for: BTreeSet<usize> =
            self.survivors(node).iter().map(|survivor| index(&survivor.peer)).collect();
        let last_known =
            self.best_known(node).map(|known| self.ledger.get(known.id).voters.all()).unwrap_or_default();
        let mut voters = &(&self.present_voters(node) | &last_known) & &waits_for;
        voters.retain(|_| self.needs_consent());
        waits_for.retain(|peer| roster.names(&name(*peer)) || voters.contains(peer));
        let tally = Tally::new(name(node), voters.into_iter().map(name).collect(), unled_ms);
        let number = self.random.draw();
        let asked = Rc::new(ask.clone());
        for peer in &waits_for {
            let ask = asked.clone();
            let message =
                if pledging { Message::Promise { number, ask } } else { Message::Preview { number, ask } };
            self.send(node, *peer, message);
        }
        let until_ms = now_ms + if pledging { PROMISE_WITHIN_MS } else { PREVIEW_WITHIN_MS };
        let granted = BTreeSet::new();
        self.process(node).campaign =
            Some(Campaign { number, ask, roster, pledging, granted, tally, unled_ms, waits_for, until_ms });
    }

    /// The other nodes of this group that are here and run Raft.
    fn present_voters(&self, node: usize) -> BTreeSet<usize> {
        let Some(of) = self.machines[node].process.as_ref().and_then(|process| process.of.as_ref()) else {
            return BTreeSet::new();
        };
        let votes = |peer: &usize| {
            self.facts_of(node, *peer).is_some_and(|facts| {
                facts.role >= Place::Voter
                    && facts
                        .of
                        .as_ref()
                        .is_some_and(|theirs| theirs.group == of.group && theirs.epoch >= of.epoch)
            })
        };
        self.survivors(node).iter().map(|survivor| index(&survivor.peer)).filter(votes).collect()
    }

    /// The answer to a preview, in which a voter may object.
    pub(crate) fn consent(&self, node: usize, from: usize, ask: &Ask) -> Result<(), NoPromise> {
        self.would_promise(node, from, ask)?;
        let (Some(part), Some(process)) = (self.part(node), &self.machines[node].process) else {
            return Ok(());
        };
        let position = self.position_in(&part.lineage.group, process.view);
        let mut present = self.present_voters(node);
        present.retain(|peer| self.facts_of(node, *peer).is_some_and(|facts| facts.position <= position));
        let voters = &self.ledger.get(part.head).voters;
        let prospect = Prospect {
            could_win: voters.names(node) && voters.is_quorum(|peer| peer == node || present.contains(&peer)),
            has_leader: self.raft_leader(node).is_some() && self.ledger.get(part.commit).term == part.term,
            unled_ms: self.ms(node).saturating_sub(process.given_ms),
        };
        if prospect.objects() && self.needs_consent() { Err(NoPromise::Led) } else { Ok(()) }
    }

    /// What this node would say, as far as its view goes; nothing is promised.
    pub(crate) fn would_promise(&self, node: usize, from: usize, ask: &Ask) -> Result<(), NoPromise> {
        let Some(process) = &self.machines[node].process else { return Err(NoPromise::OtherGroup) };
        let position = match self.plan.mutation {
            Mutation::PromiseToOlder => Position::default(),
            _ => self.position_in(&ask.lineage.group, process.view),
        };
        let mut grants = process.grants.clone();
        founding::promise(&mut grants, ask, &name(from), process.of.as_deref(), position, self.ms(node))
    }

    fn promise(&mut self, node: usize, from: usize, ask: &Ask, position: Position) -> Result<(), NoPromise> {
        let now_ms = self.ms(node);
        let mutation = self.plan.mutation;
        let view = self.process(node).view;
        let process = self.process(node);
        let mine = process.of.clone();
        let position = if mutation == Mutation::PromiseToOlder { Position::default() } else { position };
        let roster = if mutation == Mutation::NobodyNotes { Revision(u64::MAX) } else { ask.roster };
        let asked = Ask { roster, ..ask.clone() };
        founding::promise(&mut process.grants, &asked, &name(from), mine.as_deref(), position, now_ms)?;
        process.given_ms = now_ms;
        self.keep_word(node);
        self.stats.promises += 1;
        self.note(node, || format!("pledges itself to epoch {} of {}", ask.lineage.epoch, name(from)));
        self.promises.insert((ask.lineage.clone(), node), (from, view));
        self.moments.push((Moment::Promised, node));
        Ok(())
    }

    pub(crate) fn on_promise(&mut self, from: usize, node: usize, number: u64, ask: &Ask) {
        if let Err(no_promise) = self.would_promise(node, from, ask) {
            return self.send(node, from, Message::Answer { number, answer: Some(Err(no_promise)) });
        }
        let may_ask = |known: Best| founding::may_ask(&name(from), ask, &known.roster, known.revision);
        if !self.best_known(node).is_none_or(may_ask) {
            return self.send(node, from, Message::Answer { number, answer: None });
        }
        self.set_aside(node);
        let position = self.best_known(node).map(|known| known.position).unwrap_or_default();
        let answer = self.promise(node, from, ask, position);
        if answer.is_err() {
            self.take_up_again_unless_passed(node);
        }
        self.send_synced(node, from, Message::Answer { number, answer: Some(answer) });
    }

    pub(crate) fn on_answer(
        &mut self,
        from: usize,
        node: usize,
        number: u64,
        answer: Option<Result<(), NoPromise>>,
    ) {
        self.note(node, || format!("hears from {} about its founding: {answer:?}", name(from)));
        let now_ms = self.ms(node);
        let process = self.process(node);
        let Some(campaign) = process.campaign.as_mut().filter(|campaign| campaign.number == number) else {
            return;
        };
        campaign.waits_for.remove(&from);
        campaign.tally.note(&name(from), answer.as_ref().map(|answer| answer.as_ref().copied()));
        match answer {
            Some(Ok(())) => _ = campaign.granted.insert(from),
            Some(Err(NoPromise::Newer(position))) => _ = process.corrected.insert(from, position),
            Some(Err(NoPromise::Passed(epoch))) => process.attempts.passed(epoch, now_ms),
            Some(Err(_)) | None => {}
        }
    }

    /// A round of asking is over.
    fn weigh(&mut self, node: usize) {
        let Some(done) = self.process(node).campaign.take() else { return };
        if self.quorate(node).is_some() || !done.tally.is_won(&done.roster) {
            return;
        }
        if done.pledging {
            return self.found_anew(node, &done);
        }
        self.set_aside(node);
        let Some(known) = self.best_known(node) else { return };
        let ask = Ask { position: known.position, roster: known.revision, ..done.ask };
        match self.promise(node, node, &ask, known.position) {
            Ok(()) => self.campaign(node, ask, known.roster, (true, done.unled_ms)),
            Err(_) => self.take_up_again_unless_passed(node),
        }
    }

    fn set_aside(&mut self, node: usize) {
        let process = self.process(node);
        process.lead = Default::default();
        process.role = super::node::Role::Follower { leader: None };
        if self.machines[node].disk.part.is_some() {
            self.process(node).aside = true;
        }
    }

    fn take_up_again_unless_passed(&mut self, node: usize) {
        let part = self.machines[node].disk.part.as_ref().map(|part| part.lineage.clone());
        let Some(lineage) = part else { return };
        if !self.process(node).grants.has_passed(&lineage) {
            self.process(node).aside = false;
            self.follow_leader(node, None);
        }
    }

    fn found_anew(&mut self, node: usize, done: &Campaign) {
        let Some(known) = self.best_known(node) else { return };
        let lineage = &done.ask.lineage;
        self.note(node, || {
            format!(
                "founds epoch {} at {:?}, counting {:?}, pledged {:?}",
                lineage.epoch, known.position, done.roster, done.granted
            )
        });
        self.stats.foundings += 1;
        self.check_stalled_voters(known.id);
        for peer in done.granted.iter().copied().chain([node]) {
            let Some((to, Some(seen))) = self.promises.get(&(lineage.clone(), peer)).copied() else {
                continue;
            };
            // What was seen of an epoch that others have gone on from without this node is kept by its intent.
            let same = self.ledger.get(seen).lineage == self.ledger.get(known.id).lineage;
            if same && to == node && !self.ledger.holds(known.id, self.ledger.last_change(seen)) {
                let (mine, theirs) = (known.position, self.ledger.get(seen).position);
                self.violated(
                    "a founding holds what any of the pledged had seen",
                    format!(
                        "{} founds epoch {} with {mine:?}; {} had seen {theirs:?}",
                        name(node),
                        lineage.epoch,
                        name(peer)
                    ),
                );
            }
        }
        self.begin_group(node, Some(known.id), Rc::new(lineage.clone()));
        self.moments.push((Moment::Founded, node));
    }
}
