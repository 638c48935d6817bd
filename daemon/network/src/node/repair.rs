//! Creating what the desktop lacks, whether it was never there or something has removed it.

use super::event_loop::Node;
use super::recorded::claim;
use crate::host::{firewall, forwarding, links};
use crate::tunnel::Tunnel;
use crate::{dns, subnet};
use ipnet::Ipv4Net;
use std::io;
use tun_rs::AsyncDevice;

impl Node {
    pub(super) fn start_tunnel(&mut self, device: io::Result<AsyncDevice>) -> io::Result<()> {
        let started = device
            .and_then(|device| Tunnel::start(device, self.config.carrier.clone(), self.owners.subscribe()));
        self.tunnel = Some(
            started.map_err(|error| io::Error::other(format!("cannot create the tunnel device: {error}")))?,
        );
        Ok(())
    }

    /// Provides what the rules refer to, and returns the node's subnet.
    pub(super) async fn prepare(&mut self) -> io::Result<Ipv4Net> {
        if !self.tunnel.as_ref().is_some_and(Tunnel::works) {
            self.tunnel = None;
            self.is_check_due = true;
            self.start_tunnel(links::open_tunnel())?;
        }
        if self.is_check_due {
            self.check().await?;
        }
        let claim = claim(&self.config, self.claim, &self.routes).await?;
        self.claim = Some(claim);
        let gateway = subnet::gateway(claim.subnet);
        self.links.set_gateway(&mut self.routes, gateway).await?;
        if self.dns.as_ref().is_none_or(|server| *server.udp.ip() != gateway) {
            self.dns = Some(dns::Server::start(gateway, self.zone.subscribe()).await?);
        }
        self.announce();
        Ok(claim.subnet)
    }

    /// Notices what others have changed on the desktop.
    async fn check(&mut self) -> io::Result<()> {
        if self.has_table && !firewall::is_loaded().await {
            tracing::warn!("the nftables table is gone; loading it again");
            self.has_table = false;
            self.loaded = None;
        }
        if let Some(tunnel) = &self.tunnel {
            self.links.set_up(tunnel.index).await?;
        }
        self.routes = self.links.routes().await?;
        self.borrowed = forwarding::to_borrow()?;
        Ok(())
    }

    /// Tries every step and returns the first failure.
    pub(super) async fn repair(&self, subnet: Ipv4Net) -> io::Result<()> {
        let exceptions = firewall::add_exceptions().await;
        // Without the current rules, the desktop would route for others, and pods would lack their policies.
        if self.loaded.is_none() {
            return exceptions;
        }
        let forwarding = forwarding::enable_all(&self.borrowed);
        let pods = self.pods.reconnect(subnet, &self.routes).await;
        exceptions.and(forwarding).and(pods)
    }
}
