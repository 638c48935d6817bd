//! `gaggle lab fault` and `gaggle lab heal`.

use crate::bench::poll;
use crate::cluster::Cluster;
use crate::nemesis::act::Roles;
use crate::nemesis::action::Injection;
use crate::nemesis::fault::Who;
use crate::nemesis::repair;
use crate::nemesis::words::{self, Resolver, Words};
use anyhow::{Context, Result};
use gaggle_client::say;
use std::time::{Duration, Instant};

pub(super) const NODES: &str =
    "A NODE is d1, d2, …, or leader. NODES are separated by spaces or commas, and may be `all`.";
const RECOVERS_WITHIN: Duration = Duration::from_secs(180);

/// The number of the node with this name.
pub(super) fn node(cluster: &Cluster, name: &str) -> Result<usize> {
    if name == "leader" {
        return cluster.leader().context("there is no leader now");
    }
    words::number(name, cluster.nodes().len())
}

pub(super) fn inject(cluster: &Cluster, words: Words) -> Result<()> {
    let actions =
        Resolver::new(cluster.nodes().len(), &|name| node(cluster, name).map(Who::Node)).actions(words)?;
    // Every node is named by its number now.
    let injection = Injection::aim(cluster, Roles { leader: 1, hosts: cluster.hosts() }, &actions)?;
    injection.inject()?;
    say(&format!("injected: {}", injection.describe()));
    Ok(())
}

pub(super) fn heal(cluster: &Cluster) -> Result<()> {
    let began = Instant::now();
    repair::heal(cluster)?;
    eprintln!("all faults are undone; waiting for the nodes");
    poll(RECOVERS_WITHIN, "all nodes to be ready", || cluster.check_nodes().map(Some))?;
    say(&format!("all nodes are ready after {:.1} s", began.elapsed().as_secs_f64()));
    Ok(())
}
