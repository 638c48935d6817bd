//! `gaggle lab status`: what has been done to each node. `gaggle status` shows the cluster's own view.

use super::lab::{DASHBOARD_FILE, Lab};
use crate::bench::Desktop;
use crate::cluster::Cluster;
use crate::nemesis::repair::Repairs;
use anyhow::Result;
use gaggle_client::say;

pub(super) fn run(lab: &Lab, cluster: &Cluster) -> Result<()> {
    let leader = cluster.leader().ok();
    say(&format!("{:<6}{:<16}{:<8}STATE", "NODE", "ADDRESS", "ROLE"));
    for node in cluster.bench.desktops() {
        let role = match node.index() {
            index if Some(index) == leader => "leader",
            index if index > cluster.hosts() => "guest",
            _ => "host",
        };
        say(&format!("{:<6}{:<16}{role:<8}{}", node.name(), node.address().to_string(), state(node)));
    }
    let faults = Repairs::load(cluster.bench)?.faults;
    let dashboard = std::fs::read_to_string(cluster.bench.layout().dir.join(DASHBOARD_FILE))?;
    say(&format!("\nfaults:     {}", if faults.is_empty() { "none".to_owned() } else { faults.join("; ") }));
    say(&format!("kubeconfig: {}", lab.kubeconfig().display()));
    say(&format!("dashboard:  {}", dashboard.trim()));
    Ok(())
}

fn state(node: &Desktop) -> &'static str {
    if !node.is_on() {
        "off"
    } else if node.is_suspended() {
        "suspended"
    } else if node.daemon().pid().is_none() {
        "no daemon"
    } else if node.engine().pid().is_none() {
        "no Docker"
    } else {
        "on"
    }
}
