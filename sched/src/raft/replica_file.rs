//! A non-voter's replica on its disk. It may be old, and is replaced by what the first voter says.
//!
//! ```text
//! file:  the whole state, sealed  frame...
//! frame: length of four bytes  the changes since the frame before, sealed
//! ```
//!
//! A frame's checksum covers the checksum before it. Reading ends at a frame that a power cut has broken off.

use super::codec::{self, CHECKSUM_BYTES, CodecError, seal, unseal};
use super::files;
use super::item::Item;
use super::persist::{PersistError, PersistFault};
use super::snapshot::{BorrowedState, MAX_SNAPSHOT_BYTES};
use crate::state::{Change, Lineage, Loaded, Seen, Store, View};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::io::{Cursor, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Goes into the checksum, so that no other record is taken for a view.
const KIND: &[u8] = b"view";

/// The file is rewritten when its frames would be longer than this, and than the state before them.
const MIN_FRAME_BYTES: usize = 4 << 20;

#[derive(Deserialize)]
struct Record {
    lineage: Lineage,
    state: Loaded,
}

/// [`Record`] without owning anything.
#[derive(Serialize)]
struct Borrowed<'a> {
    lineage: &'a Lineage,
    state: BorrowedState<'a>,
}

#[derive(Serialize, Deserialize)]
struct Frame {
    term: u64,
    items: Vec<ByteBuf>,
}

/// Saves a replica again and again, at a cost that follows its changes and not its size. All methods block.
pub struct ReplicaFile {
    path: PathBuf,
    /// `None` until the first save, and after a failure: the file's end is then unknown.
    tail: Option<Tail>,
}

/// What the file holds.
struct Tail {
    lineage: Lineage,
    seen: Seen,
    checksum: Vec<u8>,
    /// Bytes that may still be appended.
    room: usize,
}

impl Tail {
    /// What the file lacks, if the store's history has it.
    fn changes(&self, store: &Store) -> Option<Vec<Arc<Change>>> {
        let is_same = store.lineage() == Some(&self.lineage) && store.generation() == self.seen.generation;
        store.all_changes_after(self.seen.revision).ok().filter(|_| is_same)
    }
}

impl ReplicaFile {
    /// The only writer of the file at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self { path, tail: None }
    }

    /// Appends the changes since the last save, or rewrites the file.
    ///
    /// # Errors
    /// When the file cannot be written. It still holds the previous save.
    pub fn save(&mut self, view: &View) -> Result<(), PersistError> {
        if let Some(tail) = self.tail.take() {
            self.tail = self.append(tail, view).map_err(|source| failure(&self.path, source))?;
        }
        if self.tail.is_none() { self.rewrite(view) } else { Ok(()) }
    }

    /// Writes the whole state without frames, as every release reads it. A view of no group is not written.
    ///
    /// # Errors
    /// When the file cannot be written. It still holds the previous save.
    pub fn rewrite(&mut self, view: &View) -> Result<(), PersistError> {
        self.tail = None;
        let (lineage, seen, state) =
            view.read(|store| (store.lineage().cloned(), store.seen(), store.freeze()));
        let Some(lineage) = lineage else { return Ok(()) };
        let record = Borrowed { lineage: &lineage, state: (&state).into() };
        let bytes = seal(KIND, &record).map_err(|error| failure(&self.path, error))?;
        files::write_atomically(&self.path, &bytes).map_err(|error| failure(&self.path, error))?;
        let checksum = bytes[..CHECKSUM_BYTES].to_vec();
        self.tail = Some(Tail { lineage, seen, checksum, room: bytes.len().max(MIN_FRAME_BYTES) });
        Ok(())
    }

    /// As [`Self::rewrite`], if there is a file. A voter may have one from before it voted.
    ///
    /// # Errors
    /// When the file cannot be written. It still holds the previous save.
    pub fn rewrite_existing(&mut self, view: &View) -> Result<(), PersistError> {
        match self.path.try_exists().map_err(|error| failure(&self.path, error))? {
            true => self.rewrite(view),
            false => Ok(()),
        }
    }

    /// `None` if the file has to be rewritten instead.
    fn append(&self, tail: Tail, view: &View) -> Result<Option<Tail>, PersistFault> {
        let news = view.read(|store| Some((tail.changes(store)?, store.seen(), store.term())));
        let Some((changes, seen, term)) = news else { return Ok(None) };
        let items: Result<Vec<ByteBuf>, _> = changes.iter().map(|change| Item::encode(change)).collect();
        let frame = seal(&tail.checksum, &Frame { term, items: items.map_err(CodecError::Encode)? })?;
        let (Some(room), Ok(length)) = (tail.room.checked_sub(frame.len()), u32::try_from(frame.len()))
        else {
            return Ok(None);
        };
        let mut file = files::private().append(true).open(&self.path)?;
        file.write_all(&[&length.to_be_bytes(), &*frame].concat())?;
        file.sync_data()?;
        Ok(Some(Tail { seen, checksum: frame[..CHECKSUM_BYTES].to_vec(), room, ..tail }))
    }
}

fn failure(path: &Path, source: impl Into<PersistFault>) -> PersistError {
    PersistError { path: path.to_owned(), source: source.into() }
}

/// Writes the view down, on the disk when it returns; a view of no group is not written. Blocks: call it off the
/// async threads.
///
/// # Errors
/// When the file cannot be written; the one from before is left then.
pub fn save_view(path: &Path, view: &View) -> Result<(), PersistError> {
    ReplicaFile::new(path.to_owned()).rewrite(view)
}

/// The store that was saved, `None` if none was.
///
/// # Errors
/// When the file is damaged or cannot be read.
pub fn load_view(path: &Path) -> Result<Option<Store>, PersistError> {
    // The state, and as many bytes of frames.
    let bytes = files::read(path, 2 * MAX_SNAPSHOT_BYTES).map_err(|error| failure(path, error))?;
    let Some(bytes) = bytes else { return Ok(None) };
    let (mut last, mut rest) = bytes.split_at(sealed_length(&bytes));
    let record: Record = unseal(KIND, last).map_err(|error| failure(path, error))?;
    let mut store = Store::default();
    store.replace(record.state.into_store(), record.lineage);
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((sealed, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
        && let Ok(body) = codec::check(&last[..CHECKSUM_BYTES], sealed)
    {
        apply(&mut store, body).map_err(|error| failure(path, error))?;
        (last, rest) = (sealed, after);
    }
    if !rest.is_empty() {
        let bytes = rest.len();
        tracing::warn!(
            bytes,
            "the end of the saved replica is incomplete or damaged; using the part before it"
        );
    }
    Ok(Some(store))
}

/// The length of the sealed record that `bytes` begin with. All of them if there is none, which [`unseal`] then explains.
fn sealed_length(bytes: &[u8]) -> usize {
    let mut reader = Cursor::new(bytes);
    // Behind the checksum and the version.
    reader.set_position(CHECKSUM_BYTES as u64 + 1);
    rmp_serde::from_read(&mut reader).map_or(bytes.len(), |IgnoredAny| reader.position() as usize)
}

fn apply(store: &mut Store, frame: &[u8]) -> Result<(), CodecError> {
    let Frame { term, items } = codec::decode(frame)?;
    Item::decode_all(&items).map_err(CodecError::Decode)?.into_iter().for_each(|item| item.apply(store));
    store.set_term(term);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{HISTORY_LIMIT, Key, Resource, Revision};
    use serde_json::{Value, json};
    use std::fs;

    struct Saving {
        view: View,
        file: ReplicaFile,
        _dir: tempfile::TempDir,
    }

    fn content(store: &Store) -> (Option<Lineage>, u64, Revision, Value) {
        (store.lineage().cloned(), store.term(), store.revision(), json!(store.snapshot().objects))
    }

    impl Saving {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let view = View::default();
            view.write(|store| store.found(Lineage { group: "g".into(), epoch: 1 }));
            Self { view, file: ReplicaFile::new(dir.path().join("view")), _dir: dir }
        }

        fn put(&self, resource: &'static str, name: &str, value: Option<Value>) {
            let key = Key::new(Resource::fixed(resource), "default", name);
            self.view.write(|store| store.follow(store.revision().next(), &key, value, None));
        }

        /// Saves, checks what is loaded, and returns the file.
        fn save(&mut self) -> Vec<u8> {
            self.file.save(&self.view).unwrap();
            assert_eq!(content(&load_view(&self.file.path).unwrap().unwrap()), self.view.read(content));
            fs::read(&self.file.path).unwrap()
        }
    }

    #[test]
    fn a_save_appends_only_the_changes() {
        let mut saving = Saving::new();
        saving.put("pods", "large", Some(json!({"text": "x".repeat(100_000)})));
        saving.put("pods", "gone", Some(json!({})));
        let first = saving.save();
        saving.put("pods", "gone", None);
        saving.put("_inodes", "1", Some(json!("record")));
        saving.view.write(|store| store.set_term(4));
        let second = saving.save();
        assert!(second.starts_with(&first) && second.len() < first.len() + 200);
        saving.file.rewrite(&saving.view).unwrap();
        assert!(unseal::<Record>(KIND, &fs::read(&saving.file.path).unwrap()).is_ok(), "as 0.3.0 reads it");
    }

    #[test]
    fn a_cut_or_damaged_frame_gives_the_save_before_it() {
        let mut saving = Saving::new();
        let saves = [1, 2, 3].map(|number| {
            saving.put("pods", "a", Some(json!({"number": number})));
            (saving.save(), saving.view.read(content))
        });
        let whole = &saves[2].0;
        for at in 0..whole.len() {
            let expected = saves.iter().rfind(|(file, _)| file.len() <= at).map(|(_, content)| content);
            let mut damaged = whole.clone();
            damaged[at] ^= 0x10;
            for bytes in [&whole[..at], &damaged] {
                fs::write(&saving.file.path, bytes).unwrap();
                let loaded = load_view(&saving.file.path).ok().flatten();
                assert_eq!(loaded.as_ref().map(content).as_ref(), expected, "byte {at}");
            }
        }
    }

    #[test]
    fn the_file_is_rewritten_when_changes_cannot_describe_the_state() {
        let mut saving = Saving::new();
        saving.put("pods", "a", Some(json!({})));
        saving.save();
        (0..=HISTORY_LIMIT).for_each(|number| saving.put("pods", "b", Some(json!(number))));
        saving.save();
        saving.view.write(|store| store.found(Lineage { group: "g".into(), epoch: 2 }));
        saving.save();
        let same_revision = Store::starting_at(saving.view.revision());
        saving.view.write(|store| store.replace(same_revision, Lineage { group: "h".into(), epoch: 2 }));
        saving.save();
        fs::remove_file(&saving.file.path).unwrap();
        assert!(saving.file.save(&saving.view).is_err());
        saving.save();
    }

    #[test]
    fn the_file_stays_bounded() {
        let mut saving = Saving::new();
        for _ in 0..4 {
            saving.put("_inodes", "1", Some(json!("x".repeat(MIN_FRAME_BYTES / 2))));
            assert!(saving.save().len() < MIN_FRAME_BYTES * 3 / 2);
        }
    }
}
