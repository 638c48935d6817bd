//! The names in the volume of `gaggle map`:
//!
//! | Path | Contents |
//! |---|---|
//! | `inputs/HASH/PATH` | The inputs of a task that lie in one directory; the worker's builds; or for the reduce step, its list or a result from another cluster |
//! | `inputs/HASH/.complete-HASH` | Written once all files of an input directory are there |
//! | `references/HASH/NAME` | A file or directory that all tasks read |
//! | `includes/HASH/` | A working directory, with a link to each reference |
//! | `tasks/KEY/output/` | What a task wrote |
//! | `tasks/KEY/log,FACTS` | The end of its log. The name has its [facts](gaggle_worker::facts), so a listing shows them |
//! | `tasks/KEY/done-WORKFLOW` | Its container's last act, if the command succeeded |
//! | `batches/RECIPE/WORKFLOW/` | The keys of each part, pod or batch; the roster, the task list, journals and logs |
//! | `batches/RECIPE/parts` | What that recipe is [made of](super::parts) |
//! | `origins/HASH.json` | Which input each result in one local directory is from |
//! | `origins/HASH.memory` | The size that `--memory auto` has learnt for that directory |
//! | `surveys/WORKFLOW.json` | The files that the volumes of its inputs had when it was submitted |
//! | `environments/HASH.lock` | A user's [lock](super::packages) for one list of packages |
//! | `environments/HASH.image` | The name of the image in which a user has installed a lock |
//! | `environments/JOB/` | The files of an installing pod, while it exists |
//! | `runs/WORKFLOW` | A link whose target is its [record](super::retention::RunRecord) |
//! | `pins/NAME.pin` | What a Workflow or a running command [needs](super::retention::Pin) |
//! | `partial/`, `tasks/.attempts/` | Unfinished uploads and outputs, in a Kubernetes claim |
//!
//! Once its pod is known to have succeeded, a result is sealed: `done-WORKFLOW` becomes a link to the hash of the output.

pub(crate) use gaggle_worker::paths::{DONE, JOURNAL, LOG, LOGS};
pub(crate) use gaggle_worker::settings::{MAX_LOG_BYTES, SMALL_BYTES};

pub(crate) const INPUTS: &str = "inputs";
pub(crate) const COMPLETE: &str = ".complete-";
pub(crate) const REFERENCES: &str = "references";
pub(crate) const SURVEYS: &str = "surveys";
pub(crate) const INCLUDES: &str = "includes";
pub(crate) const TASKS: &str = "tasks";
pub(crate) const OUTPUT: &str = "output";
pub(crate) const LIST: &str = "results.txt";
pub(crate) const UNPACK: &str = "unpack.sh";
pub(crate) const BATCHES: &str = "batches";
pub(crate) const PARTS: &str = "parts";
pub(crate) const KEYS: &str = "keys";
pub(crate) const ORIGINS: &str = "origins";
pub(crate) const ENVIRONMENTS: &str = "environments";
pub(crate) const RUNS: &str = "runs";
pub(crate) const PINS: &str = "pins";
pub(crate) const PIN: &str = ".pin";
/// All that a run writes at the top of its volume.
pub(crate) const OWN: [&str; 11] =
    [INPUTS, REFERENCES, INCLUDES, TASKS, BATCHES, ORIGINS, SURVEYS, ENVIRONMENTS, RUNS, PINS, "partial"];
/// The name of the reduce step's `{output}`.
pub(crate) const REDUCED: &str = "reduced";

/// What stands for a batch, or a part of a task list, where a pod of one task has that task's key.
pub(crate) fn batch_key(index: usize) -> String {
    gaggle_worker::paths::files_of_batch(index)
}

/// The name of the workers' template, which is part of their pods' names.
pub(crate) const WORKER: &str = "worker";

/// Whether this stands for a container with many tasks: a batch's key, or the name of a worker's pod.
pub(crate) fn is_container_key(key: &str) -> bool {
    key.starts_with("batch-") || key.contains(&format!("-{WORKER}-"))
}
