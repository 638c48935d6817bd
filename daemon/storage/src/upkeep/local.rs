//! Upkeep that needs no cluster: packs, the record of uptime, and the scrub.

use crate::Storage;
use crate::disk::Disk;
use gaggle_common::ticks;
use gaggle_sched::storage::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Small pieces get their own files once none has come for this long.
const UNPACK_AFTER: Duration = Duration::from_secs(1);
/// The kernel writes dirty pages after about this time.
const RETIRE_PACKS_EVERY: Duration = Duration::from_secs(30);
const RECOUNT_EVERY: Duration = Duration::from_hours(6);
/// A copy is read and hashed once it has not been stored or checked for this long.
const SCRUB_AFTER: Duration = Duration::from_hours(7 * 24);
const SCRUB_BYTES_PER_SECOND: f64 = 8e6;
/// A small copy costs a seek, which is worth about this many bytes.
const SEEK_BYTES: u64 = 512 << 10;

pub(crate) async fn keep_disk(storage: Arc<Storage>) {
    let mut retired = Instant::now();
    loop {
        ticks::tick(UNPACK_AFTER).await;
        let done = if retired.elapsed() >= RETIRE_PACKS_EVERY {
            retired = Instant::now();
            storage.disk.run(Disk::retire_packs).await.and(storage.record_uptime().await)
        } else if storage.disk.has_packed_pieces(UNPACK_AFTER) {
            storage.disk.run(Disk::unpack_all).await
        } else {
            continue;
        };
        if let Err(error) = done {
            tracing::warn!(%error, "cannot write to the storage directory; will retry");
            sleep(RETIRE_PACKS_EVERY).await;
        }
    }
}

pub(crate) async fn count_bytes(storage: Arc<Storage>) {
    loop {
        if let Err(error) = storage.disk.run(Disk::recount).await {
            tracing::warn!(%error, "cannot count this node's copies; will retry");
        }
        sleep(RECOUNT_EVERY).await;
    }
}

/// Sets corrupt copies aside. Repair then replaces them.
pub(crate) async fn scrub(storage: Arc<Storage>) {
    loop {
        sleep(storage.config.grace).await;
        if let Err(error) = scrub_once(&storage).await {
            tracing::warn!(%error, "cannot scrub this node's copies; will retry");
        }
    }
}

async fn scrub_once(storage: &Storage) -> Result<(), Error> {
    let due = storage.disk.run(|disk| {
        let hashes = disk.list()?.into_iter();
        Ok(hashes.filter_map(|hash| Some((hash, disk.size_if_older(hash, SCRUB_AFTER)?))).collect::<Vec<_>>())
    });
    for (hash, size) in due.await? {
        if storage.config.cluster.peers().iter().any(|peer| peer.id == storage.config.id && peer.on_battery) {
            break;
        }
        storage.disk.run(move |disk| Ok(disk.renew(hash))).await?;
        sleep(Duration::from_secs_f64(size.max(SEEK_BYTES) as f64 / SCRUB_BYTES_PER_SECOND)).await;
    }
    Ok(())
}
