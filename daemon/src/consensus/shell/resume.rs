//! Resuming without the nodes that stopped last: the shell around `sched::quorum::resume`.

use super::recover::Cause;
use super::{Shell, millis};
use gaggle_gossip::identity::peer_text;
use gaggle_gossip::membership::Member;
use gaggle_sched::controller::node;
use gaggle_sched::quorum::founding::Situation;
use gaggle_sched::quorum::resume::{self, Step};
use tokio::time::Instant;

impl Shell {
    pub(super) async fn tend_resuming(&mut self, members: &[Member]) {
        self.absent = None;
        let has_quorum =
            |member: &Member| member.alive && member.group.as_ref().is_some_and(|group| group.quorum);
        if self.quorate_leader().is_some() || members.iter().any(has_quorum) {
            return;
        }
        let Some(known) = self.best_known() else { return };
        let (me, here) = (peer_text(self.me), self.here(members));
        let recent = self.view.read(node::recently_seen);
        let quiet_ms = millis(self.without_quorum_since.max(self.live_since));
        let situation = Situation {
            me: &me,
            position: known.position,
            roster: &known.roster,
            survivors: &self.survivors(members),
            unled_ms: quiet_ms,
            rules: &self.founding_rules,
        };
        let step = resume::next(&situation, &recent.keys().cloned().collect(), quiet_ms);
        let mut missing: Vec<&str> = known
            .roster
            .members
            .difference(&here)
            .map(|peer| recent.get(peer).unwrap_or(peer).as_str())
            .collect();
        missing.sort_unstable();
        let waiting = format!("waiting for {}, which may hold newer state", missing.join(", "));
        match step {
            Step::NotNeeded => {}
            // The nodes are connected, and only slow.
            Step::TooFew if self.gathered => {}
            // No node was switched off: the count of members says it all.
            Step::TooFew if known.roster.names(&me) && recent.len() <= known.roster.members.len() => {}
            Step::TooFew => {
                self.absent =
                    Some(format!("{waiting} (`sudo gaggle recover` continues with the nodes present)"))
            }
            Step::Wait => self.absent = Some(format!("{waiting} (the nodes present continue shortly)")),
            Step::Resume => {
                if let Err(why) = self.recover(members, Cause::Resume).await {
                    tracing::warn!(why, "failed to resume the cluster; will retry");
                    self.live_since = Instant::now();
                }
            }
        }
    }

    /// What users should know although the cluster has quorum; empty if nothing.
    pub(super) fn caveat(&self) -> String {
        if self.promises.carry_over().is_pending() {
            return "merging results from this node's previous replica".into();
        }
        match self.view.read(node::awaited).join(", ") {
            none if none.is_empty() => none,
            nodes => format!(
                "resumed without the newer state of {nodes}: at-most-once pods wait until gaggle is started \
                 there, or until you run `sudo gaggle recover`"
            ),
        }
    }
}
