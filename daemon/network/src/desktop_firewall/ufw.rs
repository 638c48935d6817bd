//! The output of `ufw status verbose`.

use super::{Firewall, Lan, Openings, has_port, parse_network};
use crate::subnet::overlaps;

/// An IPv4 rule for incoming packets, as in `7474/tcp on eth0   ALLOW IN   192.168.1.0/24`.
struct Rule<'a> {
    allows: bool,
    /// With the protocol, if it names one. `None` for all.
    ports: Option<&'a str>,
    interface: Option<&'a str>,
    source: &'a str,
}

impl<'a> Rule<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let words: Vec<_> = line.split_whitespace().take_while(|word| *word != "#").collect();
        let action = words
            .windows(2)
            .position(|pair| matches!(pair, ["ALLOW" | "LIMIT" | "DENY" | "REJECT", "IN"]))?;
        if words.iter().any(|word| word.starts_with("(v6)")) {
            return None;
        }
        let to = &words[..action];
        let is_ports = |word: &&str| word.starts_with(|c: char| c.is_ascii_digit()) && !word.contains('.');
        let ports = to.iter().copied().find(is_ports);
        // As in `Anywhere/udp`.
        if ports.is_none() && to.first()?.ends_with(|c: char| c.is_ascii_lowercase()) {
            to.first().filter(|word| **word == "Anywhere" || word.ends_with("/tcp"))?;
        }
        Some(Self {
            allows: matches!(words[action], "ALLOW" | "LIMIT"),
            ports,
            interface: to.iter().copied().skip_while(|word| *word != "on").nth(1),
            source: words.get(action + 2)?.trim_end_matches("/tcp"),
        })
    }

    /// A rule that allows a part of the LAN counts, since the other nodes may be there. One that denies a part does not.
    fn applies(&self, lan: Option<&Lan>, port: u16) -> bool {
        let is_for_port = self.ports.is_none_or(|ports| has_port(ports.trim_end_matches("/tcp"), port));
        let is_for_interface = self.interface.is_none_or(|name| lan.is_none_or(|lan| lan.interface == name));
        let is_for_source = match (parse_network(self.source), lan) {
            (None, _) => self.source == "Anywhere",
            (Some(source), Some(lan)) if self.allows => overlaps(&[source], lan.network),
            (Some(source), Some(lan)) => source.contains(&lan.network),
            (Some(_), None) => self.allows,
        };
        is_for_port && is_for_interface && is_for_source
    }
}

/// `None` if ufw is inactive. Its built-in rules let mDNS pass.
pub(super) fn blocked(status: &str, lan: Option<&Lan>, tcp_ports: &[u16]) -> Option<Openings> {
    status.lines().find(|line| *line == "Status: active")?;
    let allows_by_default = status.contains("Default: allow (incoming)");
    let rules: Vec<_> = status.lines().filter_map(Rule::parse).collect();
    let verdict = |port: u16| rules.iter().find(|rule| rule.applies(lan, port)).map(|rule| rule.allows);
    let closed: Vec<_> =
        tcp_ports.iter().copied().filter(|port| !verdict(*port).unwrap_or(allows_by_default)).collect();
    let is_denied = closed.iter().any(|port| verdict(*port).is_some());
    Some(Openings { is_denied, ..Openings::ports(Firewall::Ufw, &closed) })
}
