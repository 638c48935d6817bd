//! Internal records of a workflow's progress. The Workflow owns them, and no API serves them.
//!
//! Every transaction that changes a workflow's records also writes its [`Run`], expecting the revision that
//! it read. That serializes the engine, users' actions and merges.

use crate::names::{digest, owner_reference};
use crate::spec::{Location, Program, TemplateId};
use crate::task::{Report, Request, artifact_file};
use crate::time::Millis;
use gaggle_sched::state::{Expect, Key, Object, Resource, Store, Write};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const RUNS: Resource = Resource::fixed("workflowruns.gaggle.dev");
pub const NODES: Resource = Resource::fixed("workflownodes.gaggle.dev");
/// Written once: a workflow's program, and the items of its loops.
pub(crate) const CONSTANTS: Resource = Resource::fixed("workflowconstants.gaggle.dev");
pub(crate) const LOCKS: Resource = Resource::fixed("workflowlocks.gaggle.dev");
/// One per time series. No workflow owns them.
pub(crate) const METRICS: Resource = Resource::fixed("workflowmetrics.gaggle.dev");

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Pending,
    Running,
    Succeeded,
    Skipped,
    Omitted,
    Failed,
    Error,
}

impl Phase {
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Pending | Self::Running)
    }

    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Error)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Pod,
    Steps,
    StepGroup,
    #[serde(rename = "DAG")]
    Dag,
    /// A loop.
    TaskGroup,
    Retry,
    /// A task that never called its template.
    #[default]
    Skipped,
    Suspend,
    #[serde(rename = "HTTP")]
    Http,
    Resource,
    Data,
}

impl Kind {
    /// Whether `status.progress` counts it.
    pub(crate) fn is_work(self) -> bool {
        matches!(self, Self::Pod | Self::Suspend | Self::Http | Self::Resource | Self::Data)
    }
}

/// The state of a workflow as a whole.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Run {
    pub phase: Phase,
    pub message: Option<String>,
    pub started: Millis,
    pub finished: Option<Millis>,
    /// How often a user has retried the workflow.
    pub retries: u32,
    /// The limit that the workflow exceeded.
    pub aborted: Option<String>,
    pub outputs: Values,
    pub totals: Totals,
    /// Unfinished pods and nodes.
    pub pods: u64,
    pub open: u64,
    /// Paths of the daemons that still run.
    pub daemons: BTreeSet<String>,
    /// When the Workflow was last written, and whether a node has changed since.
    pub published: Millis,
    pub stale: bool,
}

/// Sums over a workflow's nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Totals {
    pub nodes: u64,
    pub bytes: u64,
    pub work: u64,
    pub succeeded: u64,
    pub cpu: u64,
    pub memory: u64,
}

impl Totals {
    /// Accounts for a node that is created, changed or removed.
    pub(crate) fn replace(&mut self, old: Option<&Node>, new: Option<&Node>) {
        let apply = |total: &mut u64, of: fn(&Node) -> u64| {
            *total = total.saturating_add(new.map_or(0, of)).saturating_sub(old.map_or(0, of));
        };
        apply(&mut self.nodes, |_| 1);
        apply(&mut self.bytes, |node| node.bytes() as u64);
        apply(&mut self.work, |node| node.kind.is_work().into());
        apply(&mut self.succeeded, |node| (node.kind.is_work() && node.phase == Phase::Succeeded).into());
        apply(&mut self.cpu, |node| node.usage.map_or(0, |usage| usage.0));
        apply(&mut self.memory, |node| node.usage.map_or(0, |usage| usage.1));
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    /// Argo's node name without the workflow's name in front. Empty for the root.
    pub path: String,
    /// Argo's `displayName`; `None` if that is the node's whole name.
    pub display: Option<String>,
    pub kind: Kind,
    pub template: TemplateId,
    pub parent: Option<String>,
    /// The enclosing steps or DAG node.
    pub boundary: Option<String>,
    /// The siblings that it waited for.
    pub after: Vec<String>,
    pub depth: u32,
    /// Orders nodes by creation.
    pub serial: u64,
    pub is_hook: bool,
    /// Part of an exit handler, which outlives `stop` and the workflow's deadline.
    pub in_exit: bool,
    pub wants_result: bool,
    /// Its number under a Retry node.
    pub attempt: Option<u32>,

    pub phase: Phase,
    pub message: Option<String>,
    /// It holds its locks and was not found in a cache.
    pub admitted: bool,
    pub started: Millis,
    pub finished: Option<Millis>,
    pub deadline: Option<Millis>,
    pub inputs: Values,
    pub outputs: Values,

    pub pod: Option<String>,
    /// The blobs that its pod may write.
    pub uploads: Vec<String>,
    pub host: Option<String>,
    /// A daemon's address, from the moment it is ready.
    pub ip: Option<String>,
    /// Argo's `resourcesDuration`: seconds of one CPU and of 100 MiB.
    pub usage: Option<(u64, u64)>,
    /// A Retry node's current attempt.
    pub current: Option<u32>,
    pub fan_out: Option<FanOut>,
    pub memo: Option<Memo>,
    pub request: Option<Request>,
    /// The answer to the request, or a user's answer to a Suspend node.
    pub report: Option<Box<Report>>,
}

impl Node {
    pub(crate) fn is_daemoned(&self) -> bool {
        self.ip.is_some() && !self.phase.is_finished()
    }

    /// Whether the tasks after it may go on.
    pub(crate) fn is_done(&self) -> bool {
        self.phase.is_finished() || self.is_daemoned()
    }

    fn blobs(&self) -> impl Iterator<Item = &String> {
        let inputs = self.inputs.artifacts.iter().filter_map(|artifact| artifact.blob.as_ref());
        let in_use = inputs.chain(&self.uploads).filter(|_| !self.phase.is_finished());
        self.outputs.artifacts.iter().filter_map(|artifact| artifact.blob.as_ref()).chain(in_use)
    }

    pub(crate) fn bytes(&self) -> usize {
        let paths = 3 * self.path.len() + self.after.iter().map(String::len).sum::<usize>();
        let request = self.request.as_ref().map_or(0, |request| request.template.len());
        paths
            + request
            + self.message.as_ref().map_or(0, String::len)
            + self.inputs.bytes()
            + self.outputs.bytes()
    }
}

/// A loop's cursor. Its size does not depend on the number of items.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FanOut {
    /// The digest that names the record with the items.
    pub(crate) items: String,
    pub(crate) next: usize,
    /// Items that have started and are not yet counted.
    pub(crate) open: Vec<usize>,
    pub(crate) succeeded: usize,
    pub(crate) failed: usize,
    pub(crate) errored: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Memo {
    pub(crate) cache_name: String,
    pub(crate) key: String,
    pub(crate) hit: bool,
}

/// Resolved inputs or outputs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Values {
    pub parameters: BTreeMap<String, String>,
    pub artifacts: Vec<Artifact>,
    pub result: Option<String>,
    pub exit_code: Option<String>,
}

impl Values {
    pub(crate) fn artifact(&self, name: &str) -> Option<&Artifact> {
        self.artifacts.iter().find(|artifact| artifact.name == name)
    }

    pub fn bytes(&self) -> usize {
        let parameters = self.parameters.iter().map(|(name, value)| name.len() + value.len());
        let artifacts = self.artifacts.iter().map(|artifact| compact(artifact).to_string().len());
        parameters.chain(artifacts).chain(self.result.as_ref().map(String::len)).sum()
    }

    /// Adds the other's parameters and artifacts, replacing those of the same name.
    pub(crate) fn extend(&mut self, other: Self) {
        self.artifacts.retain(|artifact| other.artifact(&artifact.name).is_none());
        self.artifacts.extend(other.artifacts);
        self.parameters.extend(other.parameters);
    }
}

/// An artifact with one of `blob`, `bucket`, `data` and `url` as its content.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Artifact {
    pub name: String,
    pub path: Option<String>,
    /// The name of a tar archive in the blob store, within the workflow's namespace.
    pub blob: Option<String>,
    pub bucket: Option<Location>,
    /// `archive: none`: it is neither packed nor unpacked.
    pub plain: bool,
    /// The gzip level for a bucket.
    pub compression: Option<u32>,
    pub data: Option<String>,
    pub url: Option<String>,
    pub headers: Vec<(String, String)>,
    pub sub_path: Option<String>,
    pub mode: Option<u32>,
    pub recurse_mode: bool,
    pub optional: bool,
    /// It is deleted when the workflow finishes.
    pub transient: bool,
}

/// JSON without the fields that are null, false or empty.
pub fn compact(value: &impl Serialize) -> Value {
    fn prune(value: &mut Value) -> bool {
        match value {
            Value::Object(map) => {
                map.retain(|_, value| prune(value));
                !map.is_empty()
            }
            Value::Array(items) => {
                items.iter_mut().for_each(|item| _ = prune(item));
                !items.is_empty()
            }
            other => !matches!(other, Value::Null | Value::Bool(false)),
        }
    }
    let mut value = json!(value);
    prune(&mut value);
    value
}

/// The records of one workflow.
#[derive(Clone, Copy)]
pub struct Records<'a> {
    pub(crate) store: &'a Store,
    pub(crate) key: &'a Key,
    pub workflow: &'a Object,
}

impl<'a> Records<'a> {
    pub fn of(store: &'a Store, key: &'a Key) -> Option<Self> {
        Some(Self { store, key, workflow: store.get(key)? })
    }

    pub(crate) fn run_key(&self) -> Key {
        Key::new(RUNS, &self.key.namespace, self.workflow.uid())
    }

    pub(crate) fn node_key(&self, path: &str) -> Key {
        Key::new(NODES, &self.key.namespace, format!("{}.{}", self.workflow.uid(), digest(path)))
    }

    pub(crate) fn constant_key(&self, name: &str) -> Key {
        Key::new(CONSTANTS, &self.key.namespace, format!("{}.{name}", self.workflow.uid()))
    }

    pub(crate) fn run(&self) -> Option<Arc<Run>> {
        self.store.get(&self.run_key())?.typed()
    }

    pub fn node(&self, path: &str) -> Option<Arc<Node>> {
        self.store.get(&self.node_key(path))?.typed()
    }

    pub fn program(&self) -> Option<Arc<Program>> {
        self.store.get(&self.constant_key("program"))?.typed()
    }

    pub(crate) fn arguments(&self) -> Option<Arc<Values>> {
        self.store.get(&self.constant_key("arguments"))?.typed()
    }

    pub(crate) fn owned(self, resource: Resource) -> impl Iterator<Item = (&'a Key, &'a Arc<Object>)> {
        let keys =
            self.store.owned_by(self.key, self.workflow.uid()).filter(move |key| key.resource == resource);
        keys.filter_map(move |key| Some((key, self.store.get(key)?)))
    }

    /// All nodes, in the order of their creation.
    pub fn nodes(&self) -> Vec<Arc<Node>> {
        let mut nodes: Vec<Arc<Node>> = self.owned(NODES).filter_map(|(_, object)| object.typed()).collect();
        nodes.sort_by_key(|node| node.serial);
        nodes
    }

    /// Writes a record, expecting it to be as the store has it now.
    pub(crate) fn put(&self, key: Key, mut value: Value) -> Write {
        value["metadata"] =
            json!({"uid": key.to_string(), "ownerReferences": [owner_reference(self.workflow)]});
        replace(self.store, key, value)
    }

    pub(crate) fn put_node(&self, node: &Node) -> Write {
        let mut value = compact(node);
        if let Some(report) = &node.report {
            // An empty report is still an answer.
            value["report"] = compact(report);
        }
        let blobs: Vec<_> = node.blobs().map(|blob| artifact_file(&self.key.namespace, blob)).collect();
        if !blobs.is_empty() {
            // The storage survey keeps the artifacts that this field lists.
            value["artifactFiles"] = blobs.into();
        }
        self.put(self.node_key(&node.path), value)
    }

    pub(crate) fn put_run(&self, run: &Run) -> Write {
        self.put(self.run_key(), compact(run))
    }
}

/// Writes an object, expecting it to be as the store has it now.
pub(crate) fn replace(store: &Store, key: Key, value: Value) -> Write {
    let expect = store.get(&key).map_or(Expect::Absent, |object| Expect::Revision(object.revision()));
    Write::Put { key, value, expect, intent: None }
}
