//! Writes that are refused for lack of room, while cached inputs take it.
//!
//! A run evicts only from its own volume. The leader evicts from the others, in its next round.

use super::upkeep::MapVolume;
use crate::cluster::{Api, is_full};
use crate::event::{Event, Events};
use anyhow::Result;
use gaggle_base::health::{Fullness, Gauge, WAIT_FOR_ROOM};
use std::cell::Cell;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const ASK_EVERY: Duration = Duration::from_secs(1);
/// The disks' size is unknown for a few seconds when a node starts or fails.
const ASK_TIMES: usize = 5;
static WAITING: LazyLock<String> = LazyLock::new(|| {
    let seconds = WAIT_FOR_ROOM.as_secs();
    format!(
        "the disks are full; waiting up to {seconds} s for cached inputs to be removed from other volumes"
    )
});

/// Room for the writes to a run's volume.
#[derive(Clone, Copy)]
pub(super) struct Shortage<'a>(pub Api<'a>);

impl Shortage<'_> {
    fn volume(&self) -> MapVolume<'_> {
        MapVolume::new(self.0.client, &self.0.spec.volume)
    }

    async fn fullness(&self) -> Option<Fullness> {
        for _ in 1..ASK_TIMES {
            match self.volume().fullness().await.ok()? {
                Fullness { bytes: None, .. } => sleep(ASK_EVERY).await,
                known => return Some(known),
            }
        }
        self.volume().fullness().await.ok()
    }

    /// Repeats a small write while room can be made for it.
    pub(super) async fn write(&self, write: impl AsyncFn() -> Result<()>) -> Result<()> {
        let has_warned = Cell::new(false);
        let evict = async |fullness: &Fullness| {
            self.volume().evict_excess(fullness, 0).await.unwrap_or_else(|error| {
                if !has_warned.replace(true) {
                    self.0.events.warn(format!("{error:#}"));
                }
                false
            })
        };
        self.write_with(write, evict).await
    }

    /// As [`Self::write`], with the caller's own way to evict.
    pub(super) async fn write_with(
        &self,
        write: impl AsyncFn() -> Result<()>,
        evict: impl AsyncFn(&Fullness) -> bool,
    ) -> Result<()> {
        let write = async || self.0.ride_out(&write).await;
        retry(write, async || self.fullness().await, evict, self.0.events).await
    }
}

/// The disks, if they are the nearest limit and other volumes hold over a tenth of what is on them.
fn filled_by_others(fullness: &Fullness) -> Option<Gauge> {
    let own = fullness.volume?;
    let disks = fullness.bytes.filter(|disks| disks.is_crowded())?;
    let of_records = fullness.files.percent().max(fullness.pieces.percent());
    let is_nearest = disks.free() < own.free() && disks.percent() >= of_records;
    (is_nearest && own.used < disks.used / 10 * 9).then_some(disks)
}

/// `evict` works on the run's own volume, and returns whether another attempt is worthwhile.
async fn retry(
    write: impl AsyncFn() -> Result<()>,
    fullness: impl AsyncFn() -> Option<Fullness>,
    evict: impl AsyncFn(&Fullness) -> bool,
    events: &Events,
) -> Result<()> {
    let mut deadline = None;
    loop {
        let written = write().await;
        if !is_full(&written) {
            return written;
        }
        let Some(at_refusal) = fullness().await else { return written };
        if evict(&at_refusal).await {
            continue;
        }
        let Some(disks) = filled_by_others(&at_refusal) else { return written };
        events.send(Event::Hint(&WAITING));
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_FOR_ROOM);
        loop {
            if Instant::now() >= deadline {
                return written;
            }
            sleep(ASK_EVERY).await;
            if fullness().await.and_then(|now| now.bytes).is_some_and(|now| now.free() > disks.free()) {
                break;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_client_base::connection::RequestError;
    use std::sync::Arc;

    fn fullness(disks_used: u64, own: Gauge) -> Fullness {
        let files = Gauge { used: 10, limit: 100 };
        let bytes = Some(Gauge { used: disks_used, limit: 1000 });
        Fullness { bytes, files, pieces: files, volume: Some(own), ..Fullness::default() }
    }

    const SMALL_VOLUME: Gauge = Gauge { used: 100, limit: 5000 };

    #[test]
    fn a_write_waits_only_if_other_volumes_fill_the_disks() {
        let waits = |disks_used, own| filled_by_others(&fullness(disks_used, own)).is_some();
        assert!(waits(1000, SMALL_VOLUME));
        assert!(!waits(700, SMALL_VOLUME), "the leader evicts nothing");
        assert!(!waits(1000, Gauge { used: 950, limit: 5000 }), "its own volume fills them");
        assert!(!waits(900, Gauge { used: 100, limit: 100 }), "its own limit is reached");
        let mut out_of_files = fullness(900, SMALL_VOLUME);
        out_of_files.files.used = 100;
        assert_eq!(filled_by_others(&out_of_files), None);
    }

    /// Writes 50 bytes to full disks. The run can evict `own_cache` bytes, and the leader has evicted
    /// `by_leader(seconds)`. Returns whether the write succeeded, and after how many seconds.
    async fn write_to_full_disks(own_cache: u64, by_leader: fn(u64) -> u64) -> (bool, u64) {
        let start = Instant::now();
        let evicted = Cell::new(0);
        let free = || evicted.get() + by_leader(start.elapsed().as_secs());
        let write = async || {
            let refusal = serde_json::from_str(r#"{"code": 507, "reason": "InsufficientStorage"}"#)?;
            if free() >= 50 { Ok(()) } else { Err(RequestError::Refused(refusal).into()) }
        };
        let gauges = async || Some(fullness(1000 - free(), SMALL_VOLUME));
        let evict = async |_: &Fullness| evicted.replace(own_cache) < own_cache;
        let written = retry(write, gauges, evict, &Events(Arc::new(drop))).await;
        assert!(written.is_ok() || is_full(&written), "{written:?}");
        (written.is_ok(), start.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_write_evicts_and_then_waits_for_two_minutes_in_all() {
        assert_eq!(write_to_full_disks(50, |_| 0).await, (true, 0));
        assert_eq!(write_to_full_disks(20, |seconds| seconds).await, (true, 30));
        assert_eq!(write_to_full_disks(0, |_| 0).await, (false, 120));
        assert_eq!(write_to_full_disks(0, |seconds| seconds / 10).await, (false, 120));
    }
}
