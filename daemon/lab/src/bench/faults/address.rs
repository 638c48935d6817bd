//! Address changes, as after a DHCP lease expires.

use super::super::Desktop;
use super::super::switch;
use anyhow::{Context, Result, ensure};
use std::net::Ipv4Addr;

impl Desktop {
    /// Replaces the node's address with this one in the subnet, whether the node is on or off.
    pub fn readdress(&self, last_byte: u8) -> Result<()> {
        let [a, b, c, _] = self.address().octets();
        let address = Ipv4Addr::new(a, b, c, last_byte);
        ensure!(last_byte < 254, "{address} is the gateway's or nobody's");
        switch::readdress(&self.layout, self.index, address)?;
        std::fs::write(self.address_file(), address.to_string()).context("noting the new address")?;
        // The kubeconfig names the old address.
        let _ = std::fs::remove_file(self.kubeconfig_file());
        if self.is_on() {
            self.exec(&format!("echo nameserver {address} > /run/resolv.conf"))?.ok()?;
        }
        Ok(())
    }
}
