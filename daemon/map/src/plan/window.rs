//! How far an upload may be ahead of the pods that read it.

use gaggle_base::health::{Fullness, Gauge};
use std::collections::HashSet;
use std::ops::Range;

/// The inputs that a pod is the first to need.
pub(crate) struct Portion {
    /// The pod's key.
    pub pod: String,
    /// Their indexes in the upload.
    pub inputs: Range<usize>,
    /// Of those that the volume lacks.
    pub bytes: u64,
}

/// The bytes of the portions that were let through.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    /// Still on their way.
    pub unstored: u64,
    /// Of the pods that have not ended, and so will free room. Zero if nobody follows them.
    pub window: u64,
    /// The part of the window that is stored, so that its pods can run.
    pub running: u64,
}

impl Load {
    /// The inputs before the index `stored` are.
    pub(crate) fn of(passed: &[Portion], stored: usize, ended: Option<&HashSet<String>>) -> Self {
        let sum = |is_counted: &dyn Fn(&Portion) -> bool| {
            passed.iter().filter(|it| is_counted(it)).map(|it| it.bytes).sum()
        };
        let is_open = |portion: &Portion| ended.is_some_and(|ended| !ended.contains(&portion.pod));
        Self {
            unstored: sum(&|portion| portion.inputs.end > stored),
            window: sum(&is_open),
            running: sum(&|portion| is_open(portion) && portion.inputs.end <= stored),
        }
    }
}

fn gauges(fullness: &Fullness) -> impl Iterator<Item = Gauge> {
    fullness.bytes.into_iter().chain(fullness.volume)
}

/// What more can be uploaded before a limit is near.
pub(crate) fn spare(fullness: &Fullness, load: Load) -> u64 {
    let below = |gauge: Gauge| {
        (gauge.limit / 100 * (Gauge::CROWDED_PERCENT - 1)).saturating_sub(gauge.used + load.unstored)
    };
    gauges(fullness).map(below).min().unwrap_or(u64::MAX)
}

/// Near a limit, the window may take half of the room that is left for it, and the results get the rest. One pod's inputs
/// always pass: no wait would help them.
pub(crate) fn must_wait(fullness: &Fullness, load: Load, bytes: u64) -> bool {
    let is_tight = |gauge: Gauge| load.window + bytes > gauge.free().saturating_sub(load.unstored + bytes);
    load.window > 0 && gauges(fullness).any(is_tight)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(used: u64) -> Fullness {
        Fullness { bytes: Some(Gauge { used, limit: 1000 }), ..Fullness::default() }
    }

    #[test]
    fn an_upload_waits_only_for_pods_that_will_free_room() {
        let passed = Vec::from_iter((0..3).map(|index| Portion {
            pod: index.to_string(),
            inputs: index..index + 1,
            bytes: 20,
        }));
        let load = Load::of(&passed, 2, Some(&["0".into()].into()));
        assert_eq!([load.unstored, load.window, load.running], [20, 40, 20]);
        assert_eq!([spare(&disks(700), load), spare(&disks(900), load)], [70, 0]);
        assert_eq!(spare(&Fullness::default(), load), u64::MAX);
        assert!(!must_wait(&disks(900), load, 20) && must_wait(&disks(901), load, 20));
        assert!(!must_wait(&disks(999), Load::of(&passed, 2, None), 20), "nobody follows them");
    }
}
