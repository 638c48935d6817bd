//! A pool: a template whose only step runs in as many pods as a task queue asks for. The pods are that queue's workers.
//!
//! The queue is in the leader's memory. It reads a [`Pool`], and writes its [`Demand`] and finally its report.

use crate::names::{PODS, owning_workflow};
use crate::record::{Node, Phase, Records};
use crate::sizing::Sizes;
use crate::task::Report;
use gaggle_sched::state::{Key, Object, Store, Write};
use serde::{Deserialize, Serialize};

/// The annotation, with a [`TaskList`] as JSON, that makes a template of `steps` a pool.
pub const QUEUE: &str = "gaggle.dev/queue";
/// The name of the entrypoint's first step, which alone can be a pool.
pub const STEP: &str = "tasks";
/// The path of that step's node.
pub(crate) const PATH: &str = "[0].tasks";
/// The message of a pool that has reached [`TaskList::max_fails`].
pub const MAX_FAILS_REACHED: &str = "--max-fails is reached";
/// The message of a worker whose node does not answer, or has ended its pod.
pub const LOST: &str = "it was lost, and its tasks started again";
/// Ends the message of a pool whose queue cannot read one of its files.
pub const OUT_OF_REACH: &str = "switch on the nodes that store it, or repeat the command";
/// The output of a pool that has the key of the reduce step.
pub const KEY_OUTPUT: &str = "key";
/// The output of a pool that has the number of failed tasks, which the reduce step does without.
pub const FAILED_OUTPUT: &str = "failed";
/// The digits of a [partial key](reduce_key) that count the failed tasks.
const COUNT_DIGITS: usize = 5;

/// The key of a reduce step that lacks so many tasks. `whole` is its key with all of them.
pub fn reduce_key(whole: &str, failed: usize) -> String {
    if failed == 0 { whole.into() } else { format!("{}{failed:0COUNT_DIGITS$x}", stem(whole)) }
}

/// Whether `key` is a [`reduce_key`] of `whole`.
pub fn is_reduce_key(whole: &str, key: &str) -> bool {
    whole == key || whole.len() > COUNT_DIGITS && stem(whole) == stem(key)
}

fn stem(key: &str) -> &str {
    key.get(..key.len().saturating_sub(COUNT_DIGITS)).unwrap_or(key)
}

/// Whether this is a pool that has failed, and whose Workflow goes on nevertheless.
pub(crate) fn is_excused(node: &Node) -> bool {
    node.workers.is_some() && node.phase == Phase::Failed && !node.outputs.parameters.is_empty()
}

/// Where a pool's tasks are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TaskList {
    /// A shared volume in the Workflow's namespace.
    pub claim: String,
    /// Has the list's parts, and the workers' journals.
    pub directory: String,
    /// Some may not have been written yet.
    pub parts: u32,
    /// The tasks of the whole run, of which the parts have those that must run.
    pub total: u64,
    /// Those that had a result already.
    pub up_to_date: u64,
    /// The size of the local inputs of those that must run.
    pub input_bytes: u64,
    /// How often a failed task runs again.
    pub retries: u32,
    /// So many failed tasks end the pool.
    pub max_fails: Option<u64>,
    /// Whether workers have a limit on their memory. A task that exceeds it says nothing about its node.
    pub limits_memory: bool,
    /// Set if the queue chooses that limit.
    pub sizes: Option<Sizes>,
    /// The key of the reduce step that follows, if all tasks succeed.
    pub reduce: Option<String>,
    /// That step also runs after so many failed tasks.
    pub allow_fails: usize,
}

impl TaskList {
    /// The number of an attempt among those of its run. A task that leaves a [faulty node](crate::faults) has a second run, with
    /// all its retries.
    pub fn retry_of(&self, attempt: u32) -> u32 {
        attempt % self.retries.saturating_add(1)
    }
}

/// An attempt that has run for long enough to be worth a record. A new leader leaves it to its worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Running {
    /// The key of its task.
    pub key: String,
    /// From 0.
    pub attempt: u32,
    /// The name of its worker's pod.
    pub pod: String,
    /// That pod's node.
    pub node: String,
    /// When it began, in seconds since 1970.
    pub since: u64,
}

/// What a queue asks of its pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Demand {
    /// Workers that run are never stopped for this; they exit by themselves.
    pub workers: usize,
    /// The bytes of memory of new workers, if not those of their template.
    pub memory: Option<u64>,
    /// The nodes that new workers get only if no other suits them.
    pub avoided: Vec<String>,
    /// The tasks that have succeeded.
    pub done: u64,
    /// All tasks.
    pub total: u64,
    /// Ordered by their pods.
    pub running: Vec<Running>,
    /// The pods on silent nodes that are no longer waited for.
    pub abandoned: Vec<String>,
    /// What the queue waits for.
    pub message: Option<String>,
}

/// What the node of a pool records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Workers {
    pub(crate) demand: Demand,
    /// The paths of the unfinished workers.
    pub(crate) open: Vec<String>,
    pub(crate) next: u64,
    /// The memory of the workers that have no node yet.
    pub(crate) memory: Option<u64>,
    /// When the engine first saw the queue's report.
    pub(crate) reported: Option<i64>,
}

/// The pool of a Workflow.
pub struct Pool {
    /// The Workflow's UID, and how often a user has retried it. With another, the queue starts anew.
    pub round: (String, u32),
    /// The error says why the annotation is malformed.
    pub list: Result<TaskList, serde_json::Error>,
    /// As last written.
    pub demand: Demand,
    /// Whether it has ended, or its Workflow has.
    pub is_finished: bool,
    /// Whether the queue has written its report.
    pub has_report: bool,
    /// Whether a user has suspended the Workflow.
    pub is_suspended: bool,
    /// The unfinished workers, also those that have no pod.
    pub open: usize,
    /// Their pods.
    pub pods: Vec<Key>,
}

impl Pool {
    /// That of a Workflow, from its start until it has finished.
    pub fn of(store: &Store, key: &Key) -> Option<Self> {
        let records = Records::of(store, key).filter(|records| !records.workflow.is_terminating())?;
        records.run().filter(|run| !run.phase.is_finished())?;
        records.node(PATH).filter(|node| node.workers.is_some() && !node.phase.is_finished())?;
        Self::at_any_time(store, key)
    }

    /// As [`Self::of`], also before and after.
    pub fn at_any_time(store: &Store, key: &Key) -> Option<Self> {
        let records = Records::of(store, key)?;
        let run = records.run()?;
        let program = records.program()?;
        let list = program.templates.values().find_map(|template| template.annotations.get(QUEUE))?;
        let node = records.node(PATH).unwrap_or_default();
        let none = Workers::default();
        let workers = node.workers.as_ref().unwrap_or(&none);
        let pods = workers.open.iter().filter_map(|path| records.node(path)?.pod.clone());
        Some(Self {
            round: (records.workflow.uid().into(), run.retries),
            list: serde_json::from_str(list),
            demand: workers.demand.clone(),
            is_finished: run.phase.is_finished() || node.phase.is_finished(),
            has_report: node.report.is_some(),
            is_suspended: records.workflow.value()["spec"]["suspend"] == true,
            open: workers.open.len(),
            pods: pods.map(|name| Key::new(PODS, &key.namespace, name)).collect(),
        })
    }

    /// Records the demand, and with a report ends the pool. `store` must be the state that this was read from.
    pub fn update(store: &Store, key: &Key, demand: Demand, report: Option<Report>) -> Option<Write> {
        let records = Records::of(store, key)?;
        let mut node = Node::clone(&*records.node(PATH)?);
        node.workers.as_mut()?.demand = demand;
        node.report = report.map(Box::new);
        Some(records.put_node(&node))
    }
}

/// The Workflow that owns a pod.
pub fn workflow_of(store: &Store, pod: &Key) -> Option<Key> {
    Some(owning_workflow(pod, store.get(pod)?)?.0)
}

/// Why a worker's pod has failed.
pub fn failure_of(pod: &Object) -> String {
    crate::engine::failure(&pod.value()["status"])
}
