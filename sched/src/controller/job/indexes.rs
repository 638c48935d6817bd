//! Sets of completion indexes, in the text form of a Job's status: `1,3-5`.

use std::collections::BTreeMap;
use std::fmt;

/// Indexes of an Indexed Job, as runs that do not touch: the last index of each by its first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Indexes(BTreeMap<i32, i32>);

impl Indexes {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Every index of a Job with that many completions.
    pub(super) fn below(limit: i32) -> Self {
        Self((limit > 0).then(|| (0, limit - 1)).into_iter().collect())
    }

    /// Reads the text form, leaving out what is not an index below `limit` (a Job may have been made smaller).
    pub(super) fn parse(text: &str, limit: i32) -> Self {
        let mut indexes = Self::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            if let (Ok(first), Ok(last)) = (first.trim().parse::<i32>(), last.trim().parse::<i32>()) {
                indexes.add(first.max(0), last.min(limit - 1));
            }
        }
        indexes
    }

    /// The runs that overlap `first..=last`, from the back.
    fn overlapping(&self, first: i32, last: i32) -> impl Iterator<Item = (i32, i32)> {
        self.0.range(..=last).rev().map(|(from, to)| (*from, *to)).take_while(move |(_, to)| *to >= first)
    }

    fn add(&mut self, mut first: i32, mut last: i32) {
        if first > last {
            return;
        }
        for (from, to) in self.overlapping(first - 1, last.saturating_add(1)).collect::<Vec<_>>() {
            self.0.remove(&from);
            (first, last) = (first.min(from), last.max(to));
        }
        self.0.insert(first, last);
    }

    fn cut(&mut self, first: i32, last: i32) {
        for (from, to) in self.overlapping(first, last).collect::<Vec<_>>() {
            self.0.remove(&from);
            self.0.extend((from < first).then(|| (from, first - 1)));
            self.0.extend((to > last).then(|| (last + 1, to)));
        }
    }

    pub(super) fn insert(&mut self, index: i32) {
        self.add(index, index);
    }

    pub(super) fn remove(&mut self, index: i32) {
        self.cut(index, index);
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        self.overlapping(index, index).next().is_some()
    }

    pub(super) fn contains_all(&self, others: &Self) -> bool {
        others.without(self).is_empty()
    }

    pub(super) fn common_with(&self, others: &Self) -> usize {
        usize::try_from(self.len() - self.without(others).len()).unwrap_or(0)
    }

    pub(super) fn with(&self, others: &Self) -> Self {
        let mut union = self.clone();
        others.0.iter().for_each(|(first, last)| union.add(*first, *last));
        union
    }

    pub(super) fn without(&self, others: &Self) -> Self {
        let mut rest = self.clone();
        others.0.iter().for_each(|(first, last)| rest.cut(*first, *last));
        rest
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = i32> {
        self.0.iter().flat_map(|(first, last)| *first..=*last)
    }

    pub(super) fn last(&self) -> Option<i32> {
        self.0.last_key_value().map(|(_, last)| *last)
    }

    pub(super) fn len(&self) -> i32 {
        self.0.iter().fold(0, |sum: i32, (first, last)| sum.saturating_add(last - first).saturating_add(1))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.0.iter().enumerate() {
            if place > 0 {
                f.write_str(",")?;
            }
            match last - first {
                0 => write!(f, "{first}")?,
                // Two in a row are listed, three or more are a range.
                1 => write!(f, "{first},{last}")?,
                _ => write!(f, "{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn set<'a>(members: impl IntoIterator<Item = &'a i32>) -> Indexes {
        let mut indexes = Indexes::new();
        members.into_iter().for_each(|index| indexes.insert(*index));
        indexes
    }

    #[test]
    fn the_text_form_is_kubernetes_own() {
        let of = |indexes: &[i32]| set(indexes).to_string();
        assert_eq!(of(&[1, 3, 4, 5, 7]), "1,3-5,7");
        assert_eq!(of(&[0, 1, 3]), "0,1,3");
        assert_eq!(of(&[]), "");
        assert_eq!(Indexes::parse("0-2147483646,x,-3", 4).to_string(), "0-3");
    }

    proptest! {
        #[test]
        fn runs_behave_like_sets(a in prop::collection::vec(0..24, 0..30), b in prop::collection::vec(0..24, 0..30)) {
            let (one, other) = (set(&a), set(&b));
            let (a, b): (BTreeSet<i32>, BTreeSet<i32>) = (a.into_iter().collect(), b.into_iter().collect());
            prop_assert!(one.iter().eq(a.iter().copied()));
            prop_assert_eq!(one.with(&other), set(a.union(&b)));
            prop_assert_eq!(one.without(&other), set(a.difference(&b)));
            prop_assert_eq!(one.common_with(&other), a.intersection(&b).count());
            prop_assert_eq!(one.contains_all(&other), b.is_subset(&a));
            prop_assert_eq!(one.contains(7), a.contains(&7));
        }

        #[test]
        fn what_is_written_is_read(indexes: BTreeSet<u8>) {
            let indexes = set(&indexes.into_iter().map(i32::from).collect::<Vec<_>>());
            prop_assert_eq!(Indexes::parse(&indexes.to_string(), 256), indexes);
        }
    }
}
