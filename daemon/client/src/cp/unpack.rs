//! Unpacking of a container's tar stream, which is not trusted. Nothing is written outside the destination.

use crate::volume::printable;
use anyhow::{Context, Result, bail, ensure};
use cap_std::fs::Dir;
use gaggle_base::platform::{DistinctNames, to_path};
use gaggle_client_base::platform;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use tar::EntryType;

#[derive(Debug, PartialEq)]
pub(super) enum Found {
    Files,
    /// The archive is empty, or the source is a symbolic link.
    Nothing,
}

/// Writes the archive's member `name` to `target`, and what is below it below `target`.
pub(super) fn unpack(archive: impl Read, name: &Path, target: &Path) -> Result<Found> {
    let mut archive = tar::Archive::new(io::BufReader::new(archive));
    let found = unpack_entries(&mut archive, name, target)?;
    // The sender pads its archive, and must not find the stream closed.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(found)
}

fn unpack_entries(archive: &mut tar::Archive<impl Read>, name: &Path, target: &Path) -> Result<Found> {
    let mut entries = archive.entries()?;
    let Some(mut top) = entries.next().transpose()? else { return Ok(Found::Nothing) };
    ensure!(inside(&top.path_bytes(), name)?.as_os_str().is_empty(), "the container sent something else");
    match top.header().entry_type() {
        EntryType::Directory => {}
        EntryType::Symlink => return Ok(Found::Nothing),
        EntryType::Regular => {
            let (directory, name) =
                target.parent().zip(target.file_name()).context("the destination is a directory")?;
            let (mode, size) = (top.header().mode()?, top.size());
            write(&open(directory)?, name.as_ref(), &mut top, mode, size)?;
            platform::give_to_invoker(&Path::new(".").join(directory), [name.as_ref()])?;
            ensure!(entries.next().is_none(), "the container sent more than the one file");
            return Ok(Found::Files);
        }
        _ => bail!("it is not a file or directory"),
    }
    let dir = open(target)?;
    let mut names = DistinctNames::default();
    for entry in entries {
        let mut entry = entry?;
        let path = inside(&entry.path_bytes(), name)?;
        names.add(&path)?;
        let (mode, size) = (entry.header().mode()?, entry.size());
        let written = match entry.header().entry_type() {
            EntryType::Directory => dir.create_dir_all(&path).map_err(Into::into),
            EntryType::Regular => write(&dir, &path, &mut entry, mode, size),
            EntryType::Link => {
                let mut original = dir.open(inside(&entry.link_name_bytes().unwrap_or_default(), name)?)?;
                let size = original.metadata()?.len();
                write(&dir, &path, &mut original, mode, size)
            }
            _ => {
                eprintln!("Warning: skipped {}: it is a symbolic link or a special file", printable(&path));
                Ok(())
            }
        };
        written.with_context(|| format!("cannot write {}", printable(&target.join(&path))))?;
        platform::give_to_invoker(target, [path.as_path()])?;
    }
    Ok(Found::Files)
}

fn open(directory: &Path) -> Result<Dir> {
    let path: PathBuf = Path::new(".").join(directory).components().collect();
    let dir = platform::create_dir_all(&path)
        .and_then(|()| Dir::open_ambient_dir(&path, cap_std::ambient_authority()));
    dir.with_context(|| format!("cannot use {} as a directory", directory.display()))
}

/// A member's path below `top`.
fn inside(member: &[u8], top: &Path) -> Result<PathBuf> {
    let member = &to_path(member);
    let tidy = |path: &Path| path.components().filter(|part| *part != Component::CurDir).collect::<PathBuf>();
    let below = tidy(member).strip_prefix(tidy(top)).ok().map(Path::to_owned);
    let below = below.filter(|below| below.components().all(|part| matches!(part, Component::Normal(_))));
    below.with_context(|| {
        format!("the container sent {}, which is outside what was asked for", printable(member))
    })
}

/// Replaces the file whole or not at all, and never writes through a link.
fn write(dir: &Dir, path: &Path, content: &mut impl Read, mode: u32, size: u64) -> Result<()> {
    let partial = path.with_file_name(format!(".gaggle-{:016x}.part", rand::random::<u64>()));
    let mut file = platform::create_file(dir, &partial, mode)?;
    let written = io::copy(content, &mut file).map_err(anyhow::Error::from).and_then(|copied| {
        ensure!(copied == size, "the stream ended early");
        Ok(dir.rename(&partial, dir, path)?)
    });
    written.inspect_err(|_| _ = dir.remove_file(&partial))
}

#[cfg(test)]
mod tests {
    use super::*;
    use EntryType::{Directory, Link, Regular, Symlink};

    /// Headers are filled in by hand, since the builder refuses such paths.
    fn archive(members: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, path, link) in members {
            let (mut header, content) = (tar::Header::new_old(), if *kind == Regular { "new" } else { "" });
            header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
            header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content.as_bytes()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn nothing_is_written_outside_the_destination() {
        let root = tempfile::tempdir().unwrap();
        let (target, victim) = (root.path().join("target"), root.path().join("victim"));
        std::fs::write(&victim, "old").unwrap();
        std::fs::create_dir(&target).unwrap();
        std::os::unix::fs::symlink("..", target.join("up")).unwrap();
        std::os::unix::fs::symlink("../victim", target.join("alias")).unwrap();
        let top = (Directory, "./d", "");
        for (members, is_taken) in [
            (vec![top, (Regular, "d/../victim", "")], false),
            (vec![top, (Regular, "victim", "")], false),
            (vec![top, (Regular, victim.to_str().unwrap(), "")], false),
            (vec![top, (Regular, "d/up/victim", "")], false),
            (vec![top, (Directory, "d/up/made", "")], false),
            (vec![top, (Symlink, "d/l", ".."), (Regular, "d/l/victim", "")], false),
            (vec![top, (Link, "d/h", "d/../victim")], false),
            (vec![top, (Link, "d/h", "d/alias")], false),
            (vec![(Regular, "victim", "")], false),
            (vec![top, (Regular, "d/alias", ""), (Link, "d/copy", "d/alias")], true),
        ] {
            let unpacked = unpack(&archive(&members)[..], "d".as_ref(), &target);
            assert_eq!(unpacked.is_ok(), is_taken, "{members:?}: {unpacked:?}");
            assert_eq!(std::fs::read_to_string(&victim).unwrap(), "old", "{members:?}");
            assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 2, "{members:?}");
        }
        assert_eq!(std::fs::read_to_string(target.join("copy")).unwrap(), "new");
    }

    #[test]
    fn a_broken_stream_leaves_the_old_file() {
        let root = tempfile::tempdir().unwrap();
        let target = root.path().join("f");
        std::fs::write(&target, "old").unwrap();
        assert!(unpack(&archive(&[(Regular, "./f", "")])[..514], "f".as_ref(), &target).is_err());
        assert_eq!(std::fs::read_to_string(&target).unwrap(), "old");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 1);
    }

    #[test]
    fn fuzz_cp_archives() {
        use gaggle_fuzz::archive::{assert_confined, seeds, with_checksums};
        gaggle_fuzz::run(seeds(), |bytes| {
            let parent = tempfile::tempdir().unwrap();
            assert_confined(parent.path(), |target| {
                _ = unpack(&with_checksums(bytes)[..], "d".as_ref(), target)
            })
            .unwrap();
        });
    }
}
