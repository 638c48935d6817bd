//! Background work: repair of missing copies and garbage collection. Both run only with quorum and outside merges.

mod collect;
mod repair;

use crate::Storage;
use crate::storage::blocking;
use collect::Collector;
use gaggle_sched::storage::{Error, Records, Survey};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the scan, which bounds its CPU share on a large cluster.
const PAUSE_PER_SCAN: u32 = 50;
/// Repairs per scan.
const MAX_REPAIRS: usize = 2048;

pub async fn run(storage: Arc<Storage>) {
    let mut collector = Collector::default();
    let shortest = PAUSE.min(storage.config.grace / 8);
    let mut pause = shortest;
    loop {
        tokio::time::sleep(pause).await;
        storage.forget_old_copies();
        pause = match pass(&storage, &mut collector).await {
            Ok(wanted) => wanted.clamp(shortest, storage.config.grace / 4),
            Err(error) => {
                tracing::warn!(%error, "storage upkeep failed; will retry");
                storage.config.grace / 4
            }
        };
    }
}

/// Returns how long to pause.
async fn pass(storage: &Arc<Storage>, collector: &mut Collector) -> Result<Duration, Error> {
    if storage.config.cluster.leader().is_none() || storage.config.cluster.is_merging() {
        // All grace periods start again.
        *collector = Collector::default();
        return storage
            .disk
            .run(|disk| disk.sweep(&HashSet::new(), Duration::MAX))
            .await
            .map(|()| Duration::ZERO);
    }
    let (began, this) = (Instant::now(), storage.clone());
    let (repairs, garbage) = blocking(move || {
        let snapshot = this.snapshot();
        let (records, local) = (Records(&snapshot), this.disk.list()?);
        let survey = Survey::of(records)?;
        let (used, peers) = (survey.pieces(), this.config.cluster.peers());
        let policy =
            repair::Policy { me: this.config.id, peers: &peers, replace_after: this.config.grace / 2 };
        let repairs = used.iter().filter_map(|hash| {
            Some((*hash, policy.repair(*hash, &records.holders(*hash)?, local.contains(hash))?))
        });
        let repairs: Vec<_> = repairs.take(MAX_REPAIRS).collect();
        collect::sweep_disk(&this, records, local, &policy)?;
        Ok::<_, Error>((repairs, if this.is_leader() { survey.garbage(records) } else { Vec::new() }))
    })
    .await?;
    let scan = began.elapsed();
    collector.collect(storage, garbage).await;
    let repaired = repair::run(storage, repairs).await;
    Ok(if repaired > 0 { Duration::ZERO } else { scan * PAUSE_PER_SCAN })
}
