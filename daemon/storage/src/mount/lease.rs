//! When a mount asks for the lease on a directory, and how long it uses it. Pure.
//!
//! Under a lease, no other pod can add a name to the directory. A missed lookup, a creation and the directory's
//! attributes then need no answer from the leader.

use gaggle_sched::storage::{Ino, Inode};
use std::time::{Duration, Instant};

/// Other pods wait about this long for the directory.
pub(crate) const USED_FOR: Duration = Duration::from_millis(200);
/// So many files, each soon after the last, show that more will follow.
const STREAK: usize = 4;

#[derive(Default)]
pub(super) struct Lease {
    /// Its ID, its directory, and when it was asked for.
    held: Option<(u64, Inode, Instant)>,
    /// The directory of the last creations, their number, and the time of the last.
    streak: Option<(Ino, usize, Instant)>,
}

impl Lease {
    /// The directory, if it is leased.
    pub(super) fn on(&self, directory: Ino, now: Instant) -> Option<&Inode> {
        let (_, inode, asked) = self.held.as_ref()?;
        (inode.ino == directory && now < *asked + USED_FOR).then_some(inode)
    }

    /// Gives a leased directory the time of a new file, as its commit will.
    pub(super) fn touch(&mut self, directory: Ino, mtime_ns: i64) {
        if let Some((_, inode, _)) = self.held.as_mut().filter(|(_, inode, _)| inode.ino == directory) {
            inode.mtime_ns = mtime_ns;
        }
    }

    /// Notes a creation. Returns whether a lease would be worthwhile.
    pub(crate) fn note_creation(&mut self, directory: Ino, now: Instant) -> bool {
        let earlier = self.streak.filter(|(last, _, at)| *last == directory && now < *at + USED_FOR);
        let count = earlier.map_or(0, |(_, count, _)| count) + 1;
        self.streak = Some((directory, count, now));
        count >= STREAK
    }

    /// Returns the ID of the lease that this one replaces.
    pub(super) fn begin(&mut self, id: u64, directory: Inode, asked: Instant) -> Option<u64> {
        self.held.replace((id, directory, asked)).map(|(id, ..)| id)
    }

    /// Returns whether the lease with this ID was still held.
    pub(crate) fn expire(&mut self, id: u64) -> bool {
        self.held.take_if(|(held, ..)| *held == id).is_some()
    }

    /// Another kind of change ends the streak. Returns the ID of the lease, if one was held.
    pub(super) fn interrupt(&mut self) -> Option<u64> {
        std::mem::take(self).held.map(|(id, ..)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::storage::Kind;

    #[test]
    fn only_a_quick_series_of_files_in_one_directory_asks_for_a_lease() {
        let start = Instant::now();
        let mut lease = Lease::default();
        let steps = [(5, 0), (5, 1), (6, 2), (5, 3), (5, 4), (5, 5), (5, 6), (5, 7), (5, 900)];
        let asked =
            steps.map(|(directory, ms)| lease.note_creation(directory, start + Duration::from_millis(ms)));
        assert_eq!(asked, [false, false, false, false, false, false, true, true, false]);
    }

    #[test]
    fn a_lease_is_used_briefly_and_ended_once() {
        let start = Instant::now();
        let directory = Inode::new(5, Kind::Directory, 0o777, 0);
        let mut lease = Lease::default();
        assert_eq!([1, 2].map(|id| lease.begin(id, directory.clone(), start)), [None, Some(1)]);
        assert!(
            lease.on(5, start).is_some()
                && lease.on(6, start).is_none()
                && lease.on(5, start + USED_FOR).is_none()
        );
        assert_eq!((lease.expire(1), lease.interrupt(), lease.expire(2)), (false, Some(2), false));
    }
}
