//! Where a changed file is cut into extents, so that the bytes stored follow the bytes written. Pure.
//!
//! An extent is stored whole. So one that is partly overwritten is split around the change, and the next change there
//! costs little. Extents are joined again when there are many, since every commit carries their list.

use crate::ranges::Ranges;
use gaggle_sched::storage::{Extent, MAX_EXTENTS, PIECE_BYTES, joinable_tail};
use std::ops::Range;

/// No extent of this size is split.
const MIN_SPLIT_BYTES: u64 = 64 << 10;
/// Nor is one that holds less than this fraction of its file.
const MAX_PARTS: u64 = 512;
/// Extents that a file may have beyond those that its size explains.
const SPARE_EXTENTS: u64 = 128;
const JOINED_AT_ONCE: usize = 32;

fn split_floor(file_size: u64) -> u64 {
    MIN_SPLIT_BYTES.max(file_size / MAX_PARTS)
}

/// The offsets at which to split a changed extent. It is halved until each part is small, unchanged, or changed in a
/// quarter of its bytes.
pub(super) fn cuts(extent: Range<u64>, written: &Ranges, file_size: u64) -> Vec<u64> {
    let size = extent.end - extent.start;
    let changed = written.bytes_within(extent.clone());
    if size <= split_floor(file_size) || changed == 0 || changed >= size / 4 {
        return Vec::new();
    }
    let middle = extent.start + size / 2;
    [
        cuts(extent.start..middle, written, file_size),
        vec![middle],
        cuts(middle..extent.end, written, file_size),
    ]
    .concat()
}

/// The indexes of extents that should become one, given the bytes written since the file had the size `before`.
pub(super) fn join(sizes: &[u32], written: &Ranges, before: u64) -> Option<Range<usize>> {
    let bytes = |sizes: &[u32]| sizes.iter().copied().map(u64::from).sum::<u64>();
    // In a file that is being overwritten, larger extents would be split again.
    let is_overwritten = written.within(0..before).next().is_some();
    let last_large = sizes.iter().rposition(|size| is_overwritten && u64::from(*size) >= MIN_SPLIT_BYTES);
    let skipped = last_large.map_or(0, |index| index + 1);
    if let Some(first) =
        joinable_tail(&sizes[skipped..].iter().copied().map(Extent::Zeros).collect::<Vec<_>>())
    {
        return Some(skipped + first..sizes.len());
    }
    let size = bytes(sizes);
    let allowed = SPARE_EXTENTS + 2 * size / split_floor(size) + 2 * size / u64::from(PIECE_BYTES);
    if sizes.len() <= MAX_EXTENTS.min(allowed as usize) {
        return None;
    }
    let (first, least) =
        sizes.windows(JOINED_AT_ONCE).map(bytes).enumerate().min_by_key(|(_, bytes)| *bytes)?;
    (least <= u64::from(PIECE_BYTES)).then_some(first..first + JOINED_AT_ONCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIECE: u64 = PIECE_BYTES as u64;

    /// Commits groups of writes to a file of one piece. Returns the bytes stored, and the most extents that it had.
    fn cost(commits: impl Iterator<Item = Vec<Range<u64>>>) -> (u64, usize) {
        let mut bounds = vec![0, PIECE];
        let mut stored = 0;
        let mut most = 0;
        for writes in commits {
            let before = bounds[bounds.len() - 1];
            let mut written = Ranges::default();
            writes.iter().for_each(|write| written.insert(write.clone()));
            bounds.extend(writes.iter().map(|write| write.end).filter(|end| *end > before).max());
            let size = bounds[bounds.len() - 1];
            for extent in bounds.clone().windows(2).map(|pair| pair[0]..pair[1]) {
                if written.bytes_within(extent.clone()) > 0 {
                    stored += extent.end - extent.start;
                    bounds.extend(cuts(extent, &written, size));
                }
            }
            bounds.sort();
            let sizes: Vec<u32> = bounds.windows(2).map(|pair| (pair[1] - pair[0]) as u32).collect();
            if let Some(joined) = join(&sizes, &written, before) {
                stored += bounds[joined.end] - bounds[joined.start];
                bounds.drain(joined.start + 1..joined.end);
            }
            most = most.max(bounds.len() - 1);
        }
        (stored, most)
    }

    fn page(number: u64) -> Range<u64> {
        number * 4096..(number + 1) * 4096
    }

    #[test]
    fn appends_store_a_few_times_their_bytes() {
        let (stored, extents) = cost((2048..4048).map(|number| vec![page(number)]));
        assert!(stored < 4 * 2000 * 4096 && extents < 100, "{stored} {extents}");
    }

    #[test]
    fn small_overwrites_store_small_pieces() {
        type Pattern = fn(u64) -> Vec<Range<u64>>;
        let patterns: [(&str, Pattern); 4] = [
            ("a counter", |_| vec![page(700)]),
            ("a sweep", |step| vec![page(step)]),
            ("a header and appends", |step| vec![page(0), page(2048 + step)]),
            ("a database", |step| vec![page(step * 7919 % (2048 + step)), page(2048 + step)]),
        ];
        for (name, pattern) in patterns {
            let (stored, extents) = cost((0..1000).map(pattern));
            assert!(stored < 1000 * 3 * MIN_SPLIT_BYTES && extents < 600, "{name}: {stored} {extents}");
        }
    }

    #[test]
    fn an_extent_that_is_mostly_new_stays_whole() {
        let mut written = Ranges::default();
        written.insert(100..PIECE / 2);
        assert_eq!(cuts(0..PIECE, &written, PIECE), [0; 0]);
    }
}
