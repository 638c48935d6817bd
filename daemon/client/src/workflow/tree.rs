//! A workflow as `get` prints it: a summary, and its steps as a tree.

use super::{files, items, say, text};
use crate::describe::age;
use crate::output::{OutputFormat, write_object};
use crate::table::Columns;
use crate::usage;
use console::Term;
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::expr::print;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::collections::HashMap;
use std::io::{self, Write};

/// The field with the run time of a node whose start is not known.
pub(super) const SECONDS: &str = "seconds";

/// As [`show`], with the peak use of its containers.
pub(super) async fn get(client: &Client, name: &str, format: Option<&OutputFormat>) -> anyhow::Result<()> {
    let is_for_people = matches!(format, None | Some(OutputFormat::Wide));
    let workflow =
        if is_for_people { files::get(client, name).await } else { client.get(WORKFLOWS, name).await }?;
    show(&workflow, format)?;
    if is_for_people && let peaks @ [_, ..] = &usage::peaks(&client.connection, &workflow).await[..] {
        say("")?;
        Columns::default().print(&mut io::stdout().lock(), peaks)?;
    }
    Ok(())
}

pub(super) fn show(workflow: &Value, format: Option<&OutputFormat>) -> anyhow::Result<()> {
    match format {
        None | Some(OutputFormat::Wide) => {
            let width =
                Term::stdout().size_checked().filter(|_| format.is_none()).map(|(_, width)| width.into());
            Ok(write(&mut io::stdout().lock(), workflow, (usize::MAX, width))?)
        }
        Some(OutputFormat::Name) => say(text(&workflow["metadata"]["name"])),
        Some(format) => write_object(&mut io::stdout(), workflow, format),
    }
}

pub(super) fn phase(workflow: &Value) -> &str {
    workflow["status"]["phase"].as_str().unwrap_or("Pending")
}

pub(super) fn nodes(workflow: &Value) -> impl Iterator<Item = &Value> {
    workflow["status"]["nodes"].as_object().into_iter().flat_map(|nodes| nodes.values())
}

/// How long a workflow or a node has run.
pub(super) fn duration(status: &Value) -> String {
    let [start, end] =
        ["startedAt", "finishedAt"].map(|field| text(&status[field]).parse::<Timestamp>().ok());
    let earlier = status["earlierSeconds"].as_i64().unwrap_or(0);
    start
        .map(|start| {
            age::span(earlier + (end.unwrap_or_else(Timestamp::now).as_second() - start.as_second()).max(0))
        })
        .or_else(|| Some(age::span(status[SECONDS].as_f64()? as i64)))
        .unwrap_or_default()
}

/// Writes at most `height` lines, if the summary allows. Successful steps are the first to be left out. The
/// table of steps is cut to `width`.
pub(super) fn write(
    out: &mut impl Write,
    workflow: &Value,
    (height, width): (usize, Option<usize>),
) -> io::Result<()> {
    let (summary, mut steps) = (summary(workflow), steps(workflow));
    Columns::default().print(out, &summary)?;
    if steps.is_empty() {
        return Ok(());
    }
    let hidden = steps.len().saturating_sub(height.saturating_sub(summary.len() + 3));
    let mut surplus = hidden;
    for phase in ["Succeeded", "Pending"] {
        surplus -= steps.extract_if(.., |(_, node)| node["phase"] == phase).take(surplus).count();
    }
    steps.truncate(steps.len() - surplus);
    let mut rows =
        vec![["STEP", "TEMPLATE", "PODNAME", "NODE", "DURATION", "MESSAGE"].map(String::from).to_vec()];
    rows.extend(steps.iter().map(|(branch, node)| row(branch, node)));
    width.inspect(|width| fit(&mut rows, *width));
    rows.extend((hidden > 0).then(|| vec![format!("and {hidden} more")]));
    writeln!(out)?;
    Columns::default().print(out, &rows)
}

/// Leaves out TEMPLATE and then PODNAME while the steps' names and messages lack room, and then shortens those.
fn fit(rows: &mut [Vec<String>], width: usize) {
    const GAP: usize = 3;
    const MESSAGE_CHARS: usize = 24;
    const MIN_STEP_CHARS: usize = 16;
    let widest = |rows: &[Vec<String>], column: usize| {
        rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)
    };
    let middle =
        |rows: &[Vec<String>]| (1..rows[0].len() - 1).map(|column| widest(rows, column) + GAP).sum::<usize>();
    let message = widest(rows, rows[0].len() - 1).min(MESSAGE_CHARS);
    for _ in 0..2 {
        if widest(rows, 0) + GAP + middle(rows) + message > width {
            rows.iter_mut().for_each(|row| drop(row.remove(1)));
        }
    }
    let room = width.saturating_sub(GAP + middle(rows));
    let step = widest(rows, 0).min(room.saturating_sub(message).max(MIN_STEP_CHARS));
    for row in rows {
        let last = row.len() - 1;
        for (column, chars) in [(0, step), (last, room.saturating_sub(step).max(1))] {
            row[column] = console::truncate_str(&row[column], chars, "…").into();
        }
    }
}

fn summary(workflow: &Value) -> Vec<Vec<String>> {
    let (metadata, spec, status) = (&workflow["metadata"], &workflow["spec"], &workflow["status"]);
    let waits = spec["suspend"] == true
        || nodes(workflow).any(|node| node["type"] == "Suspend" && node["phase"] == "Running");
    let usage = status
        .get("resourcesDuration")
        .map(|usage| format!("{}s*(1 cpu),{}s*(100Mi memory)", usage["cpu"], usage["memory"]));
    let fields = [
        ("Name", text(&metadata["name"])),
        ("Namespace", text(&metadata["namespace"])),
        ("ServiceAccount", text(&spec["serviceAccountName"])),
        (
            "Status",
            if waits && phase(workflow) == "Running" { "Running (Suspended)" } else { phase(workflow) },
        ),
        ("Message", text(&status["message"])),
        ("Created", text(&metadata["creationTimestamp"])),
        ("Started", text(&status["startedAt"])),
        ("Finished", text(&status["finishedAt"])),
        ("Duration", &duration(status)),
        ("Progress", text(&status["progress"])),
        ("ResourcesDuration", &usage.unwrap_or_default()),
    ];
    let mut rows: Vec<_> = fields
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| vec![format!("{name}:"), value.to_string()])
        .collect();
    let lists = [
        ("Conditions:", &status["conditions"], "type", "status"),
        ("Parameters:", &spec["arguments"]["parameters"], "name", "value"),
        ("Output Parameters:", &status["outputs"]["parameters"], "name", "value"),
    ];
    for (title, list, name, value) in lists.into_iter().filter(|(_, list, ..)| !items(list).is_empty()) {
        rows.push(vec![title.into()]);
        rows.extend(items(list).iter().map(|entry| {
            vec![format!("  {}", text(&entry[name])), entry.get(value).map(print).unwrap_or_default()]
        }));
    }
    rows
}

/// The nodes in tree order, each with the lines that lead to it.
fn steps(workflow: &Value) -> Vec<(String, &Value)> {
    let retries = nodes(workflow).filter(|node| node["type"] == "Retry");
    let retry_of: HashMap<_, _> = retries
        .flat_map(|retry| {
            items(&retry["children"]).iter().map(move |child| (text(child), text(&retry["id"])))
        })
        .collect();
    let mut members: HashMap<&str, Vec<&Value>> = HashMap::new();
    for node in nodes(workflow).filter(|node| !matches!(text(&node["type"]), "StepGroup" | "TaskGroup")) {
        members
            .entry(retry_of.get(text(&node["id"])).copied().unwrap_or(text(&node["boundaryID"])))
            .or_default()
            .push(node);
    }
    let depths = depths(workflow);
    let (mut found, mut stack) = (Vec::new(), vec![(String::new(), &Value::Null)]);
    while let Some((branch, node)) = stack.pop() {
        let mut children = members.remove(text(&node["id"])).unwrap_or_default();
        // Start times are whole seconds, so they alone may put a task before one that it depends on.
        children.sort_by_cached_key(|child| {
            (text(&child["startedAt"]), depths.get(text(&child["id"])), natural(text(&child["name"])))
        });
        let stem = branch.replace("├─", "│ ").replace("└─", "  ");
        for (index, child) in children.into_iter().rev().enumerate() {
            let fork = if index == 0 { "└─" } else { "├─" };
            stack.push((if node.is_null() { " ".into() } else { format!("{stem}{fork}") }, child));
        }
        found.extend((!node.is_null()).then_some((branch, node)));
    }
    found
}

/// The length of the longest path of `children` that leads to each node, by its ID.
fn depths(workflow: &Value) -> HashMap<&str, usize> {
    let children = |id: &str| items(&workflow["status"]["nodes"][id]["children"]).iter().map(text);
    let ids = || nodes(workflow).map(|node| text(&node["id"]));
    let mut parents: HashMap<&str, usize> = HashMap::new();
    ids().flat_map(children).for_each(|child| *parents.entry(child).or_default() += 1);
    let mut ready: Vec<_> = ids().filter(|id| !parents.contains_key(id)).collect();
    let mut depths: HashMap<&str, usize> = HashMap::new();
    while let Some(id) = ready.pop() {
        let below = *depths.entry(id).or_default() + 1;
        for child in children(id) {
            depths.entry(child).and_modify(|depth| *depth = below.max(*depth)).or_insert(below);
            let left = parents.entry(child).or_default();
            *left = left.saturating_sub(1);
            ready.extend((*left == 0).then_some(child));
        }
    }
    depths
}

/// A sort key that puts `a(2)` before `a(10)`.
fn natural(name: &str) -> Vec<Result<u64, &str>> {
    name.split(['(', ')', '[', ']', ':']).map(|part| part.parse().map_err(|_| part)).collect()
}

fn row(branch: &str, node: &Value) -> Vec<String> {
    let icon = match text(&node["phase"]) {
        "Running" if node["type"] == "Suspend" => 'ǁ',
        "Running" => '●',
        "Pending" => '◷',
        "Succeeded" => '✔',
        "Failed" => '✖',
        "Error" => '⚠',
        _ => '○',
    };
    let template = match node.get("templateRef") {
        Some(to) => format!("{}/{}", text(&to["name"]), text(&to["template"])),
        None => text(&node["templateName"]).into(),
    };
    let [name, pod, host, message] =
        ["displayName", "podName", "hostNodeName", "message"].map(|field| text(&node[field]).to_owned());
    vec![format!("{branch}{icon} {name}"), template, pod, host, duration(node), message]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_task_follows_its_dependencies_within_one_second() {
        let links = [("dag", json!(["z"])), ("z", json!(["m", "a"])), ("m", json!(["a"])), ("a", json!([]))];
        let nodes = links.map(|(id, children)| {
            let boundary = (id != "dag").then_some("dag");
            (id, json!({"id": id, "name": id, "boundaryID": boundary, "children": children}))
        });
        let workflow = json!({"status": {"nodes": Value::from_iter(nodes)}});
        let order: Vec<_> = steps(&workflow).iter().map(|(_, node)| text(&node["id"])).collect();
        assert_eq!(order, ["dag", "z", "m", "a"]);
    }

    #[test]
    fn steps_fit_a_terminal() {
        let step = json!({
            "id": "a", "displayName": "step".repeat(50), "templateName": "template", "podName": "pod".repeat(9),
            "hostNodeName": "pc1", "phase": "Failed", "message": "Error (exit code 1): ".repeat(9),
        });
        for width in [60, 80, 300] {
            let mut page = Vec::new();
            write(&mut page, &json!({"status": {"nodes": {"a": step}}}), (usize::MAX, Some(width))).unwrap();
            let page = String::from_utf8(page).unwrap();
            assert!(page.lines().all(|line| line.chars().count() <= width), "{page}");
            assert!(
                page.contains("stepstep") && page.contains("pc1") && page.contains("exit code 1"),
                "{page}"
            );
            assert_eq!(page.contains("PODNAME"), width == 300);
        }
    }
}
