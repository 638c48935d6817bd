//! Fault injection. What a fault needs for its repair is saved first, so that any process can heal the cluster.

use super::fault::{Fault, Who};
use super::plan::Fitting;
use super::repair::Repairs;
use crate::bench::{Bench, ClusterStatus, DISK_MEGABYTES, Desktop, poll};
use crate::cluster::{Cluster, Setup};
use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use std::time::Duration;

/// How long a flapping link is down, and up.
const FLAP: Duration = Duration::from_millis(700);
/// Added to a node's number, it is the last byte of its address after a change.
const OTHER_ADDRESSES: usize = 100;
/// The `TimeoutStopSec` of the systemd unit.
const STOPS_WITHIN: Duration = Duration::from_secs(120);
const SETTLES_WITHIN: Duration = Duration::from_secs(90);

/// Starts all daemons, on nodes that have what the plan needs.
///
/// # Errors
/// If the machine cannot provide that, or the nodes do not form one cluster.
pub fn fit(bench: &Bench, fitting: Fitting) -> Result<ClusterStatus> {
    let setup = Setup {
        own_clock: fitting.own_clock,
        disk_mib: fitting.own_disk.then_some(DISK_MEGABYTES),
        ..Setup::default()
    };
    Cluster::start(bench, setup).map(|(_, status)| status)
}

/// Which node has which role at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Roles {
    pub leader: usize,
    pub hosts: usize,
}

impl Roles {
    /// Waits for a leader.
    pub(crate) fn of(cluster: &Cluster) -> Result<Self> {
        let leader = poll(SETTLES_WITHIN, "a leader", || cluster.leader().map(Some))?;
        Ok(Self { leader, hosts: cluster.hosts() })
    }

    pub(crate) fn node(&self, who: &Who) -> usize {
        match *who {
            Who::Leader => self.leader,
            Who::Other(number) if number + 1 < self.leader => number + 1,
            Who::Other(number) => number + 2,
            Who::Guest(number) => self.hosts + number + 1,
            Who::Node(number) => number,
        }
    }

    pub(crate) fn describe(&self, faults: &[Fault]) -> String {
        let faults: Vec<_> =
            faults.iter().map(|fault| fault.describe(|who| format!("d{}", self.node(who)))).collect();
        faults.join(" + ")
    }
}

/// Injects a fault, which lasts until [`heal`].
pub(crate) fn inject(cluster: &Cluster, fault: &Fault, roles: &Roles) -> Result<()> {
    let bench = cluster.bench;
    let numbers = |who: &[Who]| who.iter().map(|who| roles.node(who)).collect::<Vec<_>>();
    let nodes = numbers(&fault.of());
    let mut repairs = Repairs::load(bench)?;
    check_possible(cluster, fault, &nodes, &repairs)?;
    match fault {
        Fault::Partition(_) | Fault::OneWay(..) | Fault::Flap(..) => repairs.partition = true,
        Fault::Lossy(_) => repairs.loss = true,
        Fault::Delay(_) => repairs.delay = true,
        Fault::Readdress(_) => repairs.addresses.extend(&nodes),
        Fault::Clock(..) => repairs.clocks.extend(&nodes),
        Fault::FullDisk(_) => repairs.full_disks.extend(&nodes),
        Fault::ReadOnlyDisk(_) => repairs.failed_disks.extend(&nodes),
        Fault::LoseDisk(_) => repairs.lost_disks.extend(&nodes),
        Fault::Starve(..) => repairs.starved.extend(&nodes),
        Fault::Shutdown(_, order) => repairs.start_order.extend(numbers(order)),
        _ => {}
    }
    repairs.faults.push(roles.describe(std::slice::from_ref(fault)));
    repairs.save(bench)?;

    let each = |action: &(dyn Fn(&Desktop) -> Result<()> + Sync)| bench.each_of(&nodes, action);
    match fault {
        Fault::Kill(_) => each(&|node| end_daemon(node, Desktop::kill_daemon)),
        Fault::KillAll => bench.each(|node| end_daemon(node, Desktop::kill_daemon)),
        Fault::Crash(_) => each(&Desktop::crash),
        Fault::PowerCut(_) => each(&Desktop::power_cut),
        Fault::Leave(_) => each(&|node| end_daemon(node, stop_as_service)),
        Fault::Sleep(_) => each(&Desktop::suspend),
        Fault::Partition(groups) => {
            let groups: Vec<_> = groups.iter().skip(1).map(|group| numbers(group)).collect();
            partition(cluster, &groups)
        }
        Fault::OneWay(from, to) => numbers(from).into_iter().try_for_each(|from| {
            numbers(to).into_iter().try_for_each(|to| bench.partition_one_way(from, to))
        }),
        Fault::Flap(who, times) => (0..*times).try_for_each(|_| {
            partition(cluster, &[vec![roles.node(who)]])?;
            std::thread::sleep(FLAP);
            partition(cluster, &[])?;
            std::thread::sleep(FLAP);
            Ok(())
        }),
        Fault::Lossy(percent) => {
            bench.heal_cables().and_then(|()| bench.lose_packets(*percent as f64 / 100.0))
        }
        Fault::Delay(time) => bench.delay(*time),
        Fault::Readdress(_) => each(&|node| node.readdress(u8::try_from(OTHER_ADDRESSES + node.index())?)),
        Fault::Clock(_, minutes) => each(&|node| node.set_clock(minutes * 60)),
        Fault::FullDisk(_) => each(&Desktop::fill_disk),
        Fault::ReadOnlyDisk(_) => each(&Desktop::fail_disk),
        Fault::LoseDisk(_) => each(&Desktop::lose_disk),
        Fault::StuckEngine(_) => each(&|node| node.engine().signal(Signal::SIGSTOP)),
        Fault::StopEngine(_) => each(&|node| node.engine().resume().and_then(|()| node.kill_engine())),
        Fault::Starve(_, percent) => each(&|node| node.starve(*percent)),
        Fault::Shutdown(..) => nodes.iter().map(|node| bench.desktop(*node)).try_for_each(|node| {
            end_daemon(node, stop_as_service)?;
            node.power_cut()
        }),
    }
}

/// Refuses a fault that would hang, do nothing, or undo another.
fn check_possible(cluster: &Cluster, fault: &Fault, nodes: &[usize], repairs: &Repairs) -> Result<()> {
    const REMEDY: &str = "run `gaggle lab heal` first";
    let cuts_power = matches!(fault, Fault::Crash(_) | Fault::PowerCut(_) | Fault::LoseDisk(_));
    for node in nodes.iter().map(|node| cluster.bench.desktop(*node)) {
        ensure!(node.is_on() || matches!(fault, Fault::LoseDisk(_)), "{} is off: {REMEDY}", node.name());
        ensure!(cuts_power || !node.is_suspended(), "{} is suspended: {REMEDY}", node.name());
    }
    let conflicts = match fault {
        Fault::Partition(_) | Fault::Flap(..) => repairs.delay || repairs.partition,
        Fault::OneWay(..) => repairs.delay,
        Fault::Delay(_) => repairs.partition,
        _ => false,
    };
    ensure!(!conflicts, "this cannot be combined with the network fault in effect: {REMEDY}");
    match fault {
        Fault::Readdress(_) => {
            ensure!(
                nodes.iter().all(|node| *node <= cluster.hosts()),
                "a guest behind NAT keeps its address"
            );
        }
        Fault::Clock(..) => check_clocks(cluster)?,
        Fault::Delay(_) => drop(crate::bench::machine::require("python3", "python3")?),
        _ => {}
    }
    Ok(())
}

pub(crate) fn check_clocks(cluster: &Cluster) -> Result<()> {
    ensure!(
        cluster.setup.own_clock,
        "clock jumps need the package libfaketime: install it and start a new lab"
    );
    Ok(())
}

/// Cuts each group off from all other nodes.
fn partition(cluster: &Cluster, groups: &[Vec<usize>]) -> Result<()> {
    let mut rest = cluster.nodes();
    rest.retain(|node| !groups.iter().any(|group| group.contains(node)));
    cluster.bench.partition(&std::iter::once(&rest).chain(groups).map(Vec::as_slice).collect::<Vec<_>>())
}

fn stop_as_service(node: &Desktop) -> Result<()> {
    node.daemon().signal(Signal::SIGTERM)?;
    node.daemon().wait_end(STOPS_WITHIN)
}

/// It is no error if the daemon has ended already.
fn end_daemon(node: &Desktop, end: fn(&Desktop) -> Result<()>) -> Result<()> {
    end(node).or_else(|error| if node.daemon().pid().is_none() { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_role_is_another_node() {
        for leader in 1..=3 {
            let roles = Roles { leader, hosts: 3 };
            let mut nodes =
                [Who::Leader, Who::Other(0), Who::Other(1), Who::Guest(0)].map(|who| roles.node(&who));
            assert_eq!(nodes[0], leader);
            nodes.sort_unstable();
            assert_eq!(nodes, [1, 2, 3, 4]);
        }
    }
}
