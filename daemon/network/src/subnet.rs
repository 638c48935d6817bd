//! The choice of a node's pod subnet. Nodes announce theirs as labels by gossip, so this needs no quorum.

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

/// The second pool is for sites whose own networks cover the first.
const POOLS: [Ipv4Net; 2] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 112, 0, 0), 12),
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 15),
];
const PREFIX: u8 = 24;

pub const SUBNET_LABEL: &str = "gaggle.dev/pod-subnet";
const SINCE_LABEL: &str = "gaggle.dev/pod-subnet-since";
/// The desktop's own networks that overlap a pool, as in `10.0.0.0-8_198.18.4.0-24`.
const AVOID_LABEL: &str = "gaggle.dev/pod-subnet-avoid";
/// As many as fit a label value. More are merged into larger ones.
const MAX_AVOIDED: usize = 3;

/// Another node, as gossip describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    pub id: String,
    pub name: String,
    pub alive: bool,
    pub addresses: Vec<IpAddr>,
    pub labels: BTreeMap<String, String>,
}

/// Of two claims to one subnet, the older wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub subnet: Ipv4Net,
    pub since_s: i64,
}

impl Peer {
    pub(crate) fn claim(&self) -> Option<Claim> {
        let subnet = parse(self.labels.get(SUBNET_LABEL)?)?;
        Some(Claim { subnet, since_s: self.labels.get(SINCE_LABEL)?.parse().ok()? })
    }

    fn networks(&self) -> impl Iterator<Item = Ipv4Net> {
        let listed = self.labels.get(AVOID_LABEL).into_iter().flat_map(|list| list.split('_'));
        let addresses = self.addresses.iter().filter_map(|address| match address {
            IpAddr::V4(address) => Some(Ipv4Net::from(*address)),
            IpAddr::V6(_) => None,
        });
        listed.filter_map(|network| network.replace('-', "/").parse().ok()).chain(addresses)
    }
}

pub fn is_subnet_label(name: &str) -> bool {
    name.starts_with(SUBNET_LABEL)
}

/// The subnet that a value of [`SUBNET_LABEL`] names.
pub fn parse(label: &str) -> Option<Ipv4Net> {
    label.parse().ok().filter(|address| is_pod_address(*address)).map(of)
}

pub fn of(address: Ipv4Addr) -> Ipv4Net {
    Ipv4Net::new_assert(address, PREFIX).trunc()
}

/// The node's own address in its subnet.
pub fn gateway(subnet: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(subnet.network().to_bits() + 1)
}

pub fn is_pod_address(address: Ipv4Addr) -> bool {
    POOLS.iter().any(|pool| pool.contains(&address))
}

pub fn overlaps(networks: &[Ipv4Net], other: Ipv4Net) -> bool {
    networks.iter().any(|network| network.contains(&other) || other.contains(network))
}

/// Keeps `current` unless a desktop's network or an older claim overlaps it. `None` if no subnet is free.
/// `local`: this desktop's networks. `reserved`: subnets of nodes that may be off.
pub fn choose(
    id: &str,
    current: Option<Claim>,
    local: &[Ipv4Net],
    peers: &[Peer],
    reserved: &[Ipv4Net],
    now_s: i64,
) -> Option<Claim> {
    let alive = || peers.iter().filter(|peer| peer.alive);
    let mut avoided: Vec<_> = local.iter().copied().chain(alive().flat_map(Peer::networks)).collect();
    if let Some(own) = current {
        let wins = |peer: &Peer| {
            peer.claim().is_some_and(|other| {
                other.subnet == own.subnet && (other.since_s, peer.id.as_str()) < (own.since_s, id)
            })
        };
        if !overlaps(&avoided, own.subnet) && !alive().any(wins) {
            return current;
        }
    }
    avoided.extend(peers.iter().filter_map(|peer| Some(peer.claim()?.subnet)));
    avoided.extend(reserved);
    let hash =
        id.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let mut candidates = POOLS.iter().flat_map(|pool| {
        let count = 1_u32 << (PREFIX - pool.prefix_len());
        (0..count).map(move |step| {
            of(Ipv4Addr::from_bits(pool.network().to_bits() + (((hash % count + step) % count) << 8)))
        })
    });
    candidates.find(|subnet| !overlaps(&avoided, *subnet)).map(|subnet| Claim { subnet, since_s: now_s })
}

pub fn labels(claim: Claim, local: &[Ipv4Net]) -> BTreeMap<String, String> {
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
