//! The stable fields of `gaggle status -o json`, and waiting for a cluster to form.

use super::{Bench, Desktop, Up};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::time::Duration;

/// Forming takes seconds; this allows for nine daemons on a machine that is busy with another test.
pub(crate) const ASSEMBLES_WITHIN: Duration = Duration::from_secs(90);

/// The cluster as one of its nodes sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ClusterStatus {
    /// The cluster's public name, derived from its passphrase.
    pub cluster: String,
    /// The ID of the Raft group.
    pub group: serde_json::Value,
    /// The group's epoch, which each recovery raises.
    pub epoch: serde_json::Value,
    /// The Raft term.
    pub term: serde_json::Value,
    /// The revision of the answering node's replica.
    pub revision: serde_json::Value,
    /// The leader's name.
    pub leader: Option<String>,
    /// Whether the cluster has quorum.
    pub quorum: bool,
    /// The number of members.
    pub roster: usize,
    /// The names of the voters.
    pub voters: Vec<String>,
    /// All the nodes that it knows, also those that are down.
    pub nodes: Vec<NodeStatus>,
}

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct NodeStatus {
    /// The name of its Node object.
    pub name: String,
    /// Its peer ID.
    pub id: serde_json::Value,
    /// The addresses that it announces.
    pub addresses: Vec<String>,
    /// Whether the node is Ready.
    pub ready: bool,
    /// `leader`, `voter` or `follower` (a non-voting replica), or else a word for a node that is down, such as `gone`.
    pub role: String,
    pub(crate) revision: serde_json::Value,
}

impl ClusterStatus {
    /// The names of the nodes that are ready, in order.
    #[must_use]
    pub fn ready(&self) -> Vec<String> {
        let mut names: Vec<_> =
            self.nodes.iter().filter(|node| node.ready).map(|node| node.name.clone()).collect();
        names.sort();
        names
    }

    /// The voters in order.
    #[must_use]
    pub(crate) fn sorted_voters(&self) -> Vec<String> {
        let mut voters = self.voters.clone();
        voters.sort();
        voters
    }

    /// The fields on which all nodes must agree, whenever they are queried.
    fn agreed(&self) -> (&str, &serde_json::Value, Option<&str>, Vec<String>, Vec<String>) {
        (&self.cluster, &self.group, self.leader.as_deref(), self.sorted_voters(), self.ready())
    }
}

/// The size of the voter set for this many nodes: the largest odd number up to seven that they can fill.
#[must_use]
pub(crate) fn voter_count(desktops: usize) -> usize {
    match desktops {
        0..=2 => 1,
        3 | 4 => 3,
        5 | 6 => 5,
        _ => 7,
    }
}

impl Bench {
    /// The node of this name.
    pub fn named(&self, name: &str) -> Result<&Desktop> {
        self.desktops.iter().find(|desktop| desktop.name() == name).with_context(|| format!("no {name}"))
    }

    /// The leader of a cluster, and the others in order.
    pub fn leader_and_others(&self, formed: &ClusterStatus) -> Result<(&Desktop, Vec<&Desktop>)> {
        let leader = self.named(formed.leader.as_deref().context("no leader")?)?;
        Ok((leader, self.desktops.iter().filter(|desktop| desktop.index != leader.index).collect()))
    }

    /// Starts all daemons at once and waits until they form one cluster.
    #[track_caller]
    pub fn up(&self) -> Result<ClusterStatus> {
        self.up_with(&Vec::from_iter(1..=self.desktops.len()), &Up::default())
    }

    /// Starts the daemons of these nodes at once and waits until they form one cluster.
    #[track_caller]
    pub fn up_with(&self, members: &[usize], up: &Up) -> Result<ClusterStatus> {
        self.each_of(members, |desktop| desktop.start_daemon(up))?;
        self.assembled(members)
    }

    /// Waits until each of these nodes sees one cluster of exactly these nodes, with a full voter set.
    #[track_caller]
    pub fn assembled(&self, members: &[usize]) -> Result<ClusterStatus> {
        let mut names: Vec<_> = members.iter().map(|&index| self.desktop(index).name()).collect();
        names.sort();
        self.wait_until(ASSEMBLES_WITHIN, &format!("{names:?} to be one cluster"), || {
            agree(members, members.len(), |index| self.desktop(index).status()).map(Some)
        })
    }
}

/// Succeeds if every member sees the same leader, exactly the members as ready, and a full voter set for so many hosts.
pub(crate) fn agree(
    members: &[usize],
    hosts: usize,
    status: impl Fn(usize) -> Result<ClusterStatus>,
) -> Result<ClusterStatus> {
    let mut names: Vec<_> = members.iter().map(|index| format!("d{index}")).collect();
    names.sort();
    let mut first: Option<ClusterStatus> = None;
    for &index in members {
        let seen = status(index).with_context(|| format!("d{index} does not answer"))?;
        ensure!(seen.quorum, "d{index} sees no quorum");
        ensure!(seen.leader.is_some(), "d{index} sees no leader");
        // Dead nodes are still members.
        ensure!(seen.roster >= hosts, "d{index} counts {} of {hosts} members", seen.roster);
        ensure!(seen.ready() == names, "d{index} sees {:?} as ready", seen.ready());
        ensure!(seen.voters.len() == voter_count(hosts), "d{index} sees the voters {:?}", seen.voters);
        let first = first.get_or_insert_with(|| seen.clone());
        ensure!(
            first.agreed() == seen.agreed(),
            "d{index} sees {:?}, another node {:?}",
            seen.agreed(),
            first.agreed()
        );
    }
    first.context("no nodes")
}
