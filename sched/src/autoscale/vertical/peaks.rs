//! The memory history of a container: one peak per pod and day.

use super::DAY;
use super::histogram::Histogram;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Debug, Default)]
pub(super) struct Peaks {
    /// Of pods that have ended, and of days that are over.
    settled: Histogram,
    /// By the pod's uid.
    open: BTreeMap<String, Open>,
}

/// A peak that may still rise.
#[derive(Clone, Debug)]
struct Open {
    bytes: u64,
    since: Duration,
}

impl Peaks {
    /// A history of one settled peak.
    pub(super) fn starting_at(bytes: f64) -> Self {
        let mut peaks = Self::default();
        peaks.settled.add(bytes, DAY, Duration::ZERO);
        peaks
    }

    pub(super) fn raise(&mut self, uid: &str, bytes: u64, clock: Duration) {
        let open = self.open.entry(uid.to_owned()).or_insert(Open { bytes, since: clock });
        open.bytes = open.bytes.max(bytes);
    }

    pub(super) fn of(&self, uid: &str) -> u64 {
        self.open.get(uid).map_or(0, |open| open.bytes)
    }

    /// Settles the peaks that are a day old, and those of pods that no longer run.
    pub(super) fn settle(&mut self, is_running: impl Fn(&str) -> bool, clock: Duration) {
        self.open.retain(|uid, open| {
            let stays = is_running(uid) && clock.saturating_sub(open.since) < DAY;
            if !stays {
                self.settled.add(open.bytes as f64, DAY, clock);
            }
            stays
        });
    }

    /// Open peaks can raise a percentile and never lower it: their pods may have the peak ahead of them.
    pub(super) fn percentile(&self, share: f64, clock: Duration) -> Option<f64> {
        let mut all = self.settled.clone();
        self.open.values().for_each(|open| all.add(open.bytes as f64, DAY, clock));
        Some(all.percentile(share)?.max(self.settled.percentile(share).unwrap_or(0.0)))
    }
}
