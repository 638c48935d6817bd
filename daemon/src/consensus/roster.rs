//! The desired member list, and the write that moves toward it.

use gaggle_sched::controller::node;
use gaggle_sched::quorum::lease::Leases;
use gaggle_sched::quorum::roster::Roster;
use gaggle_sched::state::{Expect, Revision, Store, Txn, Write};
use std::collections::BTreeSet;

/// A change of the roster that is due.
pub(super) struct Step {
    pub txn: Txn,
    pub why: String,
}

/// The next step toward the desired members: nodes with a Node object that are not in `leaving` (peer IDs), switched off or
/// evicted. Also `None` if these leases would not give the leader quorum under the new list.
pub(super) fn step(store: &Store, leaving: &BTreeSet<String>, leases: &Leases, now_ms: u64) -> Option<Step> {
    let found = Roster::of(store);
    let expect = found.as_ref().map_or(Expect::Absent, |(_, revision)| Expect::Revision(*revision));
    let (roster, revision) = found.unwrap_or((Roster::default(), Revision::default()));
    let mut wanted = node::active_peers(store);
    wanted.retain(|peer| !leaving.contains(peer) && !roster.evicted.contains_key(peer));
    if wanted.is_empty() {
        // The last node to leave keeps the list unchanged.
        wanted = roster.members.clone();
    }
    let next = roster.next(&wanted, |peer| leases.noted(peer, revision))?;
    if !next.has_majority(|peer| leases.holds(peer, now_ms)) {
        return None;
    }
    let why = match &next.before {
        Some(before) => {
            format!("the member list changes to {} nodes from {}", next.members.len(), before.len())
        }
        None => format!("a majority acknowledged the member list of {} nodes", next.members.len()),
    };
    let write = Write::Put { key: Roster::key(), value: next.object(), expect, intent: None };
    Some(Step { txn: write.into(), why })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::state::Resource;
    use gaggle_sched::state::{Key, Lineage};
    use serde_json::json;

    fn store(peers: &[&str]) -> Store {
        let mut store = Store::default();
        store.found(Lineage { group: "g".into(), epoch: 1 });
        for peer in peers {
            let value = json!({"metadata": {"name": peer, "annotations": {"gaggle.dev/peer": peer}}});
            let key = Key::new(Resource::fixed("nodes"), "", *peer);
            store.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
        }
        store
    }

    fn leases(peers: &[&str], noted: Revision) -> Leases {
        let mut leases = Leases::default();
        for peer in peers {
            leases.granted(peer, 0, noted);
        }
        leases
    }

    /// Takes the step; the members and the members before.
    fn take(store: &mut Store, leaving: &[&str], leases: &Leases) -> Option<(String, String)> {
        let leaving = leaving.iter().map(|peer| peer.to_string()).collect();
        let step = step(store, &leaving, leases, 10)?;
        store.apply(&step.txn).unwrap();
        let (roster, _) = Roster::of(store).unwrap();
        let joined = |set: &BTreeSet<String>| set.iter().cloned().collect::<String>();
        Some((joined(&roster.members), roster.before.as_ref().map(joined).unwrap_or_default()))
    }

    fn now(store: &Store) -> Revision {
        Roster::of(store).map_or(Revision::default(), |(_, revision)| revision)
    }

    #[test]
    fn it_follows_the_nodes_through_joint_stages_and_never_beyond_what_the_leader_holds() {
        let mut consensus = store(&["a"]);
        assert_eq!(
            take(&mut consensus, &[], &leases(&["a"], Revision(0))),
            Some(("a".into(), String::new()))
        );
        assert_eq!(take(&mut consensus, &[], &leases(&["a"], Revision(0))), None);
        for peer in ["b", "c"] {
            let value = json!({"metadata": {"annotations": {"gaggle.dev/peer": peer}}});
            let key = Key::new(Resource::fixed("nodes"), "", peer);
            consensus.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
        }
        let alone = leases(&["a"], now(&consensus));
        assert_eq!(take(&mut consensus, &[], &alone), None, "one of three: it would cut itself off");
        let two = leases(&["a", "b"], now(&consensus));
        assert_eq!(take(&mut consensus, &[], &two), Some(("abc".into(), "a".into())));
        assert_eq!(take(&mut consensus, &[], &two), None, "nobody has noted it yet");
        let noted = leases(&["a", "b"], now(&consensus));
        assert_eq!(take(&mut consensus, &[], &noted), Some(("abc".into(), String::new())));

        let noted = leases(&["a", "b", "c"], now(&consensus));
        assert_eq!(
            take(&mut consensus, &["c"], &noted),
            Some(("ab".into(), "abc".into())),
            "leaving takes away"
        );
        let noted = leases(&["a", "b", "c"], now(&consensus));
        assert_eq!(take(&mut consensus, &["c"], &noted), Some(("ab".into(), String::new())));
        let noted = leases(&["a", "b"], now(&consensus));
        assert_eq!(take(&mut consensus, &["a", "b", "c"], &noted), None, "somebody has to keep it");
    }

    #[test]
    fn who_was_removed_for_good_does_not_come_back_with_its_node() {
        let mut consensus = store(&["a", "b"]);
        let roster = Roster { members: ["a".to_owned()].into(), ..Roster::default() }.evicting("b", "bob");
        let write =
            Write::Put { key: Roster::key(), value: roster.object(), expect: Expect::Absent, intent: None };
        consensus.apply(&write.into()).unwrap();
        let both = leases(&["a", "b"], now(&consensus));
        assert_eq!(take(&mut consensus, &[], &both), None);
    }
}
