//! Before a node stops: copying the pieces that no other running node holds, and saying what remains.

use crate::Storage;
use crate::disk::Disk;
use crate::retry::Retry;
use crate::storage::{blocking, load_json, locked, save_json};
use futures::future::join_all;
use futures::{StreamExt, stream};
use gaggle_sched::storage::{ARTIFACTS, Demand, Error, Hash, LOGS, NodeId, Records, Survey};
use indicatif::HumanBytes;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, fs, io};

const PARALLEL: usize = 8;
const PROGRESS_EVERY: Duration = Duration::from_secs(3);
const STATUS_WITHIN: Duration = Duration::from_secs(5);
/// Pieces that one request asks about.
const CONFIRMED_AT_ONCE: usize = 4096;
const NOTE_FILE: &str = "last-copies.json";

/// The data of which no running node had a copy when this node stopped: its bytes, by what it belongs to.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LastCopies(BTreeMap<String, u64>);

impl LastCopies {
    /// What holds the copies and this note, in a storage directory.
    pub const FILES: [&str; 3] = ["pieces", "packs", NOTE_FILE];

    /// Reads what a stopped node has noted in its storage directory. `None` if it holds copies and did not stop cleanly.
    pub fn noted(dir: &Path) -> Option<Self> {
        let has_files = |place| fs::read_dir(dir.join(place)).is_ok_and(|mut names| names.next().is_some());
        let has_copies = has_files("pieces") || has_files("packs");
        if has_copies { load_json(&dir.join(NOTE_FILE)) } else { Some(Self::default()) }
    }

    pub(crate) fn forget(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(NOTE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Whether the node held no data that the running nodes lacked.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for LastCopies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let amounts: Vec<_> =
            self.0.iter().map(|(what, bytes)| format!("{} of {what}", HumanBytes(*bytes))).collect();
        f.write_str(&amounts.join(", "))
    }
}

fn is_last(records: Records, hash: Hash, me: NodeId, staying: &[NodeId]) -> bool {
    records
        .holders(hash)
        .is_some_and(|holders| holders.contains(&me) && !staying.iter().any(|id| holders.contains(id)))
}

impl Storage {
    /// From now on, other nodes that stop do not count on this one.
    pub fn announce_leaving(&self) {
        self.statuses.announce_leaving();
    }

    /// The other nodes that run and are not about to stop. Each leaving node announces before it asks, so of two that
    /// stop together at least one knows of the other.
    ///
    /// Those of `relied_on` count as long as they answer. They announced after this node had asked them, so they hand
    /// over the pieces that they share with it, or warn of them.
    async fn staying(&self, relied_on: &[NodeId]) -> Vec<NodeId> {
        if self.read(|records| records.piece_count()) == 0 {
            return Vec::new();
        }
        let mut peers = self.config.cluster.peers();
        peers.retain(|peer| peer.id != self.config.id && peer.is_reachable());
        peers.retain(|peer| peer.takes_copies || relied_on.contains(&peer.id));
        let statuses = join_all(peers.iter().map(|peer| self.status_of(peer.id, STATUS_WITHIN))).await;
        let staying = peers.iter().zip(statuses).filter(|(peer, status)| {
            status.is_some_and(|status| !status.is_leaving || relied_on.contains(&peer.id))
        });
        staying.map(|(peer, _)| peer.id).collect()
    }

    /// Copies the pieces that no other running node holds, those of the newest files first.
    pub async fn hand_over(&self, progress: &(dyn Fn(String) + Sync)) -> Result<(), Error> {
        let me = self.config.id;
        let mut next_report = Instant::now();
        let mut retry = Retry::default();
        // Pods go on writing meanwhile, and a node that has taken copies may begin to stop.
        while self.config.cluster.peers().iter().any(|peer| peer.id != me) {
            let staying = self.staying(&[]).await;
            locked(&self.statuses.relied_on).clone_from(&staying);
            self.catch_up().await;
            let snapshot = self.snapshot();
            let others = staying.clone();
            let last = blocking(move || {
                let records = Records(&snapshot);
                let mut last: Vec<_> = Demand::of(records)?.into_iter().collect();
                last.retain(|(hash, demand)| demand.copies > 0 && is_last(records, *hash, me, &others));
                last.sort_by_key(|(_, demand)| (Reverse(demand.mtime_ns), demand.first));
                Ok::<_, Error>(last)
            });
            let last = last.await?;
            let total = last.len();
            if total == 0 {
                break;
            }
            let staying = &staying;
            let copies = stream::iter(last).map(|(hash, demand)| self.add_copy(hash, demand, staying));
            let mut copies = copies.buffer_unordered(PARALLEL);
            let mut done = 0;
            let mut failure = None;
            loop {
                if Instant::now() >= next_report && !staying.is_empty() {
                    progress(format!("copying volume data to other nodes: {done} of {total} pieces"));
                    next_report = Instant::now() + PROGRESS_EVERY;
                }
                match copies.next().await {
                    Some(Ok(())) => done += 1,
                    Some(Err(error)) => failure = Some(error),
                    None => break,
                }
            }
            match failure.filter(|_| done == 0) {
                Some(error) if staying.is_empty() || !retry.wait().await => return Err(error),
                Some(_) => {}
                None => retry = Retry::default(),
            }
        }
        Ok(())
    }

    /// Finds what only this node holds, and notes it for [`LastCopies::noted`].
    pub async fn note_last_copies(&self) -> Result<LastCopies, Error> {
        let relied_on = locked(&self.statuses.relied_on).clone();
        let staying = self.staying(&relied_on).await;
        let me = self.config.id;
        self.note(move |records, hash| is_last(records, hash, me, &staying)).await
    }

    /// For a node that has left for good: notes its last copies, and deletes all others if there are any.
    pub async fn keep_only_last_copies(&self) -> Result<LastCopies, Error> {
        let last = Arc::new(self.unconfirmed_pieces().await?);
        let noted = last.clone();
        let noted = self.note(move |_, hash| noted.contains(&hash)).await?;
        if !noted.is_empty() {
            let delete_others = move |disk: &Disk| {
                // A pack outlasts one call, and would bring its pieces back.
                disk.retire_packs().and_then(|()| disk.retire_packs())?;
                disk.list()?.difference(&last).try_for_each(|hash| disk.delete(*hash).map(drop))?;
                Ok(())
            };
            self.disk.run(delete_others).await?;
        }
        Ok(noted)
    }

    /// The pieces in use on this disk that no staying node confirms having. The records may name a holder that has lost its
    /// copy.
    async fn unconfirmed_pieces(&self) -> Result<HashSet<Hash>, Error> {
        let relied_on = locked(&self.statuses.relied_on).clone();
        let staying = self.staying(&relied_on).await;
        let snapshot = self.snapshot();
        let in_use = move |disk: &Disk| {
            let (records, local) = (Records(&snapshot), disk.list()?);
            let used = Survey::of(records)?.0.into_values().flat_map(HashMap::into_keys);
            let used = used.filter(|hash| local.contains(hash));
            Ok(HashMap::<_, _>::from_iter(used.map(|hash| (hash, records.holders(hash).unwrap_or_default()))))
        };
        let mut holders = self.disk.run(in_use).await?;
        for node in staying {
            let held = holders.iter().filter(|(_, nodes)| nodes.contains(&node)).map(|(hash, _)| *hash);
            for asked in Vec::from_iter(held).chunks(CONFIRMED_AT_ONCE) {
                let Ok(confirmed) = self.renew_on(node, asked.to_vec()).await else { break };
                confirmed.iter().for_each(|hash| drop(holders.remove(hash)));
            }
        }
        Ok(holders.into_keys().collect())
    }

    async fn note(
        &self,
        is_last: impl Fn(Records, Hash) -> bool + Send + 'static,
    ) -> Result<LastCopies, Error> {
        let snapshot = self.snapshot();
        let file = self.config.dir.join(NOTE_FILE);
        blocking(move || {
            let records = Records(&snapshot);
            let mut last = LastCopies::default();
            for (handle, pieces) in Survey::of(records)?.0 {
                let what = match (handle.as_str(), records.volume(&handle).map(|volume| volume.claim)) {
                    (_, None) => continue,
                    (LOGS, _) => "logs of finished pods".into(),
                    (ARTIFACTS, _) => "workflow artifacts".into(),
                    (_, Some(Some(claim))) => format!("volume {}/{}", claim.namespace, claim.name),
                    (_, Some(None)) => format!("volume {handle}"),
                };
                for (_, size) in pieces.into_iter().filter(|(hash, _)| is_last(records, *hash)) {
                    *last.0.entry(what.clone()).or_default() += u64::from(size);
                }
            }
            if let Err(error) = save_json(&file, &last) {
                tracing::warn!(%error, file = %file.display(), "cannot write a file");
            }
            Ok(last)
        })
        .await
    }
}
