//! Internal records of a workflow's progress. The Workflow owns them, and no API serves them.
//!
//! Every transaction that changes a workflow's records also writes its [`Run`], expecting the revision that
//! it read. That serializes the engine, users' actions and merges.

use crate::names::{digest, owner_reference};
use crate::pool::Workers;
use crate::spec::{Location, Program, TemplateId};
use crate::task::{Report, Request, artifact_file};
use crate::time::Millis;
use gaggle_sched::state::{Expect, Key, Object, Resource, Store, Write};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One record per workflow, with its overall state. It is named by the Workflow's UID.
pub const RUNS: Resource = Resource::fixed("workflowruns.gaggle.dev");
/// One record per [`Node`].
pub const NODES: Resource = Resource::fixed("workflownodes.gaggle.dev");
/// Written once: a workflow's program, and the items of its loops.
pub(crate) const CONSTANTS: Resource = Resource::fixed("workflowconstants.gaggle.dev");
pub(crate) const LOCKS: Resource = Resource::fixed("workflowlocks.gaggle.dev");
/// One per time series. No workflow owns them.
pub(crate) const METRICS: Resource = Resource::fixed("workflowmetrics.gaggle.dev");

/// The phase of a workflow or one of its nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "Argo's node phases, name for name")]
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
    /// Whether it is neither `Pending` nor `Running`.
    pub fn is_finished(self) -> bool {
        !matches!(self, Self::Pending | Self::Running)
    }

    /// Whether it is `Failed` or `Error`.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Error)
    }
}

/// The `type` of a workflow node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "named after Argo's node and template types")]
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
    /// How long it ran before those retries.
    pub earlier_seconds: Option<i64>,
    /// The limit that the workflow exceeded.
    pub aborted: Option<String>,
    pub outputs: Values,
    pub totals: Totals,
    /// The tasks of its [pool](crate::pool) that have succeeded, and all of them.
    pub progress: Option<(u64, u64)>,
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

/// One node of a workflow's graph (not a machine): the record behind an entry of `status.nodes`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    /// Argo's node name without the workflow's name in front. Empty for the root.
    pub path: String,
    /// Argo's `displayName`; `None` if that is the node's whole name.
    pub display: Option<String>,
    /// Argo's `type`.
    pub kind: Kind,
    /// The template that it runs.
    pub template: TemplateId,
    /// The path of the node that created it; `None` at the top.
    pub parent: Option<String>,
    /// The enclosing steps or DAG node.
    pub boundary: Option<String>,
    /// The siblings that it waited for.
    pub after: Vec<String>,
    /// The number of enclosing steps and DAG nodes, which bounds recursion.
    pub depth: u32,
    /// Orders nodes by creation.
    pub serial: u64,
    /// Whether a lifecycle hook or exit handler started it: Argo's `nodeFlag.hooked`.
    pub is_hook: bool,
    /// Part of an exit handler, which outlives `stop` and the workflow's deadline.
    pub in_exit: bool,
    /// Whether its `outputs.result` is used, so that standard output must be captured.
    pub wants_result: bool,
    /// Its number under a Retry node.
    pub attempt: Option<u32>,

    /// `Pending` until it runs.
    pub phase: Phase,
    /// Why it waits, failed or was skipped.
    pub message: Option<String>,
    /// It holds its locks and was not found in a cache.
    pub admitted: bool,
    /// Argo's `startedAt`, in milliseconds since 1970 like the other times.
    pub started: Millis,
    /// Argo's `finishedAt`; `None` until it ends.
    pub finished: Option<Millis>,
    /// The earliest of its template's timeouts and the deadline that it inherits from its parent.
    pub deadline: Option<Millis>,
    /// The parameters and artifacts that its template was called with.
    pub inputs: Values,
    /// The parameters, artifacts and result that it produced.
    pub outputs: Values,

    /// The name of its pod, once there is one.
    pub pod: Option<String>,
    /// The blobs that its pod may write.
    pub uploads: Vec<String>,
    /// The cluster node that its pod was bound to: Argo's `hostNodeName`.
    pub host: Option<String>,
    /// A daemon's address, from the moment it is ready.
    pub ip: Option<String>,
    /// Argo's `resourcesDuration`: seconds of one CPU and of 100 MiB.
    pub usage: Option<(u64, u64)>,
    /// A Retry node's current attempt.
    pub current: Option<u32>,
    /// The progress of its loop; `None` if it is not a loop.
    pub fan_out: Option<FanOut>,
    /// Set if it is a [pool](crate::pool).
    pub workers: Option<Workers>,
    /// Its cache lookup; `None` unless its template has `memoize`.
    pub memo: Option<Memo>,
    /// The work that the leader carries out for it instead of a pod.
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

/// A node's cache key, and whether it was a hit: Argo's `memoizationStatus`.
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
    /// The values by parameter name.
    pub parameters: BTreeMap<String, String>,
    /// Each name occurs once.
    pub artifacts: Vec<Artifact>,
    /// Argo's `outputs.result`, such as a container's standard output.
    pub result: Option<String>,
    /// Argo's `outputs.exitCode`: the exit code of the container that decided the outcome, as text.
    pub exit_code: Option<String>,
}

impl Values {
    pub(crate) fn artifact(&self, name: &str) -> Option<&Artifact> {
        self.artifacts.iter().find(|artifact| artifact.name == name)
    }

    /// The approximate stored size. Artifacts count with their descriptions, not with their blobs.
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
    /// The name by which templates refer to it.
    pub name: String,
    /// Where it is placed in, or read from, the container.
    pub path: Option<String>,
    /// The name of a tar archive in the blob store, within the workflow's namespace.
    pub blob: Option<String>,
    /// Its location in S3 or Google Cloud Storage.
    pub bucket: Option<Location>,
    /// `archive: none`: it is neither packed nor unpacked.
    pub plain: bool,
    /// The gzip level for a bucket.
    pub compression: Option<u32>,
    /// The literal content of a `raw` artifact.
    pub data: Option<String>,
    /// The source of an `http` artifact.
    pub url: Option<String>,
    /// The HTTP headers for `url`. For a blob, the entry `key` holds its key, if it has one.
    pub headers: Vec<(String, String)>,
    /// Argo's `subPath`: only this part of the content is used.
    pub sub_path: Option<String>,
    /// The permission bits to set on an input.
    pub mode: Option<u32>,
    /// Whether `mode` also applies to everything inside a directory.
    pub recurse_mode: bool,
    /// Whether it may be missing without failing the task.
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
    /// The Workflow that owns them.
    pub workflow: &'a Object,
}

impl<'a> Records<'a> {
    /// The records of the Workflow under `key`; `None` if it does not exist.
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

    /// The node with this [`Node::path`], if it has been created.
    pub fn node(&self, path: &str) -> Option<Arc<Node>> {
        self.store.get(&self.node_key(path))?.typed()
    }

    /// The spec and templates as frozen at the start; `None` before the workflow has started.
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
    Write::put(key, value, expect)
}
