//! A set of byte offsets. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub(crate) struct Ranges(BTreeMap<u64, u64>);

impl Ranges {
    pub(crate) fn insert(&mut self, Range { mut start, mut end }: Range<u64>) {
        while let Some((&other_start, &other_end)) =
            self.0.range(..=end).next_back().filter(|(_, end)| **end >= start)
        {
            self.0.remove(&other_start);
            start = start.min(other_start);
            end = end.max(other_end);
        }
        self.0.extend((start < end).then_some((start, end)));
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn truncate(&mut self, size: u64) {
        self.0.split_off(&size);
        if let Some(mut last) = self.0.last_entry() {
            *last.get_mut() = size.min(*last.get());
        }
    }

    /// The parts that lie within `range`, the last one first.
    pub(crate) fn within(&self, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let parts = self.0.range(..range.end).rev().take_while(move |(_, end)| **end > range.start);
        parts.map(move |(start, end)| range.start.max(*start)..range.end.min(*end))
    }

    pub(crate) fn bytes_within(&self, range: Range<u64>) -> u64 {
        self.within(range).map(|part| part.end - part.start).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn ranges_are_a_set_of_bytes(steps in prop::collection::vec((0..40usize, 0..8usize, 0..8), 0..30)) {
            let mut ranges = Ranges::default();
            let mut bytes = [false; 48];
            for (start, length, kind) in steps {
                if kind == 0 {
                    ranges.truncate(start as u64);
                    bytes[start..].fill(false);
                } else {
                    ranges.insert(start as u64..(start + length) as u64);
                    bytes[start..start + length].fill(true);
                }
                for offset in 0..44 {
                    let expected = bytes[offset..offset + 4].iter().filter(|set| **set).count();
                    prop_assert_eq!(ranges.bytes_within(offset as u64..offset as u64 + 4), expected as u64);
                }
            }
        }
    }
}
