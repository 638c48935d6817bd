//! The answer to `gaggle status`.

use crate::consensus::ConsensusStatus;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::{Member, Role};
use gaggle_sched::controller::node;
use gaggle_sched::scheduler::quantity;
use gaggle_sched::scheduler::sleep::Sleep;
use gaggle_sched::state::{Resource, Store};
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const OFF: &str = "off";

/// Where the cluster stands, as this desktop sees it. Scripts may rely on these fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StatusReport {
    /// Public name of the cluster, derived from its passphrase.
    pub cluster: String,
    /// The Raft group; empty while none is known.
    pub group: String,
    pub epoch: u64,
    pub term: u64,
    pub revision: u64,
    /// The leader's node name; `null` while there is none.
    pub leader: Option<String>,
    /// More than half of the desktops stand behind the leader: writes are ordered and pods scheduled.
    pub quorum: bool,
    /// How many desktops stand behind the leader, or are here while there is none, of how many that belong.
    #[serde(default)]
    pub there: usize,
    #[serde(default)]
    pub roster: usize,
    pub voters: Vec<String>,
    pub nodes: Vec<NodeStatus>,
    /// What this desktop is waiting for, if anything.
    #[serde(default)]
    pub waiting: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeStatus {
    pub name: String,
    /// The peer id.
    pub id: String,
    pub addresses: Vec<String>,
    pub ready: bool,
    /// `leader`, `voter`, `follower`, `off` for a node that is switched off, or `gone` for an unreachable member.
    pub role: String,
    pub revision: u64,
    #[serde(default)]
    pub(crate) problem: String,
    #[serde(default)]
    pub pods: usize,
    /// `null` where it has no battery.
    #[serde(default)]
    pub(crate) on_battery: Option<bool>,
    /// Its owner is using it; `null` where that cannot be told.
    #[serde(default)]
    pub(crate) owner_active: Option<bool>,
}

/// What a node offers to pods, and how many it has.
#[derive(Debug, Serialize)]
pub(super) struct Capacity {
    cpu_millis: i64,
    memory_bytes: i64,
    /// Unlike [`NodeStatus::pods`], this leaves out the finished ones.
    active_pods: usize,
}

/// By node name. It is read from the Node objects, so it is also known of nodes that are off.
pub(super) fn capacities(store: &Store) -> BTreeMap<String, Capacity> {
    let nodes = store.list(&Resource::fixed("nodes"), None).filter_map(|(key, object)| {
        let node = object.typed::<Node>()?;
        let offered = node.status.as_ref()?.allocatable.as_ref()?;
        let amount = |name| offered.get(name).map_or(0, |offer| quantity::amount(name, offer));
        let pods = store.on_node(&key.name).filter_map(|key| store.get(key));
        let active_pods = pods.filter(|pod| !pod.is_finished()).count();
        Some((key.name, Capacity { cpu_millis: amount("cpu"), memory_bytes: amount("memory"), active_pods }))
    });
    nodes.collect()
}

/// Quorum needs more than half of all members, whichever of them vote.
pub(super) fn may_fail(consensus: &ConsensusStatus) -> Option<usize> {
    consensus.there.checked_sub(consensus.roster / 2 + 1).filter(|_| consensus.quorum)
}

/// Everyone of this group in the roster or in gossip, by name.
pub(super) fn report(
    cluster: &str,
    consensus: &ConsensusStatus,
    members: &[Member],
    store: &Store,
) -> StatusReport {
    let name = |peer: &PeerId| {
        let member = members.iter().find(|member| member.peer == *peer);
        member.and_then(|member| Some(member.node.as_ref()?.name.clone())).unwrap_or_else(|| peer.to_string())
    };
    let mut nodes: BTreeMap<String, NodeStatus> = BTreeMap::new();
    for (key, object) in store.list(&Resource::fixed("nodes"), None) {
        let id = object.annotation("gaggle.dev/peer").unwrap_or_default().to_owned();
        let addresses = object.value().pointer("/status/addresses").and_then(|all| all.as_array());
        let addresses = addresses.into_iter().flatten().filter(|address| address["type"] == "InternalIP");
        let (role, problem) = match (node::is_switched_off(object), Sleep::of(object)) {
            (true, Some(sleep)) => (OFF, sleep.as_str()),
            (true, None) => (OFF, node::SWITCHED_OFF),
            (false, _) => ("gone", "unreachable"),
        };
        nodes.insert(
            key.name.clone(),
            NodeStatus {
                pods: store.on_node(&key.name).count(),
                name: key.name,
                id,
                addresses: addresses
                    .filter_map(|address| Some(address["address"].as_str()?.to_owned()))
                    .collect(),
                ready: false,
                role: role.into(),
                revision: 0,
                problem: problem.into(),
                on_battery: None,
                owner_active: None,
            },
        );
    }
    for member in members {
        let Some(facts) = &member.node else { continue };
        let group = member.group.clone().unwrap_or_default();
        // A name that another desktop of the roster holds: both are shown.
        let taken = nodes
            .get(&facts.name)
            .is_some_and(|node| !node.id.is_empty() && node.id != member.peer.to_string());
        if !member.alive && (taken || nodes.get(&facts.name).is_none_or(|node| node.role == OFF)) {
            continue;
        }
        let shown = if taken { format!("{} ({})", facts.name, member.peer) } else { facts.name.clone() };
        let problem = match (member.alive, group.group == consensus.group || group.group.is_empty()) {
            (false, _) => "unreachable".to_owned(),
            (true, false) => format!("in another Raft group ({})", group.group),
            (true, true) if facts.problem.is_empty() => {
                node::hindrance(&facts.labels).unwrap_or_default().into()
            }
            (true, true) => facts.problem.clone(),
        };
        let role = match (member.alive, group.role) {
            (false, _) => "gone",
            (true, Role::Leader) => "leader",
            (true, Role::Voter) => "voter",
            (true, Role::Follower | Role::None) => "follower",
        };
        nodes.insert(
            shown.clone(),
            NodeStatus {
                pods: store.on_node(&facts.name).count(),
                name: shown,
                id: member.peer.to_string(),
                addresses: facts.addresses.iter().map(ToString::to_string).collect(),
                ready: member.alive && facts.ready && !facts.leaving && !group.group.is_empty(),
                role: role.into(),
                revision: group.revision,
                problem,
                on_battery: facts.on_battery.filter(|_| member.alive),
                owner_active: facts.owner_active.filter(|_| member.alive),
            },
        );
    }
    let mut voters: Vec<String> = consensus.voters.iter().map(name).collect();
    voters.sort();
    StatusReport {
        cluster: cluster.to_owned(),
        group: consensus.group.clone(),
        epoch: consensus.epoch,
        term: consensus.term,
        revision: store.revision().0,
        leader: consensus.leader.as_ref().map(name),
        quorum: consensus.quorum,
        there: consensus.there,
        roster: consensus.roster,
        voters,
        nodes: nodes.into_values().collect(),
        waiting: consensus.why.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_beyond_a_majority_may_fail() {
        let spare = |quorum, there, roster| {
            may_fail(&ConsensusStatus { quorum, there, roster, ..ConsensusStatus::default() })
        };
        for (there, roster, expected) in
            [(1, 1, 0), (2, 2, 0), (3, 3, 1), (2, 3, 0), (4, 4, 1), (30, 30, 14), (20, 30, 4)]
        {
            assert_eq!(spare(true, there, roster), Some(expected), "{there} of {roster}");
        }
        assert_eq!([spare(false, 1, 3), spare(false, 3, 3), spare(true, 0, 0)], [None; 3]);
    }
}
