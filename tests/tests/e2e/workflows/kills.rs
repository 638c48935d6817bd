//! Seeded random DAGs on nodes that lose power, compared with a sequential evaluation.

use super::PATIENCE;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, on_cluster};
use gaggle_lab::seed::Seed;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const SEEDS: [u64; 3] = [1, 2, 3];
const TASKS: u64 = 12;
const MODULUS: u64 = 1_000_003;

/// A workflow whose tasks combine their dependencies' outputs, and each task's expected output.
fn random_dag(seed: u64) -> (Value, BTreeMap<String, String>) {
    let (mut random, mut tasks, mut values) = (Seed::new(seed), Vec::new(), Vec::new());
    for index in 0..TASKS {
        let needs: Vec<_> = (0..index).filter(|_| random.below(3) == 0).collect();
        let terms = needs
            .iter()
            .map(|need| format!(" + {} * {{{{tasks.t{need}.outputs.parameters.out}}}}", need + 2));
        let sum = format!("{}{}", seed + index, terms.collect::<String>());
        let value = needs.iter().map(|need| (need + 2) * values[*need as usize]).sum::<u64>();
        values.push((seed + index + value) % MODULUS);
        tasks.push(json!({
            "name": format!("t{index}"), "template": "add", "arguments": {"parameters": [{"name": "sum", "value": sum}]},
            "dependencies": Vec::from_iter(needs.iter().map(|need| format!("t{need}"))),
        }));
    }
    let script = format!("sleep 3; echo $((({{{{inputs.parameters.sum}}}}) % {MODULUS})) > /tmp/out");
    let workflow = json!({
        "apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "metadata": {"name": format!("seed-{seed}")},
        "spec": {"entrypoint": "main", "parallelism": 2, "templates": [
            {"name": "main", "dag": {"tasks": tasks}},
            {
                "name": "add", "container": {"image": "busybox", "command": ["sh", "-c", script]},
                "inputs": {"parameters": [{"name": "sum"}]},
                "outputs": {"parameters": [{"name": "out", "valueFrom": {"path": "/tmp/out"}}]},
            },
        ]},
    });
    let expected =
        values.iter().enumerate().map(|(index, value)| (format!("seed-{seed}.t{index}"), value.to_string()));
    (workflow, expected.collect())
}

/// The finished tasks of all workflows, by name.
fn finished(client: &Desktop) -> Result<BTreeMap<String, Value>> {
    let workflows = client.list("workflows", "")?;
    let nodes = workflows
        .iter()
        .filter_map(|workflow| workflow["status"]["nodes"].as_object())
        .flat_map(|nodes| nodes.values());
    let tasks = nodes.filter(|node| node["type"] == "Pod" && node["finishedAt"].is_string());
    let entry = |node: &Value| {
        let run = ["phase", "message", "finishedAt", "podName", "hostNodeName"].map(|field| &node[field]);
        let facts = json!({"run": run, "out": node["outputs"]["parameters"][0]["value"]});
        (node["name"].as_str().unwrap_or_default().to_owned(), facts)
    };
    Ok(tasks.map(entry).collect())
}

#[test]
fn full_random_dags_give_sequential_results_when_nodes_lose_power() {
    on_cluster(3, |bench| {
        bench.each(Desktop::make_kubeconfig)?;
        let (mut expected, mut seen) = (BTreeMap::new(), BTreeMap::new());
        for (workflow, outputs) in SEEDS.map(random_dag) {
            bench.desktop(1).kubectl_with("create -f -", &workflow.to_string())?.ok()?;
            expected.extend(outputs);
        }
        let mut progress = |client: &Desktop, wanted: usize| {
            let now = bench.wait_until(PATIENCE, &format!("{wanted} finished tasks"), || {
                Ok(Some(finished(client)?).filter(|now| now.len() >= wanted))
            })?;
            let changed: Vec<_> =
                seen.iter().filter(|(name, facts)| now.get(*name) != Some(*facts)).collect();
            ensure!(changed.is_empty(), "these ran again: {changed:?}\n{now:?}");
            seen = now;
            Ok(seen.len())
        };
        let mut count = 0;
        for kills_leader in [true, false, true] {
            let (leader, others) = bench.leader_and_others(&bench.assembled(&[1, 2, 3])?)?;
            let (victim, client) = (if kills_leader { leader } else { others[1] }, others[0]);
            count = progress(client, (count + 2).min(expected.len()))?;
            ensure!(count < expected.len(), "the workflows ended before a node was killed");
            println!("{count} tasks have finished: killing {}", victim.name());
            victim.power_cut()?;
            victim.boot()?;
        }
        bench.assembled(&[1, 2, 3])?;
        progress(bench.desktop(1), expected.len())?;
        for (name, value) in &expected {
            ensure!(seen[name]["out"] == *value, "{name} should give {value}: {}", seen[name]);
        }
        bench
            .desktop(1)
            .gaggle(&format!("workflow wait {}", SEEDS.map(|seed| format!("seed-{seed}")).join(" ")))?
            .ok()?;
        Ok(())
    });
}
