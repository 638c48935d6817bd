//! Fuzz targets. Expressions and templates run in the leader, so no text may make them panic, hang or exhaust its memory.

use crate::cluster::{Cluster, key, validate, yaml};
use crate::expressions::{ARGO, rows, with_env};
use gaggle_fuzz::json::{from_lines, to_lines};
use gaggle_sched::state::Store;
use gaggle_workflow::expr::jsonpath;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::json;

#[test]
fn fuzz_expressions() {
    let others = ["a == b && 1 < 2", "{{=1 + {{item.k}}[0]}} {{text}}", "$..k[?(@.n > 1)].s"];
    let document = json!({"k": [{"n": 1, "s": "é"}, {"n": 2.5}, [null]]});
    gaggle_fuzz::run(rows(ARGO).map(|(source, _)| source).chain(others), |bytes| {
        let Ok(source) = str::from_utf8(bytes) else { return };
        let value = with_env(|env| env.evaluate(source));
        let template =
            json!({"name": "main", "container": {"image": "i"}, "retryStrategy": {"expression": source}});
        let workflow = json!({"kind": "Workflow", "spec": {"entrypoint": "main", "templates": [template]}});
        // Tags in the source are checked as tags.
        if value.is_ok() && !source.contains("{{") {
            assert_eq!(validate(&Store::default(), &workflow), Ok(()), "it has the value {value:?}");
        }
        _ = with_env(|env| env.render(&format!("{{{{={source}\n}}}}")));
        _ = with_env(|env| env.render(source));
        _ = with_env(|env| env.when(source));
        _ = jsonpath(&document, source);
    });
}

#[test]
fn fuzz_templates() {
    const ROUNDS: usize = 24;
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/workflows")).unwrap();
    let files: Vec<_> = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let objects = files.iter().flat_map(|file| file.split("\n---\n")).map(yaml);
    let seeds = objects.filter(|object| object["kind"] == "Workflow").map(|object| to_lines(&object["spec"]));
    let mut pods_run = 0;
    gaggle_fuzz::run(seeds, |bytes| {
        let mut cluster = Cluster::with([]);
        if cluster.create(json!({"kind": "Workflow", "metadata": {}, "spec": from_lines(bytes)})).is_err() {
            return;
        }
        for _ in 0..ROUNDS {
            if !cluster.round() {
                cluster.now += 10;
            }
            // The API refuses a pod that does not decode.
            let pods = cluster.open_pods().into_iter().filter(|(_, pod)| Pod::deserialize(pod).is_ok());
            pods.for_each(|(key, pod)| cluster.run_pod(key, pod));
        }
        if cluster.store.get(&key("w")).is_some() {
            assert_ne!(cluster.get("w")["status"]["phase"], json!(null), "the workflow was ignored");
        }
        pods_run += cluster.ran.len();
    });
    assert!(pods_run > 0, "no seed reaches the engine");
}
