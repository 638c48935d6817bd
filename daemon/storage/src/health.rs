//! Missing copies: the storage part of `gaggle status`, and `gaggle volume check`.

use crate::blobs::WRITTEN_COPIES;
use crate::storage::blocking;
use crate::{Peer, Storage};
use gaggle_base::health::{Health, VolumeHealth};
use gaggle_base::listing::Shortage;
use gaggle_sched::storage::{ARTIFACTS, Demand, Error, LOGS, NodeId, Records, Survey};
use std::collections::BTreeSet;

/// What a file lacks, given the holders of each of its pieces.
pub(crate) fn shortage(
    pieces: impl Iterator<Item = Vec<NodeId>>,
    wanted: usize,
    peers: &[Peer],
) -> Option<Shortage> {
    let mut copies = wanted;
    let mut switch_on = BTreeSet::new();
    for holders in pieces {
        let holders = || peers.iter().filter(|peer| holders.contains(&peer.id));
        let reachable = holders().filter(|peer| peer.is_reachable()).count();
        if reachable < wanted {
            copies = copies.min(reachable);
            switch_on.extend(holders().filter(|peer| !peer.is_reachable()).map(|peer| peer.name.clone()));
        }
    }
    let usable = || peers.iter().filter(|peer| peer.is_reachable() && peer.takes_copies).count();
    (copies < wanted).then(|| Shortage {
        copies,
        wanted,
        switch_on,
        upload_helps: copies < usable().clamp(1, WRITTEN_COPIES),
    })
}

impl Storage {
    /// For data that no reachable node holds: the sets of nodes, by name, of which any one would bring some of it back.
    pub async fn holders_of_unavailable(&self) -> Result<BTreeSet<BTreeSet<String>>, Error> {
        let (snapshot, peers) = (self.snapshot(), self.config.cluster.peers());
        blocking(move || {
            let records = Records(&snapshot);
            let sets = Demand::of(records)?.into_iter().filter_map(|(hash, demand)| {
                let ids = records.holders(hash).filter(|_| demand.copies > 0)?;
                let holders = peers.iter().filter(|peer| ids.contains(&peer.id));
                holders.map(|peer| (!peer.is_reachable()).then(|| peer.name.clone())).collect()
            });
            Ok(sets.collect())
        })
        .await
    }

    pub(crate) async fn health(&self) -> Result<Health, Error> {
        let (snapshot, peers) = (self.snapshot(), self.config.cluster.peers());
        blocking(move || {
            let records = Records(&snapshot);
            let survey = Survey::of(records)?;
            let of = |volume: String, claim: String| {
                let (usage, pieces) = (records.tree(&volume).usage(), survey.0.get(&volume));
                let (bytes, files) = (usage.bytes.max(0) as u64, usage.files.max(0) as u64);
                let mut health = VolumeHealth { volume, claim, bytes, files, ..VolumeHealth::default() };
                for (hash, size) in pieces.into_iter().flatten() {
                    let ids = records.holders(*hash).unwrap_or_default();
                    let holders = || peers.iter().filter(|peer| ids.contains(&peer.id));
                    match holders().filter(|peer| peer.is_reachable()).count() {
                        0 => health.unavailable_bytes += u64::from(*size),
                        1 => health.single_copy_bytes += u64::from(*size),
                        _ => continue,
                    }
                    health
                        .absent_holders
                        .extend(holders().filter(|peer| !peer.is_reachable()).map(|peer| peer.name.clone()));
                }
                health
            };
            let volumes = records.volumes().map(|volume| {
                let claim = volume.claim.map(|claim| format!("{}/{}", claim.namespace, claim.name));
                of(volume.handle, claim.unwrap_or_default())
            });
            let [logs, artifacts] = [LOGS, ARTIFACTS].map(|volume| of(volume.into(), String::new()));
            Ok(Health { volumes: volumes.collect(), logs, artifacts, ..Health::default() })
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// The copies, the nodes to switch on, and whether an upload helps. Of the nodes 0 to 3, the first `on` are on.
    fn found(pieces: &[&[u64]], wanted: usize, on: u64) -> Option<(usize, String, bool)> {
        let peer = |id| Peer {
            id: NodeId(id),
            name: id.to_string(),
            away: (id >= on).then_some(Duration::ZERO),
            takes_copies: id < on,
            on_battery: false,
        };
        let pieces = pieces.iter().map(|holders| holders.iter().copied().map(NodeId).collect());
        let found = shortage(pieces, wanted, &(0..4).map(peer).collect::<Vec<_>>())?;
        Some((found.copies, found.switch_on.into_iter().collect(), found.upload_helps))
    }

    #[test]
    fn a_file_is_as_safe_as_its_worst_piece() {
        assert_eq!(found(&[], 2, 1), None);
        assert_eq!(found(&[&[0, 1, 3]], 2, 2), None);
        assert_eq!(found(&[&[0, 1, 3]], 3, 2), Some((2, "3".into(), false)));
        assert_eq!(found(&[&[0, 1, 2], &[0, 3]], 2, 2), Some((1, "3".into(), true)));
        assert_eq!(found(&[&[0, 1]], 2, 1), Some((1, "1".into(), false)));
        assert_eq!(found(&[&[0, 1], &[2, 3]], 2, 2), Some((0, "23".into(), true)));
        assert_eq!(found(&[&[9]], 2, 4), Some((0, String::new(), true)), "its holder has left the cluster");
    }
}
