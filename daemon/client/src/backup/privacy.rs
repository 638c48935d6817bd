//! The file of `--key-file`, and whether a directory keeps files from other users.

use super::secrets::Key;
use anyhow::{Context, ensure};
use gaggle_client_base::platform;
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use tempfile::NamedTempFile;

/// A key is 64 hexadecimal digits, and an editor may add a line break.
const MAX_KEY_FILE_BYTES: u64 = 128;

/// Whether only its owner can read a new file there. On a file system without modes, such as exFAT, the mount decides.
pub(super) fn is_private(dir: &Path) -> anyhow::Result<bool> {
    let probe = NamedTempFile::new_in(dir).and_then(|file| file.as_file().metadata());
    Ok(!platform::is_public(&probe.with_context(|| format!("cannot write in {}", dir.display()))?))
}

pub(super) fn read_key(file: &Path) -> anyhow::Result<Key> {
    let mut text = Vec::new();
    let read = File::open(file).and_then(|file| file.take(MAX_KEY_FILE_BYTES).read_to_end(&mut text));
    read.with_context(|| format!("cannot read the key file {}", file.display()))?;
    let key = blake3::Hash::from_hex(text.trim_ascii()).ok().map(|key| Key(key.into()));
    key.with_context(|| {
        format!("{} is not a key file; `gaggle backup` creates one if you name a new file", file.display())
    })
}

/// The key for a new backup. The file is created if it is missing, and must be private.
pub(crate) fn read_or_create_key(file: &Path) -> anyhow::Result<Key> {
    let (shown, path) = (file.display(), std::path::absolute(file)?);
    let advice = "keep it apart from the backup, with the mode 0600";
    if let (false, Some(dir), Some(name)) = (path.exists(), path.parent(), path.file_name()) {
        ensure!(is_private(dir)?, "other users could read the key file {shown}; {advice}");
        let create = || {
            let mut new = NamedTempFile::new_in(dir)?;
            writeln!(new, "{}", blake3::Hash::from_bytes(rand::random()))?;
            new.as_file().sync_all()?;
            new.persist_noclobber(&path)?;
            // Windows and some network file systems cannot sync a directory.
            _ = platform::sync_directory(dir);
            platform::give_to_invoker(dir, [name.as_ref()])
        };
        create().with_context(|| format!("cannot create the key file {shown}"))?;
        eprintln!(
            "Created the key file {shown}. Keep a copy elsewhere: Secrets cannot be restored without it."
        );
    }
    let key = read_key(file)?;
    ensure!(!platform::is_public(&path.metadata()?), "other users can read the key file {shown}; {advice}");
    Ok(key)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_file_is_created_once_and_must_be_private_and_a_key() {
        let dir = tempfile::tempdir().unwrap();
        let file = &dir.path().join("key");
        let refusal = || read_or_create_key(file).err().unwrap().to_string();
        assert!(read_key(file).is_err());
        let key = read_or_create_key(file).unwrap().0;
        assert_eq!([read_or_create_key(file).unwrap().0, read_key(file).unwrap().0], [key, key]);
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(refusal().contains("other users can read"));
        fs::write(file, "my password").unwrap();
        assert!(refusal().contains("is not a key file"));
    }
}
