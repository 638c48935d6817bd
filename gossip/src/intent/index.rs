//! A summary of every key's document, and the hashes that two nodes compare. Pure.
//!
//! Keys fall into [`BUCKETS`] by hash. A bucket's hash is the XOR of one hash per key, over its incarnation and heads, so that a
//! change has constant cost; the root is over the buckets' hashes. Keys whose first change has not arrived count as absent.

use super::state::Standing;
use super::store::Summary;
use super::{DocKey, Heads};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

pub(crate) const BUCKETS: usize = 256;

/// How many changes the journal holds. A caller that is further behind scans everything.
const JOURNAL: usize = 8192;

pub(super) type Hash = [u8; 32];

#[derive(Default)]
struct Bucket {
    documents: BTreeMap<DocKey, Summary>,
    hash: Hash,
}

pub(super) struct Index {
    buckets: Vec<Bucket>,
    documents: usize,
    /// The most recently changed keys, oldest first.
    journal: VecDeque<DocKey>,
    /// How many changes there have been.
    changes: u64,
}

impl Index {
    pub(super) fn new(summaries: Vec<(DocKey, Summary)>) -> Self {
        let mut buckets = Vec::new();
        buckets.resize_with(BUCKETS, Bucket::default);
        let mut index = Self { buckets, documents: 0, journal: VecDeque::new(), changes: 0 };
        for (key, summary) in summaries {
            index.set(key, Some(summary));
        }
        index
    }

    /// How many keys there are, dead ones too.
    pub(super) fn len(&self) -> usize {
        self.documents
    }

    pub(super) fn get(&self, key: &str) -> Option<&Summary> {
        self.buckets[usize::from(bucket_of(key))].documents.get(key)
    }

    pub(super) fn set(&mut self, key: DocKey, summary: Option<Summary>) {
        let bucket = &mut self.buckets[usize::from(bucket_of(&key))];
        for summary in
            bucket.documents.get(&key).into_iter().chain(&summary).filter(|summary| is_known(summary))
        {
            bucket.hash.iter_mut().zip(hash(&key, summary)).for_each(|(sum, byte)| *sum ^= byte);
        }
        self.changes += 1;
        self.journal.push_back(key.clone());
        if self.journal.len() > JOURNAL {
            self.journal.pop_front();
        }
        let (before, after) = match summary {
            Some(summary) => (bucket.documents.insert(key, summary), 1),
            None => (bucket.documents.remove(&key), 0),
        };
        self.documents = self.documents + after - usize::from(before.is_some());
    }

    /// How many changes there have been since this node started.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// The keys changed after the first `changes` changes; `None` if the journal is too short.
    pub(crate) fn changed_since(&self, changes: u64) -> Option<impl Iterator<Item = &DocKey>> {
        let newer = usize::try_from(self.changes.checked_sub(changes)?).ok()?;
        let from = self.journal.len().checked_sub(newer)?;
        Some(self.journal.range(from..))
    }

    /// Everything, by bucket and key.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&DocKey, &Summary)> {
        self.buckets.iter().flat_map(|bucket| &bucket.documents)
    }

    pub(crate) fn hashes(&self) -> Vec<Hash> {
        self.buckets.iter().map(|bucket| bucket.hash).collect()
    }

    pub(super) fn root(&self) -> Hash {
        Sha256::digest(self.hashes().concat()).into()
    }

    /// One bucket's entries, by key, starting after `after`.
    pub(super) fn page<'a>(
        &'a self,
        bucket: u8,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a DocKey, u32, &'a Heads)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = self.buckets[usize::from(bucket)].documents.range::<str, _>((from, Bound::Unbounded));
        page.filter(|(_, summary)| is_known(summary))
            .map(|(key, summary)| (key, summary.incarnation, &summary.heads))
    }
}

fn hash(key: &str, summary: &Summary) -> Hash {
    let mut hash = Sha256::new();
    hash.update((key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(summary.incarnation.to_be_bytes());
    summary.heads.iter().for_each(|head| hash.update(head));
    hash.finalize().into()
}

pub(super) fn is_known(summary: &Summary) -> bool {
    summary.standing != Standing::Partial
}

pub(crate) fn bucket_of(key: &str) -> u8 {
    Sha256::digest(key)[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(n: u8) -> Summary {
        Summary { incarnation: 1, heads: vec![[n; 32]], standing: Standing::Live, saved_bytes: 0 }
    }

    proptest::proptest! {
        #[test]
        fn the_root_tells_what_is_held_and_not_how_it_came(steps in proptest::collection::vec((0..40_u8, 0..4_u8), 0..60)) {
            let (mut index, mut known) = (Index::new(Vec::new()), BTreeMap::new());
            for (key, n) in steps {
                let (key, before) = (key.to_string(), (index.root(), known.clone()));
                let standing = if n == 1 { Standing::Partial } else { Standing::Live };
                index.set(key.clone(), (n > 0).then(|| Summary { standing, ..summary(n) }));
                known.remove(&key);
                known.extend((n > 1).then(|| (key, summary(n))));
                assert_eq!(index.root() == before.0, known == before.1);
            }
            assert_eq!(index.root(), Index::new(known.into_iter().collect()).root());
        }
    }

    #[test]
    fn what_changed_since_is_said_as_long_as_it_is_known() {
        let mut index = Index::new(vec![("a".into(), summary(1))]);
        let mark = index.changes();
        let since =
            |index: &Index, mark| index.changed_since(mark).map(|keys| keys.cloned().collect::<Vec<_>>());
        assert_eq!(since(&index, mark), Some(vec![]));
        index.set("b".into(), Some(summary(2)));
        index.set("a".into(), None);
        assert_eq!(since(&index, mark), Some(vec!["b".into(), "a".into()]));
        assert_eq!(since(&index, index.changes() + 1), None, "a mark of another run");
        for _ in 0..JOURNAL {
            index.set("c".into(), Some(summary(3)));
        }
        assert_eq!(since(&index, mark), None);
        assert_eq!(since(&index, mark + 2).map(|keys| keys.len()), Some(JOURNAL));
    }
}
