//! An ordered map that keeps its values encoded, many to an allocation. Its copies share the blocks that neither has changed.

use imbl::OrdMap;
use std::ops::{Bound, Range};
use std::sync::{Arc, OnceLock};

/// A write copies its block. A larger value has a block to itself.
const BLOCK_BYTES: usize = 4096;

/// How values become bytes, and back.
#[derive(Debug)]
pub(super) struct Codec<V> {
    pub encode: fn(&V) -> Vec<u8>,
    pub decode: fn(&[u8]) -> V,
}

impl<V> Clone for Codec<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Codec<V> {}

/// Entries in the order of their names. It is never empty.
#[derive(Debug)]
struct Block<V> {
    names: Box<str>,
    values: Box<[u8]>,
    /// Where each entry's name and value start.
    starts: Box<[(u16, u16)]>,
    /// Filled only for readers that need references.
    decoded: OnceLock<Box<[V]>>,
}

impl<V> Block<V> {
    fn new(entries: &[(&str, &[u8])]) -> Self {
        let mut names = String::with_capacity(entries.iter().map(|(name, _)| name.len()).sum());
        let mut values = Vec::with_capacity(entries.iter().map(|(_, value)| value.len()).sum());
        let offset = |length: usize| u16::try_from(length).expect("a large value has a block to itself");
        let starts = entries.iter().map(|(name, value)| {
            let start = (offset(names.len()), offset(values.len()));
            names.push_str(name);
            values.extend_from_slice(value);
            start
        });
        let starts = starts.collect();
        Self { names: names.into(), values: values.into(), starts, decoded: OnceLock::new() }
    }

    fn entry(&self, index: usize) -> (&str, &[u8]) {
        let widen = |&(name, value): &(u16, u16)| (usize::from(name), usize::from(value));
        let start = widen(&self.starts[index]);
        let end = self.starts.get(index + 1).map_or((self.names.len(), self.values.len()), widen);
        (&self.names[start.0..end.0], &self.values[start.1..end.1])
    }

    /// The index of the entry with this name, as a range. If there is none, the range is empty and starts where it would be.
    fn find(&self, name: &str) -> Range<usize> {
        let mut open = 0..self.starts.len();
        while !open.is_empty() {
            let middle = open.start.midpoint(open.end);
            match self.entry(middle).0.cmp(name) {
                std::cmp::Ordering::Less => open.start = middle + 1,
                std::cmp::Ordering::Equal => return middle..middle + 1,
                std::cmp::Ordering::Greater => open.end = middle,
            }
        }
        open
    }
}

/// One value in a block.
pub(crate) struct Encoded<'a, V> {
    block: &'a Block<V>,
    index: usize,
    codec: Codec<V>,
}

impl<'a, V> Encoded<'a, V> {
    pub(super) fn bytes(&self) -> &'a [u8] {
        self.block.entry(self.index).1
    }

    pub(super) fn decode(&self) -> V {
        (self.codec.decode)(self.bytes())
    }

    /// Decodes the whole block, and keeps that until the block changes.
    pub(super) fn cached(&self) -> &'a V {
        let Self { block, codec, index } = *self;
        let decode = || (0..block.starts.len()).map(|index| (codec.decode)(block.entry(index).1)).collect();
        &block.decoded.get_or_init(decode)[index]
    }
}

#[derive(Clone, Debug)]
pub(super) struct Blocks<V> {
    /// No name in a block sorts before its key, and all sort before the next block's key.
    blocks: OrdMap<Arc<str>, Arc<Block<V>>>,
    len: usize,
    codec: Codec<V>,
}

impl<V> Blocks<V> {
    pub(super) fn new(codec: Codec<V>) -> Self {
        Self { blocks: OrdMap::new(), len: 0, codec }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, name: &str) -> Option<Encoded<'_, V>> {
        let (_, block) = self.blocks.get_prev(name)?;
        block.find(name).next().map(|index| Encoded { block, index, codec: self.codec })
    }

    pub(super) fn starting_at<'a>(
        &'a self,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, Encoded<'a, V>)> + use<'a, V> {
        let start = self.blocks.get_prev(first);
        let mut skipped = start.map_or(0, |(_, block)| block.find(first).start);
        let from = start.map_or(Bound::Unbounded, |(key, _)| Bound::Included(key.clone()));
        self.blocks.range::<_, Arc<str>>((from, Bound::Unbounded)).flat_map(move |(_, block)| {
            (std::mem::take(&mut skipped)..block.starts.len())
                .map(move |index| (block.entry(index).0, Encoded { block, index, codec: self.codec }))
        })
    }

    /// Inserts, replaces or removes a value. Returns the one that was there.
    pub(super) fn set(&mut self, name: &str, value: Option<&V>) -> Option<V> {
        let (key, block) = match self.blocks.get_prev(name) {
            Some((key, block)) => (key.clone(), block.clone()),
            None => (Arc::from(""), Arc::new(Block::new(&[]))),
        };
        let found = block.find(name);
        let previous = found.clone().next().map(|index| (self.codec.decode)(block.entry(index).1));
        let encoded = value.map(self.codec.encode);
        self.len = self.len + usize::from(encoded.is_some()) - found.len();
        let before = (0..found.start).map(|index| block.entry(index));
        let after = (found.end..block.starts.len()).map(|index| block.entry(index));
        let entries: Vec<_> =
            before.chain(encoded.as_deref().map(|bytes| (name, bytes))).chain(after).collect();
        self.store(key, &entries);
        previous
    }

    fn store(&mut self, key: Arc<str>, entries: &[(&str, &[u8])]) {
        let bytes: usize = entries.iter().map(|(name, value)| name.len() + value.len()).sum();
        if entries.is_empty() {
            self.blocks.remove(&key);
        } else if entries.len() == 1 || bytes <= BLOCK_BYTES {
            self.blocks.insert(key, Arc::new(Block::new(entries)));
        } else {
            let (low, high) = entries.split_at(entries.len() / 2);
            self.store(key, low);
            self.store(high[0].0.into(), high);
        }
    }

    #[cfg(test)]
    pub(super) fn cached_blocks(&self) -> usize {
        self.blocks.values().filter(|block| block.decoded.get().is_some()).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn value() -> impl Strategy<Value = Vec<u8>> {
        let length = prop_oneof![8 => 0..900_usize, 1 => Just(20 * BLOCK_BYTES)];
        (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length])
    }

    proptest! {
        #[test]
        fn it_is_an_ordered_map_in_blocks_of_bounded_size(
            steps in prop::collection::vec(("[abé]{0,3}", prop::option::weighted(0.6, value())), 0..120),
            first in "[abcé]{0,3}",
        ) {
            let mut map = Blocks::new(Codec { encode: Vec::clone, decode: <[u8]>::to_vec });
            let mut plain = BTreeMap::new();
            for (name, value) in steps {
                let expected = match &value {
                    Some(value) => plain.insert(name.clone(), value.clone()),
                    None => plain.remove(&name),
                };
                prop_assert_eq!(map.set(&name, value.as_ref()), expected);
                prop_assert_eq!(map.get(&name).map(|found| found.cached()), plain.get(&name));
            }
            prop_assert_eq!(map.len(), plain.len());
            for first in [String::new(), first] {
                let listed = map.starting_at(&first).map(|(name, value)| (name, value.bytes()));
                prop_assert!(listed.eq(plain.range(first.clone()..).map(|(name, value)| (&**name, &**value))));
            }
            let is_bounded = |block: &Arc<Block<_>>| match block.starts.len() {
                0 => false,
                count => count == 1 || block.names.len() + block.values.len() <= BLOCK_BYTES,
            };
            prop_assert!(map.blocks.values().all(is_bounded));
        }
    }
}
