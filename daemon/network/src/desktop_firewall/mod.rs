//! The owner's firewall, ufw or firewalld: what it blocks, and the commands that open it. gaggle never changes it.

mod detect;
mod firewalld;
#[cfg(test)]
mod tests;
mod ufw;

pub use detect::inspect;

use crate::subnet::POOLS;
use ipnet::Ipv4Net;
use std::fmt;
use std::net::Ipv4Addr;

const MDNS_PORT: u16 = 5353;

/// A host firewall whose rules gaggle can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Firewall {
    /// Uncomplicated Firewall, as on Ubuntu.
    Ufw,
    /// firewalld, as on Fedora.
    Firewalld,
}

/// What has to be opened in one firewall.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Openings {
    firewall: Firewall,
    tcp_ports: Vec<u16>,
    mdns: bool,
    /// The pod ranges that firewalld has to trust. Under ufw, gaggle's own iptables rules let pod traffic pass.
    ranges: Vec<Ipv4Net>,
    /// firewalld's zone for the LAN, if it is known.
    zone: Option<String>,
    /// A ufw rule blocks one of the ports, and would come before a new one.
    is_denied: bool,
}

/// The interface of the default route, which is taken to lead to the other nodes.
struct Lan {
    interface: String,
    network: Ipv4Net,
}

impl fmt::Display for Firewall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ufw => "ufw",
            Self::Firewalld => "firewalld",
        })
    }
}

impl Openings {
    /// Only these TCP ports, without mDNS or address ranges.
    pub fn ports(firewall: Firewall, tcp_ports: &[u16]) -> Self {
        Self {
            firewall,
            tcp_ports: tcp_ports.to_vec(),
            mdns: false,
            ranges: Vec::new(),
            zone: None,
            is_denied: false,
        }
    }

    /// Everything that a node with these ports needs.
    pub fn all(firewall: Firewall, tcp_ports: &[u16]) -> Self {
        let ranges = if firewall == Firewall::Firewalld { POOLS.to_vec() } else { Vec::new() };
        Self { mdns: true, ranges, ..Self::ports(firewall, tcp_ports) }
    }

    /// Whether nothing needs to be opened.
    pub fn is_empty(&self) -> bool {
        self.tcp_ports.is_empty() && !self.mdns && self.ranges.is_empty()
    }

    /// Shell commands, in order.
    pub fn commands(&self) -> Vec<String> {
        let ports: Vec<_> = self.tcp_ports.iter().map(u16::to_string).collect();
        let mut commands = Vec::new();
        match self.firewall {
            Firewall::Ufw => {
                commands
                    .extend((!ports.is_empty()).then(|| format!("sudo ufw allow {}/tcp", ports.join(","))));
                commands.extend(self.mdns.then(|| format!("sudo ufw allow {MDNS_PORT}/udp")));
            }
            // firewall-cmd refuses options of different kinds in one call.
            Firewall::Firewalld => {
                let zone = self.zone.as_ref().map(|zone| format!(" --zone={zone}")).unwrap_or_default();
                let ports: String = ports.iter().map(|port| format!(" --add-port={port}/tcp")).collect();
                let sources: String =
                    self.ranges.iter().map(|range| format!(" --add-source={range}")).collect();
                let changes = [
                    (!ports.is_empty()).then(|| format!("{zone}{ports}")),
                    self.mdns.then(|| format!("{zone} --add-service=mdns")),
                    (!sources.is_empty()).then(|| format!(" --zone=trusted{sources}")),
                ];
                commands.extend(
                    changes.iter().flatten().map(|change| format!("sudo firewall-cmd --permanent{change}")),
                );
                commands.push("sudo firewall-cmd --reload".into());
            }
        }
        commands
    }
}

/// What is blocked, as in `TCP 7474, TCP 6443, mDNS`.
impl fmt::Display for Openings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut blocked: Vec<_> = self.tcp_ports.iter().map(|port| format!("TCP {port}")).collect();
        blocked.extend(self.mdns.then(|| "mDNS".to_owned()));
        blocked.extend(self.ranges.iter().map(|range| format!("pod traffic from {range}")));
        f.write_str(&blocked.join(", "))?;
        if self.is_denied {
            f.write_str(" (first delete the rule that denies it; see `ufw status numbered`)")?;
        }
        Ok(())
    }
}

/// Whether a list such as `80,6000:7000` or `1025-65535` has the port.
fn has_port(list: &str, port: u16) -> bool {
    list.split(',').any(|range| {
        let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
        matches!((first.parse(), last.parse()), (Ok(first), Ok(last)) if (first..=last).contains(&port))
    })
}

/// An IPv4 network, or a single address.
fn parse_network(text: &str) -> Option<Ipv4Net> {
    text.parse().ok().or_else(|| text.parse::<Ipv4Addr>().ok().map(Ipv4Net::from))
}
