//! Peer IDs as text. Base58 is slow, and the cluster's state names every member by it.

use std::cell::RefCell;
use std::collections::HashMap;

use libp2p::PeerId;

/// Twice the largest cluster. A full cache is emptied.
const MAX_CACHED: usize = 2048;

thread_local! {
    static CACHE: RefCell<HashMap<PeerId, String>> = RefCell::default();
}

/// The same as `peer.to_string()`, for loops over the members.
#[must_use]
pub fn peer_text(peer: PeerId) -> String {
    CACHE.with_borrow_mut(|cache| {
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.entry(peer).or_insert_with(|| peer.to_string()).clone()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_and_changes_no_text() {
        for peer in std::iter::repeat_with(PeerId::random).take(MAX_CACHED + 2) {
            assert_eq!([peer_text(peer), peer_text(peer)], [peer.to_string(), peer.to_string()]);
            assert!(CACHE.with_borrow(HashMap::len) <= MAX_CACHED);
        }
    }
}
