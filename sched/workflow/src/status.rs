//! A Workflow's status in Argo's form. The stored object has a summary; `status.nodes` is joined in on reading.

use crate::expr::{Env, clip};
use crate::names::{self, COMPLETED, DISPLAY_NAME, PHASE};
use crate::record::{Artifact, Kind, Node, Phase, Records, Run, Values, compact};
use crate::spec::{Program, overlay};
use crate::time;
use gaggle_sched::state::Object;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

const MAX_DISPLAY_NAME_BYTES: usize = 256;

fn summary(run: &Run) -> Value {
    let condition = |name, holds| json!({"type": name, "status": if holds { "True" } else { "False" }});
    let finished = run.phase.is_finished();
    let (done, total) = run.progress.unwrap_or((run.totals.succeeded, run.totals.work));
    let mut conditions = vec![condition("PodRunning", run.pods > 0 && !finished)];
    conditions.extend(finished.then(|| condition("Completed", true)));
    compact(&json!({
        "phase": run.phase, "message": run.message, "conditions": conditions, "outputs": values(&run.outputs),
        "startedAt": time::format(run.started), "finishedAt": run.finished.map(time::format),
        "progress": format!("{done}/{total}"), "earlierSeconds": run.earlier_seconds,
        "resourcesDuration": {"cpu": run.totals.cpu, "memory": run.totals.memory},
    }))
}

/// The Workflow with the status and labels of its run.
pub(crate) fn apply(mut workflow: Value, run: &Run) -> Value {
    workflow["status"] = summary(run);
    overlay(
        workflow,
        &json!({"metadata": {"labels": {PHASE: run.phase, COMPLETED: run.phase.is_finished().to_string()}}}),
    )
}

pub(crate) fn is_applied(workflow: &Value, run: &Run) -> bool {
    let labels = &workflow["metadata"]["labels"];
    workflow["status"] == summary(run)
        && labels[PHASE] == json!(run.phase)
        && labels[COMPLETED] == run.phase.is_finished().to_string().as_str()
}

fn values(values: &Values) -> Value {
    let artifact = |artifact: &Artifact| {
        let git = artifact.url.as_deref().and_then(crate::spec::git::Git::in_url);
        let url = artifact.url.as_ref().filter(|_| git.is_none());
        let entry = json!({
            "name": artifact.name, "path": artifact.path, "subPath": artifact.sub_path,
            "s3": {"key": artifact.blob}, "raw": {"data": artifact.data}, "http": {"url": url}, "git": git,
            "deleted": artifact.transient && artifact.blob.is_none() && artifact.bucket.is_none(),
        });
        artifact.bucket.iter().fold(entry, |entry, bucket| overlay(entry, &json!(bucket)))
    };
    json!({
        "parameters": Value::from_iter(values.parameters.iter().map(|(name, value)| json!({"name": name, "value": value}))),
        "artifacts": Value::from_iter(values.artifacts.iter().map(artifact)),
        "result": values.result, "exitCode": values.exit_code,
    })
}

/// A workflow's records, taken from the store so that they can be rendered without its lock.
pub struct Snapshot {
    name: String,
    nodes: Vec<Arc<Object>>,
    program: Option<Arc<Object>>,
}

impl Snapshot {
    /// Takes the workflow's nodes and program. They are shared with the store, not copied.
    pub fn of(records: Records) -> Self {
        let nodes = records.owned(crate::record::NODES).map(|(_, node)| node.clone()).collect();
        Self {
            name: records.key.name.clone(),
            nodes,
            program: records.store.get(&records.constant_key("program")).cloned(),
        }
    }

    /// Adds `status.nodes`, if the engine has any.
    pub fn join(&self, workflow: &mut Value) {
        let Some(status) =
            workflow.get_mut("status").filter(|status| status.is_object() && !self.nodes.is_empty())
        else {
            return;
        };
        let mut nodes: Vec<Arc<Node>> = self.nodes.iter().filter_map(|node| node.typed()).collect();
        nodes.sort_by_key(|node| node.serial);
        let program = self.program.as_ref().and_then(|program| program.typed::<Program>());
        status["nodes"] = Tree::new(&self.name, &nodes).render(&nodes, program.as_deref());
        if let Some(program) = program.filter(|program| program.spec.workflow_template_ref.is_some()) {
            status["storedWorkflowTemplateSpec"] = program.source.spec.clone();
        }
    }
}

/// Records point to their parents and predecessors. Argo's `children` point the other way.
struct Tree<'a> {
    workflow: &'a str,
    nodes: HashMap<&'a str, (&'a Node, String)>,
    members: HashMap<&'a str, Vec<&'a Node>>,
}

impl<'a> Tree<'a> {
    fn new(workflow: &'a str, nodes: &'a [Arc<Node>]) -> Self {
        let (mut tree, mut taken) =
            (Self { workflow, nodes: HashMap::new(), members: HashMap::new() }, HashSet::new());
        for node in nodes {
            let id = (0..)
                .map(|salt| names::node_id(workflow, &node.path, salt))
                .find(|id| taken.insert(id.clone()));
            tree.nodes.insert(&node.path, (node, id.unwrap_or_default()));
            if let Some(parent) = node.parent.as_deref().filter(|_| !node.is_hook) {
                tree.members.entry(parent).or_default().push(node);
            }
        }
        tree
    }

    fn id(&self, path: &str) -> Option<&str> {
        Some(&self.nodes.get(path)?.1)
    }

    fn parent(&self, node: &Node) -> Option<&'a Node> {
        Some(self.nodes.get(node.parent.as_deref()?)?.0)
    }

    /// Argo has no node for a loop among steps: the items belong to the step group.
    fn is_hidden(&self, node: &Node) -> bool {
        node.kind == Kind::TaskGroup && self.parent(node).is_some_and(|parent| parent.kind == Kind::StepGroup)
    }

    /// The last nodes of a subtree, which its successors hang from.
    fn outbound(&self, path: &'a str) -> Vec<&'a str> {
        let (mut found, mut next) = (Vec::new(), vec![path]);
        while let Some(path) = next.pop() {
            let Some(members) = self.members.get(path) else {
                found.push(path);
                continue;
            };
            let followed: HashSet<_> = members.iter().flat_map(|member| &member.after).collect();
            let last_attempt = members.iter().filter_map(|member| member.attempt).max();
            let ends = members
                .iter()
                .rev()
                .filter(|member| !followed.contains(&member.path) && member.attempt == last_attempt);
            next.extend(ends.map(|member| member.path.as_str()));
        }
        found
    }

    fn render(&self, nodes: &'a [Arc<Node>], program: Option<&Program>) -> Value {
        let shown = || nodes.iter().filter(|node| !self.is_hidden(node));
        let (mut children, mut progress) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, (u64, u64)>::new());
        // The workflow's exit handler is a root of its own.
        for node in shown().filter(|node| node.path != ".onExit") {
            let ancestors = std::iter::successors(Some(&**node), |node| self.parent(node));
            let parent = ancestors
                .clone()
                .skip(1)
                .find(|parent| !self.is_hidden(parent))
                .filter(|_| node.after.is_empty());
            for from in node
                .after
                .iter()
                .flat_map(|path| self.outbound(path))
                .chain(parent.map(|parent| parent.path.as_str()))
            {
                children.entry(from).or_default().push(self.id(&node.path));
            }
            for ancestor in ancestors.take_while(|_| node.kind.is_work()) {
                let (done, total) = progress.entry(&ancestor.path).or_default();
                (*done, *total) = (*done + u64::from(node.phase == Phase::Succeeded), *total + 1);
            }
        }
        let entries = shown().map(|node| {
            let mut entry = self.entry(node, program);
            entry["children"] = json!(children.get(node.path.as_str()));
            entry["progress"] =
                json!(progress.get(&node.path).map(|(done, total)| format!("{done}/{total}")));
            let mut entry = compact(&entry);
            if let Some(memo) = &node.memo {
                entry["memoizationStatus"] = json!(memo);
            }
            if node.kind == Kind::Suspend && !node.phase.is_finished() {
                add_open_outputs(&mut entry, node, program);
            }
            (self.id(&node.path).unwrap_or_default(), entry)
        });
        entries.collect()
    }

    fn entry(&self, node: &'a Node, program: Option<&Program>) -> Value {
        let name = format!("{}{}", self.workflow, node.path);
        let mut entry = json!({
            "id": self.id(&node.path), "name": name, "displayName": display_name(node, program).unwrap_or_else(|| name.clone()),
            "type": if matches!(node.kind, Kind::Resource | Kind::Data) { Kind::Pod } else { node.kind },
            "phase": node.phase, "message": node.message,
            "boundaryID": node.boundary.as_ref().and_then(|path| self.id(path)),
            "startedAt": time::format(node.started), "finishedAt": node.finished.map(time::format),
            "inputs": values(&node.inputs), "outputs": values(&node.outputs),
            "podName": node.pod, "hostNodeName": node.host, "podIP": node.ip, "daemoned": node.is_daemoned(),
            "nodeFlag": {"hooked": node.is_hook, "retried": node.attempt.is_some()},
            "resourcesDuration": node.usage.map(|(cpu, memory)| json!({"cpu": cpu, "memory": memory})),
        });
        match (node.template.scope.split_once('/'), node.template.given_name()) {
            (_, "") => {}
            (None, template) => entry["templateName"] = template.into(),
            (Some((scope, name)), template) => {
                entry["templateRef"] =
                    json!({"name": name, "template": template, "clusterScope": scope == "cluster"});
            }
        }
        if matches!(node.kind, Kind::Steps | Kind::Dag) && node.phase.is_finished() {
            entry["outboundNodes"] =
                self.outbound(&node.path).into_iter().filter_map(|path| self.id(path)).collect();
        }
        entry
    }
}

/// What the node's template calls it, or else its task. A name with a tag that has no value is not used.
pub(crate) fn display_name(node: &Node, program: Option<&Program>) -> Option<String> {
    let annotated = || {
        let pattern = program?.templates.get(&node.template)?.annotations.get(DISPLAY_NAME)?;
        let input =
            |tag: &str| Some(json!(node.inputs.parameters.get(tag.strip_prefix("inputs.parameters.")?)?));
        let name = Env::new(node.started, &Cell::default(), input).render(pattern).ok()?;
        let attempt = node.attempt.map(|number| format!("({number})")).unwrap_or_default();
        Some(format!("{}{attempt}", clip(&name, MAX_DISPLAY_NAME_BYTES)))
    };
    annotated().or_else(|| node.display.clone())
}

/// Shows which outputs a Suspend node waits for.
fn add_open_outputs(entry: &mut Value, node: &Node, program: Option<&Program>) {
    let template = program.and_then(|program| program.templates.get(&node.template));
    if let Some(declared) = template.and_then(|template| template.json["outputs"].get("parameters")) {
        entry["outputs"]["parameters"] = overlay(declared.clone(), &values(&node.outputs)["parameters"]);
    }
}
