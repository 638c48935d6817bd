//! What all tasks of a submission have in common.

use crate::wire::record;

/// Of a longer log, the end is kept.
pub const MAX_LOG_BYTES: usize = 1 << 20;
/// After a task's title, begins the line in a worker's log that says why the task has failed.
pub const FAILED: &str = "FAILED: ";
/// Inputs and results up to this size are packed into task lists and journals.
pub const SMALL_BYTES: u64 = 4096;

record! {
    /// The worker's only argument.
    pub struct Settings {
        /// `--timeout`.
        pub timeout_seconds: Option<u64>,
        /// A command that exits with 0 is done even if the kernel has killed one of its processes.
        pub allows_oom_kills: bool,
        /// With `--memory auto`, the bytes of the largest workers.
        pub most_memory: Option<u64>,
        /// After a failure no task begins until the leader has heard of it, so that few run beyond `--max-fails`.
        pub counts_failures: bool,
        /// The usual libraries are told to start `$GAGGLE_CPUS` threads.
        pub limits_threads: bool,
        /// Each task starts in a copy of [`INCLUDE`](crate::paths::INCLUDE).
        pub has_includes: bool,
        /// The pod has [`VARIABLES`](crate::paths::VARIABLES).
        pub has_variables: bool,
        /// The paths of `--mount`. What tasks write there stays.
        pub mounts: Vec<String>,
    }
}

/// The argument with which the program only fills [`PACKED`](crate::paths::PACKED) with the results of its submission. The number
/// of its tasks follows, and the file with the patterns of all results.
pub const UNPACK: &str = "unpack";

/// The variable with the name of the worker's node.
pub const NODE_VARIABLE: &str = "GAGGLE_NODE";
/// The variable with the name of its Workflow.
pub const SUBMISSION_VARIABLE: &str = "GAGGLE_RUN";
/// The variable that tells [`UNPACK`] how many tasks have failed.
pub const FAILED_VARIABLE: &str = "GAGGLE_FAILED";
