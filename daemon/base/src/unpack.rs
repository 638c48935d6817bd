//! Confined and bounded extraction of tar archives that containers or web servers produced.

use crate::platform::{self, DistinctNames, NO_SYMLINKS};
use std::fs;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;

const MAX_ENTRIES: usize = 1_000_000;
const MAX_BYTES: u64 = 128 << 30;
/// Long names and extended headers of one entry, which the library reads into memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// How much may be written under `dir`. A tenth of the free space is left to the desktop's owner.
pub fn room(dir: &Path) -> io::Result<u64> {
    Ok((fs4::available_space(dir)? / 10 * 9).min(MAX_BYTES))
}

/// The error for contents that exceed the free disk space, or the limit on bytes or files.
pub fn too_large() -> io::Error {
    io::Error::other(format!(
        "it exceeds the free disk space, {} GiB or {MAX_ENTRIES} files",
        MAX_BYTES >> 30
    ))
}

/// A reader whose allowance is renewed for each entry.
struct Metered<'a, R>(R, &'a std::cell::Cell<u64>);

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.set(
            self.1
                .get()
                .checked_sub(count as u64)
                .ok_or_else(|| io::Error::other("an entry's header is too large"))?,
        );
        Ok(count)
    }
}

/// Extracts into the new directory `dir`. Returns the only top-level entry, or `dir` if there are several.
///
/// Nothing is written outside `dir`. Devices, pipes, owners and set-id bits are left out.
pub fn unpack(archive: impl Read, dir: &Path) -> io::Result<PathBuf> {
    fs::create_dir(dir)?;
    let (mut left, allowance) = (room(dir)?, MAX_HEADER_BYTES.into());
    let mut names = DistinctNames::default();
    for (count, entry) in tar::Archive::new(Metered(archive, &allowance)).entries()?.enumerate() {
        let mut entry = entry?;
        left = left
            .checked_sub(entry.size().saturating_add(4096))
            .filter(|_| count < MAX_ENTRIES)
            .ok_or_else(too_large)?;
        allowance.set(entry.size() + MAX_HEADER_BYTES);
        let (kind, path) = (entry.header().entry_type(), entry.path()?.into_owned());
        if !path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(io::Error::other(format!(
                "the entry {} is outside the archive's directory",
                path.display()
            )));
        }
        if matches!(kind, EntryType::Char | EntryType::Block | EntryType::Fifo) {
            continue;
        }
        // The library takes names as they are.
        if platform::to_path(&entry.path_bytes()) != path {
            return Err(io::Error::other(format!("Windows does not allow the name {path:?}; use WSL")));
        }
        if cfg!(windows) && kind.is_symlink() {
            return Err(io::Error::other(NO_SYMLINKS));
        }
        names.add(&path)?;
        // The library would follow a link at this place when it sets a directory's mode.
        if dir.join(path.components().collect::<PathBuf>()).is_symlink() {
            return Err(io::Error::other(format!("the entry {} replaces a link", path.display())));
        }
        if entry.unpack_in(dir)? && kind.is_dir() {
            platform::make_accessible(&dir.join(&path))?;
        }
    }
    let top = fs::read_dir(dir)?.take(2).collect::<io::Result<Vec<_>>>()?;
    Ok(if let [only] = &top[..] { only.path() } else { dir.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// Each entry is a type, a name and a link target.
    fn archive(entries: &[(EntryType, &str, &str)], size: u64) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, target) in entries {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(target).unwrap();
            header.set_entry_type(*kind);
            header.set_mode(0o4555);
            header.set_size(size);
            header.set_cksum();
            builder.append(&header, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_directory_is_unpacked_without_devices_or_set_id_bits() {
        let dir = tempfile::tempdir().unwrap();
        let entries =
            [(EntryType::Directory, "d/", ""), (EntryType::Regular, "d/f", ""), (EntryType::Char, "d/c", "")];
        let root = unpack(&archive(&entries, 0)[..], &dir.path().join("in")).unwrap();
        assert_eq!(root.join("f").metadata().unwrap().permissions().mode() & 0o7777, 0o555);
        assert!(!root.join("c").exists());
    }

    #[test]
    fn nothing_outside_the_directory_is_written_or_linked() {
        let link = (EntryType::Symlink, "up", "..");
        let last = [
            (EntryType::Regular, "../new", ""),
            (EntryType::Regular, "up/new", ""),
            (EntryType::Directory, "up/", ""),
            (EntryType::Link, "hard", "../kept"),
        ];
        for entry in last {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("kept"), "").unwrap();
            assert!(unpack(&archive(&[link, entry], 0)[..], &dir.path().join("in")).is_err(), "{entry:?}");
            assert!(!dir.path().join("new").exists());
        }
    }

    #[test]
    fn a_huge_entry_is_refused_before_it_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let error = unpack(&archive(&[(EntryType::Regular, "f", "")], 1 << 50)[..], &dir.path().join("in"))
            .unwrap_err();
        assert!(error.to_string().contains("exceeds"), "{error}");
    }

    #[test]
    fn fuzz_artifact_archives() {
        use gaggle_fuzz::archive::{assert_confined, seeds, with_checksums};
        gaggle_fuzz::run(seeds(), |bytes| {
            let parent = tempfile::tempdir().unwrap();
            assert_confined(parent.path(), |target| _ = unpack(&with_checksums(bytes)[..], target)).unwrap();
        });
    }
}
