//! All tasks of a run, also those that its submission leaves out. With the journals, it tells what has become of each.

use crate::wire::{Wire, record};

record! {
    /// A task.
    pub struct Member {
        /// Names its result.
        pub key: String,
        /// What users know it as.
        pub title: String,
        /// The path of its result below `--output`.
        pub result: Vec<u8>,
        /// Whether the [task list](crate::list) has it.
        pub is_listed: bool,
        /// It reads files where they are. Its result counts once a client has seen that those are unchanged.
        pub may_be_outdated: bool,
        /// Set if it is up to date.
        pub earlier: Option<Earlier>,
    }
}

record! {
    /// A result that was there before the submission.
    pub struct Earlier {
        /// The Workflow that made it. `None` if only the client has it.
        pub workflow: Option<String>,
        /// What follows `{output}` in its name, if it is in a journal.
        pub suffix: Option<String>,
        /// Where it ran.
        pub node: Option<String>,
        /// How long it ran.
        pub millis: Option<u64>,
    }
}

/// The content of the [file](crate::paths::ROSTER). `None` if that is damaged.
pub fn read(file: &[u8]) -> Option<Vec<Member>> {
    Vec::from_content(file)
}
