//! Which live members have a connection to each other, and the routes between those that have none. Pure.
//!
//! A node gossips only the links that it lacks, so a full mesh costs nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use libp2p::PeerId;

use crate::transport::{MAX_RELAYS, Routes};

/// A link counts as missing when its peer has been alive without it for this long. A node that has ended is dead sooner.
const MISSING_AFTER: Duration = Duration::from_secs(2);

/// The [`fingerprint`]s of the peers to which a node has no connection.
pub(super) type MissingLinks = BTreeSet<u32>;

/// Keeps a list of a thousand peers within one gossip value. A collision only hides a link from the routes.
fn fingerprint(peer: &PeerId) -> u32 {
    peer.as_ref().digest().last_chunk().copied().map_or(0, u32::from_be_bytes)
}

/// The links between the live members, this node included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// `None` for a release without relays.
    pub(super) missing: BTreeMap<PeerId, Option<Arc<MissingLinks>>>,
}

impl Topology {
    /// True unless one of the two says otherwise.
    #[must_use]
    pub(crate) fn are_linked(&self, a: PeerId, b: PeerId) -> bool {
        let lacks =
            |one, other| self.missing_of(one).is_some_and(|links| links.contains(&fingerprint(other)));
        !lacks(&a, &b) && !lacks(&b, &a)
    }

    /// How many live members have no link to `peer`.
    #[must_use]
    pub fn count_unlinked(&self, peer: PeerId) -> usize {
        self.missing.keys().filter(|other| !self.are_linked(peer, **other)).count()
    }

    /// Whether no member reports a missing link.
    #[must_use]
    pub fn is_full_mesh(&self) -> bool {
        self.missing.values().flatten().all(|links| links.is_empty())
    }

    /// The members without which some of the others could not reach each other.
    #[must_use]
    pub fn cut_vertices(&self) -> Vec<PeerId> {
        let splits = |without: &PeerId| {
            let mut unreached: Vec<_> = self.missing.keys().copied().filter(|peer| peer != without).collect();
            let mut frontier = Vec::from_iter(unreached.pop());
            while let Some(from) = frontier.pop() {
                frontier.extend(unreached.extract_if(.., |peer| self.are_linked(from, *peer)));
            }
            !unreached.is_empty()
        };
        if self.is_full_mesh() { Vec::new() } else { self.missing.keys().copied().filter(splits).collect() }
    }

    /// Candidates that are linked to all of `members` and to each other. The best connected are taken first.
    #[must_use]
    pub fn extend_clique(&self, members: &[PeerId], mut candidates: Vec<PeerId>) -> Vec<PeerId> {
        if self.is_full_mesh() {
            return candidates;
        }
        candidates.sort_by_cached_key(|peer| self.count_unlinked(*peer));
        let mut added = Vec::new();
        for candidate in candidates {
            if members.iter().chain(&added).all(|member| self.are_linked(*member, candidate)) {
                added.push(candidate);
            }
        }
        added
    }

    /// The first hop of a shortest path to each member whose link to `local` is missing.
    pub(super) fn routes(&self, local: PeerId, connected: &BTreeSet<PeerId>) -> Routes {
        let relaying = || self.missing.keys().copied().filter(|peer| self.missing_of(peer).is_some());
        let mut unreached: Vec<_> =
            relaying().filter(|peer| !connected.contains(peer) && !self.are_linked(local, *peer)).collect();
        let mut routes = Routes::new();
        if unreached.is_empty() {
            return routes;
        }
        let mut hops: Vec<_> = relaying().filter(|peer| connected.contains(peer)).collect();
        hops.sort_by_key(|hop| self.missing_of(hop).map(BTreeSet::len));
        let mut frontier: VecDeque<_> = hops.into_iter().map(|hop| (hop, hop, 1)).collect();
        while let Some((from, first, relays @ ..=MAX_RELAYS)) = frontier.pop_front() {
            for peer in unreached.extract_if(.., |peer| self.are_linked(from, *peer)) {
                routes.insert(peer, first);
                frontier.push_back((peer, first, relays + 1));
            }
        }
        routes
    }

    fn missing_of(&self, peer: &PeerId) -> Option<&MissingLinks> {
        self.missing.get(peer)?.as_deref()
    }
}

/// Finds this node's own missing links.
#[derive(Default)]
pub(super) struct OwnLinks {
    /// Since when each peer has been alive without a connection.
    suspected: BTreeMap<PeerId, Instant>,
    /// A peer stays here while it is dead, so that it has a route as soon as it returns.
    missing: BTreeSet<PeerId>,
}

impl OwnLinks {
    /// Takes the members that have no connection, and whether each is alive. Returns whether the result has changed.
    pub(super) fn update(&mut self, unconnected: &BTreeMap<PeerId, bool>, now: Instant) -> bool {
        let alive = unconnected.iter().filter(|(_, is_alive)| **is_alive);
        self.suspected = alive.map(|(peer, _)| (*peer, *self.suspected.get(peer).unwrap_or(&now))).collect();
        let overdue = self.suspected.iter().filter(|(_, since)| now - **since >= MISSING_AFTER);
        let kept = self.missing.iter().filter(|peer| unconnected.contains_key(peer));
        let missing = overdue.map(|(peer, _)| peer).chain(kept).copied().collect();
        std::mem::replace(&mut self.missing, missing) != self.missing
    }

    pub(super) fn lacks(&self, peer: &PeerId) -> bool {
        self.missing.contains(peer)
    }

    pub(super) fn missing(&self) -> MissingLinks {
        self.missing.iter().map(fingerprint).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph<const N: usize>(links: &[(usize, usize)]) -> ([PeerId; N], Topology) {
        let peers = [(); N].map(|()| PeerId::random());
        let missing = |a: usize| {
            let unlinked =
                (0..N).filter(|b| a != *b && !links.contains(&(a, *b)) && !links.contains(&(*b, a)));
            (peers[a], Some(Arc::new(unlinked.map(|b| fingerprint(&peers[b])).collect())))
        };
        (peers, Topology { missing: (0..N).map(missing).collect() })
    }

    #[test]
    fn a_route_is_a_shortest_path_through_nodes_that_can_relay() {
        let ([a, b, c, d, e], mut topology) = graph(&[(0, 1), (1, 2), (2, 3), (0, 4), (4, 3)]);
        assert_eq!(topology.routes(a, &[b, e].into()), [(c, b), (d, e)].into());
        assert_eq!(
            topology.routes(a, &[b, c, d, e].into()),
            Routes::new(),
            "a connection goes before gossip"
        );
        assert_eq!(topology.cut_vertices(), []);
        topology.missing.insert(e, None);
        assert_eq!(topology.routes(a, &[b, e].into()), [(c, b), (d, b)].into());
        topology.missing.remove(&b);
        assert_eq!(topology.routes(a, &[b, e].into()), Routes::new());
    }

    #[test]
    fn a_path_has_a_limit() {
        let (peers, topology) = graph::<7>(&[(0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 6)]);
        let routes = topology.routes(peers[0], &[peers[1]].into());
        assert!(routes.contains_key(&peers[5]) && !routes.contains_key(&peers[6]));
    }

    #[test]
    fn a_star_depends_on_its_hub_and_has_no_three_voters() {
        let ([hub, a, b, c], star) = graph(&[(0, 1), (0, 2), (0, 3)]);
        assert_eq!(
            (star.cut_vertices(), star.count_unlinked(hub), star.count_unlinked(a)),
            (vec![hub], 0, 2)
        );
        assert_eq!(star.extend_clique(&[hub], vec![a, b, c]), [a]);
        assert_eq!(star.extend_clique(&[a], vec![b, c, hub]), [hub]);
        let ([hub, alone, b, c], mesh) = graph(&[(0, 1), (0, 2), (0, 3), (2, 3)]);
        assert_eq!(mesh.extend_clique(&[hub], vec![alone, b, c]), [b, c]);
    }

    #[test]
    fn a_link_is_missing_once_its_peer_has_outlived_it_and_until_it_is_back() {
        let (peer, start) = (PeerId::random(), Instant::now());
        let mut own = OwnLinks::default();
        let mut lacks = |seconds, is_alive: Option<bool>| {
            let unconnected = is_alive.map(|is_alive| (peer, is_alive)).into_iter().collect();
            own.update(&unconnected, start + Duration::from_secs(seconds));
            own.lacks(&peer)
        };
        assert!(!lacks(0, Some(true)) && !lacks(1, Some(false)) && !lacks(9, Some(true)));
        assert!(lacks(11, Some(true)) && lacks(12, Some(false)) && !lacks(13, None));
    }
}
