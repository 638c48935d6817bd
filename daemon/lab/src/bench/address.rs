//! The subnet of a test cluster.

use std::net::Ipv4Addr;

/// The first three bytes of a test cluster's addresses. Clusters are not connected, so a clash is harmless; distinct subnets only
/// keep their logs apart.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(crate) struct Subnet([u8; 3]);

impl Subnet {
    /// A subnet of 10.64.0.0/11, which neither Docker's bridges nor Services and pods use.
    #[must_use]
    pub(super) fn pick(pid: u32, counter: u32) -> Self {
        let bytes = pid.wrapping_mul(31).wrapping_add(counter).to_le_bytes();
        Self([10, 64 + bytes[1] % 32, bytes[0]])
    }

    /// A node's address.
    #[must_use]
    pub(super) fn desktop(self, index: usize) -> Ipv4Addr {
        let last = u8::try_from(index).unwrap_or(u8::MAX);
        Ipv4Addr::new(self.0[0], self.0[1], self.0[2], last)
    }

    /// The subnet, as address/length.
    #[must_use]
    pub(super) fn cidr(self) -> String {
        format!("{}/24", self.desktop(0))
    }

    /// The switch's address: the nodes' default gateway, which rejects outbound traffic.
    #[must_use]
    pub(super) fn gateway(self) -> Ipv4Addr {
        self.desktop(254)
    }
}
