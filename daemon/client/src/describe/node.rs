//! A node: the desktop, what it offers, and what runs on it.

use super::super::table::text;
use super::age::since;
use super::page::{Page, prefixed};
use gaggle_client_base::json::items;
use gaggle_sched::state::is_final_phase;
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

pub(super) fn describe(page: &mut Page, node: &Value, pods: &[Value], now: Timestamp) {
    let (spec, status) = (&node["spec"], &node["status"]);
    page.metadata(node);
    page.some(0, "Created", &node["metadata"]["creationTimestamp"]);
    let taints = items(&spec["taints"]).iter().map(|taint| {
        format!("{}{}:{}", text(&taint["key"]), prefixed("=", &taint["value"]), text(&taint["effect"]))
    });
    page.lines(0, "Taints", taints);
    page.pair(0, "Unschedulable", if spec["unschedulable"] == true { "true" } else { "false" });
    page.conditions(&status["conditions"]);
    page.head(0, "Addresses");
    for address in items(&status["addresses"]) {
        page.pair(1, &text(&address["type"]), text(&address["address"]));
    }
    for (title, field) in
        [("Capacity", "capacity"), ("Allocatable", "allocatable"), ("System Info", "nodeInfo")]
    {
        page.head(0, title);
        for (key, value) in status[field].as_object().into_iter().flatten() {
            page.some(1, key, value);
        }
    }
    running(page, pods, now);
}

fn running(page: &mut Page, pods: &[Value], now: Timestamp) {
    let ended = |pod: &&Value| pod["status"]["phase"].as_str().is_some_and(is_final_phase);
    let pods: Vec<&Value> = pods.iter().filter(|pod| !ended(pod)).collect();
    page.pair(0, "Pods", format!("{} not ended", pods.len()));
    if pods.is_empty() {
        return;
    }
    let header = ["Namespace", "Name", "CPU Requests", "Memory Requests", "Age"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    rows.extend(pods.into_iter().map(|pod| {
        vec![
            text(&pod["metadata"]["namespace"]),
            text(&pod["metadata"]["name"]),
            requests(pod, "cpu"),
            requests(pod, "memory"),
            since(&pod["metadata"]["creationTimestamp"], now),
        ]
    }));
    page.table(1, rows);
}

/// What a pod's containers ask for, as they wrote it.
fn requests(pod: &Value, resource: &str) -> String {
    let asked: Vec<String> = items(&pod["spec"]["containers"])
        .iter()
        .filter_map(|container| Some(text(container["resources"]["requests"].get(resource)?)))
        .collect();
    if asked.is_empty() { "0".to_owned() } else { asked.join(" + ") }
}
