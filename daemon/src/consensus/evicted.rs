//! Enforcement of evictions: this node refuses evicted peers, detects its own eviction, and passes evictions on to any group that
//! it joins.

use super::ConsensusStatus;
use super::eviction::{self, Eviction};
use crate::node::datadir::write_atomically;
use gaggle_gossip::PeerId;
use gaggle_gossip::membership::Member;
use gaggle_gossip::transport::Transport;
use gaggle_sched::quorum::roster::{EVICTED_LIMIT, Roster};
use gaggle_sched::state::{Propose, Store, View};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The delay before a refused eviction is proposed again: the cluster may be able to spare the vote later.
const BRING_AGAIN: Duration = Duration::from_secs(2);

/// Refuses the peers that the replica lists as evicted, if it is of this node's group, until the view ends. A node that joins
/// another group applies that group's list, or it might refuse the leader, and reports the rest ([`bring_forever`]). It never
/// refuses itself: see [`until_evicted`].
pub(crate) async fn refuse_forever(
    view: View,
    transport: Transport,
    mut status: watch::Receiver<ConsensusStatus>,
) {
    let mut roster = view.subscribe_to(&Roster::key());
    let mut read = None;
    loop {
        let group = status.borrow_and_update().group.clone();
        let now = Some((roster.borrow_and_update().clone(), group.clone()));
        if now != read {
            read = now;
            let is_own = view.read(|store| is_of(store, &group));
            let mut evicted = if is_own { view.read(evicted) } else { BTreeSet::new() };
            evicted.remove(&transport.local());
            transport.refuse(evicted);
        }
        let ended = tokio::select! {
            changed = roster.changed() => changed.is_err(),
            changed = status.changed() => changed.is_err(),
        };
        if ended {
            return;
        }
    }
}

/// Whether the replica is of this group. True of any while this node knows no group.
fn is_of(store: &Store, group: &str) -> bool {
    group.is_empty() || store.lineage().is_some_and(|lineage| lineage.group == group)
}

/// Evictions that this node has seen in any group of the cluster, with the evicted nodes' names.
#[derive(Clone, Debug, Default, PartialEq)]
struct Known(BTreeMap<String, String>);

impl Known {
    /// Reads the file. It is only a copy of the groups' decisions, so a damaged one is started afresh.
    fn read(path: &Path) -> Self {
        let read = match std::fs::read(path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| error.to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            Err(error) => Err(error.to_string()),
        };
        Self(read.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), error, "cannot read the list of evicted nodes; resetting it");
            BTreeMap::new()
        }))
    }

    /// Waits for the disk.
    fn write(&self, path: &Path) {
        let written = serde_json::to_vec_pretty(&self.0).map_err(anyhow::Error::from);
        if let Err(error) = written.and_then(|bytes| write_atomically(path, &bytes)) {
            tracing::warn!(%error, "failed to save the list of evicted nodes");
        }
    }

    /// Adds this member list's evictions. Returns whether any was new.
    fn learn(&mut self, roster: &Roster) -> bool {
        let before = self.0.len();
        for (peer, name) in &roster.evicted {
            if self.0.len() < EVICTED_LIMIT {
                self.0.entry(peer.clone()).or_insert_with(|| name.clone());
            }
        }
        self.0.len() > before
    }

    /// An eviction that this member list lacks. `None` if its list is full, since it then forgets entries.
    fn missing(&self, roster: &Roster) -> Option<(&String, &String)> {
        let has_room = roster.evicted.len() < EVICTED_LIMIT;
        self.0.iter().find(|(peer, _)| has_room && !roster.evicted.contains_key(*peer))
    }
}

/// Repeats the known evictions in every group that this node joins, until the view ends. `node`: this node's name, for Events;
/// `path`: the file that keeps them across restarts.
///
/// Separately bootstrapped groups decide independently. A group's evictions must survive its merge into another.
pub(crate) async fn bring_forever(
    view: View,
    propose: Arc<dyn Propose>,
    members: watch::Receiver<Arc<Vec<Member>>>,
    mut status: watch::Receiver<ConsensusStatus>,
    (node, path): (String, PathBuf),
) {
    let mut known = Known::read(&path);
    let mut shown = view.subscribe_to(&Roster::key());
    let (mut read, mut roster) = (None, Roster::default());
    let mut complained = None;
    loop {
        let now = shown.borrow_and_update().clone();
        if read.as_ref() != Some(&now) {
            roster = view.read(|store| Roster::of(store).map(|(roster, _)| roster).unwrap_or_default());
            if known.learn(&roster) {
                let (known, path) = (known.clone(), path.clone());
                // The write logs its own errors.
                let _ = tokio::task::spawn_blocking(move || known.write(&path)).await;
            }
            read = Some(now.clone());
        }
        let consensus = status.borrow_and_update().clone();
        let follows = consensus.quorum && consensus.current && now.group.as_ref() == Some(&consensus.group);
        let mut again = None;
        if let Some((peer, name)) = known.missing(&roster).filter(|_| follows) {
            let (whom, now) = ((name.as_str(), peer.as_str()), gaggle_base::now());
            let planned = view.read(|store| Eviction::of(store, &consensus, &members.borrow(), whom, &now));
            let refused = match planned {
                Ok(eviction) => match propose.propose(eviction.txn).await {
                    Ok(Ok(_)) => {
                        eviction::tell(&view, &*propose, &eviction.events, &node).await;
                        None
                    }
                    Ok(Err(refused)) => Some(refused.to_string()),
                    Err(error) => Some(error.to_string()),
                },
                Err(not_now) => Some(not_now.to_string()),
            };
            match refused {
                None => {
                    tracing::info!(%name, %peer, "repeated an eviction that another Raft group of this cluster had committed")
                }
                Some(why) if complained.as_ref() == Some(peer) => {
                    tracing::debug!(%name, %peer, why, "repeating an eviction");
                }
                Some(why) => {
                    tracing::warn!(%name, %peer, why, "failed to repeat an eviction from a merged cluster; will retry")
                }
            }
            complained = Some(peer.clone());
            again = Some(BRING_AGAIN);
        }
        let pause = async {
            match again {
                Some(pause) => tokio::time::sleep(pause).await,
                None => std::future::pending().await,
            }
        };
        // After a refusal, a changed member list is no reason to retry at once.
        let ended = tokio::select! {
            () = pause => false,
            changed = shown.changed(), if again.is_none() => changed.is_err(),
            changed = status.changed(), if again.is_none() => changed.is_err(),
        };
        if ended {
            return;
        }
    }
}

/// Returns when this node has been evicted, with the reason to tell its owner.
pub(crate) async fn until_evicted(
    view: View,
    transport: Transport,
    mut status: watch::Receiver<ConsensusStatus>,
) -> String {
    let (me, mut told) = (transport.local(), transport.evicted());
    let mut roster = view.subscribe_to(&Roster::key());
    loop {
        roster.mark_unchanged();
        let shown = view.read(|store| evicted(store).contains(&me));
        let by = *told.borrow_and_update();
        if is_evicted(shown, by, &status.borrow_and_update()) {
            return match by {
                Some(peer) if !shown => {
                    format!("this node was evicted from the cluster (peer {peer} says so)")
                }
                _ => "this node was evicted from the cluster".into(),
            };
        }
        let ended = tokio::select! {
            changed = told.changed() => changed.is_err(),
            changed = status.changed() => changed.is_err(),
            changed = roster.changed() => changed.is_err(),
        };
        if ended {
            // The daemon is stopping.
            return std::future::pending().await;
        }
    }
}

/// An eviction by this node's own group applies at once. A peer's claim applies only while this node has no active group: a peer
/// that remembers an eviction from another group must not stop a working cluster.
fn is_evicted(shown: bool, told_by: Option<PeerId>, status: &ConsensusStatus) -> bool {
    shown || told_by.is_some() && !status.quorum
}

fn evicted(store: &Store) -> BTreeSet<PeerId> {
    let roster = Roster::of(store).map(|(roster, _)| roster).unwrap_or_default();
    roster.evicted.keys().filter_map(|peer| PeerId::from_str(peer).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(evicted: &[(&str, &str)]) -> Roster {
        let mut roster = Roster::default();
        for (peer, name) in evicted {
            roster = roster.evicting(peer, name);
        }
        roster
    }

    #[test]
    fn what_one_group_has_decided_is_missing_in_the_next_and_survives_a_restart_between() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("evicted.json");
        let mut known = Known::read(&path);
        assert!(
            known.learn(&roster(&[("p", "pc1"), ("q", "pc2")])) && !known.learn(&roster(&[("p", "pc1")]))
        );
        known.write(&path);
        let known = Known::read(&path);
        let missing = |roster: Roster| known.missing(&roster).map(|(peer, name)| format!("{peer} {name}"));
        assert_eq!(missing(roster(&[])), Some("p pc1".into()));
        assert_eq!(missing(roster(&[("p", "other name")])), Some("q pc2".into()));
        assert_eq!(missing(roster(&[("p", "pc1"), ("q", "pc2"), ("r", "pc3")])), None);
        std::fs::write(&path, b"{").unwrap();
        assert_eq!(Known::read(&path), Known::default());
    }

    #[test]
    fn a_full_list_is_left_alone() {
        let mut known = Known::default();
        let full = (0..EVICTED_LIMIT)
            .fold(Roster::default(), |roster, n| roster.evicting(&format!("p{n:04}"), "pc"));
        known.learn(&roster(&[("first", "pc")]));
        assert!(known.learn(&full));
        assert_eq!((known.0.len(), known.missing(&full)), (EVICTED_LIMIT, None));
    }

    #[test]
    fn a_view_of_the_group_that_was_left_refuses_nobody() {
        let mut store = Store::default();
        store.found(gaggle_sched::state::Lineage { group: "old".into(), epoch: 1 });
        assert!(is_of(&store, "old") && is_of(&store, "") && !is_of(&store, "new"));
    }

    #[test]
    fn a_single_peer_cannot_stop_a_desktop_whose_cluster_acts() {
        let (alone, quorate) =
            (ConsensusStatus::default(), ConsensusStatus { quorum: true, ..ConsensusStatus::default() });
        let peer = Some(PeerId::random());
        assert!(is_evicted(true, None, &quorate), "its own group has decided it");
        assert!(is_evicted(false, peer, &alone));
        assert!(!is_evicted(false, peer, &quorate));
        assert!(!is_evicted(false, None, &alone));
    }
}
