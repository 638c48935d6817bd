//! Nodes that are switched off: out of the member list, but with their Node object kept.

use super::super::loaded::{Loaded, set, unset};
use super::{NODES, NodeReport, PEER, is_guest, object};
use crate::state::{Object, Store, Txn};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The [`NodeReport::problem`] of a leaving node that means to return. Peers compare this text.
pub const SWITCHED_OFF: &str = "switched off";
/// The reason of the Ready condition of a node that is switched off.
pub(super) const REASON: &str = "NodeShutdown";
/// Annotates a node without which the cluster resumed. It may hold newer state, or still run elsewhere.
pub(super) const AWAITED: &str = "gaggle.dev/awaited";
/// How long before the newest heartbeat a node counts as recently seen: a week.
const RECENT_S: i64 = 7 * 24 * 3600;

pub(super) fn is_switching_off(report: &NodeReport) -> bool {
    report.leaving && report.problem == SWITCHED_OFF
}

/// Whether a Node object stands for a node that is switched off.
pub fn is_switched_off(node: &Object) -> bool {
    let node = node.typed::<Node>();
    node.as_deref()
        .and_then(object::ready_condition)
        .is_some_and(|ready| ready.reason.as_deref() == Some(REASON))
}

/// The peer ids of all hosts that are not switched off, reachable or not.
pub fn active_peers(store: &Store) -> BTreeSet<String> {
    let active = store.list(&NODES, None).filter(|(_, node)| !is_switched_off(node) && !is_guest(node));
    active.filter_map(|(_, node)| node.annotation(PEER).map(str::to_owned)).collect()
}

/// The names of the recently seen hosts, by peer id. Age counts from the newest heartbeat in the store, so
/// a holiday with every node off changes nothing.
pub fn recently_seen(store: &Store) -> BTreeMap<String, String> {
    let seen_s = |node: &Node| last_seen(node).map_or(0, |time| time.0.as_second());
    let newest_s = all(store).map(|node| seen_s(&node)).max().unwrap_or(0);
    let hosts = all(store).filter(|node| !is_guest(&node.object));
    let recent = hosts.filter(|node| !is_switched_off(&node.object) || newest_s - seen_s(node) <= RECENT_S);
    recent.filter_map(|node| Some((node.object.annotation(PEER)?.to_owned(), node.key.name))).collect()
}

pub(super) fn last_seen(node: &Node) -> Option<&Time> {
    object::ready_condition(node)?.last_heartbeat_time.as_ref()
}

/// The names of the nodes that at-most-once pods wait for.
pub fn awaited(store: &Store) -> Vec<String> {
    let nodes = store.list(&NODES, None);
    nodes.filter(|(_, node)| node.annotation(AWAITED).is_some()).map(|(key, _)| key.name).collect()
}

/// Marks the nodes of these peers as switched off and awaited.
pub fn start_awaiting(store: &Store, peers: &BTreeSet<String>, now: &Time) -> Txn {
    let missing =
        all(store).filter(|node| node.object.annotation(PEER).is_some_and(|peer| peers.contains(peer)));
    let writes = missing.map(|node| {
        node.edit(|value| {
            *value = object::switched_off(&node, now);
            set(value, &["metadata", "annotations", AWAITED], json!("true"));
        })
    });
    writes.collect::<Vec<_>>().into()
}

/// Lets at-most-once pods run without the awaited nodes.
pub fn stop_awaiting(store: &Store) -> Txn {
    let awaited = all(store).filter(|node| node.object.annotation(AWAITED).is_some());
    let writes = awaited.map(|node| node.edit(|value| unset(value, &["metadata", "annotations", AWAITED])));
    writes.collect::<Vec<_>>().into()
}

pub(super) fn all(store: &Store) -> impl Iterator<Item = Loaded<Node>> {
    store.list(&NODES, None).filter_map(|(key, node)| Loaded::from_object(key, node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;
    use crate::controller::identity::{AT_MOST_ONCE, IDENTITY_FREED_AFTER};
    use crate::state::Key;
    use k8s_openapi::api::core::v1::Pod;

    /// Two nodes, of which desk-0 is cordoned and switched off.
    fn evening() -> (World, Key) {
        let (mut world, key) = (World::with_nodes(1, 2), Key::of::<Node>("", "desk-0"));
        world.edit(&key, |node| node["spec"]["unschedulable"] = json!(true));
        let report = world.reports.get_mut("desk-0").unwrap();
        (report.leaving, report.problem) = (true, SWITCHED_OFF.into());
        world.run();
        world.reports.remove("desk-0");
        (world, key)
    }

    #[test]
    fn a_node_stays_known_for_as_long_as_it_is_off() {
        let (mut world, key) = evening();
        assert_eq!((active_peers(&world.store).len(), recently_seen(&world.store).len()), (1, 2));
        world.advance(2 * RECENT_S);
        world.reconcile_nodes();
        assert_eq!(recently_seen(&world.store).len(), 1);
        world.join("desk-0");
        world.run();
        assert_eq!(active_peers(&world.store).len(), 2);
        assert_eq!(world.value(&key)["spec"]["unschedulable"], true);
    }

    #[test]
    fn its_name_is_reserved_until_it_returns_under_another() {
        let (mut world, key) = evening();
        world.join("desk-0");
        world.reports.get_mut("desk-0").unwrap().peer = "other".into();
        world.run();
        assert_eq!(world.value(&key)["metadata"]["annotations"][PEER], "peer-desk-0");
        world.join("renamed");
        world.reports.get_mut("renamed").unwrap().peer = "peer-desk-0".into();
        world.run();
        assert_eq!(world.value(&key)["metadata"]["annotations"][PEER], "other");
    }

    #[test]
    fn at_most_once_pods_wait_for_an_awaited_node() {
        let (mut world, _) = evening();
        world.txn(start_awaiting(&world.store, &["peer-desk-0".into()].into(), &world.now));
        let pod = json!({"metadata": {"annotations": {AT_MOST_ONCE: "true"}}, "spec": {"containers": []}});
        let pod = world.create::<Pod>("default", "db", pod);
        world.join("desk-0");
        world.run();
        assert!(world.value(&pod)["spec"]["nodeName"].is_null());
        world.reports.get_mut("desk-0").unwrap().since = IDENTITY_FREED_AFTER;
        world.reconcile_nodes();
        world.run();
        assert_eq!(world.value(&pod)["spec"]["nodeName"], "desk-1");
    }
}
