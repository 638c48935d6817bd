//! A guest's behaviour where a host would bootstrap or recover a group: it waits.

use super::Shell;
use gaggle_gossip::membership::Member;
use gaggle_sched::controller::node;

pub(super) const NO_HOST: &str =
    "this node is a guest, and waits for a host: start one with the same passphrase, or name it with --peer";

pub(crate) fn is_guest(member: &Member) -> bool {
    member.node.as_ref().is_some_and(|facts| node::has_guest_label(&facts.labels))
}

impl Shell {
    /// Reports which nodes this one waits for while there is no quorum.
    pub(super) fn wait_for_hosts(&mut self, members: &[Member]) {
        let known = self.best_known().filter(|_| self.quorate_leader().is_none());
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
