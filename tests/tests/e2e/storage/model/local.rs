//! The same seeded random operations on a directory of a volume and on a local one.

use anyhow::{Result, ensure};
use gaggle_lab::seed::Seed;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(super) const PIECE: usize = gaggle_sched::storage::PIECE_BYTES as usize;
const HANDLES: usize = 3;

#[derive(Debug)]
enum Op {
    Mkdir(PathBuf),
    Rmdir(PathBuf),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
    Symlink(PathBuf),
    Link(PathBuf, PathBuf),
    Chmod(PathBuf, u32),
    Replace(PathBuf, usize),
    Append(PathBuf, usize),
    ReadAll(PathBuf),
    /// Closes the handle's previous file.
    Open(usize, PathBuf),
    Write(usize, usize, usize),
    Read(usize, usize, usize),
    Resize(usize, usize),
    Sync(usize),
}

fn draw(random: &mut Seed) -> Op {
    let mut dir = || PathBuf::from(random.pick(&["", "", "", "d", "d", "e", "d/e"]));
    let (dir, other_dir) = (dir(), dir());
    let (file, other) = (dir.join(random.pick(&["a", "b", "c"])), other_dir.join(random.pick(&["a", "b"])));
    let (sub, other_sub) =
        (dir.join(random.pick(&["d", "e"])), other_dir.join(random.pick(&["d", "e", "c"])));
    // Around the sizes at which content is stored differently.
    let mut number = |large| match random.percent(large) {
        true => PIECE - 600 + random.below(1200),
        false => *random.pick(&[0, 0, 500, 4000, 70_000]) + random.below(30),
    };
    let (offset, size, handle) = (number(15), number(4), random.below(HANDLES));
    match random.below(25) {
        0 | 1 => Op::Mkdir(sub),
        2 => Op::Rmdir(sub),
        3 => Op::Remove(file),
        4 => Op::Rename(file, other),
        5 => Op::Rename(sub, other_sub),
        6 => Op::Symlink(dir.join("c")),
        7 => Op::Chmod(file, random.below(0o1000) as u32),
        8 | 9 => Op::Replace(file, size),
        10 | 11 => Op::Append(file, size),
        12 => Op::ReadAll(file),
        13..=15 => Op::Open(handle, file),
        16..=19 => Op::Write(handle, offset, size),
        20 | 21 => Op::Read(handle, offset, size),
        22 => Op::Resize(handle, offset),
        23 => Op::Link(file, other),
        _ => Op::Sync(handle),
    }
}

struct Side {
    root: PathBuf,
    handles: [Option<File>; HANDLES],
}

impl Side {
    /// Returns the bytes that the operation read.
    fn apply(&mut self, op: &Op, data: &[u8]) -> io::Result<Vec<u8>> {
        let at = |path: &Path| self.root.join(path);
        let file = |handle: &usize| self.handles[*handle].as_ref().ok_or(io::ErrorKind::NotConnected);
        match op {
            Op::Mkdir(path) => fs::create_dir(at(path))?,
            Op::Rmdir(path) => fs::remove_dir(at(path))?,
            Op::Remove(path) => fs::remove_file(at(path))?,
            Op::Rename(from, to) => fs::rename(at(from), at(to))?,
            Op::Symlink(path) => std::os::unix::fs::symlink("a", at(path))?,
            Op::Link(from, to) => fs::hard_link(at(from), at(to))?,
            Op::Chmod(path, mode) => fs::set_permissions(at(path), fs::Permissions::from_mode(*mode))?,
            Op::Replace(path, size) => fs::write(at(path), &data[..*size])?,
            Op::Append(path, size) => {
                File::options().create(true).append(true).open(at(path))?.write_all(&data[..*size])?
            }
            Op::ReadAll(path) => return fs::read(at(path)),
            Op::Open(handle, path) => {
                self.handles[*handle] =
                    Some(File::options().read(true).write(true).create(true).truncate(false).open(at(path))?);
            }
            Op::Write(handle, offset, size) => file(handle)?.write_all_at(&data[..*size], *offset as u64)?,
            Op::Read(handle, offset, size) => {
                let mut bytes = vec![0; *size];
                let count = file(handle)?.read_at(&mut bytes, *offset as u64)?;
                return Ok(bytes[..count].to_vec());
            }
            Op::Resize(handle, size) => file(handle)?.set_len(*size as u64)?,
            Op::Sync(handle) => file(handle)?.sync_all()?,
        }
        Ok(Vec::new())
    }
}

/// Returns the number of entries compared.
pub(super) fn compare(expected: &Path, found: &Path) -> Result<usize> {
    let list = |dir: &Path| -> io::Result<BTreeMap<_, _>> {
        fs::read_dir(dir)?
            .map(|entry| {
                let entry = entry?;
                let file = entry.metadata()?;
                Ok((entry.file_name(), (file.mode(), (!file.is_dir()).then(|| file.nlink()))))
            })
            .collect()
    };
    let (entries, others) = (list(expected)?, list(found)?);
    ensure!(entries == others, "{found:?} has {others:?}, not {entries:?}");
    let mut count = entries.len();
    for (expected, found) in entries.keys().map(|name| (expected.join(name), found.join(name))) {
        if expected.is_symlink() {
            ensure!(fs::read_link(expected)? == fs::read_link(&found)?, "{found:?} differs");
        } else if expected.is_dir() {
            count += compare(&expected, &found)?;
        } else {
            ensure!(fs::read(expected)? == fs::read(&found)?, "{found:?} differs");
        }
    }
    Ok(count)
}

/// A local directory and its counterpart in a volume.
pub(super) struct Twins {
    sides: [Side; 2],
    /// Since when each handle's file has had no name.
    unlinked: [Option<Instant>; HANDLES],
}

impl Twins {
    pub(super) fn new(local: PathBuf, shared: PathBuf) -> Result<Self> {
        for root in [&local, &shared].into_iter().filter(|root| !root.exists()) {
            ["d/e", "e"].iter().try_for_each(|dir| fs::create_dir_all(root.join(dir)))?;
        }
        Ok(Self {
            sides: [local, shared].map(|root| Side { root, handles: Default::default() }),
            unlinked: [None; HANDLES],
        })
    }

    /// Returns whether the operation succeeded. A removed file stays readable only for `grace`.
    pub(super) fn step(&mut self, random: &mut Seed, data: &[u8], grace: Duration) -> Result<bool> {
        for (handle, since) in self.unlinked.iter_mut().enumerate() {
            let is_unlinked = self.sides[0].handles[handle]
                .as_ref()
                .is_some_and(|file| file.metadata().is_ok_and(|file| file.nlink() == 0));
            *since = is_unlinked.then(|| since.unwrap_or_else(Instant::now));
            if since.is_some_and(|since| since.elapsed() > grace / 2) {
                self.sides.iter_mut().for_each(|side| side.handles[handle] = None);
            }
        }
        let op = draw(random);
        let outcomes = self.sides.each_mut().map(|side| side.apply(&op, data));
        let shown = outcomes.each_ref().map(|outcome| outcome.as_ref().map(Vec::len));
        let [expected, found] = outcomes.each_ref().map(|outcome| outcome.as_ref().map_err(io::Error::kind));
        ensure!(expected == found, "{op:?}: local and volume gave {shown:?}");
        Ok(found.is_ok())
    }
}
