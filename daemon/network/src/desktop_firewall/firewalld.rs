//! The output of `firewall-cmd --list-all-zones`.

use super::{Firewall, Lan, MDNS_PORT, Openings, has_port, parse_network};
use crate::subnet::{POOLS, overlaps};
use ipnet::Ipv4Net;

struct Zone<'a> {
    name: &'a str,
    /// Its indented lines: `  field: word word`, and rich rules.
    lines: Vec<&'a str>,
}

impl<'a> Zone<'a> {
    fn parse_all(listing: &'a str) -> Vec<Self> {
        let mut zones = Vec::<Self>::new();
        for line in listing.lines() {
            if line.starts_with(char::is_whitespace) {
                zones.last_mut().into_iter().for_each(|zone| zone.lines.push(line.trim()));
            } else if let Some(name) = line.split_whitespace().next() {
                zones.push(Self { name, lines: Vec::new() });
            }
        }
        zones
    }

    fn field(&self, name: &str) -> impl Iterator<Item = &'a str> {
        let value = self.lines.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        value.unwrap_or_default().split_whitespace()
    }

    fn has(&self, field: &str, word: &str) -> bool {
        self.field(field).any(|found| found == word)
    }

    fn accepts_all(&self) -> bool {
        self.has("target", "ACCEPT")
    }

    fn sources(&self) -> Vec<Ipv4Net> {
        self.field("sources").filter_map(parse_network).collect()
    }

    fn opens(&self, port: u16, protocol: &str) -> bool {
        let listed = self.field("ports").filter_map(|entry| entry.split_once('/'));
        // As in `rule family="ipv4" source address="10.0.0.0/24" port port="7474" protocol="tcp" accept`.
        let accepting =
            self.lines.iter().filter(|line| line.starts_with("rule ") && line.contains(" accept"));
        let in_rules = accepting.filter_map(|rule| {
            match rule.split_once(" port port=\"")?.1.split('"').collect::<Vec<_>>()[..] {
                [ports, _, protocol, ..] => Some((ports, protocol)),
                _ => None,
            }
        });
        self.accepts_all()
            || listed.chain(in_rules).any(|(ports, of)| of == protocol && has_port(ports, port))
    }
}

/// `None` if the default zone is not listed. Of firewalld's services, only `mdns` is understood.
pub(super) fn blocked(
    listing: &str,
    default_zone: &str,
    lan: Option<&Lan>,
    tcp_ports: &[u16],
) -> Option<Openings> {
    let zones = Zone::parse_all(listing);
    let default = zones.iter().find(|zone| zone.name == default_zone)?;
    // A packet's source selects its zone before its interface does.
    let by_source = lan.and_then(|lan| {
        zones.iter().find(|zone| zone.sources().iter().any(|source| source.contains(&lan.network)))
    });
    let by_interface = lan.and_then(|lan| zones.iter().find(|zone| zone.has("interfaces", &lan.interface)));
    let main = by_source.or(by_interface).unwrap_or(default);
    // The other nodes may be in a zone for a part of the LAN.
    let partial = zones.iter().filter(|zone| lan.is_some_and(|lan| overlaps(&zone.sources(), lan.network)));
    let of_lan: Vec<_> = partial.chain([main]).collect();
    let is_closed = |port: &u16| !of_lan.iter().any(|zone| zone.opens(*port, "tcp"));
    // The pods' interfaces are in the default zone.
    let is_trusted = |range: &Ipv4Net| {
        let zone = zones.iter().find(|zone| zone.sources().iter().any(|source| source.contains(range)));
        zone.unwrap_or(default).accepts_all()
    };
    Some(Openings {
        firewall: Firewall::Firewalld,
        tcp_ports: tcp_ports.iter().copied().filter(is_closed).collect(),
        mdns: !of_lan.iter().any(|zone| zone.has("services", "mdns") || zone.opens(MDNS_PORT, "udp")),
        ranges: POOLS.into_iter().filter(|range| !is_trusted(range)).collect(),
        zone: Some(main.name.to_owned()),
        is_denied: false,
    })
}
