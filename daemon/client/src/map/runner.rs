//! What a session needs from whatever runs its tasks: Workflows on gaggle, Jobs on another Kubernetes cluster.

use super::batch::store::Members;
use super::cache::Cache;
use super::history::History;
use super::plan::{Reduce, Task};
use super::store::NewInputs;
use super::tracker::Tracker;
use anyhow::Result;
use async_trait::async_trait;
use gaggle_base::capacity::NodeCapacity;
use serde_json::Value;

/// A submitted Workflow or Job.
pub struct Submission {
    pub name: String,
    pub object: Value,
    /// The key of each pod's task or batch, without the reduce step.
    pub keys: Vec<String>,
    pub reduce: Option<String>,
    /// Set if its pods are batches. May be missing once it has finished.
    pub members: Option<Members>,
    pub retries: u32,
    /// Whether a Secret of its name belongs to it.
    pub has_secret: bool,
    pub stage: Lifecycle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifecycle {
    Running,
    Stopping,
    Finished,
}

/// A Workflow or Job whose inputs are being uploaded.
pub struct Prepared<'a> {
    pub object: Value,
    pub tasks: Vec<&'a Task>,
    pub members: Option<Members>,
    /// The part of the upload that goes on while the tasks run.
    pub rest: Option<NewInputs<'a>>,
}

#[async_trait(?Send)]
pub trait Runner {
    /// What a submission is called in messages.
    fn noun(&self) -> &'static str;

    /// The label that has the submission's name on each of its pods.
    fn pod_label(&self) -> &'static str;

    /// The command with which a user ends a submission.
    fn stop_command(&self, name: &str) -> String;

    async fn has_quorum(&self) -> Result<bool>;

    /// Empty if the cluster does not tell.
    async fn nodes(&self) -> Result<Vec<NodeCapacity>>;

    /// Refuses a run that could never start, and waits until it is the only writer of its results.
    async fn check(&self, cache: &Cache<'_>) -> Result<()>;

    /// The submissions that have tasks of this run. Two must not work on one key at the same time. A finished one may
    /// be listed if it only could have had such tasks.
    async fn related(&self, cache: &Cache<'_>) -> Result<Vec<Submission>>;

    /// Prepares as many of the first `open` tasks as fit. Clears `reduce` if that step must come later.
    async fn prepare<'a>(
        &'a self,
        cache: &'a Cache<'a>,
        name: &str,
        open: &[&'a Task],
        reduce: &mut Option<Reduce>,
    ) -> Result<Prepared<'a>>;

    /// What a submission's tasks still wait for, if its own command ended before it had uploaded everything.
    async fn resume_upload<'a>(
        &'a self,
        cache: &'a Cache<'a>,
        submission: &Submission,
    ) -> Result<Option<NewInputs<'a>>>;

    async fn create(&self, cache: &Cache<'_>, prepared: &Prepared<'_>) -> Result<Submission>;

    async fn terminate(&self, name: &str) -> Result<()>;

    /// The final state of its object, once it has finished.
    async fn ended(&self, name: &str) -> Result<Option<Value>>;

    /// Why it creates no pod, such as a full quota.
    async fn why_no_pod(&self, name: &str) -> Result<Option<String>>;

    /// A tracker for its pods.
    fn tracker(&self, submission: &Submission) -> Tracker;

    /// What became of its tasks. Those without a state are submitted again.
    async fn history(&self, submission: &Submission, ended: &Value, tracker: Tracker) -> Result<History>;
}
