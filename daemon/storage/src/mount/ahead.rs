//! How far to fetch ahead of a reader. Pure.
//!
//! The distance grows with the run of adjacent bytes that has been read. A reader that skips therefore fetches only what
//! it reads, and one that stops leaves less unread than it has read.

use crate::files::PIPELINE;
use crate::ranges::Ranges;
use gaggle_sched::storage::PIECE_BYTES;
use std::ops::Range;

const PIECE: u64 = PIECE_BYTES as u64;
/// Shorter runs are left to the kernel's own read-ahead.
const MIN_RUN_BYTES: u64 = 1 << 20;
const MAX_DISTANCE_BYTES: u64 = PIPELINE as u64 * PIECE;
/// With more runs than this, all are forgotten.
const MAX_RUNS: usize = 4096;

/// What has been read of a file. A set, since the kernel's requests arrive out of order.
#[derive(Default)]
pub(super) struct Runs(Ranges);

impl Runs {
    /// Notes a read, and returns the length of the run that it ends.
    pub(super) fn after(&mut self, read: Range<u64>) -> u64 {
        if self.0.count() > MAX_RUNS {
            *self = Self::default();
        }
        let end = read.end;
        self.0.insert(read);
        self.0.within(0..end).next().map_or(0, |run| run.end - run.start)
    }
}

#[derive(Default)]
pub(crate) struct ReadAhead {
    runs: Runs,
    requested: Ranges,
}

impl ReadAhead {
    /// Notes a read, and returns what to fetch in the background. That may be empty, or go beyond the file's end.
    pub(super) fn after(&mut self, read: Range<u64>) -> Range<u64> {
        if self.requested.count() > MAX_RUNS {
            self.requested = Ranges::default();
        }
        let end = read.end;
        let run = self.runs.after(read);
        let distance = MAX_DISTANCE_BYTES.min(run / 2);
        let requested = self.requested.within(end..end + 2 * MAX_DISTANCE_BYTES).last();
        let start = requested.filter(|part| part.start == end).map_or(end, |part| part.end);
        if run < MIN_RUN_BYTES || start - end > distance - PIECE.min(distance / 2) {
            return end..end;
        }
        // Whole pieces take fewer requests.
        let wanted = start..(end + distance).next_multiple_of(if distance < PIECE { 1 } else { PIECE });
        self.requested.insert(wanted.clone());
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: u64 = 128 << 10;

    #[test]
    fn a_sequential_reader_finds_its_bytes_requested_once() {
        let mut ahead = ReadAhead::default();
        let mut requested = MIN_RUN_BYTES;
        let mut requests = 0;
        for start in (0..20 * PIECE).step_by(REQUEST as usize) {
            let end = start + REQUEST;
            assert!(end <= requested, "nothing was requested at {start}");
            let wanted = ahead.after(start..end);
            if !wanted.is_empty() {
                assert!(wanted.start == requested && wanted.end <= 2 * end, "{wanted:?} at {start}");
                requested = wanted.end;
                requests += 1;
            }
        }
        assert!(requests < 35 && requested >= 22 * PIECE, "{requests} requests up to {requested}");
    }

    #[test]
    fn a_reader_that_skips_fetches_little_more_than_it_reads() {
        for (requests, most) in [(1, 0), (7, 0), (8, 4), (40, 20)] {
            let mut ahead = ReadAhead::default();
            for run in (0..5).map(|index| index * 3 * PIECE) {
                // Each pair arrives in the wrong order.
                let indexes = (0..requests).map(|index| (index ^ 1).min(requests - 1));
                let starts = indexes.map(|index| run + index * REQUEST);
                let wanted = starts.map(|start| ahead.after(start..start + REQUEST));
                let end = wanted.filter(|wanted| !wanted.is_empty()).map(|wanted| wanted.end).max();
                assert!(end.unwrap_or(0) <= run + (requests + most) * REQUEST, "{requests}: up to {end:?}");
            }
        }
    }
}
