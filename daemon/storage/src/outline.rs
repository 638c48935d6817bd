//! Verifying parts of a piece against its hash. Pure.
//!
//! BLAKE3 is a tree hash. A piece's outline is the level of that tree at which each node covers one block. It is
//! checked against the piece's hash once, and each block against it.

use blake3::hazmat::{ChainingValue, HasherExt, Mode, merge_subtrees_non_root, merge_subtrees_root};
use gaggle_sched::storage::Hash;
use std::ops::Range;

/// The unit in which parts are fetched: a power of two times BLAKE3's chunk of 1 KiB.
pub(crate) const BLOCK_BYTES: usize = 16 << 10;

/// A verified outline.
pub(crate) struct Outline(Vec<ChainingValue>);

/// The outline of a piece, as it is sent.
pub(crate) fn encode(piece: &[u8]) -> Vec<u8> {
    hash_blocks(0, piece).flatten().collect()
}

fn hash_blocks(first: usize, bytes: &[u8]) -> impl Iterator<Item = ChainingValue> {
    (first..).zip(bytes.chunks(BLOCK_BYTES)).map(|(index, block)| {
        blake3::Hasher::new().set_input_offset((index * BLOCK_BYTES) as u64).update(block).finalize_non_root()
    })
}

/// The two children of the tree node that covers two or more blocks.
fn children(blocks: &[ChainingValue]) -> [ChainingValue; 2] {
    <[_; 2]>::from(blocks.split_at(blocks.len().next_power_of_two() / 2)).map(|half| match half {
        [only] => *only,
        _ => {
            let [left, right] = children(half);
            merge_subtrees_non_root(&left, &right, Mode::Hash)
        }
    })
}

impl Outline {
    /// `None` unless this is the outline of the piece with that hash and size. A piece of one block has none.
    pub(crate) fn verify(encoded: &[u8], hash: Hash, size: u32) -> Option<Self> {
        let (blocks, []) = encoded.as_chunks() else { return None };
        if blocks.len() < 2 || blocks.len() != (size as usize).div_ceil(BLOCK_BYTES) {
            return None;
        }
        let [left, right] = children(blocks);
        (merge_subtrees_root(&left, &right, Mode::Hash) == hash.0).then(|| Self(blocks.to_vec()))
    }

    /// Whether `bytes` are exactly these blocks of the piece.
    pub(crate) fn matches(&self, blocks: Range<usize>, bytes: &[u8]) -> bool {
        let first = blocks.start;
        self.0.get(blocks).is_some_and(|expected| hash_blocks(first, bytes).eq(expected.iter().copied()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::packs::hash_of;

    #[test]
    fn only_the_true_outline_and_blocks_are_accepted() {
        for size in [1, 2, 3, 4, 7, 8].into_iter().flat_map(|n| [n * BLOCK_BYTES + 1, (n + 1) * BLOCK_BYTES])
        {
            let piece: Vec<u8> = (0..size).map(|offset| (offset % 251) as u8).collect();
            let verify = |encoded: &[u8]| Outline::verify(encoded, hash_of(&piece), size as u32);
            let mut encoded = encode(&piece);
            let outline = verify(&encoded).unwrap();
            assert!(verify(&encoded[32..]).is_none() && verify(&encoded[1..]).is_none());
            encoded[40] ^= 1;
            assert!(verify(&encoded).is_none());

            let blocks = 1..size.div_ceil(BLOCK_BYTES);
            let mut part = piece[BLOCK_BYTES..].to_vec();
            assert!(outline.matches(blocks.clone(), &part));
            assert!(!outline.matches(blocks.clone(), &part[..part.len() - 1]), "truncated");
            assert!(!outline.matches(0..blocks.end - 1, &part), "at another offset");
            part[0] ^= 1;
            assert!(!outline.matches(blocks, &part), "corrupt");
        }
    }
}
