//! How a node learns that a rekey has left it out. It stores the notice, and does not run again with its key.

use super::notices::Notices;
use crate::node::datadir::{peek_key, peek_remembered};
use crate::node::keys;
use futures::StreamExt;
use gaggle_gossip::identity::ClusterKey;
use gaggle_gossip::transport::{Direction, Transport, fetch_rekey_notices, find_nodes, holds_key};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::timeout;

/// Every start waits this long if a known peer is off. One that answers later is found by [`until_left_out`].
const ASK_AT_START_FOR: Duration = Duration::from_millis(300);
const PROBES_AT_ONCE: usize = 64;

pub(crate) const ADVICE: &str = "`gaggle rekey` has changed the cluster's passphrase without this node, so it serves nobody. \
                          While another node is on, run `gaggle up --ask` or use an invitation, with --service \
                          for a service. `gaggle reset` erases this node instead";

/// The notices of the node at `address`, if one of them says that `key` was replaced.
pub(crate) async fn notices_at(address: SocketAddr, key: &ClusterKey) -> Option<Notices> {
    let notices = Notices::parse(&fetch_rekey_notices(address).await.ok()?);
    notices.replaced_at(key).map(|_| notices)
}

/// Asks the node at `address`, and stores its notice.
async fn learn_from(address: SocketAddr, dir: &Path, key: &ClusterKey) -> Option<()> {
    // Release 0.4.0 takes the request for a wrong passphrase, so a member is not asked.
    holds_key(address, key).await.ok().filter(|is_member| !is_member)?;
    let at = notices_at(address, key).await?.replaced_at(key)?;
    // A node that was given the new key restarts with it, or follows.
    if keys::committed(dir).is_ok_and(|committed| committed.is_some()) {
        return None;
    }
    if let Ok(Some(prepared)) = keys::prepared(dir) {
        holds_key(address, &prepared).await.ok().filter(|holds| !holds)?;
    }
    if let Err(error) = Notices::update(dir, |notices| notices.add(key, at)) {
        tracing::warn!("cannot store the notice of the rekey: {error:#}");
    }
    Some(())
}

/// Asks the known peers and the `named` ones, before the node serves anything.
pub(crate) async fn is_left_out(dir: &Path, key: &ClusterKey, named: Vec<String>) -> bool {
    let places = [peek_remembered(dir).peers, named].concat();
    if places.is_empty() {
        return false;
    }
    let probes = find_nodes(&places, None, Duration::ZERO).map(|address| learn_from(address, dir, key));
    let mut notices = probes.buffer_unordered(PROBES_AT_ONCE).filter_map(std::future::ready).boxed();
    matches!(timeout(ASK_AT_START_FOR, notices.next()).await, Ok(Some(())))
}

/// Asks each node that turns out to have another key.
pub(crate) async fn until_left_out(dir: PathBuf, transport: Transport) {
    let mut refusals = transport.refusals();
    refusals.mark_changed();
    while refusals.changed().await.is_ok() {
        let (Some(refusal), Some(key)) = (refusals.borrow_and_update().clone(), peek_key(&dir)) else {
            continue;
        };
        // An inbound connection does not show where its node listens. If that is another port, this node dials it in turn.
        let own_port = transport.listening().borrow().first().map(SocketAddr::port);
        let port =
            own_port.filter(|_| refusal.direction == Direction::Inbound).unwrap_or(refusal.address.port());
        if learn_from((refusal.address.ip(), port).into(), &dir, &key).await.is_some() {
            return;
        }
    }
    std::future::pending().await
}
