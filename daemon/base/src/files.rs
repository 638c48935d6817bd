//! Atomic replacement of small files.

use std::io::{self, Write};
use std::path::Path;

/// What [`replace`] flushes to the disk before the file gets its name.
#[derive(Clone, Copy, Debug)]
pub enum Flush {
    /// Nothing: after a power cut the file may be empty.
    Nothing,
    /// The content, as by `fdatasync`.
    Data,
    /// The content and all metadata, as by `fsync`.
    All,
}

/// Writes `bytes` to a temporary file beside `path` and renames it, so that a reader sees the old or the new content.
/// Only the owner can read the new file. The directory must exist, and is not flushed.
pub fn replace(path: &Path, bytes: &[u8], flush: Flush) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(bytes)?;
    match flush {
        Flush::Nothing => {}
        Flush::Data => file.as_file().sync_data()?,
        Flush::All => file.as_file().sync_all()?,
    }
    file.persist(path)?;
    Ok(())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_new_file_is_private_and_no_temporary_file_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        replace(&path, b"new", Flush::Data).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        let occupied = dir.path().join("directory");
        fs::create_dir(&occupied).unwrap();
        replace(&occupied, b"new", Flush::Data).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
