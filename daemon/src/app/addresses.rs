//! Which of this desktop's addresses lead others to it.

use nix::ifaddrs::InterfaceAddress;
use nix::sys::socket::SockaddrStorage;
use std::net::IpAddr;

/// Name prefixes of the bridges that hypervisors and other container engines keep for their guests. They have the same
/// address on every desktop.
const HOST_LOCAL: [&str; 9] =
    ["virbr", "podman", "cni", "lxcbr", "lxdbr", "incusbr", "vmnet", "vboxnet", "mpqemubr"];

/// One address of a network interface.
struct Interface {
    name: String,
    address: IpAddr,
    mask: IpAddr,
}

impl Interface {
    fn is_on_network_of(&self, other: IpAddr) -> bool {
        match (self.address, self.mask, other) {
            (IpAddr::V4(own), IpAddr::V4(mask), IpAddr::V4(other)) => own & mask == other & mask,
            (IpAddr::V6(own), IpAddr::V6(mask), IpAddr::V6(other)) => own & mask == other & mask,
            _ => false,
        }
    }
}

/// Those of `listening` that another desktop can use.
pub(crate) fn reachable(listening: &[IpAddr]) -> Vec<IpAddr> {
    best_first(listening, &[])
}

/// As [`reachable`], given the addresses of connected peers. The first becomes the Node's InternalIP.
pub(crate) fn best_first(listening: &[IpAddr], peers: &[IpAddr]) -> Vec<IpAddr> {
    let interfaces = nix::ifaddrs::getifaddrs().inspect_err(|error| {
        tracing::warn!(%error, "cannot list the network interfaces, so Docker's addresses are announced too");
    });
    let interface = |found: InterfaceAddress| {
        Some(Interface {
            address: ip(found.address?)?,
            mask: ip(found.netmask?)?,
            name: found.interface_name,
        })
    };
    let interfaces: Vec<Interface> = interfaces.into_iter().flatten().filter_map(interface).collect();
    let docker = interfaces.iter().filter(|interface| is_docker_bridge(&interface.name));
    let mut reachable = without(listening, &docker.map(|bridge| bridge.address).collect::<Vec<_>>());
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    rank(&mut reachable, &interfaces, peers, default_route(&routes));
    reachable
}

/// Sorts by: IPv4, not host-local, on a peer's network, on the interface of the default route.
fn rank(addresses: &mut [IpAddr], interfaces: &[Interface], peers: &[IpAddr], default_route: Option<&str>) {
    addresses.sort_by_key(|address| {
        let on = interfaces.iter().find(|interface| interface.address == *address);
        let has_peer =
            on.is_some_and(|on| peers.iter().any(|peer| peer != address && on.is_on_network_of(*peer)));
        let is_default = on.is_some_and(|on| Some(on.name.as_str()) == default_route);
        let is_local = on.is_some_and(|on| HOST_LOCAL.iter().any(|prefix| on.name.starts_with(prefix)));
        (address.is_ipv6(), is_local, !has_peer, !is_default)
    });
}

/// The interface of the default route with the lowest metric, from the text of `/proc/net/route`.
fn default_route(table: &str) -> Option<&str> {
    let defaults = table.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, "00000000", _, _, _, _, metric, "00000000", ..] => Some((metric.parse::<u32>().ok()?, name)),
        _ => None,
    });
    defaults.min().map(|(_, name)| name)
}

fn ip(address: SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
}

/// Docker's default bridge, swarm's, and those of networks that users make (`br-` and the network's short id).
/// A bridge that somebody made for virtual machines may well be the desktop's way into the world.
fn is_docker_bridge(interface: &str) -> bool {
    let short_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(interface, "docker0" | "docker_gwbridge") || interface.strip_prefix("br-").is_some_and(short_id)
}

/// Docker's bridges have the same addresses on every desktop, link-local ones mean nothing elsewhere, and
/// loopback is of use to others only if there is nothing else: when all desktops are on one machine.
fn without(listening: &[IpAddr], bridges: &[IpAddr]) -> Vec<IpAddr> {
    let leads_here = |address: &IpAddr| {
        let link_local = matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
        !address.is_loopback() && !link_local && !bridges.contains(address)
    };
    let mut reachable: Vec<IpAddr> = listening.iter().copied().filter(leads_here).collect();
    if reachable.is_empty() {
        reachable = listening.to_vec();
    }
    reachable.sort_by_key(|address| (address.is_ipv6(), *address));
    reachable.dedup();
    reachable
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_lead_here_are_announced() {
        let ips = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect::<Vec<IpAddr>>();
        let docker = ips(&["172.17.0.1", "172.18.0.1"]);
        let table: [(&[&str], &[&str]); 4] = [
            (
                &["fd00::7", "10.0.0.9", "127.0.0.1", "10.0.0.7", "172.17.0.1", "fe80::1", "::1"],
                &["10.0.0.7", "10.0.0.9", "fd00::7"],
            ),
            (&["172.16.0.4", "172.18.0.1"], &["172.16.0.4"]),
            (&["127.0.0.1"], &["127.0.0.1"]),
            (&[], &[]),
        ];
        for (listening, announced) in table {
            assert_eq!(without(&ips(listening), &docker), ips(announced));
        }
    }

    #[test]
    fn the_peers_network_comes_first_then_the_default_route_and_guest_bridges_last() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let interfaces = [("podman0", "10.88.0.1"), ("tun0", "10.99.0.2"), ("eth0", "192.168.1.7")].map(
            |(name, address)| Interface {
                name: name.into(),
                address: ip(address),
                mask: ip("255.255.255.0"),
            },
        );
        let first = |peers: &[IpAddr], default_route| {
            let mut addresses = interfaces.each_ref().map(|interface| interface.address);
            rank(&mut addresses, &interfaces, peers, default_route);
            addresses[0].to_string()
        };
        assert_eq!(first(&[], Some("eth0")), "192.168.1.7");
        assert_eq!(first(&[ip("192.168.1.8")], Some("tun0")), "192.168.1.7");
        assert_eq!(first(&[ip("10.99.0.3")], Some("eth0")), "10.99.0.2");
        assert_eq!(first(&[], None), "10.99.0.2");
        let table = "Iface Destination Gateway Flags RefCnt Use Metric Mask\n\
                     wlan0 00000000 0101A8C0 0003 0 0 600 00000000 0 0 0\n\
                     eth0 00000000 0101A8C0 0003 0 0 100 00000000 0 0 0\n\
                     tun0 00000000 0100630A 0003 0 0 0 00000080 0 0 0";
        assert_eq!(default_route(table), Some("eth0"));
    }

    #[test]
    fn dockers_bridges_are_told_from_others() {
        for name in ["docker0", "docker_gwbridge", "br-0123456789ab"] {
            assert!(is_docker_bridge(name), "{name}");
        }
        for name in ["eth0", "br0", "br-lan", "br-0123456789abc", "wlp2s0", "virbr0"] {
            assert!(!is_docker_bridge(name), "{name}");
        }
    }
}
