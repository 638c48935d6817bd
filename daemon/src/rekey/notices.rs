//! Notices that a key was replaced. Only a holder of that key can make or check one, so anyone may read and pass them on.

use crate::node::datadir::{read_if_present, write_atomically};
use gaggle_gossip::identity::ClusterKey;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const FILE: &str = "rekey-notices";

/// The time of the rekey in seconds, and a MAC of it.
type Notice = [u8; 40];

fn notice(key: &ClusterKey, seconds: u64) -> Notice {
    let mut notice = [0; 40];
    notice[..8].copy_from_slice(&seconds.to_be_bytes());
    notice[8..].copy_from_slice(&key.derive(&format!("replaced at {seconds}")));
    notice
}

/// The time in a notice, if it is about this key.
fn verify(given: &Notice, key: &ClusterKey) -> Option<SystemTime> {
    let seconds = u64::from_be_bytes(*given.first_chunk()?);
    // The hashes are compared in constant time.
    let is_valid = blake3::hash(given) == blake3::hash(&notice(key, seconds));
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds)).filter(|_| is_valid)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Notices(BTreeSet<Notice>);

impl Notices {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        Self(bytes.as_chunks().0.iter().copied().collect())
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        self.0.iter().flatten().copied().collect()
    }

    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self::parse(&read_if_present(&dir.join(FILE))?.unwrap_or_default()))
    }

    /// Changes those of a data directory.
    pub(crate) fn update(dir: &Path, change: impl FnOnce(&mut Self)) -> anyhow::Result<()> {
        let mut notices = Self::read(dir)?;
        change(&mut notices);
        write_atomically(&dir.join(FILE), &notices.to_bytes())
    }

    pub(crate) fn add(&mut self, replaced: &ClusterKey, at: SystemTime) {
        self.0.insert(notice(replaced, at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()));
    }

    pub(crate) fn merge(&mut self, others: Self) {
        self.0.extend(others.0);
    }

    pub(crate) fn forget(&mut self, key: &ClusterKey) {
        self.0.retain(|notice| verify(notice, key).is_none());
    }

    /// When this key was replaced, if it was.
    pub(crate) fn replaced_at(&self, key: &ClusterKey) -> Option<SystemTime> {
        self.0.iter().filter_map(|notice| verify(notice, key)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rekey_notice_holds_only_for_its_key_and_unchanged() {
        let [old, other] = [1, 2].map(|byte| ClusterKey::from_bytes([byte; 32]));
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let mut notices = Notices::default();
        notices.add(&old, at(900));
        let bytes = notices.to_bytes();
        assert_eq!(Notices::parse(&bytes).replaced_at(&old), Some(at(900)));
        assert_eq!(notices.replaced_at(&other), None);
        for index in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[index] ^= 0x80;
            assert_eq!(Notices::parse(&changed).replaced_at(&old), None);
            assert_eq!(Notices::parse(&bytes[..index]).replaced_at(&old), None);
        }

        notices.add(&old, at(800));
        notices.add(&other, at(700));
        assert_eq!(notices.replaced_at(&old), Some(at(800)));
        notices.forget(&old);
        assert_eq!([&old, &other].map(|key| notices.replaced_at(key)), [None, Some(at(700))]);
    }
}
