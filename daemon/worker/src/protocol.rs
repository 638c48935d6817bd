//! What a worker asks on its two sockets. Each request gets one answer, and a connection carries many.
//!
//! An [`Ask`] states all that the worker holds. So it can be repeated after a lost answer, and tells a new leader what the old
//! one knew.

use crate::journal::Cause;
use crate::wire::{Wire, record};

/// The largest request or answer.
pub const MAX_MESSAGE_BYTES: usize = 4 << 20;

record! {
    /// An attempt of a task.
    #[derive(Copy, Hash, PartialOrd, Ord)]
    pub struct Lease {
        /// The index of the task's [part](crate::paths::part).
        pub part: u32,
        /// Where the task begins in that.
        pub offset: u32,
        /// From 0.
        pub attempt: u32,
    }
}

record! {
    /// An attempt whose record is committed.
    pub struct Ended {
        /// Which.
        pub lease: Lease,
        /// `None` if it has a result.
        pub failure: Option<Cause>,
        /// As in its [facts](crate::facts::Facts::peak_bytes).
        pub peak_bytes: Option<u64>,
    }
}

impl Wire for Cause {
    fn write_content(&self, to: &mut Vec<u8>) {
        self.word().write_content(to);
    }

    fn from_content(content: &[u8]) -> Option<Self> {
        Self::parse(str::from_utf8(content).ok()?)
    }
}

record! {
    /// An attempt that has begun.
    #[derive(Copy)]
    pub struct Begun {
        /// Which.
        pub lease: Lease,
        /// Its age.
        pub micros: u64,
    }
}

record! {
    /// A request on the [queue's socket](crate::paths::QUEUE_SOCKET).
    pub struct Ask {
        /// The attempts that wait in the worker, run, or are not committed yet. Leaving one out gives it back.
        pub holding: Vec<Lease>,
        /// They are repeated until an answer has come.
        pub ended: Vec<Ended>,
        /// The worker has nothing to run. If it also holds nothing, the answer waits up to a second for a task.
        pub wants_tasks: bool,
        /// The attempts that have finished since the last answer, committed or not.
        pub finished: u32,
        /// How long those have kept the worker busy.
        pub finished_micros: u64,
        /// The attempt that runs.
        pub running: Option<Begun>,
    }
}

record! {
    /// The answer to an [`Ask`].
    pub struct Reply {
        /// To be run in this order.
        pub leases: Vec<Lease>,
        /// Another worker has these. They must be ended, and not recorded.
        pub revoked: Vec<Lease>,
        /// The worker starts no further task, and exits once it holds none.
        pub is_dismissed: bool,
        /// Part of the [names](crate::paths::files_of) of its journal and logs.
        pub round: u32,
    }
}

record! {
    /// A request on the [socket for changes](crate::paths::CHANGES_SOCKET). The answer is an `Option<Vec<Change>>`, which is `None` if
    /// the node cannot tell, or if there are too many.
    pub struct Inspect {
        /// Counts the worker's requests.
        pub number: u64,
    }
}

record! {
    /// A difference between a container's root file system and its image. A directory counts only if it is new, or has another
    /// mode or owner.
    #[derive(Hash)]
    pub struct Change {
        /// Absolute in the container.
        pub path: Vec<u8>,
        /// The image has nothing there, so removing it undoes the change.
        pub is_added: bool,
        /// Differs once the entry has changed again.
        pub version: u64,
    }
}
