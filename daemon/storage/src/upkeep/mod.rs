//! Background work. Repair of missing copies and garbage collection run only with quorum and outside merges.

mod collect;
mod deleted;
mod local;
mod repair;

pub(crate) use collect::has_all_seen_commits;
pub(crate) use local::{count_bytes, keep_disk, scrub};

use crate::Storage;
use crate::storage::blocking;
use collect::Collector;
use gaggle_sched::storage::{Demand, Error, Records, Survey};
use nix::time::ClockId;
use repair::{Deferral, Repair};
use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const PAUSE: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as the scan, which bounds its CPU share on a large cluster.
const PAUSE_PER_SCAN: u32 = 50;
/// Repairs per scan.
const MAX_REPAIRS: usize = 2048;

pub(crate) async fn run(storage: Arc<Storage>) {
    let mut collector = Collector::default();
    let mut deferral = Deferral::default();
    let shortest = PAUSE.min(storage.config.grace / 8);
    let mut pause = shortest;
    loop {
        tokio::time::sleep(pause).await;
        pause = match pass(&storage, &mut collector, &mut deferral).await {
            Ok(wanted) => wanted.clamp(shortest, storage.config.grace / 4),
            Err(error) => {
                tracing::warn!(%error, "storage upkeep failed; will retry");
                storage.config.grace / 4
            }
        };
    }
}

/// Elapsed time would count the wait for a busy disk, and so put repairs off by minutes.
fn thread_cpu_time() -> io::Result<Duration> {
    Ok(ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// Returns how long to pause.
async fn pass(
    storage: &Arc<Storage>,
    collector: &mut Collector,
    deferral: &mut Deferral,
) -> Result<Duration, Error> {
    if !storage.is_settled() {
        // All grace periods start again.
        *collector = Collector::default();
        storage.claims.note_no_quorum();
        return storage
            .disk
            .run(|disk| disk.sweep(&HashSet::new(), Duration::MAX))
            .await
            .map(|()| Duration::ZERO);
    }
    storage.forget_old_copies();
    let this = storage.clone();
    let (repairs, garbage, needs_room, scan) = blocking(move || {
        let began = thread_cpu_time()?;
        let snapshot = this.snapshot();
        let records = Records(&snapshot);
        let local = this.disk.list()?;
        let peers = this.config.cluster.peers();
        let guests: Vec<_> =
            peers.iter().map(|peer| peer.id).filter(|id| this.config.cluster.is_guest(*id)).collect();
        let policy = repair::Policy {
            me: this.config.id,
            peers: &peers,
            guests: &guests,
            replace_after: this.config.grace / 2,
        };
        let demands = Demand::of(records)?;
        let needs_room = this.disk.is_nearly_full()? && local.iter().any(|hash| !demands.contains_key(hash));
        let repairs = demands.into_iter().filter_map(|(hash, demand)| {
            Some((hash, demand, policy.repair(demand, &records.holders(hash)?, local.contains(&hash))?))
        });
        let mut repairs: Vec<_> = repairs.collect();
        // Copies that may wait must not crowd out the other repairs.
        repairs.sort_by_key(|(.., repair)| *repair == Repair::Extra);
        repairs.truncate(MAX_REPAIRS);
        collect::sweep_disk(&this, records, local, &policy)?;
        let garbage = if this.is_leader() { Survey::of(records)?.garbage(records) } else { Vec::new() };
        Ok::<_, Error>((repairs, garbage, needs_room, thread_cpu_time()? - began))
    })
    .await?;
    collector.collect(storage, garbage).await;
    if storage.is_leader() {
        storage.expire_deleted_volumes().await;
    }
    if needs_room {
        let _turn = storage.making_room.lock().await;
        if let Err(error) = storage.reclaim().await {
            tracing::warn!(%error, "cannot free the disk; will retry");
        }
    }
    let repaired = repair::run(storage, repairs, deferral).await;
    Ok(if repaired > 0 { Duration::ZERO } else { scan * PAUSE_PER_SCAN })
}
