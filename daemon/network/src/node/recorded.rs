//! The nodes' subnets and addresses in the replica, and this node's subnet on disk.

use super::Config;
use crate::host::links::Routes;
use crate::pods::pod_address;
use crate::subnet::{self, Claim, Conflict, SUBNET_LABEL};
use gaggle_sched::controller::Note;
use gaggle_sched::state::{Key, Object, Store, resource_of};
use ipnet::Ipv4Net;
use k8s_openapi::api::core::v1::{Node, Pod};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

/// The subnets of all Nodes, including those that are off.
pub(crate) fn recorded_subnets(store: &Store) -> Vec<Ipv4Net> {
    store
        .list(&resource_of::<Node>(), None)
        .filter_map(|(_, node)| subnet::parse(node.label(SUBNET_LABEL)?))
        .collect()
}

/// The IPv4 addresses of all Nodes by name, the best first.
pub(crate) fn recorded_addresses(store: &Store) -> BTreeMap<String, Vec<Ipv4Addr>> {
    let entry = |node: Arc<Node>| {
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        let addresses =
            addresses.filter(|one| one.type_ == "InternalIP").filter_map(|one| one.address.parse().ok());
        (node.metadata.name.clone().unwrap_or_default(), addresses.collect())
    };
    store.list_as(None).into_iter().map(entry).collect()
}

/// Whether a change of a Node affects [`recorded_subnets`] or [`recorded_addresses`].
pub(crate) fn has_moved(before: Option<&Object>, after: Option<&Object>) -> bool {
    before.zip(after).is_none_or(|(before, after)| {
        before.label(SUBNET_LABEL) != after.label(SUBNET_LABEL)
            || before.value()["status"]["addresses"] != after.value()["status"]["addresses"]
    })
}

/// A lost file costs nothing but the claim's age: the choice starts from the node's key.
pub(crate) fn saved_claim(config: &Config) -> Option<Claim> {
    let saved: Claim = serde_json::from_slice(&std::fs::read(&config.file).ok()?).ok()?;
    (subnet::parse(&saved.subnet.addr().to_string()) == Some(saved.subnet)).then_some(saved)
}

/// Keeps or replaces the node's subnet, and saves a new one.
pub(super) async fn claim(config: &Config, current: Option<Claim>, routes: &Routes) -> io::Result<Claim> {
    let peers = config.peers.borrow().clone();
    let conflict = current.and_then(|own| subnet::conflict(&config.peer, own, &routes.foreign, &peers));
    if let Some(own) = current.filter(|_| conflict.is_none()) {
        return Ok(own);
    }
    let reserved = config.view.read(recorded_subnets);
    let chosen =
        subnet::choose(&config.peer, &routes.foreign, &peers, &reserved, gaggle_base::now().0.as_second());
    let chosen = chosen.ok_or_else(|| {
        io::Error::other("this desktop's own networks leave no free subnet in 10.112.0.0/12 or 198.18.0.0/15")
    })?;
    let file = config.file.clone();
    let text = serde_json::to_vec(&chosen)?;
    tokio::task::spawn_blocking(move || {
        std::fs::OpenOptions::new()
            .mode(0o600)
            .write(true)
            .create(true)
            .truncate(true)
            .open(file)?
            .write_all(&text)
    })
    .await??;
    if let Some((old, conflict)) = current.zip(conflict) {
        report_move(config, old.subnet, chosen.subnet, &conflict);
    }
    Ok(chosen)
}

/// Emits an Event for the node, and for each pod that loses its address.
fn report_move(config: &Config, old: Ipv4Net, new: Ipv4Net, conflict: &Conflict) {
    let node = &config.node;
    tracing::warn!(%old, %new, %conflict, "moving to another pod subnet");
    let message = format!("node {node} moves its pods from {old} to {new}, which stops them: {conflict}");
    let pods: Vec<Key> = config.view.read(|store| {
        let address =
            |key: &Key| pod_address(&*store.get(key).filter(|pod| !pod.is_finished())?.typed::<Pod>()?);
        store.on_node(node).filter(|key| address(key).is_some_and(|it| old.contains(&it))).cloned().collect()
    });
    for about in [Key::of::<Node>("", node)].iter().chain(&pods) {
        // With the queue full, the node's own Event has to do.
        let _ = config.notes.try_send(Note::warning(about, "network", "PodSubnetMoved", &message));
    }
}
