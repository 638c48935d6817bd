//! The same seeded random operations on a volume and on a local directory, while daemons are killed.

use anyhow::{Context, Result, ensure};
use gaggle_tests::bench::{Bench, on_bench};
use gaggle_tests::seed::Seed;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

const PIECE: usize = gaggle_sched::storage::PIECE_BYTES as usize;
const HANDLES: usize = 3;

#[derive(Debug)]
enum Op {
    Mkdir(PathBuf),
    Rmdir(PathBuf),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
    Symlink(PathBuf),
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
    match random.below(24) {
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
fn compare(expected: &Path, found: &Path) -> Result<usize> {
    let list = |dir: &Path| -> io::Result<BTreeMap<_, _>> {
        fs::read_dir(dir)?
            .map(|entry| entry.and_then(|entry| Ok((entry.file_name(), entry.metadata()?.mode()))))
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

fn run(bench: &Bench, seed: u64, steps: usize) -> Result<()> {
    let flock = bench.up()?;
    let (leader, others) = bench.leader_and_others(&flock)?;
    let (writer, reader) = (others[0], others[1]);
    writer.gaggle("volume create data")?.ok()?;
    let local = tempfile::tempdir_in(&bench.layout().dir)?;
    let roots = [local.path().to_owned(), writer.inside(&writer.mount_volume("writer", "data")?)?];
    let elsewhere = reader.inside(&reader.mount_volume("reader", "data")?)?;
    let mut random = Seed::new(seed);
    let data = (0..65_521).map(|_| random.below(256) as u8).collect::<Vec<_>>().repeat(PIECE / 60_000);

    let (kill, victims) = mpsc::sync_channel(0);
    let operate = move || {
        // With a shared table, each process that the other thread starts would inherit and flush the open files.
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_FILES)?;
        kill.send(None)?;
        let mut sides = roots.map(|root| Side { root, handles: Default::default() });
        let mut succeeded = 0;
        for step in 0..steps {
            if step % 150 == 75 {
                kill.send(Some(step / 150))?;
            }
            let op = draw(&mut random);
            let [expected, found] =
                sides.each_mut().map(|side| side.apply(&op, &data[step..]).map_err(|error| error.kind()));
            let shown = [&expected, &found].map(|outcome| outcome.as_ref().map(Vec::len));
            ensure!(expected == found, "seed {seed}, step {step}, {op:?}: local and volume gave {shown:?}");
            succeeded += usize::from(found.is_ok());
        }
        ensure!(succeeded > steps / 2, "only {succeeded} operations did something");
        Ok(())
    };
    let operations = std::thread::spawn(operate);
    for round in victims.iter().flatten() {
        let victim = [leader, writer, reader][round % 3];
        victim.kill_daemon()?;
        victim.restart_daemon()?;
        bench.assembled(&[1, 2, 3])?;
    }
    operations.join().ok().context("the operations panicked")??;

    writer.lose_disk()?;
    ensure!(compare(local.path(), &elsewhere).with_context(|| format!("seed {seed}"))? > 5);
    Ok(())
}

#[test]
fn a_volume_behaves_like_a_local_directory_while_daemons_are_killed() {
    on_bench(3, |bench| run(bench, 1, 450));
}

#[test]
fn full_a_volume_behaves_like_a_local_directory_for_long() {
    on_bench(3, |bench| run(bench, std::env::var("GAGGLE_SEED").map_or(Ok(2), |seed| seed.parse())?, 2000));
}
