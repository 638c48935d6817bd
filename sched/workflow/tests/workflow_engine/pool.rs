//! Pools, with the test in the place of the queue.

use crate::cluster::{Cluster, PODS, key, workflow};
use gaggle_sched::scheduler::AVOID_NODES;
use gaggle_sched::state::Write;
use gaggle_workflow::pool::{Demand, LOST, Pool};
use gaggle_workflow::task::Report;
use serde_json::{Value, json};

fn started() -> Cluster {
    started_with("")
}

/// `later` are the groups of steps after the pool.
fn started_with(later: &str) -> Cluster {
    let spec = "templates:
- {name: main, steps: [[{name: tasks, template: tasks}], LATER]}
- {name: tasks, annotations: {gaggle.dev/queue: '{}'}, steps: [[{name: worker, template: worker}]],
   outputs: {parameters: [{name: key, value: ''}]}}
- {name: worker, metadata: {annotations: {gaggle.dev/avoid-nodes: ''}}, container: {image: i, args: [work]}}
- {name: reduce, inputs: {parameters: [{name: key}]}, container: {image: i, args: ['{{inputs.parameters.key}}']}}";
    let mut cluster = Cluster::with([workflow(&spec.replace("LATER", later))]);
    settle(&mut cluster);
    cluster
}

fn settle(cluster: &mut Cluster) {
    while cluster.round() {}
}

fn tell(cluster: &mut Cluster, demand: Demand, report: Option<Report>) {
    let Some(Write::Put { key, value, .. }) = Pool::update(&cluster.store, &key("w"), demand, report) else {
        panic!("the pool has ended");
    };
    cluster.put(key, value);
    settle(cluster);
}

fn workers(count: usize) -> Demand {
    Demand { workers: count, ..Demand::default() }
}

/// Gives the first `count` unfinished pods a node and this phase.
fn set_phase(cluster: &mut Cluster, count: usize, phase: &str) {
    for (key, mut pod) in cluster.open_pods().into_iter().take(count) {
        pod["spec"]["nodeName"] = "a".into();
        pod["status"]["phase"] = phase.into();
        cluster.put(key, pod);
    }
    settle(cluster);
}

fn status(cluster: &Cluster) -> Value {
    cluster.get("w")["status"].clone()
}

#[test]
fn a_pool_follows_the_demand_and_keeps_few_pods_waiting() {
    let mut cluster = started();
    assert!(cluster.open_pods().is_empty());
    tell(&mut cluster, workers(100), None);
    assert_eq!(cluster.open_pods().len(), 8);
    set_phase(&mut cluster, 3, "Running");
    assert_eq!(cluster.open_pods().len(), 11);
    tell(&mut cluster, workers(1), None);
    assert_eq!(cluster.store.list(&PODS, None).count(), 3, "only those without a node are deleted");

    tell(&mut cluster, Demand { avoided: vec!["a".into()], ..workers(3) }, None);
    set_phase(&mut cluster, 1, "Failed");
    let avoiding = |(_, pod): &&(_, Value)| pod["metadata"]["annotations"][AVOID_NODES] == "a";
    assert_eq!(cluster.open_pods().iter().filter(avoiding).count(), 1, "a failed worker is replaced");
    assert_eq!(Pool::of(&cluster.store, &key("w")).unwrap().pods.len(), 3);
}

#[test]
fn a_pool_ends_as_its_queue_reports_and_can_be_retried() {
    let mut cluster = started();
    tell(&mut cluster, workers(3), None);
    set_phase(&mut cluster, 2, "Running");
    let failure = Report { error: Some("1 task failed".into()), ..Report::default() };
    tell(&mut cluster, Demand { done: 4, total: 5, ..workers(0) }, Some(failure));
    set_phase(&mut cluster, 1, "Succeeded");
    assert_eq!(status(&cluster)["phase"], "Running", "one worker has yet to exit");
    cluster.now += 6;
    cluster.change_leader();
    settle(&mut cluster);
    let ended = status(&cluster);
    assert_eq!(
        json!([ended["phase"], ended["message"], ended["progress"]]),
        json!(["Failed", "1 task failed", "4/5"])
    );

    cluster.update(|it| it["status"]["action"] = json!({"retry": {"restart": ""}})).unwrap();
    settle(&mut cluster);
    assert_eq!(Pool::of(&cluster.store, &key("w")).unwrap().round.1, 1);
    tell(&mut cluster, workers(3), None);
    assert_eq!(Pool::of(&cluster.store, &key("w")).unwrap().pods.len(), 3);
    tell(&mut cluster, workers(0), Some(Report::default()));
    assert_eq!(status(&cluster)["phase"], "Succeeded");
}

#[test]
fn a_stop_ends_a_pool_without_its_queue() {
    let mut cluster = started();
    tell(&mut cluster, workers(2), None);
    set_phase(&mut cluster, 1, "Running");
    cluster.update(|it| it["spec"]["shutdown"] = "Terminate".into()).unwrap();
    settle(&mut cluster);
    assert_eq!(status(&cluster)["message"], "Stopped with strategy 'Terminate'");
    assert!(Pool::of(&cluster.store, &key("w")).is_none());
}

#[test]
fn an_abandoned_worker_is_deleted_and_replaced() {
    let mut cluster = started();
    tell(&mut cluster, workers(2), None);
    set_phase(&mut cluster, 2, "Running");
    let silent = cluster.open_pods()[0].0.clone();
    tell(&mut cluster, Demand { abandoned: vec![silent.name.clone()], ..workers(2) }, None);
    assert!(cluster.store.get(&silent).is_none_or(|pod| pod.is_terminating()));
    let pods = Pool::of(&cluster.store, &key("w")).unwrap().pods;
    assert!(pods.len() == 2 && !pods.contains(&silent), "{pods:?}");
}

#[test]
fn a_worker_that_loses_its_pod_is_replaced_and_keeps_its_node() {
    let mut cluster = started();
    tell(&mut cluster, workers(1), None);
    set_phase(&mut cluster, 1, "Running");
    let (lost, mut pod) = cluster.open_pods().remove(0);
    pod["status"] =
        json!({"phase": "Failed", "conditions": [{"type": "DisruptionTarget", "status": "True"}]});
    cluster.put(lost, pod);
    settle(&mut cluster);
    assert_eq!(cluster.open_pods().len(), 1);
    let first = cluster.node("worker(0)");
    assert_eq!(json!([first["message"], first["hostNodeName"]]), json!([LOST, "a"]));
}

#[test]
fn workers_without_a_node_follow_the_memory_that_the_queue_asks_for() {
    let mut cluster = started();
    tell(&mut cluster, Demand { memory: Some(1 << 30), ..workers(3) }, None);
    set_phase(&mut cluster, 1, "Running");
    tell(&mut cluster, Demand { memory: Some(320 << 20), ..workers(3) }, None);
    let limit =
        |(_, pod): (_, Value)| pod["spec"]["containers"][0]["resources"]["limits"]["memory"].to_string();
    let mut limits = Vec::from_iter(cluster.open_pods().into_iter().map(limit));
    limits.sort();
    assert_eq!(limits.concat().replace("1024Mi", "1Gi"), r#""1Gi""320Mi""320Mi""#);
}

#[test]
fn a_failed_pool_with_outputs_is_followed_by_the_next_step_and_both_run_again_after_a_retry() {
    let mut cluster = started_with(
        "[{name: reduce, template: reduce, arguments: {parameters: [{name: key, value: '{{steps.tasks.outputs.parameters.key}}'}]}}]",
    );
    let ends = [
        (None, Some("many"), "Failed"),
        (Some("part"), Some("few"), "Failed"),
        (Some("all"), None, "Succeeded"),
    ];
    for (key, error, phase) in ends {
        let mut report = Report { error: error.map(Into::into), ..Report::default() };
        report.outputs.parameters.extend(key.map(|key| ("key".into(), key.into())));
        tell(&mut cluster, workers(0), Some(report));
        let arguments =
            cluster.open_pods().pop().map(|(_, pod)| pod["spec"]["containers"][0]["args"][0].clone());
        assert_eq!(arguments, key.map(Value::from));
        set_phase(&mut cluster, 1, "Succeeded");
        assert_eq!(
            (status(&cluster)["phase"].as_str(), status(&cluster)["message"].as_str()),
            (Some(phase), error)
        );
        if error.is_some() {
            cluster.update(|it| it["status"]["action"] = json!({"retry": {"restart": ""}})).unwrap();
            settle(&mut cluster);
        }
    }
}
