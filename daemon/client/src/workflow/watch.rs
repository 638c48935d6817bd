//! `watch` and `wait`. They poll the summary: a watch would send every node of a large workflow each time.

use super::{files, say, text, tree};
use anyhow::{Result, ensure};
use console::Term;
use gaggle_client_base::outage::ride_out;
use gaggle_client_base::workflow::Client;
use serde_json::Value;
use std::collections::HashMap;

pub(crate) use gaggle_client_base::text::printable;
pub(crate) use gaggle_client_base::workflow::{POLL, is_finished};

pub(crate) fn verdict(workflow: &Value) -> Result<()> {
    let (name, phase) = (text(&workflow["metadata"]["name"]), tree::phase(workflow));
    ensure!(phase == "Succeeded", "{name} {phase}: {}", printable(text(&workflow["status"]["message"])));
    Ok(())
}

pub(crate) async fn until_finished(client: &Client, name: &str) -> Result<Value> {
    let mut workflow = client.summary(name).await?;
    while !is_finished(&workflow) {
        workflow = next_summary(client, name).await?;
    }
    Ok(workflow)
}

pub(crate) async fn next_summary(client: &Client, name: &str) -> Result<Value> {
    tokio::time::sleep(POLL).await;
    ride_out(async || client.summary(name).await).await
}

pub(crate) async fn wait(client: &Client, name: &str) -> Result<()> {
    let workflow = until_finished(client, name).await?;
    verdict(&workflow)
        .and_then(|()| say(format!("{name} Succeeded at {}", text(&workflow["status"]["finishedAt"]))))
}

/// Redraws the tree on a terminal. In a pipe it prints one line per change.
pub(crate) async fn watch(client: &Client, name: &str) -> Result<()> {
    let (terminal, mut drawn, mut told) = (Term::buffered_stdout(), 0, HashMap::new());
    let mut workflow = files::get(client, name).await?;
    loop {
        if terminal.is_term() {
            terminal.clear_last_lines(drawn)?;
            drawn = if is_finished(&workflow) { 0 } else { draw(&terminal, &workflow)? };
            terminal.flush()?;
        } else {
            tell_changes(&workflow, &mut told)?;
        }
        if is_finished(&workflow) {
            return tree::show(&workflow, None).and_then(|()| verdict(&workflow));
        }
        if next_summary(client, name).await?["metadata"]["resourceVersion"]
            != workflow["metadata"]["resourceVersion"]
        {
            workflow = ride_out(async || files::get(client, name).await).await?;
        }
    }
}

fn draw(terminal: &Term, workflow: &Value) -> Result<usize> {
    let ((height, width), mut page) = (terminal.size(), Vec::new());
    let height = usize::from(height).saturating_sub(1);
    tree::write(&mut page, workflow, (height, Some(width.into())))?;
    let page = String::from_utf8_lossy(&page);
    for line in page.lines().take(height) {
        terminal.write_line(&line.chars().take(width.into()).collect::<String>())?;
    }
    Ok(page.lines().take(height).count())
}

fn tell_changes(workflow: &Value, told: &mut HashMap<String, String>) -> Result<()> {
    let mut steps: Vec<_> = tree::nodes(workflow)
        .filter(|node| matches!(text(&node["type"]), "Pod" | "Suspend" | "HTTP" | "Skipped"))
        .collect();
    steps.sort_by_key(|node| (text(&node["startedAt"]), text(&node["name"])));
    for node in steps {
        let line = printable(
            ["displayName", "phase", "message"].map(|field| text(&node[field])).join(" ").trim_end(),
        );
        if told.insert(text(&node["id"]).into(), line.clone()).as_ref() != Some(&line) {
            say(format!("[{}] {line}", text(&workflow["status"]["progress"])))?;
        }
    }
    Ok(())
}
