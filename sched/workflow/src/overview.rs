//! The subresource `workflows/tasks`: the tasks of a [pool](crate::pool), as people are shown them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How far a task has come. Lists have this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum State {
    /// With no attempt left.
    Failed,
    /// For at least a second.
    Running,
    /// In this Workflow.
    Succeeded,
    /// It waits for a worker, or for a retry.
    #[default]
    Pending,
    /// The Workflow ended first, or left it to another.
    NotRun,
    /// It had a result already.
    UpToDate,
}

/// Which tasks are listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Only the task of this name.
    pub name: Option<String>,
    /// Words that must all occur in the name, the state or the node, in any case.
    pub filter: String,
    /// The most that are returned.
    pub limit: Option<usize>,
}

/// The answer to a [`Selection`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// Of all tasks.
    pub counts: BTreeMap<State, usize>,
    /// The selected tasks, also those beyond the limit.
    pub matching: usize,
    /// By their state, and then in the run's order.
    pub items: Vec<Row>,
    /// Why some tasks may be further than they appear.
    pub warning: Option<String>,
}

/// A task. The node and the time are those of its last attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Row {
    /// Names it in paths.
    pub key: String,
    /// Its file, or its parameters.
    pub name: String,
    /// How far it has come.
    pub state: State,
    /// Where it runs or ran.
    pub node: Option<String>,
    /// Set while it runs.
    pub pod: Option<String>,
    /// When it began, in seconds since 1970. Set while it runs.
    pub since: Option<u64>,
    /// How long it ran. Set once it has ended.
    pub seconds: Option<f64>,
    /// In this Workflow.
    pub attempts: u32,
    /// Why it last failed.
    pub message: Option<String>,
    /// Set if its result is in the volume.
    pub result: Option<Place>,
}

/// Where a result is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Place {
    /// One small file, with this name. `workflows/NAME/artifacts/tasks/KEY` has its content.
    Packed(String),
    /// The path of its directory in the volume.
    Stored(String),
}
