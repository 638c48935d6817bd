//! What all tasks of a submission have in common.

use crate::wire::record;

/// Of a longer log, the end is kept.
pub const MAX_LOG_BYTES: usize = 1 << 20;
/// After a task's title, begins the line in a worker's log that says why the task has failed.
pub const FAILED: &str = "FAILED: ";
/// Inputs and results up to this size are packed into task lists and journals.
pub const SMALL_BYTES: u64 = 4096;

record! {
    /// The argument after the [`Role`].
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
        /// In a batch, what a task has added to the working directory is removed.
        pub cleans_workdir: bool,
    }
}

/// What the program does in its pod. This is its first argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Takes tasks from the leader's queue.
    Queue,
    /// Runs the [part](crate::paths::part) of the task list that has the index of a Job's pod.
    Batch,
    /// Runs the task of the [Job's list](crate::paths::JOB_LIST) that has the pod's index.
    Job,
    /// Runs the task that follows the settings: `true` if it prints its result, its `{output}`, and its command. In these
    /// words `\0NNN` stands for a byte.
    Task,
    /// As [`Self::Task`], but waits for a line of input, and then becomes the command.
    Shell,
    /// Fills [`PACKED`](crate::paths::PACKED) with the results of its submission. In place of the settings follow the number
    /// of its tasks, and the file with the patterns of all results.
    Unpack,
}

impl Role {
    /// The argument.
    pub fn word(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Batch => "batch",
            Self::Job => "job",
            Self::Task => "task",
            Self::Shell => "shell",
            Self::Unpack => "unpack",
        }
    }

    /// The reverse of [`Self::word`].
    pub fn parse(word: &str) -> Option<Self> {
        let all = [Self::Queue, Self::Batch, Self::Job, Self::Task, Self::Shell, Self::Unpack];
        all.into_iter().find(|role| role.word() == word)
    }
}

/// The variable with the name of the worker's node.
pub const NODE_VARIABLE: &str = "GAGGLE_NODE";
/// The variable with the name of its Workflow or Job.
pub const SUBMISSION_VARIABLE: &str = "GAGGLE_RUN";
/// The variable with the attempt of a pod that has a task or batch of its own, from 0. It may be unset or empty for the first.
pub const ATTEMPT_VARIABLE: &str = "GAGGLE_ATTEMPT";
/// The variable with the UID of a Job's pod.
pub const POD_VARIABLE: &str = "GAGGLE_POD";
/// The variable that tells [`Role::Unpack`] how many tasks have failed.
pub const FAILED_VARIABLE: &str = "GAGGLE_FAILED";
