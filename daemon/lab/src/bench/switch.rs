//! The switch: a network namespace with bridges, to which every node's link is attached.
//!
//! It has its own namespace because a Docker engine in the host's would filter bridged traffic.

use super::layout::Layout;
use super::outcome;
use anyhow::{Context, Result};
use std::process::Command;
use std::time::Duration;

/// The bridge of all nodes that are not partitioned off.
const WHOLE: &str = "br0";
/// Every node behind NAT has the same address, as the virtual machine of Docker Desktop does.
const BEHIND_NAT: &str = "192.168.65.3";
const NAT_ROUTER: &str = "192.168.65.1";
/// `ip` answers in milliseconds; this only bounds a wedged kernel.
const DEADLINE: Duration = Duration::from_secs(30);

/// Creates the namespace and the main bridge, with a gateway address that rejects outbound traffic at once.
pub(super) fn create(layout: &Layout) -> Result<()> {
    let switch = layout.switch();
    ip(&format!("netns add {switch}"))?;
    ip(&format!("-n {switch} link set lo up"))?;
    add_bridge(layout, WHOLE)?;
    ip(&format!("-n {switch} addr add {}/24 dev {WHOLE}", layout.gateway()))?;
    ip(&format!("-n {switch} route add unreachable default"))?;
    ip(&format!("netns exec {switch} sysctl -qw net.ipv4.ip_forward=1"))
}

/// Creates a node's link if it has none yet, and brings its port up.
pub(super) fn plug(layout: &Layout, index: usize) -> Result<()> {
    let (switch, namespace, port) = (layout.switch(), layout.namespace(index), Layout::port(index));
    if !std::path::Path::new("/run/netns").join(&namespace).exists() {
        ip(&format!("netns add {namespace}"))?;
        ip(&format!("link add {port} netns {switch} type veth peer name eth0 netns {namespace}"))?;
        ip(&format!("-n {switch} link set {port} master {WHOLE}"))?;
        ip(&format!("-n {namespace} link set lo up"))?;
        ip(&format!("-n {namespace} link set eth0 up"))?;
        readdress(layout, index, layout.address(index))?;
    }
    ip(&format!("-n {switch} link set {port} up"))
}

/// Creates a node's link, if it has none yet, through a masquerading router. The router takes the node's address on the switch
/// and drops unsolicited traffic.
pub(crate) fn plug_behind_nat(layout: &Layout, index: usize) -> Result<()> {
    let namespace = layout.namespace(index);
    let router = format!("{namespace}-nat");
    let switch = layout.switch();
    let port = Layout::port(index);
    let lines = [
        format!("netns add {namespace}"),
        format!("netns add {router}"),
        format!("link add {port} netns {switch} type veth peer name wifi netns {router}"),
        format!("link add vm netns {router} type veth peer name eth0 netns {namespace}"),
        format!("-n {switch} link set {port} master {WHOLE}"),
        format!("-n {router} addr add {}/24 dev wifi", layout.address(index)),
        format!("-n {router} addr add {NAT_ROUTER}/24 dev vm"),
        format!("-n {namespace} addr add {BEHIND_NAT}/24 dev eth0"),
        format!("-n {router} link set lo up"),
        format!("-n {router} link set wifi up"),
        format!("-n {router} link set vm up"),
        format!("-n {namespace} link set lo up"),
        format!("-n {namespace} link set eth0 up"),
        format!("-n {router} route add default via {}", layout.gateway()),
        format!("-n {namespace} route add default via {NAT_ROUTER}"),
        // The router's address is the node's nameserver, which must refuse at once.
        format!("netns exec {router} sysctl -qw net.ipv4.ip_forward=1 net.ipv4.icmp_ratelimit=0"),
        format!("netns exec {router} iptables -w -t nat -A POSTROUTING -o wifi -j MASQUERADE"),
        format!("netns exec {router} iptables -w -A INPUT -i wifi -j DROP"),
        format!("netns exec {router} iptables -w -A FORWARD -i wifi -m conntrack --ctstate NEW -j DROP"),
    ];
    lines.iter().try_for_each(|line| ip(line))
}

/// Isolated ports reach only those that are not, as clients of some Wi-Fi networks do.
pub(super) fn isolate(layout: &Layout, index: usize, is_isolated: bool) -> Result<()> {
    let state = if is_isolated { "on" } else { "off" };
    ip(&format!("-n {} link set {} type bridge_slave isolated {state}", layout.switch(), Layout::port(index)))
}

/// Replaces the address of a node that has a link.
pub(super) fn readdress(layout: &Layout, index: usize, address: std::net::Ipv4Addr) -> Result<()> {
    let namespace = layout.namespace(index);
    ip(&format!("-n {namespace} addr flush dev eth0 scope global"))?;
    ip(&format!("-n {namespace} addr add {address}/24 dev eth0"))?;
    // The route was removed with the address.
    ip(&format!("-n {namespace} route replace default via {}", layout.gateway()))
}

/// Changes the packet filter of a node.
pub(super) fn filter(layout: &Layout, index: usize, rule: &str) -> Result<()> {
    ip(&format!("netns exec {} iptables -w {rule}", layout.namespace(index)))
}

/// Takes a node's port down, so that not even a FIN or RST gets out.
pub(super) fn unplug(layout: &Layout, index: usize) -> Result<()> {
    ip(&format!("-n {} link set {} down", layout.switch(), Layout::port(index)))
}

/// Puts each group on its own bridge; the first stays on the main bridge.
pub(super) fn partition(layout: &Layout, groups: &[&[usize]]) -> Result<()> {
    // A node that moves to a bridge must not briefly meet nodes that have yet to leave it.
    for &index in groups.iter().skip(1).copied().flatten() {
        ip(&format!("-n {} link set {} nomaster", layout.switch(), Layout::port(index)))?;
    }
    for (number, group) in groups.iter().enumerate() {
        let bridge = format!("br{number}");
        if number > 0 && ip(&format!("-n {} link show {bridge}", layout.switch())).is_err() {
            add_bridge(layout, &bridge)?;
        }
        for &index in *group {
            ip(&format!("-n {} link set {} master {bridge}", layout.switch(), Layout::port(index)))?;
        }
    }
    Ok(())
}

/// Drops the frames of one direction.
pub(super) fn partition_one_way(layout: &Layout, from: usize, to: usize) -> Result<()> {
    let (from, to) = (Layout::port(from), Layout::port(to));
    ip(&format!("netns exec {} ebtables -A FORWARD -i {from} -o {to} -j DROP", layout.switch()))
}

/// Moves all nodes back to the main bridge and clears the drop rules. Nodes that were never switched on have no link.
pub(super) fn heal(layout: &Layout) -> Result<()> {
    for index in 1..=layout.desktops {
        if std::path::Path::new("/run/netns").join(layout.namespace(index)).exists() {
            ip(&format!("-n {} link set {} master {WHOLE}", layout.switch(), Layout::port(index)))?;
        }
    }
    ip(&format!("netns exec {} ebtables -F FORWARD", layout.switch()))
}

/// Queues what the switch itself sends; frames between its ports do not pass there.
pub(super) fn slow_gateway(layout: &Layout, kilobits: u32) -> Result<()> {
    let line = format!("qdisc replace dev {WHOLE} root tbf rate {kilobits}kbit burst 32k latency 200ms");
    ip(&format!("netns exec {} tc {line}", layout.switch()))
}

/// Limits a node's link in both directions.
pub(crate) fn shape(layout: &Layout, index: usize, megabits: u32) -> Result<()> {
    for (namespace, device) in
        [(layout.switch(), Layout::port(index)), (layout.namespace(index), "eth0".into())]
    {
        let queue = format!("tbf rate {megabits}mbit burst 256k latency 10ms");
        ip(&format!("netns exec {namespace} tc qdisc replace dev {device} root {queue}"))?;
    }
    Ok(())
}

fn add_bridge(layout: &Layout, bridge: &str) -> Result<()> {
    let switch = layout.switch();
    // Without snooping no querier is needed for multicast, and without the delay a port forwards at once.
    ip(&format!("-n {switch} link add {bridge} type bridge mcast_snooping 0 stp_state 0 forward_delay 0"))?;
    ip(&format!("-n {switch} link set {bridge} up"))
}

fn ip(arguments: &str) -> Result<()> {
    let mut command = Command::new("ip");
    command.args(arguments.split_whitespace());
    outcome::run(command, b"", DEADLINE)?.ok().context("configuring the cluster's network")?;
    Ok(())
}
