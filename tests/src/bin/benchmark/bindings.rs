//! `bindings`: the scheduler's throughput on simulated nodes, with the real store and without Raft, network or agents.

use anyhow::{Result, ensure};
use clap::Args;
use gaggle_sched::controller::Plan;
use gaggle_sched::controller::node::{NodeConfig, NodeReport, reconcile_nodes};
use gaggle_sched::scheduler::{Lead, Round, schedule};
use gaggle_sched::state::{Expect, Key, Store, Write};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const NOW: Time = Time(Timestamp::UNIX_EPOCH);
const PODS_PER_NODE: u32 = 110;

/// Measures how fast one thread binds the pending pods of a Job, and what the node controller costs.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The sizes of the clusters.
    #[arg(long, value_delimiter = ',', default_value = "100,1000,5000")]
    nodes: Vec<u32>,
    /// How many pods are pending.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..))]
    pods: u32,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { nodes, pods } = arguments;
    println!("nodes  bindings/s  longest call (ms)  node controller (ms)");
    for count in nodes {
        ensure!(pods.div_ceil(PODS_PER_NODE) <= count, "{count} nodes cannot hold {pods} pods; lower --pods");
        let reports: Vec<NodeReport> = (0..count).map(report).collect();
        let mut store = Store::default();
        while pass_over_nodes(&mut store, &reports)? {}
        for index in 0..pods {
            store.apply(&pending_pod(index).into())?;
        }
        let began = Instant::now();
        let longest = bind_all(&mut store)?;
        let rate = f64::from(pods) / began.elapsed().as_secs_f64();
        let bound: usize = reports.iter().map(|report| store.on_node(&report.name).count()).sum();
        ensure!(bound == pods as usize, "only {bound} of {pods} pods were bound");

        let began = Instant::now();
        pass_over_nodes(&mut store, &reports)?;
        println!("{count:5}  {rate:10.0}  {:17}  {:20}", longest.as_millis(), began.elapsed().as_millis());
    }
    Ok(())
}

fn report(index: u32) -> NodeReport {
    NodeReport {
        name: format!("node-{index}"),
        peer: format!("peer-{index}"),
        alive: true,
        ready: true,
        cpu_millis: 16_000,
        memory_bytes: 64 << 30,
        pods: PODS_PER_NODE,
        arch: "amd64".into(),
        ..NodeReport::default()
    }
}

fn pending_pod(index: u32) -> Write {
    let name = format!("task-{index}");
    let owner =
        json!({"apiVersion": "batch/v1", "kind": "Job", "name": "task", "uid": "job", "controller": true});
    let requests = json!({"cpu": "100m", "memory": "256Mi"});
    let value = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "uid": name, "creationTimestamp": NOW,
            "labels": {"job-name": "task"}, "ownerReferences": [owner]},
        "spec": {"containers": [{"name": "main", "image": "task:1", "resources": {"requests": requests}}]},
        "status": {"phase": "Pending"},
    });
    Write::Put { key: Key::of::<Pod>("default", name), value, expect: Expect::Absent, intent: None }
}

/// Returns whether the plan changed the store.
fn apply(store: &mut Store, plan: &Plan) -> Result<bool> {
    let before = store.revision();
    for txn in &plan.writes {
        store.apply(txn)?;
    }
    Ok(store.revision() != before)
}

fn pass_over_nodes(store: &mut Store, reports: &[NodeReport]) -> Result<bool> {
    apply(store, &reconcile_nodes(store, reports, &NOW, &NodeConfig::default()))
}

/// Returns the longest call of the scheduler, for which a leader would hold the store's lock.
fn bind_all(store: &mut Store) -> Result<Duration> {
    let fencing = Lead { group: "group".into(), epoch: 1, term: 1 };
    let mut round = Round::default();
    let mut longest = Duration::ZERO;
    loop {
        let began = Instant::now();
        let plan = schedule(store, &BTreeMap::new(), &fencing, &NOW, &mut round);
        longest = longest.max(began.elapsed());
        if !apply(store, &plan)? {
            return Ok(longest);
        }
    }
}
