//! Guests: nodes that lend their CPU, and hold nothing that the cluster depends on.

use super::super::identity;
use super::NODES;
use crate::state::{Key, Object, Store};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::time::Duration;

/// With the value `true`, the label of a guest. Only the node itself sets it.
pub const GUEST_LABEL: &str = "gaggle.dev/guest";
/// How long the Node of an absent guest stays.
pub(super) const FORGET_AFTER: Duration = Duration::from_mins(30);

/// Whether these node labels mark a guest.
pub fn has_guest_label(labels: &BTreeMap<String, String>) -> bool {
    labels.get(GUEST_LABEL).is_some_and(|value| value == "true")
}

/// Whether the Node is labelled as a guest.
pub fn is_guest(node: &Object) -> bool {
    node.label(GUEST_LABEL) == Some("true")
}

pub(crate) fn is_guest_named(store: &Store, name: &str) -> bool {
    store.get(&Key::new(NODES, "", name)).is_some_and(|node| is_guest(node))
}

/// Whether a node with these labels is a guest, and the pod must run at most once. Fencing needs a clock that goes on
/// during sleep, and that of a virtual machine on a laptop may not.
pub(crate) fn lacks_fencing_for(labels: &BTreeMap<String, String>, pod: &Pod) -> bool {
    has_guest_label(labels) && identity::is_single(pod)
}

#[cfg(test)]
mod tests {
    use super::super::{SWITCHED_OFF, active_peers, recently_seen};
    use super::*;
    use crate::controller::harness::World;
    use crate::controller::identity::AT_MOST_ONCE;
    use k8s_openapi::api::core::v1::Node;
    use serde_json::json;

    fn host_and_guest() -> (World, Key) {
        let mut world = World::with_nodes(1, 2);
        world.reports.get_mut("desk-1").unwrap().labels.insert(GUEST_LABEL.into(), "true".into());
        world.reconcile_nodes();
        world.run();
        (world, Key::of::<Node>("", "desk-1"))
    }

    #[test]
    fn a_guest_never_counts_whatever_users_do_to_its_label() {
        let (mut world, guest) = host_and_guest();
        world.edit(&guest, |node| node["metadata"]["labels"][GUEST_LABEL] = json!("false"));
        world.edit(&Key::of::<Node>("", "desk-0"), |node| {
            node["metadata"]["labels"][GUEST_LABEL] = json!("true")
        });
        world.reconcile_nodes();
        assert_eq!(Vec::from_iter(active_peers(&world.store)), ["peer-desk-0"]);
        assert_eq!(Vec::from_iter(recently_seen(&world.store).into_values()), ["desk-0"]);
    }

    #[test]
    fn an_absent_guest_is_forgotten_and_may_return() {
        for is_switched_off in [false, true] {
            let (mut world, guest) = host_and_guest();
            let report = world.reports.get_mut("desk-1").unwrap();
            let present = report.clone();
            if is_switched_off {
                (report.leaving, report.problem) = (true, SWITCHED_OFF.into());
                world.reconcile_nodes();
            }
            world.reports.remove("desk-1");
            for (seconds, is_known) in [(0, true), (29 * 60, true), (61, false)] {
                world.advance(seconds);
                world.reconcile_nodes();
                assert_eq!(world.store.get(&guest).is_some(), is_known, "{is_switched_off} {seconds}");
            }
            world.reports.insert("desk-1".into(), present);
            world.reconcile_nodes();
            assert!(is_guest_named(&world.store, "desk-1"));
        }
    }

    #[test]
    fn at_most_once_pods_stay_off_guests() {
        let (mut world, _) = host_and_guest();
        let mut on_guest = |name: &str, is_single: bool| {
            let spec = json!({"containers": [], "nodeSelector": {GUEST_LABEL: "true"}});
            let pod =
                json!({"metadata": {"annotations": {AT_MOST_ONCE: is_single.to_string()}}, "spec": spec});
            let pod = world.create::<Pod>("default", name, pod);
            world.run();
            world.value(&pod).clone()
        };
        assert_eq!(on_guest("web", false)["spec"]["nodeName"], "desk-1");
        assert!(
            on_guest("db", true)["status"].to_string().contains("guests, which run no at-most-once pods")
        );
    }
}
