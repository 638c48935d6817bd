//! The storage part of `gaggle status`.

use crate::Storage;
use crate::storage::blocking;
use gaggle_base::health::{Health, VolumeHealth};
use gaggle_sched::storage::{ARTIFACTS, Error, LOGS, Records, Survey};
use std::collections::BTreeSet;

impl Storage {
    /// For data that no reachable node holds: the sets of nodes, by name, of which any one would bring some of it back.
    pub async fn holders_of_unavailable(&self) -> Result<BTreeSet<BTreeSet<String>>, Error> {
        let (snapshot, peers) = (self.snapshot(), self.config.cluster.peers());
        blocking(move || {
            let records = Records(&snapshot);
            let sets = Survey::of(records)?.pieces().into_iter().filter_map(|hash| {
                let ids = records.holders(hash)?;
                let holders = peers.iter().filter(|peer| ids.contains(&peer.id));
                holders.map(|peer| (!peer.is_reachable()).then(|| peer.name.clone())).collect()
            });
            Ok(sets.collect())
        })
        .await
    }

    pub async fn health(&self) -> Result<Health, Error> {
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
            Ok(Health { volumes: volumes.collect(), logs, artifacts })
        })
        .await
    }
}
