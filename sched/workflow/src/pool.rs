//! A pool: an entrypoint whose only step runs in as many pods as a task queue asks for. The pods are that queue's workers.
//!
//! The queue is in the leader's memory. It reads a [`Pool`], and writes its [`Demand`] and finally its report.

use crate::names::{PODS, owning_workflow};
use crate::record::{Node, Records};
use crate::task::Report;
use gaggle_sched::state::{Key, Object, Store, Write};
use serde::{Deserialize, Serialize};

/// The annotation, with a [`TaskList`] as JSON, that makes an entrypoint of `steps` a pool.
pub const QUEUE: &str = "gaggle.dev/queue";

/// Where a pool's tasks are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskList {
    /// A shared volume in the Workflow's namespace.
    pub claim: String,
    /// Has the list's parts, and the workers' journals.
    pub directory: String,
    /// Some may not have been written yet.
    pub parts: u32,
    /// In all parts.
    pub tasks: u64,
    /// How often a failed task runs again.
    pub retries: u32,
}

/// What a queue asks of its pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Demand {
    /// Workers that run are never stopped for this; they exit by themselves.
    pub workers: usize,
    /// The nodes that new workers get only if no other suits them.
    pub avoided: Vec<String>,
    /// The tasks that have succeeded.
    pub done: u64,
    /// All tasks.
    pub total: u64,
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
    /// When the engine first saw the queue's report.
    pub(crate) reported: Option<i64>,
}

/// An unfinished pool.
pub struct Pool {
    /// The Workflow's UID, and how often a user has retried it. With another, the queue starts anew.
    pub round: (String, u32),
    /// The error says why the annotation is malformed.
    pub list: Result<TaskList, serde_json::Error>,
    /// As last written.
    pub demand: Demand,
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
    /// That of a Workflow.
    pub fn of(store: &Store, key: &Key) -> Option<Self> {
        let records = Records::of(store, key).filter(|records| !records.workflow.is_terminating())?;
        let run = records.run().filter(|run| !run.phase.is_finished())?;
        let root = records.node("").filter(|root| !root.phase.is_finished())?;
        let workers = root.workers.as_ref()?;
        let program = records.program()?;
        let pods = workers.open.iter().filter_map(|path| records.node(path)?.pod.clone());
        Some(Self {
            round: (records.workflow.uid().into(), run.retries),
            list: serde_json::from_str(program.templates.get(&root.template)?.annotations.get(QUEUE)?),
            demand: workers.demand.clone(),
            has_report: root.report.is_some(),
            is_suspended: records.workflow.value()["spec"]["suspend"] == true,
            open: workers.open.len(),
            pods: pods.map(|name| Key::new(PODS, &key.namespace, name)).collect(),
        })
    }

    /// Records the demand, and with a report ends the pool. `store` must be the state that this was read from.
    pub fn update(store: &Store, key: &Key, demand: Demand, report: Option<Report>) -> Option<Write> {
        let records = Records::of(store, key)?;
        let mut root = Node::clone(&*records.node("")?);
        root.workers.as_mut()?.demand = demand;
        root.report = report.map(Box::new);
        Some(records.put_node(&root))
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
