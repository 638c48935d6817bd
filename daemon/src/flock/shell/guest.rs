//! What a guest does where a host would found or recover a group: it waits.

use super::Shell;
use gaggle_gossip::membership::{Member, Role};
use gaggle_sched::controller::node;
use gaggle_sched::storage::FEATURES_LABEL;

pub(super) const NO_HOST: &str =
    "this node is a guest, and waits for a host: start one with the same passphrase, or name it with --peer";

pub(crate) fn is_guest(member: &Member) -> bool {
    member.node.as_ref().is_some_and(|facts| node::has_guest_label(&facts.labels))
}

/// Whether it runs a release that would count guests toward quorum.
pub(super) fn ignores_guests(member: &Member) -> bool {
    member.node.as_ref().is_some_and(|facts| !facts.labels.contains_key(FEATURES_LABEL))
}

impl Shell {
    /// Leaves the group while its leader ignores guests, and returns whether that is so.
    pub(super) fn avoids_older_leader(&mut self, members: &[Member]) -> bool {
        let leads = |member: &&Member| {
            member.alive && member.group.as_ref().is_some_and(|group| group.role == Role::Leader)
        };
        let older = members.iter().filter(leads).find(|member| ignores_guests(member));
        let Some(facts) = older.and_then(|member| member.node.as_ref()) else { return false };
        self.why = format!("the leader {} runs a release without guests: upgrade the hosts", facts.name);
        self.stop_following();
        self.heard = None;
        self.of.send_if_modified(|of| of.take().is_some());
        true
    }

    /// Says for whom this node waits while there is no quorum.
    pub(super) fn wait_for_hosts(&mut self, members: &[Member]) {
        let known = self.best_known().filter(|_| self.acting().is_none());
        let Some(known) = known else {
            self.absent = None;
            return;
        };
        let here = self.here(members);
        let names = self.view.read(node::recently_seen);
        let absent =
            known.roster.members.difference(&here).map(|peer| names.get(peer).unwrap_or(peer).as_str());
        let absent = Vec::from_iter(absent).join(", ");
        self.founding.here = Some(known.roster.count(|peer| here.contains(peer)));
        self.absent =
            (!absent.is_empty()).then(|| format!("this node is a guest, and waits for the hosts: {absent}"));
    }
}
