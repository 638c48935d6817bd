//! Ranges of numbers of which each is one Service's.

use std::fmt;
use std::net::Ipv4Addr;

/// Where Services have their addresses: kubeadm's range, for which the manifests are written that name an address (DNS at
/// 10.96.0.10). The addresses are virtual: they are in no network, and mean the same on every desktop.
pub const SERVICE_CIDR: &str = "10.96.0.0/12";
const NETWORK: u32 = Ipv4Addr::new(10, 96, 0, 0).to_bits();
const BROADCAST: u32 = Ipv4Addr::new(10, 111, 255, 255).to_bits();
/// The first one is the API's own: the Service `default/kubernetes` has it.
pub const API_ADDRESS: u32 = NETWORK + 1;

/// Numbers from `first` to `last`.
#[derive(Debug)]
pub(super) struct Pool {
    first: u32,
    last: u32,
    /// The first ones, so many, are given unasked only when no other is left: who names a number names a low one, as a rule.
    asked_for: u32,
}

pub(crate) const CLUSTER_IPS: Pool = Pool { first: API_ADDRESS, last: BROADCAST - 1, asked_for: 256 };
/// Above what programs listen on, and below what connections go out from (`ip_local_port_range` begins at 32768).
pub(crate) const NODE_PORTS: Pool = Pool { first: 30000, last: 32767, asked_for: 86 };

impl Pool {
    pub(super) fn has(&self, number: u32) -> bool {
        (self.first..=self.last).contains(&number)
    }

    /// All numbers, in the order in which they are to be given; `start` says where to begin.
    pub(super) fn starting_at(&self, start: u32) -> impl Iterator<Item = u32> + use<> {
        let unasked = self.first + self.asked_for;
        let around =
            move |first: u32, count: u32| (0..count).map(move |step| first + (start % count + step) % count);
        around(unasked, self.last + 1 - unasked).chain(around(self.first, self.asked_for))
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}
