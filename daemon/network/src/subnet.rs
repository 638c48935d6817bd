//! The choice of a node's pod subnet. Nodes announce theirs as labels by gossip, so this needs no quorum.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

/// The second pool is for sites whose own networks cover the first.
pub(crate) const POOLS: [Ipv4Net; 2] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 112, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
];
pub(crate) const PREFIX: u8 = 24;

pub(crate) const SUBNET_LABEL: &str = "gaggle.dev/pod-subnet";
const SINCE_LABEL: &str = "gaggle.dev/pod-subnet-since";
/// The desktop's own networks that overlap a pool, as in `10.0.0.0-8_198.18.4.0-24`.
const AVOID_LABEL: &str = "gaggle.dev/pod-subnet-avoid";
/// As many as fit a label value. More are merged into larger ones.
const MAX_AVOIDED: usize = 3;

/// Another node, as gossip describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its peer ID, which breaks ties between claims to one subnet.
    pub id: String,
    /// The name of its Node object.
    pub name: String,
    /// Whether the failure detector considers it up.
    pub alive: bool,
    /// The best first.
    pub addresses: Vec<IpAddr>,
    /// The labels that it announces, including its claim to a subnet.
    pub labels: BTreeMap<String, String>,
}

/// Of two claims to one subnet, the older wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub subnet: Ipv4Net,
    pub(crate) since_s: i64,
}

impl Peer {
    pub(crate) fn claim(&self) -> Option<Claim> {
        let subnet = parse(self.labels.get(SUBNET_LABEL)?)?;
        Some(Claim { subnet, since_s: self.labels.get(SINCE_LABEL)?.parse().ok()? })
    }

    pub(crate) fn ipv4_addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.addresses.iter().filter_map(|address| match address {
            IpAddr::V4(address) => Some(*address),
            IpAddr::V6(_) => None,
        })
    }

    fn networks(&self) -> impl Iterator<Item = Ipv4Net> {
        let listed = self.labels.get(AVOID_LABEL).into_iter().flat_map(|list| list.split('_'));
        listed.filter_map(|network| network.replace('-', "/").parse().ok())
    }
}

/// Whether the node label is part of a claim to a pod subnet.
pub fn is_subnet_label(name: &str) -> bool {
    name.starts_with(SUBNET_LABEL)
}

/// The subnet that a value of [`SUBNET_LABEL`] names.
pub(crate) fn parse(label: &str) -> Option<Ipv4Net> {
    label.parse().ok().filter(|address| is_pod_address(*address)).map(of)
}

pub(crate) fn of(address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new_assert(address, PREFIX).trunc()
}

/// The source of the daemon's connections that it has [checked](crate::reach) against the NetworkPolicies itself.
pub(crate) fn checked_source(subnet: Ipv4Net) -> Ipv4Addr {
    subnet.broadcast()
}

/// The node's own address in its subnet.
pub(crate) fn gateway(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits() + 1)
}

pub(crate) fn is_pod_address(address: Ipv4Addr) -> bool {
    POOLS.iter().any(|pool| pool.contains(&address))
}

pub(crate) fn overlaps(networks: &[Ipv4Net], other: Ipv4Net) -> bool {
    networks.iter().any(|network| network.contains(&other) || other.contains(network))
}

/// Why a node has to give its subnet up. Another desktop's routes are no reason: they matter only there.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Conflict<'a> {
    OwnNetwork(Ipv4Net),
    AddressOf(&'a str),
    OlderClaimOf(&'a str),
}

impl fmt::Display for Conflict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OwnNetwork(network) => write!(f, "the desktop has a route to {network}"),
            Self::AddressOf(node) => write!(f, "node {node} has its address there"),
            Self::OlderClaimOf(node) => write!(f, "node {node} had it first"),
        }
    }
}

/// `local`: this desktop's networks.
pub(crate) fn conflict<'a>(
    id: &str,
    own: Claim,
    local: &[Ipv4Net],
    peers: &'a [Peer],
) -> Option<Conflict<'a>> {
    let with = |peer: &'a Peer| {
        let is_older = peer.claim().is_some_and(|other| {
            other.subnet == own.subnet && (other.since_s, peer.id.as_str()) < (own.since_s, id)
        });
        match peer.ipv4_addresses().next() {
            Some(main) if own.subnet.contains(&main) => Some(Conflict::AddressOf(&peer.name)),
            _ => is_older.then_some(Conflict::OlderClaimOf(&peer.name)),
        }
    };
    let network = local.iter().find(|network| overlaps(&[**network], own.subnet));
    network
        .copied()
        .map(Conflict::OwnNetwork)
        .or_else(|| peers.iter().filter(|peer| peer.alive).find_map(with))
}

/// A new subnet, outside all desktops' networks if possible. `None` if this desktop has none free.
/// `reserved`: subnets of nodes that may be off.
pub(crate) fn choose(
    id: &str,
    local: &[Ipv4Net],
    peers: &[Peer],
    reserved: &[Ipv4Net],
    now_s: i64,
) -> Option<Claim> {
    let alive = || peers.iter().filter(|peer| peer.alive);
    let addresses = alive().flat_map(Peer::ipv4_addresses).map(Ipv4Net::from);
    let mut avoided: Vec<_> = local.iter().copied().chain(addresses).collect();
    avoided.extend(peers.iter().filter_map(|peer| Some(peer.claim()?.subnet)));
    avoided.extend(reserved);
    let hash =
        id.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let candidates = POOLS.iter().flat_map(|pool| {
        let count = 1_u32 << (PREFIX - pool.prefix_len());
        (0..count).map(move |step| {
            of(Ipv4Addr::from_bits(pool.network().to_bits() + (((hash % count + step) % count) << 8)))
        })
    });
    let mut free = candidates.filter(|subnet| !overlaps(&avoided, *subnet));
    let of_others: Vec<_> = alive().flat_map(Peer::networks).collect();
    let subnet = free.clone().find(|subnet| !overlaps(&of_others, *subnet)).or_else(|| free.next())?;
    Some(Claim { subnet, since_s: now_s })
}

pub(crate) fn labels(claim: Claim, local: &[Ipv4Net]) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::from([
        (SUBNET_LABEL.to_owned(), claim.subnet.network().to_string()),
        (SINCE_LABEL.to_owned(), claim.since_s.to_string()),
    ]);
    let clashing: Vec<_> = local.iter().copied().filter(|network| overlaps(&POOLS, *network)).collect();
    let mut avoided = Ipv4Net::aggregate(&clashing);
    while avoided.len() > MAX_AVOIDED {
        avoided = Ipv4Net::aggregate(&avoided.iter().map(|net| net.supernet().unwrap_or(*net)).collect());
    }
    if !avoided.is_empty() {
        let texts: Vec<_> = avoided.iter().map(|network| network.to_string().replace('/', "-")).collect();
        labels.insert(AVOID_LABEL.to_owned(), texts.join("_"));
    }
    labels
}

#[cfg(test)]
mod tests;
