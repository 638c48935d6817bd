//! Which of a repository's pieces can be relied on.
//!
//! A piece is read unless its [`Stamp`] is the one that it had when it was last written or read. Since a disk can decay
//! without changing a stamp, each run also reads the pieces that have gone unread for longest.

use super::checksum;
use super::fault::{Fault, Unusable};
use super::repository::{Repository, Stamp, listing_keys, piece_key};
use crate::volume::{PARALLEL, Progress};
use anyhow::{bail, ensure};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};

pub(crate) const RECORD: &str = "pieces/checked.json";
/// How much unchanged content an ordinary run reads again.
pub(crate) const REREAD_BYTES: u64 = 1 << 30;

#[derive(Default, Serialize, Deserialize)]
struct Record {
    /// Intact pieces, in the order in which they were written or read.
    pieces: Vec<(String, Stamp)>,
}

impl Record {
    /// Losing it costs only time.
    async fn read(repository: &Repository) -> anyhow::Result<Self> {
        let bytes = repository.get(RECORD).await?.ok().filter(|bytes| checksum::is_correct(bytes));
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    All,
    /// What has changed, and this many bytes of the rest.
    ChangedAnd(u64),
}

enum State {
    /// Taken as intact without reading it.
    Unread,
    Read,
    Written,
    Unusable(Unusable),
}

pub(crate) struct Pieces<'a> {
    pub repository: &'a Repository,
    reading: Reading,
    /// As they were at the start.
    stamps: HashMap<String, Stamp>,
    record: Record,
    trusted: HashSet<String>,
    /// The size and state of each piece that was asked for.
    states: HashMap<String, (u64, State)>,
    listings: HashMap<String, u64>,
    has_warned: bool,
    /// How many damaged pieces were written again.
    pub replaced: usize,
}

impl<'a> Pieces<'a> {
    pub(super) async fn open(repository: &'a Repository, reading: Reading) -> anyhow::Result<Self> {
        let stamps = repository.pieces().await?;
        let mut record = Record::read(repository).await?;
        record.pieces.retain(|(hash, stamp)| stamps.get(hash) == Some(stamp));
        let mut trusted = HashSet::new();
        if let Reading::ChangedAnd(limit) = reading {
            let mut bytes = 0;
            record.pieces.retain(|(_, stamp)| {
                bytes += stamp.size;
                bytes > limit
            });
            trusted.extend(record.pieces.iter().map(|(hash, _)| hash.clone()));
        }
        Ok(Self {
            repository,
            reading,
            stamps,
            record,
            trusted,
            states: HashMap::new(),
            listings: HashMap::new(),
            has_warned: false,
            replaced: 0,
        })
    }

    /// Finds the state of the pieces with these hashes and sizes, unless it is known.
    pub(super) async fn check(
        &mut self,
        name: &str,
        pieces: impl Iterator<Item = (&str, u64)>,
    ) -> anyhow::Result<()> {
        let mut doubtful = Vec::new();
        for (hash, size) in pieces {
            if self.states.contains_key(hash) {
                continue;
            }
            let state = match self.stamps.get(hash) {
                None => State::Unusable(Fault::Missing.of(&piece_key(hash))),
                Some(stamp) if stamp.size != size => State::Unusable(Fault::Damaged.of(&piece_key(hash))),
                Some(_) => {
                    doubtful.extend((!self.trusted.contains(hash)).then_some((hash, size)));
                    State::Unread
                }
            };
            self.states.insert(hash.into(), (size, state));
        }
        let progress = Progress::new(doubtful.iter().map(|(_, size)| size).sum());
        progress.bar.set_message(format!("checking {name}"));
        let repository = self.repository;
        let reads = stream::iter(doubtful)
            .map(|(hash, size)| async move { (hash, size, repository.read_piece(hash).await) });
        let mut reads = reads.buffer_unordered(PARALLEL);
        while let Some((hash, size, read)) = reads.next().await {
            progress.bar.inc(size);
            let state = match read? {
                Ok(_) => State::Read,
                Err(file) if file.is_refused() => progress.bar.suspend(|| self.after_refusal(&file))?,
                Err(file) => State::Unusable(file),
            };
            self.states.insert(hash.into(), (size, state));
        }
        Ok(())
    }

    /// Keys that may only add to a bucket are enough for a backup, and so is a directory with another user's pieces.
    fn after_refusal(&mut self, file: &Unusable) -> anyhow::Result<State> {
        if self.reading == Reading::All {
            bail!("{file}; run the command as a user who may read all of {}", self.repository);
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            eprintln!("Warning: {file}; such pieces are checked only by their sizes");
        }
        Ok(State::Unread)
    }

    /// What [`Self::check`] has found wrong with a piece.
    pub(super) fn fault(&self, hash: &str) -> Option<&Unusable> {
        match self.states.get(hash) {
            Some((_, State::Unusable(file))) => Some(file),
            _ => None,
        }
    }

    pub(super) fn has_faults(&self) -> bool {
        self.states.values().any(|(_, state)| matches!(state, State::Unusable(_)))
    }

    pub(super) fn note_written(&mut self, hash: &str, size: u64) {
        self.replaced += usize::from(self.stamps.contains_key(hash));
        self.states.insert(hash.into(), (size, State::Written));
    }

    /// Writes each copy of a listing that is not intact. Returns its hash.
    pub(super) async fn store_listing(&mut self, bytes: &[u8]) -> anyhow::Result<String> {
        let hash = blake3::hash(bytes).to_string();
        for key in listing_keys(&hash) {
            if let Err(file) = self.repository.get_checked(&key, &hash).await? {
                self.repository.put(&key, bytes.to_vec()).await?;
                self.replaced += usize::from(matches!(file.fault, Fault::Damaged | Fault::Unreadable(_)));
            }
        }
        self.listings.insert(hash.clone(), bytes.len() as u64);
        Ok(hash)
    }

    fn bytes(&self, is_counted: impl Fn(&State) -> bool) -> u64 {
        self.states.values().filter(|(_, state)| is_counted(state)).map(|(size, _)| size).sum()
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.bytes(|state| matches!(state, State::Unread))
    }

    pub(super) fn read_bytes(&self) -> u64 {
        self.bytes(|state| matches!(state, State::Read))
    }

    pub(super) fn written_bytes(&self) -> u64 {
        self.bytes(|state| matches!(state, State::Written))
    }

    /// Makes sure that the intact pieces are still there, and records them for the next run.
    pub(super) async fn finish(&mut self) -> anyhow::Result<()> {
        let now = self.repository.pieces().await?;
        let intact = self.states.iter().filter(|(_, (_, state))| !matches!(state, State::Unusable(_)));
        for (hash, size) in intact.map(|(hash, (size, _))| (hash, size)).chain(&self.listings) {
            ensure!(
                now.get(hash).is_some_and(|stamp| stamp.size == *size),
                "{} in {} was deleted or changed meanwhile; repeat the command",
                piece_key(hash),
                self.repository
            );
        }
        let mut record = std::mem::take(&mut self.record);
        record.pieces.retain(|(hash, _)| matches!(self.states.get(hash), None | Some((_, State::Unread))));
        record.pieces.extend(self.states.iter().filter_map(|(hash, (_, state))| match state {
            State::Read => Some((hash.clone(), *self.stamps.get(hash)?)),
            State::Written => Some((hash.clone(), *now.get(hash)?)),
            State::Unread | State::Unusable(_) => None,
        }));
        if let Err(error) = self.repository.put(RECORD, checksum::encode(&record)?).await {
            eprintln!("Warning: the next backup will read these pieces again: {error:#}");
        }
        Ok(())
    }
}
