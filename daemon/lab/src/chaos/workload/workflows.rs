//! One workflow after another: a step makes an artifact, parallel steps hash it, and a last one joins their results.

use super::{Ending, Findings, Scene, Workload, repeated, sha256};
use crate::history::fixture::{IMAGE, NAMESPACE};
use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

const ARTIFACT_BYTES: usize = 300_000;
const PARTS: usize = 3;
const POLL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Workflows;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Workflow {
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: Phase,
    message: String,
    outputs: Outputs,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
enum Phase {
    Succeeded,
    Failed,
    Error,
    #[default]
    #[serde(other)]
    Unfinished,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Outputs {
    parameters: Vec<Parameter>,
}

#[derive(Deserialize)]
struct Parameter {
    value: String,
}

impl Workload for Workflows {
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings> {
        let access = &scene.cluster.access;
        let collection = format!("/apis/argoproj.io/v1alpha1/namespaces/{NAMESPACE}/workflows");
        let mut seed = scene.seed("workflows");
        let mut violations = Vec::new();
        for round in 1.. {
            let name = format!("round-{round}");
            let manifest = manifest(&name);
            let mut is_submitted = false;
            let mut last = Ok(());
            // Any request may fail during a fault, and is then repeated through another node.
            let status = loop {
                ending
                    .check_time(&format!("workflow {name}"))
                    .with_context(|| format!("last answer: {last:?}"))?;
                let node = *seed.pick(&scene.cluster.nodes());
                if !is_submitted {
                    let answer = access.ask(node, "POST", &collection, Some(("application/json", &manifest)));
                    is_submitted = answer.as_ref().is_ok_and(|answer| matches!(answer.code, 201 | 409));
                    last = if is_submitted { Ok(()) } else { Err(format!("{answer:?}")) };
                } else if let Ok(answer) = access.ask(node, "GET", &format!("{collection}/{name}"), None)
                    && let Ok(Workflow { status }) = answer.parse()
                    && status.phase != Phase::Unfinished
                {
                    break status;
                }
                std::thread::sleep(POLL);
            };
            violations.extend(judge(&name, &status));
            if ending.faults.wait(PAUSE) {
                return Ok(Findings {
                    summary: format!("{round} workflows of {} steps", PARTS + 2),
                    violations,
                });
            }
        }
        unreachable!("the rounds have no end")
    }
}

fn manifest(name: &str) -> Value {
    let script = |source: &str| json!({"image": IMAGE, "command": ["sh", "-e"], "source": source});
    let make = format!("yes {name} | head -c {ARTIFACT_BYTES} > /tmp/data");
    let part = "sleep 1; { echo {{inputs.parameters.part}}; cat /tmp/data; } | sha256sum | cut -c 1-64";
    let join = r#"echo '{{inputs.parameters.hashes}}' | tr -cd 0-9a-f > /tmp/joined"#;
    json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": name},
        "spec": {
            "entrypoint": "main",
            "templates": [
                {"name": "main", "dag": {"tasks": [
                    {"name": "make", "template": "make"},
                    {"name": "part", "template": "part", "depends": "make", "withSequence": {"count": PARTS.to_string()},
                     "arguments": {
                        "parameters": [{"name": "part", "value": "{{item}}"}],
                        "artifacts": [{"name": "data", "from": "{{tasks.make.outputs.artifacts.data}}"}],
                    }},
                    {"name": "join", "template": "join", "depends": "part", "arguments": {
                        "parameters": [{"name": "hashes", "value": "{{tasks.part.outputs.result}}"}],
                    }},
                ]}},
                {"name": "make", "script": script(&make), "retryStrategy": retries(),
                 "outputs": {"artifacts": [{"name": "data", "path": "/tmp/data"}]}},
                {"name": "part", "script": script(part), "retryStrategy": retries(),
                 "inputs": {"parameters": [{"name": "part"}], "artifacts": [{"name": "data", "path": "/tmp/data"}]}},
                {"name": "join", "script": script(join), "retryStrategy": retries(),
                 "inputs": {"parameters": [{"name": "hashes"}]},
                 "outputs": {"parameters": [{"name": "joined", "globalName": "joined", "valueFrom": {"path": "/tmp/joined"}}]}},
            ],
        },
    })
}

/// A step may fail on a full disk.
fn retries() -> Value {
    json!({"limit": "50", "retryPolicy": "Always"})
}

/// What the steps give when they run directly.
fn expected(name: &str) -> String {
    let hash =
        |part: usize| sha256(&[format!("{part}\n").into_bytes(), repeated(name, ARTIFACT_BYTES)].concat());
    (0..PARTS).map(hash).collect()
}

fn judge(name: &str, status: &Status) -> Option<String> {
    if status.phase != Phase::Succeeded {
        return Some(format!("workflow {name} ended as {:?}: {}", status.phase, status.message));
    }
    let result = status.outputs.parameters.first().map_or("", |parameter| &parameter.value);
    (result != expected(name))
        .then(|| format!("workflow {name} gave {result:?}, a direct run {:?}", expected(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_result_of_a_direct_run_passes() {
        let verdict = |phase: &str, value: String| {
            let status =
                json!({"phase": phase, "message": "why", "outputs": {"parameters": [{"value": value}]}});
            judge("a", &serde_json::from_value(status).unwrap()).unwrap_or_default()
        };
        assert_eq!(verdict("Succeeded", expected("a")), "");
        assert!(verdict("Succeeded", expected("b")).contains("a direct run"));
        assert_eq!(verdict("Error", expected("a")), "workflow a ended as Error: why");
    }
}
