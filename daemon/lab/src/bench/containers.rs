//! A node's containers as the machine's kernel shows them. This depends on neither the daemon nor Docker.

use super::{Desktop, desktop, outcome, process};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;

/// The nftables table that isolates a pod, in the pod's own network namespace.
const TABLE: &str = "inet gaggle_lab";

/// The processes of a node at one moment, each with the text that names its cgroups.
pub(crate) struct Containers(Vec<(u32, String)>);

impl Containers {
    fn processes(&self, id: &str) -> impl Iterator<Item = u32> {
        self.0.iter().filter(move |(_, cgroups)| cgroups.contains(id)).map(|(pid, _)| *pid)
    }

    pub(crate) fn is_running(&self, id: &str) -> bool {
        self.processes(id).next().is_some()
    }

    /// Signals every process of a container.
    pub(crate) fn signal(&self, id: &str, signal: Signal) -> Result<()> {
        self.processes(id).try_for_each(|pid| unless_ended(pid, process::signal(pid, signal)))
    }
}

fn unless_ended(pid: u32, result: Result<()>) -> Result<()> {
    if process::runs(pid) { result } else { Ok(()) }
}

fn network_of(pid: u32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/ns/net")).ok()
}

fn nft(pid: u32, rules: &str) -> Result<()> {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{pid}/ns/net")).args(["nft", "-f", "-"]);
    outcome::run(command, rules.as_bytes(), desktop::COMMAND)?.ok().map(drop)
}

impl Desktop {
    pub(crate) fn containers(&self) -> Containers {
        let cgroups = |pid: u32| Some((pid, fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?));
        Containers(self.processes().into_iter().filter_map(cgroups).collect())
    }

    /// Where Docker keeps a container's log.
    pub(crate) fn container_dir(&self, id: &str) -> PathBuf {
        self.dir().join("docker/containers").join(id)
    }

    /// Drops all packets of a container's pod, except those to and from this node, which runs its probes.
    pub(crate) fn isolate_pod(&self, container: &str, address: Ipv4Addr) -> Result<()> {
        let pid = self.containers().processes(container).next().context("its container has ended")?;
        ensure!(network_of(pid) != self.own_network(), "it uses its node's network");
        let [a, b, c, _] = address.octets();
        let node = format!("{{ {a}.{b}.{c}.1, {a}.{b}.{c}.255 }}");
        nft(
            pid,
            &format!(
                "table {TABLE} {{
                    chain incoming {{ type filter hook input priority 0; policy drop; iif lo accept; ip saddr {node} accept; }}
                    chain outgoing {{ type filter hook output priority 0; policy drop; oif lo accept; ip daddr {node} accept; }}
                }}"
            ),
        )
    }

    /// Ends the isolation of all pods. It outlasts a container, so it is found by network namespace.
    pub(crate) fn reconnect_pods(&self) -> Result<()> {
        let networks = self.processes().into_iter().filter_map(|pid| Some((network_of(pid)?, pid)));
        let mut by_network: BTreeMap<PathBuf, Vec<u32>> = BTreeMap::new();
        networks.for_each(|(network, pid)| by_network.entry(network).or_default().push(pid));
        let rules = format!("add table {TABLE}\ndelete table {TABLE}\n");
        for pids in by_network.values() {
            for pid in pids {
                let deleted = nft(*pid, &rules);
                if deleted.is_ok() {
                    break;
                }
                unless_ended(*pid, deleted)?;
            }
        }
        Ok(())
    }

    fn own_network(&self) -> Option<PathBuf> {
        network_of(fs::read_to_string(self.dir().join("init.pid")).ok()?.trim().parse().ok()?)
    }
}
