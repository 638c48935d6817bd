//! What the kernel has been told of inodes, for when another pod removes one that the kernel still uses.
//!
//! A system call looks a name up and then uses the inode. If that has been replaced in between, the answer is ESTALE, and
//! the kernel repeats the call once. The repeat must succeed, or fail with an error that POSIX names.

use super::protocol::Described;
use super::read_mode::is_root_file;
use gaggle_sched::storage::Ino;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// The kernel repeats a call at once, but a busy node may be slow to run it.
const REPEATED_WITHIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Inodes {
    /// With the number of lookups that the kernel has not forgotten.
    known: HashMap<Ino, (u64, Described)>,
    /// Those of `known` whose last lookup was by the name of a ROOT file.
    root_files: HashSet<Ino>,
    /// The inode for which each thread last got ESTALE, and when.
    refused: HashMap<u32, (Ino, Instant)>,
}

impl Inodes {
    pub(super) fn looked_up(&mut self, described: Described) {
        let lookups = self.known.get(&described.inode.ino).map_or(0, |(lookups, _)| *lookups);
        self.known.insert(described.inode.ino, (lookups + 1, described));
    }

    pub(super) fn note_name(&mut self, ino: Ino, name: &[u8]) {
        _ = if is_root_file(name) { self.root_files.insert(ino) } else { self.root_files.remove(&ino) };
    }

    pub(super) fn is_root_file(&self, ino: Ino) -> bool {
        self.root_files.contains(&ino)
    }

    pub(super) fn forget(&mut self, ino: Ino, count: u64) {
        match self.known.get_mut(&ino) {
            Some((lookups, _)) if *lookups > count => *lookups -= count,
            _ => {
                self.known.remove(&ino);
                self.root_files.remove(&ino);
            }
        }
    }

    /// As of its last lookup.
    pub(super) fn last_seen(&self, ino: Ino) -> Option<Described> {
        self.known.get(&ino).map(|(_, described)| described.clone())
    }

    /// Notes that a thread has used a removed inode. Returns `false` if ESTALE has not helped it before.
    pub(super) fn refuse(&mut self, pid: u32, ino: Ino) -> bool {
        self.refused.retain(|_, (_, at)| at.elapsed() < REPEATED_WITHIN);
        self.refused.insert(pid, (ino, Instant::now())).is_none_or(|(earlier, _)| earlier != ino)
    }

    /// Whether the thread is repeating a call. Its lookups were then made after that call began, so what they found is
    /// no older than the call.
    pub(super) fn take_repeat(&mut self, pid: u32) -> bool {
        self.refused.remove(&pid).is_some_and(|(_, at)| at.elapsed() < REPEATED_WITHIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::storage::{Inode, Kind};

    #[test]
    fn an_inode_is_kept_until_all_its_lookups_are_forgotten() {
        let mut inodes = Inodes::default();
        for mode in [0o600, 0o644, 0o666] {
            inodes.looked_up(Described { inode: Inode::new(5, Kind::File, mode, 0), links: 1 });
        }
        inodes.note_name(5, b"a.root");
        inodes.forget(5, 2);
        assert!(inodes.is_root_file(5));
        assert_eq!(inodes.last_seen(5).unwrap().inode.mode, 0o666);
        inodes.forget(5, 1);
        assert!(inodes.last_seen(5).is_none() && !inodes.is_root_file(5));
    }

    #[test]
    fn a_thread_is_sent_back_once_for_each_inode() {
        let mut inodes = Inodes::default();
        assert_eq!(
            [(1, 5), (2, 5), (1, 5), (1, 6)].map(|(pid, ino)| inodes.refuse(pid, ino)),
            [true, true, false, true]
        );
        assert_eq!([1, 1, 3].map(|pid| inodes.take_repeat(pid)), [true, false, false]);
    }
}
