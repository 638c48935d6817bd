//! Finding the active firewalls and reading their rules. No program is started unless one is active.

use super::{Firewall, Lan, Openings, firewalld, ufw};
use crate::host::command::run;
use ipnet::Ipv4Net;
use std::io;

/// Each active firewall, with what it blocks of a node with these ports. Reading the rules needs root.
pub async fn inspect(tcp_ports: &[u16]) -> Vec<(Firewall, io::Result<Openings>)> {
    let mut found = Vec::new();
    if is_ufw_enabled() {
        let status = run("ufw", "status verbose", "").await;
        let blocked = status.map(|status| ufw::blocked(&status, lan().as_ref(), tcp_ports));
        found.extend(blocked.transpose().map(|blocked| (Firewall::Ufw, blocked)));
    }
    if is_firewalld_running() {
        found.push((Firewall::Firewalld, inspect_firewalld(tcp_ports).await));
    }
    // A package that was removed leaves its configuration behind.
    found
        .retain(|(_, blocked)| !blocked.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound));
    found
}

async fn inspect_firewalld(tcp_ports: &[u16]) -> io::Result<Openings> {
    if !nix::unistd::geteuid().is_root() {
        // polkit would ask for a password.
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, "only root can list them"));
    }
    let default_zone = run("firewall-cmd", "--get-default-zone", "").await?;
    let zones = run("firewall-cmd", "--list-all-zones", "").await?;
    firewalld::blocked(&zones, default_zone.trim(), lan().as_ref(), tcp_ports)
        .ok_or_else(|| io::Error::other("`firewall-cmd --list-all-zones` does not list the default zone"))
}

fn is_ufw_enabled() -> bool {
    let settings = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
    settings.lines().any(|line| line.starts_with("ENABLED=") && line.to_lowercase().contains("yes"))
}

/// Its service writes no PID file.
fn is_firewalld_running() -> bool {
    let mut processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    processes
        .any(|process| std::fs::read(process.path().join("comm")).is_ok_and(|name| name == b"firewalld\n"))
}

fn lan() -> Option<Lan> {
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;
    let defaults = routes.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, name)),
        _ => None,
    });
    let (_, name) = defaults.min()?;
    nix::ifaddrs::getifaddrs().ok()?.filter(|found| found.interface_name == name).find_map(|found| {
        let address = found.address?.as_sockaddr_in()?.ip();
        let network = Ipv4Net::with_netmask(address, found.netmask?.as_sockaddr_in()?.ip()).ok()?;
        Some(Lan { interface: found.interface_name, network: network.trunc() })
    })
}
