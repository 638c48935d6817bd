//! One reconciliation of a running workflow: a walk over its unfinished nodes that ends in one transaction.
//!
//! The engine keeps nothing in memory between passes, and starting a node that exists is a no-op. A new leader,
//! a merge and `retry` therefore need no code of their own here. Finished subtrees and loop items are never
//! visited again.

mod artifacts;
mod budget;
mod call;
mod git;
mod groups;
mod input_mounts;
mod items;
mod leaves;
mod locks;
mod loops;
mod memoize;
mod metrics;
mod pod;
mod pod_spec;
mod pool;
mod references;
mod restarts;
mod resubmit;
mod retry;
mod root;
mod tasks;
mod values;
mod variables;

pub(crate) use loops::format_number;
pub(crate) use pod::failure;
pub(crate) use pod_spec::container_order;
pub(crate) use root::{Beginning, begin};

use crate::ApiRules;
use crate::expr::clip;
use crate::limits::{MAX_COST, MAX_NODES, MAX_PODS, MAX_WORKFLOW_BYTES};
use crate::record::{Node, Phase, Records, Run, Values, replace};
use crate::spec::{Program, Shutdown, Template, TemplateId};
use crate::time::{self, Millis};
use gaggle_sched::admission::Ledger;
use gaggle_sched::controller::Plan;
use gaggle_sched::state::{Key, Write};
use serde::Deserialize;
use serde_json::Value;
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// A pass stops at about this many changed nodes or bytes. Its own writes trigger the next one.
const NODES_PER_PASS: usize = 128;
const BYTES_PER_PASS: usize = 1 << 20;
const MESSAGE_BYTES: usize = 2048;

/// An error ends the node at hand in the phase Error.
type Outcome<T = ()> = Result<T, String>;

pub(crate) struct Pass<'a> {
    records: Records<'a>,
    program: &'a Program,
    arguments: &'a Values,
    rules: &'a dyn ApiRules,
    now: Millis,
    run: Run,
    ledger: Ledger<'a>,
    /// What this pass writes. Reads look here first.
    nodes: BTreeMap<String, Arc<Node>>,
    objects: BTreeMap<Key, Value>,
    /// New constants, and deletions.
    constants: BTreeMap<Key, Write>,
    bytes: usize,
    spent: Cell<usize>,
    /// The unfinished nodes that the walk met, and whether each has a pod.
    open: HashMap<String, bool>,
    /// The template whose pod admission refused last, and why.
    forbidden: Option<(TemplateId, String)>,
    plan: Plan,
}

impl<'a> Pass<'a> {
    pub(crate) fn new(
        records: Records<'a>,
        program: &'a Program,
        arguments: &'a Values,
        run: Run,
        rules: &'a dyn ApiRules,
        now: Millis,
    ) -> Self {
        Self {
            records,
            program,
            arguments,
            rules,
            now,
            run,
            ledger: Ledger::new(records.store),
            nodes: BTreeMap::new(),
            objects: BTreeMap::new(),
            constants: BTreeMap::new(),
            bytes: 0,
            spent: Cell::new(0),
            open: HashMap::new(),
            forbidden: None,
            plan: Plan::default(),
        }
    }

    /// Returns the new state of the run, the writes that must be committed with it, and when to look again.
    pub(crate) fn run(mut self) -> (Run, Vec<Write>, Plan) {
        if let Err(why) = self.advance_workflow() {
            self.conclude(Phase::Error, Some(why));
        }
        // A complete walk corrects the counts, which merges and retries do not maintain.
        if !self.is_full() {
            self.run.open = self.open.len() as u64;
            self.run.pods = self.open.values().filter(|has_pod| **has_pod).count() as u64;
        }
        self.run.stale |= !self.nodes.is_empty();
        let mut writes = self.ledger.writes();
        writes.extend(self.constants.into_values());
        writes.extend(self.nodes.values().map(|node| self.records.put_node(node)));
        writes.extend(self.objects.into_iter().map(|(key, value)| replace(self.records.store, key, value)));
        (self.run, writes, self.plan)
    }

    fn node(&self, path: &str) -> Option<Arc<Node>> {
        self.nodes.get(path).cloned().or_else(|| self.records.node(path))
    }

    fn object(&self, key: &Key) -> Option<&Value> {
        self.objects.get(key).or_else(|| Some(self.records.store.get(key)?.value()))
    }

    fn write(&mut self, key: Key, value: Value) {
        self.bytes += value.to_string().len();
        self.objects.insert(key, value);
    }

    fn template(&self, id: &TemplateId) -> Outcome<&'a Template> {
        self.program.templates.get(id).ok_or_else(|| format!("template '{}' is not defined", id.name))
    }

    fn name_of(&self, path: &str) -> String {
        format!("{}{path}", self.records.key.name)
    }

    /// Records a node, if it has changed.
    fn save(&mut self, node: Arc<Node>) -> Arc<Node> {
        if node.phase.is_finished() {
            self.open.remove(&node.path);
            self.run.daemons.remove(&node.path);
        } else {
            self.open.insert(node.path.clone(), node.pod.is_some());
        }
        let old = self.node(&node.path);
        if old.as_ref() == Some(&node) {
            return node;
        }
        let load =
            |node: &Node| if node.phase.is_finished() { (0, 0) } else { (1, u64::from(node.pod.is_some())) };
        let (before, after) = (old.as_deref().map_or((0, 0), load), load(&node));
        self.run.open = (self.run.open + after.0).saturating_sub(before.0);
        self.run.pods = (self.run.pods + after.1).saturating_sub(before.1);
        self.run.totals.replace(old.as_deref(), Some(&node));
        if self.run.totals.nodes > MAX_NODES {
            self.abort(format!("the workflow exceeds the limit of {MAX_NODES} nodes: split it"));
        } else if self.run.totals.bytes > MAX_WORKFLOW_BYTES {
            let limit = MAX_WORKFLOW_BYTES >> 20;
            self.abort(format!("the workflow's parameters exceed the limit of {limit} MiB: use artifacts"));
        }
        if node.is_daemoned() {
            self.run.daemons.insert(node.path.clone());
        }
        self.bytes += node.bytes();
        self.nodes.insert(node.path.clone(), node.clone());
        if old.is_none_or(|old| node.phase.is_finished() && !old.phase.is_finished()) {
            self.measure_node(&node);
        }
        node
    }

    fn end(&self, node: &mut Node, phase: Phase, message: Option<String>) {
        node.message = message.map(|message| clip(&message, MESSAGE_BYTES).into());
        (node.phase, node.finished) = (phase, Some(self.now));
        (node.request, node.report, node.uploads) = (None, None, Vec::new());
    }

    fn abort(&mut self, why: String) {
        self.run.aborted.get_or_insert(why);
    }

    fn is_full(&self) -> bool {
        let is_costly = !self.nodes.is_empty() && self.spent.get() > MAX_COST / 4;
        is_costly || self.nodes.len() >= NODES_PER_PASS || self.bytes >= BYTES_PER_PASS
    }

    /// Whether `at` has come. If not, the workflow is reconciled again then.
    fn is_due(&mut self, at: Millis) -> bool {
        time::until(self.now, at).map(|wait| self.plan.requeue(wait)).is_none()
    }

    /// A field of the spec that users may change while the workflow runs.
    fn live<T: Deserialize<'a>>(&self, field: &str) -> Option<T> {
        T::deserialize(self.records.workflow.value()["spec"].get(field)?).ok()
    }

    /// Why a node has to end now.
    fn halt(&mut self, node: &Node) -> Option<String> {
        let seconds = self.live("activeDeadlineSeconds").or(self.program.spec.active_deadline_seconds);
        let deadline =
            seconds.filter(|_| !node.in_exit).map(|seconds| self.run.started + Millis::from(seconds) * 1000);
        let deadline = deadline.into_iter().chain(node.deadline).min();
        match self.live("shutdown") {
            _ if self.run.aborted.is_some() => self.run.aborted.clone(),
            Some(Shutdown::Terminate) => Some("Stopped with strategy 'Terminate'".into()),
            Some(Shutdown::Stop) if !node.in_exit => Some("Stopped with strategy 'Stop'".into()),
            _ => deadline.filter(|at| self.is_due(*at)).map(|_| "Step exceeded its deadline".into()),
        }
    }

    /// Whether suspension and the workflow's parallelism allow more work.
    fn has_capacity(&self) -> bool {
        let parallelism =
            self.live("parallelism").or(self.program.spec.parallelism).filter(|limit| *limit > 0);
        let is_suspended = self.live("suspend") == Some(true) && self.live::<Shutdown>("shutdown").is_none();
        !is_suspended && !self.is_full() && self.run.pods < parallelism.unwrap_or(MAX_PODS).min(MAX_PODS)
    }
}
