//! Failure handling, limits, locks, users' actions, cleanup and schedules.

use crate::cluster::{Cluster, PODS, START, key, workflow, yaml};
use gaggle_sched::state::{Key, Resource};
use gaggle_workflow::names::{CRON_WORKFLOWS, WORKFLOWS};
use gaggle_workflow::record::NODES;
use serde_json::json;

#[test]
fn a_failed_dag_starts_only_the_tasks_that_handle_the_failure() {
    for (fail_fast, expected) in
        [(true, &["fail", "handler", "slow"][..]), (false, &["fail", "handler", "slow", "late"])]
    {
        let tasks = "[{name: a, RUN(fail)}, {name: b, RUN(b), depends: a}, {name: h, RUN(handler), depends: a.Failed},
            {name: s, RUN(slow)}, {name: l, RUN(late), depends: s}]";
        let cluster = Cluster::ending(
            "Failed",
            &format!("templates: [{{name: main, dag: {{failFast: {fail_fast}, tasks: {tasks}}}}}]"),
        );
        assert_eq!(cluster.arguments(), expected);
        assert_eq!(cluster.node("b")["phase"], "Omitted");
    }
}

#[test]
fn retries_back_off_until_the_limit() {
    let cluster = Cluster::ending(
        "Failed",
        "templates: [{name: main, container: {image: i, args: ['fail {{retries}}']}, retryStrategy: {limit: 2, backoff: {duration: 10, factor: 2}}}]",
    );
    assert_eq!(cluster.arguments(), ["fail 0", "fail 1", "fail 2"]);
    assert_eq!(cluster.node("w")["message"], "No more retries left");
    assert!((30..40).contains(&(cluster.now - START)));
}

#[test]
fn exit_handlers_outlive_stop_and_the_deadline_but_not_terminate() {
    let ends = [
        ("shutdown", json!("Stop"), 1),
        ("activeDeadlineSeconds", json!(5), 1),
        ("shutdown", json!("Terminate"), 0),
    ];
    for (field, value, handlers) in ends {
        let mut cluster = Cluster::with([workflow("
            hooks: {exit: {RUN(slow {{workflow.status}})}}
            templates: [{name: main, parallelism: 1, steps: [[{name: a, RUN(slow), withItems: [1, 2]}], [{name: b, RUN(b)}]]}]")]);
        cluster.pass(3);
        cluster.update(|workflow| workflow["spec"][field] = value).unwrap();
        cluster.finish("Failed");
        cluster.pass(2);
        assert_eq!(cluster.arguments(), ["slow Failed"][..handlers]);
        assert!(cluster.open_pods().is_empty());
    }
}

#[test]
fn hooks_and_daemons_accompany_their_steps() {
    let mut cluster = Cluster::ending("Succeeded", "
        templates:
        - name: main
          steps:
          - [{name: d, inline: {daemon: true, container: {image: i, args: [slow]}}}]
          - [{name: a, RUN(fail), continueOn: {failed: true}, hooks: {exit: {RUN(exit {{steps.a.exitCode}})}, never: {RUN(no), expression: 'false'}}}]
          - [{name: b, RUN({{steps.d.ip}})}]");
    cluster.pass(2);
    assert_eq!(cluster.arguments(), ["fail", "exit 1", "10.0.0.1"]);
    assert!(cluster.open_pods().is_empty() && cluster.node("d")["phase"] == "Succeeded");
}

#[test]
fn parallelism_and_locks_bound_the_pods_of_two_workflows() {
    let cases = [
        ("parallelism: 2", "", "", 4),
        ("", "parallelism: 3,", "", 6),
        ("synchronization: {mutexes: [{name: m}]}", "", "", 5),
        ("", "", "synchronization: {semaphores: [{configMapKeyRef: {name: c, key: k}}]},", 3),
    ];
    for (of_workflow, of_steps, of_pod, most) in cases {
        let step =
            format!("{{name: a, withSequence: {{count: 5}}, inline: {{{of_pod} container: {{image: i}}}}}}");
        let first =
            workflow(&format!("{of_workflow}\ntemplates: [{{name: main, {of_steps} steps: [[{step}]]}}]"));
        let mut second = first.clone();
        second["metadata"]["name"] = "x".into();
        let mut cluster =
            Cluster::with([yaml("{kind: ConfigMap, metadata: {name: c}, data: {k: '3'}}"), first, second]);
        cluster.finish("Succeeded");
        assert_eq!((cluster.ran.len(), cluster.max_pods), (10, most));
    }
}

#[test]
fn endless_recursion_and_huge_loops_fail_with_the_limit() {
    for group in ["steps: [[TASK]]", "dag: {tasks: [TASK]}"] {
        let group = group.replace("TASK", "{name: a, template: main, withItems: [1, 2]}");
        let test = move || {
            Cluster::ending("Error", &format!("templates: [{{name: main, retryStrategy: {{}}, {group}}}]"))
                .get("w")
        };
        // Half the stack of the daemon's threads.
        let ended = std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
        assert!(ended["status"]["message"].to_string().contains("Maximum recursion depth"));
    }
    let cluster = Cluster::ending(
        "Failed",
        "templates: [{name: main, steps: [[{name: a, RUN(), withSequence: {count: 9999999999}}]]}]",
    );
    assert!(cluster.node("a")["message"].to_string().contains("limit of 100000 items"));
}

#[test]
fn a_suspend_step_waits_for_its_outputs() {
    let mut cluster = Cluster::with([workflow("
        templates:
        - {name: main, steps: [[{name: ask, template: ask}], [{name: b, RUN({{steps.ask.outputs.parameters.p}})}]]}
        - {name: ask, suspend: {}, outputs: {parameters: [{name: p, valueFrom: {supplied: {}}}]}}")]);
    cluster.pass(5);
    let refused = cluster.update(|workflow| workflow["status"]["action"] = yaml("resume: {selector: ''}"));
    assert!(refused.unwrap_err().contains("'p' has no value"));
    // As Argo's own CLI does it.
    let mut node = cluster.node("ask");
    (node["phase"], node["outputs"]["parameters"][0]["value"]) = ("Succeeded".into(), "yes".into());
    cluster
        .update(|workflow| workflow["status"]["nodes"][node["id"].as_str().unwrap()] = node.clone())
        .unwrap();
    cluster.finish("Succeeded");
    assert_eq!(cluster.arguments(), ["yes"]);
}

#[test]
fn retry_reruns_what_failed_and_what_followed() {
    let mut cluster = Cluster::ending("Failed", "
        hooks: {exit: {RUN(exit)}}
        templates: [{name: main, dag: {tasks: [{name: a, RUN({{item}}), withItems: [ok, fail]}, {name: b, RUN(b), depends: a}]}}]");
    cluster.is_repaired = true;
    for (restart, expected) in [("", &["fail", "b", "exit"][..]), ("displayName=b", &["b", "exit"])] {
        cluster.ran.clear();
        cluster
            .update(|workflow| workflow["status"]["action"] = json!({"retry": {"restart": restart}}))
            .unwrap();
        cluster.finish("Succeeded");
        assert_eq!(cluster.arguments(), expected);
        assert_eq!((cluster.store.count(&PODS), &cluster.get("w")["status"]["progress"]), (4, &json!("4/4")));
    }
}

#[test]
fn nothing_is_left_of_an_expired_or_deleted_workflow() {
    let spec = "
        podGC: {strategy: OnPodSuccess}
        ttlStrategy: {secondsAfterFailure: 20}
        synchronization: {mutex: {name: m}}
        volumeClaimTemplates: [{metadata: {name: v}}]
        templates: [{name: main, steps: [[{name: a, RUN({{item}}), withItems: [ok, fail]}]]}]";
    let mut cluster = Cluster::ending("Failed", spec);
    cluster.pass(10);
    assert_eq!(cluster.store.count(&PODS), 1);
    cluster.pass(15);
    assert_eq!(cluster.store.resources().next(), None);
    cluster.create(workflow(spec)).unwrap();
    cluster.pass(1);
    cluster.remove(key("w"));
    while cluster.round() {}
    assert_eq!(cluster.store.resources().next(), None);
}

#[test]
fn a_cron_workflow_follows_its_policy() {
    let cases = [
        ("concurrencyPolicy: Allow", 4, 0, 5),
        ("concurrencyPolicy: Forbid", 2, 0, 3),
        ("concurrencyPolicy: Replace", 0, 5, 2),
        ("stopStrategy: {expression: cronworkflow.succeeded > 0}", 2, 0, 2),
        ("when: '{{= cronworkflow.lastScheduledTime == nil }}'", 1, 0, 1),
    ];
    for (policy, succeeded, failed, kept) in cases {
        let mut cron = yaml(&format!("{{kind: CronWorkflow, spec: {{schedules: ['* * * * *'], {policy}}}}}"));
        cron["spec"]["workflowSpec"] =
            workflow("templates: [{name: main, container: {image: i, args: [slow]}}]")["spec"].take();
        let mut cluster = Cluster::with([cron]);
        cluster.pass(370);
        let status = &cluster.store.list(&CRON_WORKFLOWS, None).next().unwrap().1.value()["status"];
        assert_eq!(
            json!([status["succeeded"], status["failed"], cluster.store.count(&WORKFLOWS)]),
            json!([succeeded, failed, kept]),
            "{policy}"
        );
    }
}

#[test]
fn no_step_runs_again_while_the_namespace_is_deleted() {
    let mut cluster = Cluster::with([workflow(
        "templates: [{name: main, steps: [[{name: a, RUN(a)}], [{name: b, RUN(slow)}]]}]",
    )]);
    cluster.pass(5);
    cluster.put(
        Key::new(Resource::fixed("namespaces"), "", "a"),
        yaml("metadata: {deletionTimestamp: '2027-01-01T00:00:00Z'}"),
    );
    let records: Vec<_> = cluster.store.list(&NODES, None).map(|(key, _)| key).collect();
    records.into_iter().for_each(|key| cluster.remove(key));
    cluster.pass(5);
    assert_eq!((cluster.arguments(), cluster.open_pods().len()), (vec!["a"], 0));
}
