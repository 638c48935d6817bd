//! The paths in a task's container.

/// What the node gives a worker, read-only. `/dev` is a container's own, so its root file system stays as it is.
pub const NODE: &str = "/dev/.gaggle";
/// The executable's name in [`NODE`].
pub const PROGRAM: &str = "worker";
/// The socket in [`NODE`] that leads to the queue of the pod's run.
pub const QUEUE_SOCKET: &str = "queue";
/// The socket in [`NODE`] on which the node tells how the container differs from its image.
pub const CHANGES_SOCKET: &str = "changes";

/// Has the directory `output`, in which a task writes its result.
pub const TASK: &str = "/gaggle/task";
/// The working directory of a task that has included files.
pub const WORK: &str = "/gaggle/work";
/// The included files, read-only.
pub const INCLUDE: &str = "/gaggle/include";
/// The running task's local inputs.
pub const INPUTS: &str = "/gaggle/inputs";
/// All uploaded inputs, read-only.
pub const STORED: &str = "/gaggle/stored";
/// The volume's directories of results, by key.
pub const RESULTS: &str = "/gaggle/tasks";
/// The volume's directory of the submission, with its task list, journals and logs.
pub const SUBMISSION: &str = "/gaggle/batch";
/// Where the reduce step has the results that are in journals.
pub const PACKED: &str = "/gaggle/packed";
/// Where it has the patterns of the results, without those of failed tasks.
pub const PATTERNS: &str = "/gaggle/packed/patterns";
/// The values of `--env`, as lines of `export NAME='VALUE'`.
pub const VARIABLES: &str = "/gaggle/variables";

/// The name in [`SUBMISSION`] of the [roster](crate::roster).
pub const ROSTER: &str = "roster";
/// The directory in [`SUBMISSION`] of the task list. It is apart from the journals, which clients keep listing.
pub const LIST: &str = "list";
/// The name in [`SUBMISSION`] of the task list of a Job without batches, which has one part.
pub const JOB_LIST: &str = "tasks";
/// Ends the name of a journal.
pub const JOURNAL: &str = ".journal";
/// Ends the name of a file of logs.
pub const LOGS: &str = ".logs";
/// Begins the name of the log in the directory of a result that had a pod of its own. Its [facts](crate::facts) follow.
pub const LOG: &str = "log,";
/// Begins the name of the marker in a result's directory. The submission's name follows.
pub const DONE: &str = "done-";

/// The path in [`SUBMISSION`] of a part of the task list.
pub fn part(index: u32) -> String {
    format!("{LIST}/{index}")
}

/// The name in [`SUBMISSION`], without [`JOURNAL`] or [`LOGS`], of the files to which a node's workers append. `round`
/// counts how often a user has retried the Workflow.
pub fn files_of(node: &str, round: u32) -> String {
    format!("{node}.{round}")
}

/// The same for the batch with this index.
pub fn files_of_batch(index: usize) -> String {
    format!("batch-{}", index + 1)
}
