//! A run of `gaggle map` as people see it: with a step for each file, in place of its workers.

use super::{text, tree};
use anyhow::Result;
use gaggle_client_base::workflow::{Client, WORKFLOWS, task_list};
use gaggle_workflow::overview::{Row, State};
use gaggle_workflow::pool;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

/// The workflow, with its tasks among its nodes. It keeps its workers if the tasks cannot be read.
pub(super) async fn get(client: &Client, name: &str) -> Result<Value> {
    let mut workflow = client.get(WORKFLOWS, name).await?;
    if task_list(&workflow).is_some()
        && let Ok(tasks) = client.tasks(name, None).await
    {
        replace_workers(&mut workflow, &tasks.items);
        tasks.warning.inspect(|warning| eprintln!("Warning: {warning}"));
    }
    Ok(workflow)
}

/// A worker stays only if it has failed or was lost, or says why it waits.
fn replace_workers(workflow: &mut Value, tasks: &[Row]) {
    let pool =
        tree::nodes(workflow).find(|node| node["templateName"] == pool::STEP && node["type"] == "Steps");
    let Some(pool) = pool.map(|node| node["id"].clone()) else { return };
    let Some(nodes) = workflow["status"]["nodes"].as_object_mut() else { return };
    nodes.retain(|_, node| {
        node["boundaryID"] != pool
            || node["message"] == pool::LOST
            || matches!(text(&node["phase"]), "Pending" | "Failed" | "Error") && node["message"].is_string()
    });
    for (index, task) in tasks.iter().enumerate() {
        let (phase, remark) = match task.state {
            State::Failed => ("Failed", None),
            State::Running => ("Running", None),
            State::Succeeded => ("Succeeded", None),
            State::Pending => ("Pending", None),
            State::NotRun => ("Omitted", Some("not run")),
            State::UpToDate => ("Succeeded", Some("up to date")),
        };
        let started = task.since.and_then(|since| Timestamp::from_second(since.cast_signed()).ok());
        let node = json!({
            "id": task.key, "name": format!("({index})"), "displayName": task.name, "type": "Pod", "boundaryID": pool,
            "phase": phase, "message": remark.or(task.message.as_deref()), "podName": task.pod, "hostNodeName": task.node,
            "startedAt": started.map(|at| at.to_string()), tree::SECONDS: task.seconds,
        });
        nodes.insert(task.key.clone(), node);
    }
}
