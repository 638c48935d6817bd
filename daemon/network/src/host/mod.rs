//! Changes to the desktop's kernel: interfaces, routes, packet filter and connection tracking.

pub(crate) mod command;
pub(crate) mod conntrack;
pub(crate) mod firewall;
pub(crate) mod forwarding;
pub(crate) mod links;
pub(crate) mod monitor;
pub(crate) mod namespace;
pub(crate) mod routing;

use crate::rules::TUNNEL;
use std::io;

/// Removes the interfaces, with their routes, and the rules. Tries every step and returns the first failure.
pub(crate) async fn remove(links: &links::Links) -> io::Result<()> {
    // First, because the table keeps these interfaces from routing for others.
    let forwarding = forwarding::restore();
    let routing = links.set_rules(None).await;
    let interfaces = links.remove_all().await;
    firewall::remove().await.and(interfaces).and(routing).and(forwarding)
}

/// Removes what a daemon that no longer runs has left. Returns whether there was anything.
pub async fn remove_leftovers() -> io::Result<bool> {
    if links::index_of(TUNNEL).is_err() && !firewall::is_loaded().await {
        return Ok(false);
    }
    match links::open_tunnel() {
        // Another daemon on this machine uses it.
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(false),
        Err(error) => Err(error),
        Ok(_held) => remove(&links::Links::connect()?).await.map(|()| true),
    }
}
