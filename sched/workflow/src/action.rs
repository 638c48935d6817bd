//! What users and the leader's executor do to a workflow's records: resume, set, retry and report.

use crate::limits::MAX_VALUE_BYTES;
use crate::names;
use crate::pool;
use crate::record::{Kind, Node, Phase, Records, Run};
use crate::spec::{items, text};
use crate::status;
use crate::task::{Report, with_open_request};
use gaggle_sched::state::{Expect, Key, Store, Write};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// Clients send this as `status.action` in an update of a Workflow. It is carried out, not stored.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Action {
    /// Ends the Suspend nodes that the selector matches, or all of them.
    Resume { selector: String },
    /// Supplies outputs to Suspend nodes and, with a phase, ends them.
    Set { selector: String, phase: Option<Phase>, message: Option<String>, outputs: BTreeMap<String, String> },
    /// Runs a finished workflow's failed nodes again, and the successful ones that `restart` matches.
    Retry { restart: String },
}

/// Turns a client's update of a Workflow into writes of its records. The status stays the engine's.
pub fn update(store: &Store, key: &Key, workflow: &mut Value, now: i64) -> Result<Vec<Write>, String> {
    let sent = workflow["status"].clone();
    let Some((records, run)) = Records::of(store, key).and_then(|records| Some((records, records.run()?)))
    else {
        return match sent.get("action") {
            Some(_) => Err("gaggle has not started this workflow: try again, or resubmit it".into()),
            None => Ok(Vec::new()),
        };
    };
    workflow["status"] = records.workflow.value()["status"].clone();
    let mut run = Run { stale: true, ..Run::clone(&run) };
    let action = match sent.get("action") {
        Some(action) => Some(Action::deserialize(action).map_err(|error| error.to_string())?),
        // Argo's own CLI retries by writing the whole object back as running.
        None => (run.phase.is_failure() && sent["phase"] == "Running")
            .then(|| Action::Retry { restart: String::new() }),
    };
    let mut writes = match action {
        None => edited_nodes(records, &sent["nodes"])?,
        Some(Action::Resume { selector }) => {
            let nodes = suspended(records, &selector)?.into_iter();
            nodes
                .map(|node| answer(records, node, BTreeMap::new(), Some(Phase::Succeeded), None))
                .collect::<Result<_, _>>()?
        }
        Some(Action::Set { selector, phase, message, outputs }) => {
            let nodes = suspended(records, &selector)?.into_iter();
            nodes
                .map(|node| answer(records, node, outputs.clone(), phase, message.clone()))
                .collect::<Result<_, _>>()?
        }
        Some(Action::Retry { restart }) => {
            let mut writes = retry(records, &mut run, &restart, now)?;
            if let Some(spec) = workflow["spec"].as_object_mut() {
                spec.remove("shutdown");
            }
            *workflow = status::apply(workflow.take(), &run);
            writes.push(records.put_run(&run));
            return Ok(writes);
        }
    };
    if !writes.is_empty() {
        writes.push(records.put_run(&run));
    }
    Ok(writes)
}

/// Hands the answer to an `http` or `resource` node's request to the engine.
pub fn report(store: &Store, node_key: &Key, report: Report) -> Option<Write> {
    with_open_request(store, node_key, |records, node| {
        Some(records.put_node(&Node { report: Some(report.into()), ..Node::clone(&node) }))
    })
}

fn suspended(records: Records, selector: &str) -> Result<Vec<Node>, String> {
    let mut found = Vec::new();
    for node in
        records.nodes().iter().filter(|node| node.kind == Kind::Suspend && node.phase == Phase::Running)
    {
        if node.report.is_none() && matches(records, node, selector)? {
            found.push(Node::clone(node));
        }
    }
    if found.is_empty() && !selector.is_empty() {
        return Err(format!("no suspended node matches {selector}"));
    }
    Ok(found)
}

fn answer(
    records: Records,
    mut node: Node,
    outputs: BTreeMap<String, String>,
    phase: Option<Phase>,
    message: Option<String>,
) -> Result<Write, String> {
    let program = records.program();
    let declared = &program
        .as_ref()
        .and_then(|program| program.templates.get(&node.template))
        .ok_or("the node's template is missing")?
        .outputs;
    if let Some(name) = outputs.keys().find(|name| declared.parameter(name).is_none()) {
        return Err(format!("the node has no output parameter '{name}'"));
    }
    node.outputs.parameters.extend(outputs);
    node.message = message.or(node.message);
    if node.bytes() > MAX_VALUE_BYTES {
        return Err(format!("the outputs exceed the limit of {} MiB", MAX_VALUE_BYTES >> 20));
    }
    let mut unset =
        declared.parameters.iter().filter(|output| output.value.is_none() && output.fallback().is_none());
    match (phase, unset.find(|output| !node.outputs.parameters.contains_key(&output.name))) {
        (Some(Phase::Succeeded), Some(output)) => {
            return Err(format!(
                "the output parameter '{}' has no value: supply it with `node set`",
                output.name
            ));
        }
        (Some(phase), _) if phase.is_finished() => {
            let error = phase
                .is_failure()
                .then(|| node.message.clone().unwrap_or_else(|| "stopped by a user".into()));
            node.report = Some(Box::new(Report { error, ..Report::default() }));
        }
        _ => {}
    }
    Ok(records.put_node(&node))
}

/// Argo's own CLI edits `status.nodes`. Its copy may be stale, so only changes to Suspend nodes count.
fn edited_nodes(records: Records, sent: &Value) -> Result<Vec<Write>, String> {
    let mut writes = Vec::new();
    for edited in
        sent.as_object().into_iter().flat_map(|nodes| nodes.values()).filter(|node| node["type"] == "Suspend")
    {
        let node = text(&edited["name"]).strip_prefix(&records.key.name).and_then(|path| records.node(path));
        let Some(node) = node.filter(|node| node.kind == Kind::Suspend && node.phase == Phase::Running)
        else {
            continue;
        };
        let outputs = items(&edited["outputs"]["parameters"]).iter();
        let outputs = outputs
            .filter_map(|output| Some((text(&output["name"]).into(), output["value"].as_str()?.into())))
            .collect();
        let phase = Phase::deserialize(&edited["phase"]).ok().filter(|phase| phase.is_finished());
        if phase.is_some() || outputs != node.outputs.parameters {
            writes.push(answer(
                records,
                Node::clone(&node),
                outputs,
                phase,
                edited["message"].as_str().map(Into::into),
            )?);
        }
    }
    Ok(writes)
}

/// Argo's `--node-field-selector`.
fn matches(records: Records, node: &Node, selector: &str) -> Result<bool, String> {
    let name = format!("{}{}", records.key.name, node.path);
    selector.split(',').filter(|term| !term.is_empty()).try_fold(true, |all, term| {
        let (field, wanted) = term.split_once('=').ok_or_else(|| format!("'{term}' is not FIELD=VALUE"))?;
        let value = match field.trim_end_matches('!').trim() {
            "name" => name.clone(),
            "id" => names::node_id(&records.key.name, &node.path, 0),
            "displayName" => crate::status::display_name(node, records.program().as_deref())
                .unwrap_or_else(|| name.clone()),
            "templateName" | "templateRef.template" => node.template.name.clone(),
            "templateRef.name" => node.template.scope.split('/').nth(1).unwrap_or_default().into(),
            "phase" => format!("{:?}", node.phase),
            other => {
                let input =
                    other.strip_prefix("inputs.parameters.").and_then(|rest| rest.strip_suffix(".value"));
                let input =
                    input.ok_or_else(|| format!("nodes cannot be selected by '{other}': try displayName"))?;
                node.inputs.parameters.get(input).cloned().unwrap_or_default()
            }
        };
        Ok(all && (value == wanted.trim_start_matches('=')) != field.ends_with('!'))
    })
}

/// Deletes the records of what has to run again. The engine then recreates the groups and finds the rest done.
fn retry(records: Records, run: &mut Run, restart: &str, now: i64) -> Result<Vec<Write>, String> {
    if !run.phase.is_failure() && (run.phase != Phase::Succeeded || restart.is_empty()) {
        return Err(format!("the workflow is {:?}: only a failed one can be retried", run.phase));
    }
    let nodes = records.nodes();
    let stale = stale_paths(records, &nodes, restart)?;
    let mut writes = Vec::new();
    for node in nodes.iter().filter(|node| stale.contains(node.path.as_str())) {
        run.totals.replace(Some(node), None);
        writes.push(Write::delete(records.node_key(&node.path), Expect::Present));
    }
    let Run { retries, outputs, totals, started, finished, earlier_seconds, .. } = std::mem::take(run);
    let earlier_seconds = Some(earlier_seconds.unwrap_or(0) + (finished.unwrap_or(now) - started) / 1000);
    *run = Run { started: now, retries: retries + 1, earlier_seconds, outputs, totals, ..Run::default() };
    Ok(writes)
}

/// The failures that failed the workflow, the nodes to restart, the groups around both, and all that followed.
fn stale_paths<'a>(
    records: Records,
    nodes: &'a [Arc<Node>],
    restart: &str,
) -> Result<HashSet<&'a str>, String> {
    let by_path: HashMap<&str, &Node> = nodes.iter().map(|node| (node.path.as_str(), &**node)).collect();
    let lineage = |node: &'a Node| {
        std::iter::successors(Some(node), |node| by_path.get(node.parent.as_deref()?).copied())
    };
    let (mut members, mut followers) =
        (HashMap::<&str, Vec<&Node>>::new(), HashMap::<&str, Vec<&Node>>::new());
    // `reopened` nodes keep their successful members. `dropped` ones do not.
    let (mut reopened, mut dropped) = (Vec::from_iter(by_path.get("").copied()), Vec::new());
    for node in nodes {
        node.parent.iter().for_each(|parent| members.entry(parent).or_default().push(node));
        let hooked = node.parent.iter().filter(|_| node.is_hook);
        node.after.iter().chain(hooked).for_each(|path| followers.entry(path).or_default().push(node));
        if !restart.is_empty() && matches(records, node, restart)? {
            dropped.push(&**node);
            reopened.extend(lineage(node));
        } else if pool::is_excused(node) {
            reopened.extend(lineage(node));
        } else if lineage(node).all(|node| !matches!(node.phase, Phase::Succeeded | Phase::Skipped)) {
            // Attempts count from the first again.
            if node.attempt > Some(0) { dropped.push(node) } else { reopened.push(node) }
        }
    }
    if !restart.is_empty() && !nodes.iter().any(|node| matches(records, node, restart) == Ok(true)) {
        return Err(format!("no node matches {restart}"));
    }
    dropped.extend(reopened.iter().filter_map(|node| followers.get(node.path.as_str())).flatten());
    let mut stale = HashSet::new();
    while let Some(node) = dropped.pop() {
        if stale.insert(node.path.as_str()) {
            dropped.extend(
                [&members, &followers].into_iter().filter_map(|map| map.get(node.path.as_str())).flatten(),
            );
        }
    }
    stale.extend(reopened.iter().map(|node| node.path.as_str()));
    // A group that runs again needs its daemons again.
    for daemon in nodes.iter().filter(|node| node.ip.is_some()) {
        if daemon.boundary.as_deref().is_some_and(|boundary| stale.contains(boundary)) {
            stale.extend(lineage(daemon).map(|node| node.path.as_str()));
        }
    }
    Ok(stale)
}
