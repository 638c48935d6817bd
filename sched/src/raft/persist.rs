//! The word that a node gave, on its disk: nobody else can say what it promised. Also the errors of the saved replica.

use super::codec::{CodecError, seal, unseal};
use super::files;
use crate::quorum::lease::PromiseRecord;
use std::io;
use std::path::{Path, PathBuf};

/// Goes into the checksum, so that no other record is taken for a word.
const WORD: &[u8] = b"word";

/// A word is a few names and numbers.
const MAX_WORD_BYTES: u64 = 64 << 10;

/// A failure to use the file of the saved replica.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the saved replica {}; delete it to fetch the state from the voters", path.display())]
pub struct PersistError {
    pub(crate) path: PathBuf,
    /// The underlying failure.
    #[source]
    pub source: PersistFault,
}

#[derive(Debug, thiserror::Error)]
pub enum PersistFault {
    #[error("reading or writing failed")]
    Io(#[from] io::Error),
    #[error("it is damaged")]
    Damaged(#[from] CodecError),
}

/// Writes this node's word down, on the disk when it returns. Blocks.
///
/// # Errors
/// When the file cannot be written; the one from before is left then, and nothing may be answered that rests on the
/// new one.
pub fn save_promises(path: &Path, record: &PromiseRecord) -> Result<(), PromiseFileError> {
    let error = |source: PersistFault| PromiseFileError { path: path.to_owned(), source };
    let bytes = seal(WORD, record).map_err(|e| error(e.into()))?;
    files::write_atomically(path, &bytes).map_err(|e| error(e.into()))
}

/// The word that this node gave, `None` if it never gave one.
///
/// # Errors
/// When the file is damaged or cannot be read: then what was promised is not known.
pub fn load_promises(path: &Path) -> Result<Option<PromiseRecord>, PromiseFileError> {
    let error = |source: PersistFault| PromiseFileError { path: path.to_owned(), source };
    let bytes = files::read(path, MAX_WORD_BYTES).map_err(|e| error(e.into()))?;
    bytes.map(|bytes| unseal(WORD, &bytes).map_err(|e| error(e.into()))).transpose()
}

/// A failure to read or write the file with this node's promises.
#[derive(Debug, thiserror::Error)]
#[error("cannot use this node's stored promise ({})", path.display())]
pub struct PromiseFileError {
    pub(crate) path: PathBuf,
    #[source]
    pub(crate) source: PersistFault,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::lease::{Left, Promise};
    use crate::state::{Lineage, Revision};

    #[test]
    fn a_word_is_kept_and_one_that_is_damaged_anywhere_is_not_believed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("word");
        assert_eq!(load_promises(&path).unwrap(), None);
        let record = PromiseRecord {
            given: Some(Lineage { group: "g".into(), epoch: 3 }),
            promise: Some(Promise { epoch: 4, to: "peer".into() }),
            roster: Revision(77),
            unsure: false,
            left: vec![Left { group: "h".into(), given: 2, reached: 5, roster: Revision(3) }],
        };
        save_promises(&path, &record).unwrap();
        assert_eq!(load_promises(&path).unwrap(), Some(record));
        let whole = std::fs::read(&path).unwrap();
        for at in 0..whole.len() {
            let mut bent = whole.clone();
            bent[at] ^= 0x10;
            std::fs::write(&path, &bent).unwrap();
            assert!(load_promises(&path).is_err(), "byte {at} was changed");
            std::fs::write(&path, &whole[..at]).unwrap();
            assert!(load_promises(&path).is_err(), "cut after {at} bytes");
        }
    }

    #[test]
    fn a_word_is_read_that_was_written_before_groups_were_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("word");
        let given = Some(Lineage { group: "g".into(), epoch: 3 });
        let promise = Some(Promise { epoch: 4, to: "peer".into() });
        let before = (given.clone(), promise.clone(), Revision(77), false);
        std::fs::write(&path, seal(WORD, &before).unwrap()).unwrap();
        let record = PromiseRecord { given, promise, roster: Revision(77), ..PromiseRecord::default() };
        assert_eq!(load_promises(&path).unwrap(), Some(record));
    }
}
