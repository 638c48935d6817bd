//! Commits that a pod has been told of before the local replica has applied them.
//!
//! A `close` need not wait for the replica as long as the pod's next read does.

use crate::storage::locked;
use gaggle_sched::state::{Key, Revision, Seen, View};
use gaggle_sched::storage::{FileOp, Name, Operation};
use std::collections::HashMap;
use std::sync::Mutex;

struct Commits {
    last: Seen,
    created: Vec<Name>,
}

pub(crate) struct Unapplied {
    view: View,
    by_pod: Mutex<HashMap<Key, Commits>>,
}

/// Whether an operation is one of those that write a new file, and that nothing reads back at once.
pub(crate) fn can_defer(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::File(FileOp::Create { .. }) | Operation::Replace { .. } | Operation::EndLease(_)
    )
}

/// A replica that has turned to another Raft group never reaches the revision.
fn is_awaited(commit: Seen, replica: Seen) -> bool {
    commit.generation == replica.generation && commit.revision > replica.revision
}

impl Unapplied {
    pub(crate) fn new(view: View) -> Self {
        Self { view, by_pod: Mutex::default() }
    }

    pub(crate) fn note(&self, pod: &Key, revision: Revision, operations: &[Operation]) {
        let replica = self.view.seen();
        let last = Seen { revision, ..replica };
        let mut by_pod = locked(&self.by_pod);
        by_pod.retain(|_, commits| is_awaited(commits.last, replica));
        let commits = by_pod.entry(pod.clone()).or_insert(Commits { last, created: Vec::new() });
        commits.last.revision = commits.last.revision.max(revision);
        commits.created.extend(operations.iter().filter_map(|operation| match operation {
            Operation::File(FileOp::Create { name, .. }) => Some(name.clone()),
            _ => None,
        }));
    }

    /// Whether the replica may still lack a file of this name that the pod has created.
    pub(crate) fn may_create(&self, pod: &Key, name: &Name) -> bool {
        locked(&self.by_pod).get(pod).is_some_and(|commits| commits.created.contains(name))
    }

    /// Waits until the replica shows all that the pod has committed.
    pub(crate) async fn wait(&self, pod: &Key) {
        let Some(last) = locked(&self.by_pod).get(pod).map(|commits| commits.last) else { return };
        self.view.ask_for(last.revision);
        let mut revisions = self.view.subscribe();
        while is_awaited(last, self.view.seen()) && revisions.changed().await.is_ok() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use gaggle_sched::state::{Lineage, Store};
    use gaggle_sched::storage::{Inode, Kind};
    use k8s_openapi::api::core::v1::Pod;

    fn create(name: &str) -> [Operation; 1] {
        [Operation::File(FileOp::Create {
            parent: 1,
            name: Name::from(name),
            inode: Inode::new(5, Kind::File, 0, 0),
        })]
    }

    fn replace(view: &View, group: &str, revision: Revision) {
        view.write(|store| {
            store.replace(Store::starting_at(revision), Lineage { group: group.into(), epoch: 0 })
        });
    }

    #[test]
    fn only_the_pod_that_committed_waits_and_only_until_its_last_commit_is_applied() {
        let view = View::default();
        let unapplied = Unapplied::new(view.clone());
        let [pod, other] = ["a", "b"].map(|name| Key::of::<Pod>("default", name));
        let first = view.revision().next();
        unapplied.note(&pod, first, &create("x"));
        unapplied.note(&pod, first.next(), &create("y"));
        assert_eq!(
            ["x", "y", "z"].map(|name| unapplied.may_create(&pod, &Name::from(name))),
            [true, true, false]
        );
        assert!(unapplied.wait(&other).now_or_never().is_some());

        let mut read = Box::pin(unapplied.wait(&pod));
        replace(&view, "g", first);
        assert!((&mut read).now_or_never().is_none());
        replace(&view, "g", first.next());
        assert!(read.now_or_never().is_some());

        unapplied.note(&other, first.next().next(), &[]);
        assert!(!unapplied.may_create(&pod, &Name::from("x")), "applied commits are forgotten");
    }

    #[test]
    fn a_commit_of_a_group_that_the_node_has_left_is_not_awaited() {
        let view = View::default();
        replace(&view, "old", Revision::default());
        let unapplied = Unapplied::new(view.clone());
        let pod = Key::of::<Pod>("default", "a");
        unapplied.note(&pod, view.revision().next(), &create("x"));
        let mut read = Box::pin(unapplied.wait(&pod));
        assert!((&mut read).now_or_never().is_none());
        replace(&view, "new", Revision::default());
        assert!(read.now_or_never().is_some());
    }
}
