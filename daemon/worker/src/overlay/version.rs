//! Tells from one `stat` that a file has not changed.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

/// File times are coarse, so a change this soon after another could leave the same time.
pub(super) const TICK: Duration = Duration::from_millis(20);

/// An inode, and when it last changed in any way. For a directory, that includes its names.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Version(u64, Duration);

impl Version {
    pub(crate) fn of(file: &Metadata) -> Self {
        Self(file.ino(), Duration::new(file.ctime().unsigned_abs(), file.ctime_nsec() as u32))
    }

    /// Whether any change after this time gives another version. A file system with whole seconds never passes.
    pub(crate) fn is_settled(self, at: SystemTime) -> bool {
        self.1.subsec_nanos() != 0
            && at.duration_since(SystemTime::UNIX_EPOCH).is_ok_and(|at| self.1 + TICK < at)
    }
}
