//! A Workflow or Job, before and after it is submitted.

use super::layout::batch_key;
use super::stored::Reduce;
use super::tasks::Task;
use gaggle_workflow::pool::is_reduce_key;
use gaggle_workflow::sizing::Sizes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;

/// What a cluster runs tasks in: gaggle in Workflows, and Kubernetes in Indexed Jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Workflow,
    Job,
}

/// What the pods run. A Workflow may end with the reduce step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pods {
    /// Each runs one task: in a Job, or where a node cannot run workers.
    #[default]
    Tasks,
    /// Workers take the tasks from a queue.
    Queue,
    /// Each runs a fixed share of the tasks: in a Job, or in a Workflow of release 0.4.0.
    Batches,
    Reduce,
}

/// Who gives pods the worker's program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Provider {
    #[default]
    Node,
    /// It uploads the program to the volume: on Kubernetes, and where a node cannot run workers.
    Client,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    #[default]
    Running,
    Stopping,
    Finished,
}

/// The keys of each pod, or of each part of a task list.
pub(crate) type Members = Vec<Vec<String>>;

/// The part of a run that goes into one submission.
#[derive(Default)]
pub(crate) struct Work<'a> {
    pub name: String,
    pub pods: Pods,
    pub provider: Provider,
    /// The tasks of each pod, or of each part of the task list.
    pub groups: Vec<Vec<&'a Task>>,
    pub reduce: Option<Reduce>,
    /// Its pods wait for inputs that have yet to be uploaded.
    pub awaits_inputs: bool,
    pub placement: Placement,
}

/// What a submission has learnt from the earlier ones of its run.
#[derive(Default)]
pub(crate) struct Placement {
    pub avoided: BTreeSet<String>,
    /// Set with `--memory auto`, in bytes.
    pub memory: Option<u64>,
    /// Set if a queue chooses the later sizes.
    pub sizes: Option<Sizes>,
    /// After so many failed tasks, a queue still lets the reduce step run.
    pub allow_fails: usize,
    /// The tasks that have a result.
    pub done: usize,
    /// What is left of `--max-fails`.
    pub max_fails: Option<usize>,
}

#[derive(Clone, Default)]
pub(crate) struct Submission {
    /// Its name, and what a Secret needs to belong to it.
    pub object: OwnerReference,
    pub created: Option<Timestamp>,
    pub stage: Lifecycle,
    pub pods: Pods,
    /// Set if its [`Members`] are in the volume, below this [recipe](super::Plan::recipe).
    pub recipe: Option<String>,
    /// The key of each pod's task or batch, without the reduce step.
    pub keys: Vec<String>,
    pub reduce: Option<String>,
    /// Set if its pods are workers or batches. May be missing once it has finished.
    pub members: Option<Members>,
    pub retries: u32,
    /// Whether its queue gives tasks more memory.
    pub sizes_memory: bool,
    /// What a Workflow's pods call their image.
    pub image: String,
    /// Whether a Secret of its name belongs to it.
    pub has_secret: bool,
    /// Whether its pods mount a served claim of its name.
    pub reads_in_place: bool,
    pub awaits_inputs: bool,
    /// The command with which a user ends it.
    pub stop_command: String,
}

impl Pods {
    /// Whether a pod runs many tasks, which journals record.
    pub(crate) fn have_journals(self) -> bool {
        matches!(self, Self::Queue | Self::Batches)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tasks => "tasks",
            Self::Queue => "queue",
            Self::Batches => "batches",
            Self::Reduce => "reduce",
        }
    }
}

impl<'a> Work<'a> {
    /// The key and the tasks of each pod, without the reduce step.
    pub(crate) fn pods(&self) -> Vec<(String, Vec<&'a Task>)> {
        match self.pods {
            Pods::Queue | Pods::Batches => (0..).map(batch_key).zip(self.groups.clone()).collect(),
            _ => self.groups.iter().flatten().map(|task| (task.key.clone(), vec![*task])).collect(),
        }
    }

    pub(crate) fn members(&self) -> Members {
        let keys = self.groups.iter().map(|tasks| tasks.iter().map(|task| task.key.clone()).collect());
        let reduce = self.reduce.iter().filter(|_| self.pods != Pods::Queue);
        keys.chain(reduce.map(|reduce| vec![reduce.key.clone()])).collect()
    }
}

impl Submission {
    pub(crate) fn name(&self) -> &str {
        &self.object.name
    }

    /// Completes one that has a recipe.
    pub(crate) fn set_members(&mut self, members: Members) {
        match self.pods {
            Pods::Tasks => self.keys = members.concat(),
            Pods::Reduce => self.reduce = members.concat().pop(),
            Pods::Queue | Pods::Batches => {
                self.keys = (0..members.len()).map(batch_key).collect();
                self.members = Some(members);
            }
        }
    }

    /// Whether this is the key of its reduce step, with or without all tasks.
    pub(crate) fn is_reduce(&self, key: &str) -> bool {
        self.reduce.as_ref().is_some_and(|whole| is_reduce_key(whole, key))
    }

    /// The key of each pod, with that of the reduce step.
    pub(crate) fn pod_keys(&self) -> impl Iterator<Item = &String> {
        self.keys.iter().chain(&self.reduce)
    }
}
