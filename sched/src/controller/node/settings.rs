//! The labels, taints and cordon that users put on a Node, and their merge; see [`crate::results`].
//!
//! A Node's revision changes with every heartbeat, so it cannot tell which side of a merge edited these.
//! The controller mirrors them into a hidden record, whose revision changes only when they do.

use super::super::loaded::{Loaded, set, set_list, to_json, unset};
use super::{PEER, object, shutdown};
use crate::quorum::roster::Roster;
use crate::results::includes;
use crate::state::{Expect, Key, Resource, Store, Txn, Write};
use k8s_openapi::api::core::v1::{Node, Taint};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const RECORDS: Resource = Resource::fixed("nodesettings.gaggle.dev");

#[derive(Clone, Default, PartialEq, Serialize)]
struct Settings {
    labels: BTreeMap<String, String>,
    taints: Vec<Taint>,
    cordoned: bool,
}

impl Settings {
    fn of(node: &Node) -> Self {
        let reported = object::reported_labels(node);
        let mut labels = node.metadata.labels.clone().unwrap_or_default();
        labels.retain(|name, value| reported.get(name) != Some(value));
        let taints = taints(node).filter(|taint| !object::is_managed(taint)).cloned().collect();
        Self {
            labels,
            taints,
            cordoned: node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true),
        }
    }

    /// `self` wins where both have a label or taint.
    fn union(mut self, mut other: Self) -> Self {
        other.labels.append(&mut self.labels);
        other.taints.retain(|taint| {
            !self.taints.iter().any(|own| own.key == taint.key && own.effect == taint.effect)
        });
        self.taints.append(&mut other.taints);
        Self { labels: other.labels, taints: self.taints, cordoned: self.cordoned || other.cordoned }
    }

    fn write(self, node: &Node, value: &mut Value) {
        let mut labels = object::reported_labels(node);
        labels.extend(self.labels);
        set(value, &["metadata", "labels"], json!(labels));
        let all: Vec<&Taint> =
            self.taints.iter().chain(taints(node).filter(|taint| object::is_managed(taint))).collect();
        set_list(value, &["spec", "taints"], &all);
        match self.cordoned {
            true => set(value, &["spec", "unschedulable"], json!(true)),
            false => unset(value, &["spec", "unschedulable"]),
        }
    }
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

fn record_key(node: &Loaded<Node>) -> Key {
    Key::new(RECORDS, "", node.key.name.clone())
}

/// Whether a Node's record is up to date. A Node that was never edited has none.
fn is_recorded(store: &Store, node: &Loaded<Node>) -> bool {
    match store.get(&record_key(node)) {
        Some(record) => *record.value() == to_json(&Settings::of(node)),
        None => Settings::of(node) == Settings::default(),
    }
}

/// The writes that bring the records in line with the Nodes.
pub(super) fn record(store: &Store) -> Vec<Write> {
    let edited = shutdown::all(store)
        .filter(|node| !is_recorded(store, node))
        .map(|node| Write::put(record_key(&node), to_json(&Settings::of(&node)), Expect::Any));
    let unused =
        store.list(&RECORDS, None).filter(|(key, _)| store.get(&Key::of::<Node>("", &key.name)).is_none());
    edited.chain(unused.map(|(key, _)| Write::delete(key, Expect::Any))).collect()
}

pub(crate) fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let writes =
        shutdown::all(old).filter_map(|old_node| match Loaded::<Node>::get(current, &old_node.key) {
            Some(node) => merge_settings(old, current, &old_node, &node),
            None => restore(old, current, &old_node),
        });
    writes.map(Txn::from).collect()
}

/// Whether `store` holds an edit of the node's settings that `other` does not.
fn is_edited(store: &Store, other: &Store, node: &Loaded<Node>) -> bool {
    !is_recorded(store, node)
        || store.get(&record_key(node)).is_some_and(|record| !includes(store, other, record.revision()))
}

fn merge_settings(
    old: &Store,
    current: &Store,
    old_node: &Loaded<Node>,
    node: &Loaded<Node>,
) -> Option<Write> {
    if old_node.object.annotation(PEER) != node.object.annotation(PEER) || !is_edited(old, current, old_node)
    {
        return None;
    }
    let settings = match is_edited(current, old, node) {
        true => Settings::of(node).union(Settings::of(old_node)),
        false => Settings::of(old_node),
    };
    let mut merged = node.object.value().clone();
    settings.write(node, &mut merged);
    (merged != *node.object.value()).then(|| node.edit(|value| *value = merged))
}

/// Adds a Node that only `old` knows. It counts as switched off until the leader hears from it.
fn restore(old: &Store, current: &Store, node: &Loaded<Node>) -> Option<Write> {
    let peer = node.object.annotation(PEER)?;
    let evicted = Roster::of(current).is_some_and(|(roster, _)| roster.evicted.contains_key(peer));
    let in_use = object::is_ready(node) || shutdown::is_switched_off(&node.object);
    if evicted || !in_use || includes(old, current, node.object.revision()) {
        return None;
    }
    let value = object::switched_off(node, shutdown::last_seen(node)?);
    Some(Write::put(node.key.clone(), value, Expect::Absent))
}
