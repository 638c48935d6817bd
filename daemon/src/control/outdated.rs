//! What `gaggle status` says of the nodes whose release is too old.

use gaggle_gossip::transport::{OLDEST_PEER, Transport};
use gaggle_sched::controller::node;
use gaggle_sched::state::Store;

/// Names them, or gives the addresses of those that were never members.
pub(super) fn problem(transport: &Transport, store: &Store) -> Option<String> {
    let outdated = transport.outdated().borrow().clone();
    let connected = transport.connected().borrow().clone();
    let nodes = outdated.keys().filter_map(|peer| {
        let address = connected.get(peer)?.addresses.first()?.ip();
        Some(node::recently_seen(store).remove(&peer.to_string()).unwrap_or_else(|| address.to_string()))
    });
    let nodes = Vec::from_iter(nodes).join(", ");
    (!nodes.is_empty()).then(|| {
        format!(
            "this node refuses {nodes}, whose release is older than {OLDEST_PEER}. Install this release there too; \
             all data stays. To upgrade a running cluster, first install {OLDEST_PEER} on every node"
        )
    })
}
