//! Writes that are refused for lack of room, while cached inputs take it.
//!
//! A run evicts only from its own volume. The leader evicts from the others, in its next round.

use super::upkeep::MapVolume;
use crate::cluster::{Api, is_full};
use crate::event::Event;
use crate::plan::retention::Amount;
use anyhow::Result;
use gaggle_base::health::{Fullness, Gauge};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// As long as a task waits.
const WAIT_FOR: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The disks' size is unknown for a few seconds when a node starts or fails.
const ASK_TIMES: usize = 5;
const WAITING: &str =
    "the disks are full; waiting up to two minutes for cached inputs to be removed from other volumes";

/// The disks, if they are the nearer limit and other volumes hold over a tenth of what is on them.
fn filled_by_others(fullness: &Fullness) -> Option<Gauge> {
    let own = fullness.volume?;
    fullness
        .bytes
        .filter(|disks| disks.is_crowded() && disks.free() < own.free() && own.used < disks.used / 10 * 9)
}

/// Room for the writes to a run's volume.
#[derive(Clone, Copy)]
pub(super) struct Shortage<'a>(pub Api<'a>);

impl Shortage<'_> {
    fn volume(&self) -> MapVolume<'_> {
        MapVolume::new(self.0.client, &self.0.spec.volume)
    }

    async fn fullness(&self) -> Option<Fullness> {
        for _ in 1..ASK_TIMES {
            match self.volume().fullness().await.ok()?? {
                Fullness { bytes: None, .. } => sleep(ASK_EVERY).await,
                known => return Some(known),
            }
        }
        self.volume().fullness().await.ok()?
    }

    /// Repeats a small write while room can be made for it.
    pub(super) async fn write(&self, write: impl AsyncFn() -> Result<()>) -> Result<()> {
        let evict = async |fullness: &Fullness| match self.volume().evict(Amount::excess(fullness, 0)).await {
            Ok(freed) => freed != Amount::default(),
            Err(error) => {
                self.0.events.warn(format!("cannot remove older inputs to make room: {error:#}"));
                false
            }
        };
        self.write_with(write, evict).await
    }

    /// As [`Self::write`]. `evict` works on the run's own volume, and returns whether another attempt is worthwhile.
    pub(super) async fn write_with(
        &self,
        write: impl AsyncFn() -> Result<()>,
        evict: impl AsyncFn(&Fullness) -> bool,
    ) -> Result<()> {
        let mut deadline = None;
        loop {
            let written = self.0.ride_out(&write).await;
            if !is_full(&written) {
                return written;
            }
            let Some(fullness) = self.fullness().await else { return written };
            if evict(&fullness).await {
                continue;
            }
            let Some(disks) = filled_by_others(&fullness) else { return written };
            self.0.events.send(Event::Hint(WAITING));
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + WAIT_FOR);
            if !self.await_more_than(disks.free(), deadline).await {
                return written;
            }
        }
    }

    /// Returns whether the disks had more free bytes in time.
    async fn await_more_than(&self, free: u64, deadline: Instant) -> bool {
        while Instant::now() < deadline {
            sleep(ASK_EVERY).await;
            if self.fullness().await.and_then(|now| now.bytes).is_some_and(|disks| disks.free() > free) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_only_if_other_volumes_fill_the_disks() {
        let waits = |disks_used, own_used, own_limit| {
            let mut fullness = Fullness::default();
            fullness.bytes = Some(Gauge { used: disks_used, limit: 1000 });
            fullness.volume = Some(Gauge { used: own_used, limit: own_limit });
            filled_by_others(&fullness).is_some()
        };
        assert!(waits(1000, 100, 5000));
        assert!(!waits(700, 100, 5000), "the leader evicts nothing");
        assert!(!waits(1000, 950, 5000), "its own volume fills them");
        assert!(!waits(900, 100, 100), "its own limit is reached");
    }
}
