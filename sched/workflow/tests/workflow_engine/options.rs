//! Disruption budgets, retry options, memoized resubmission and edited schedules.

use crate::cluster::{Cluster, key, workflow, yaml};
use gaggle_sched::state::{Key, Resource};
use gaggle_workflow::names::{CRON_WORKFLOWS, WORKFLOWS};
use gaggle_workflow::record::Records;
use gaggle_workflow::submit::{Overrides, resubmission};
use serde_json::{Value, json};

#[test]
fn a_disruption_budget_lasts_as_long_as_the_workflow() {
    let budget = Key::new(Resource::fixed("poddisruptionbudgets.policy"), "a", "w");
    let mut cluster = Cluster::with([workflow(
        "{podDisruptionBudget: {minAvailable: 9}, templates: [{name: main, container: {image: i, args: [slow]}}]}",
    )]);
    cluster.pass(2);
    let expected = yaml("{minAvailable: 9, selector: {matchLabels: {workflows.argoproj.io/workflow: w}}}");
    assert_eq!(cluster.store.get(&budget).unwrap().value()["spec"], expected);
    cluster.finish("Succeeded");
    assert!(cluster.store.get(&budget).is_none());
}

/// The required node affinity of the second attempt, after the first has failed on the node `n`.
fn affinity_of_retry(templates: &str, hosts: &[&str]) -> Value {
    let mut cluster = Cluster::with([workflow(templates)]);
    for name in hosts {
        let host = format!(
            "{{metadata: {{labels: {{kubernetes.io/hostname: {name}}}}}, status: {{conditions: [{{type: Ready, status: 'True'}}]}}}}"
        );
        cluster.put(Key::new(Resource::fixed("nodes"), "", *name), yaml(&host));
    }
    while cluster.ran.is_empty() {
        cluster.pass(1);
    }
    let (_, pod) = cluster.open_pods().remove(0);
    pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"].clone()
}

#[test]
fn a_retry_avoids_the_node_that_failed_while_there_is_another() {
    let failing = "container: {image: i, args: [fail]}";
    let avoided = yaml(
        "nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: NotIn, values: [n]}]}]",
    );
    for body in [failing.to_owned(), format!("steps: [[{{name: a, inline: {{{failing}}}}}]]")] {
        let spec = |affinity| {
            format!("templates: [{{name: main, {body}, retryStrategy: {{limit: 1, {affinity}}}}}]")
        };
        let affinity = "affinity: {nodeAntiAffinity: {}}";
        assert_eq!(affinity_of_retry(&spec(affinity), &["m", "n"]), avoided);
        assert_eq!(affinity_of_retry(&spec(affinity), &["n"]), Value::Null);
        assert_eq!(affinity_of_retry(&spec(""), &["m", "n"]), Value::Null);
    }
}

#[test]
fn a_retry_adds_the_node_that_failed_to_those_that_its_pod_avoids() {
    for (given, expected) in [("", "n"), ("m", "m,n")] {
        let mut cluster = Cluster::with([workflow(&format!(
            "templates: [{{name: main, metadata: {{annotations: {{gaggle.dev/avoid-nodes: '{given}'}}}}, \
             container: {{image: i, args: [fail]}}, retryStrategy: {{limit: 1}}}}]"
        ))]);
        while cluster.ran.is_empty() {
            cluster.pass(1);
        }
        assert_eq!(cluster.open_pods()[0].1["metadata"]["annotations"]["gaggle.dev/avoid-nodes"], expected);
    }
}

#[test]
fn a_container_set_fails_after_its_last_restart() {
    let mut cluster = Cluster::with([workflow(
        "templates: [{name: main, containerSet: {retryStrategy: {retries: 2}, containers: [{name: a, image: i, args: [slow]}]}}]",
    )]);
    cluster.pass(2);
    let failed = "lastState: {terminated: {exitCode: 3, reason: Error}}";
    for (restarts, state, phase) in [
        (1, "waiting: {reason: CrashLoopBackOff}", "Running"),
        (2, "running: {}", "Running"),
        (2, "waiting: {reason: CrashLoopBackOff}", "Failed"),
    ] {
        let (key, mut pod) = cluster.open_pods().remove(0);
        assert_eq!(pod["spec"]["restartPolicy"], "OnFailure");
        pod["status"]["containerStatuses"] =
            yaml(&format!("[{{name: a, restartCount: {restarts}, state: {{{state}}}, {failed}}}]"));
        cluster.put(key, pod);
        cluster.pass(3);
        assert_eq!(cluster.node("w")["phase"], phase);
    }
    assert_eq!(cluster.node("w")["message"], "a: Error (exit code 3); no more retries left");
    assert!(cluster.open_pods().is_empty());
}

#[test]
fn a_step_fails_when_a_sidecar_keeps_it_from_starting() {
    let mut cluster = Cluster::with([workflow(
        "templates: [{name: main, container: {image: i, args: [slow]}, sidecars: [{name: db, image: i}],
            initContainers: [{name: native, image: i, restartPolicy: Always}]}]",
    )]);
    cluster.pass(2);
    let backs_off = "state: {waiting: {reason: CrashLoopBackOff}}";
    for (name, pod_phase, restarts, state, code, fails) in [
        ("native", "Pending", 9, backs_off, 3, false),
        ("db", "Pending", 4, backs_off, 3, false),
        ("db", "Pending", 5, backs_off, 0, false),
        ("db", "Pending", 6, "started: true, state: {running: {}}", 3, false),
        ("db", "Running", 5, backs_off, 3, false),
        ("db", "Pending", 5, backs_off, 3, true),
    ] {
        let (key, mut pod) = cluster.open_pods().remove(0);
        let last = format!("lastState: {{terminated: {{exitCode: {code}, reason: Error}}}}");
        pod["status"] = yaml(&format!(
            "{{phase: {pod_phase}, initContainerStatuses: [{{name: {name}, restartCount: {restarts}, {state}, {last}}}]}}"
        ));
        cluster.put(key, pod);
        // Only the controllers run: the simulated agent would start the pod.
        assert!((0..100).any(|_| !cluster.round()));
        cluster.now += 2;
        assert!((0..100).any(|_| !cluster.round()));
        assert_eq!(cluster.node("w")["phase"] == "Failed", fails, "{name}, {pod_phase}, {restarts}, {code}");
    }
    assert_eq!(
        cluster.node("w")["message"],
        "sidecar db: Error (exit code 3); it keeps failing at its start"
    );
    cluster.pass(3);
    assert!(cluster.open_pods().is_empty());
}

#[test]
fn a_resource_template_has_a_pod_name() {
    let mut cluster = Cluster::with([workflow(
        "templates: [{name: main, steps: [[{name: b, template: r}]]}, {name: r, resource: {action: create, manifest: 'name: {{pod.name}}'}}]",
    )]);
    while cluster.round() {}
    let request = Records::of(&cluster.store, &key("w")).unwrap().node("[0].b").unwrap().request.clone();
    let id = cluster.node("b")["id"].as_str().unwrap().replace("w-", "w-r-");
    assert!(request.unwrap().template.contains(&format!("name: {id}")));
}

/// The arguments of the pods that run when the failed workflow is resubmitted as memoized.
fn rerun(spec: &str, parameters: &[&str]) -> Vec<String> {
    let mut cluster = Cluster::ending("Failed", spec);
    let parameters = parameters.iter().map(|parameter| parameter.to_string()).collect();
    let overrides = Overrides { name: Some("again".into()), parameters, ..Overrides::default() };
    cluster.create(overrides.apply(resubmission(&cluster.get("w"), true).unwrap()).unwrap()).unwrap();
    cluster.ran.clear();
    cluster.is_repaired = true;
    cluster.finish("Failed");
    let again = cluster.get("again");
    assert_eq!(again["status"]["phase"], "Succeeded");
    assert!(resubmission(&again, true).is_err());
    assert!(!resubmission(&again, false).unwrap().to_string().contains("memoized"));
    cluster.ran.into_iter().map(|(_, argument)| argument).collect()
}

#[test]
fn a_memoized_resubmission_runs_only_what_failed_or_changed() {
    let spec = "
        arguments: {parameters: [{name: p, value: old}, {name: q, value: same}]}
        onExit: bye
        volumeClaimTemplates: [{metadata: {name: work}}]
        templates:
        - {name: bye, container: {image: i, args: [bye]}}
        - name: main
          steps:
          - [{name: a, RUN({{item}}), withItems: [x, y]}]
          - [{name: passed, RUN(passed {{workflow.parameters.p}})}]
          - [{name: direct, inline: {container: {image: i, args: ['direct {{workflow.parameters.p}}']}}}]
          - [{name: other, inline: {retryStrategy: {limit: 1}, container: {image: i, args: ['{{workflow.parameters.q}}']}}}]
          - [{name: claim, inline: {container: {image: i, args: [claim], volumeMounts: [{name: work, mountPath: /w}]}}}]
          - [{name: last, RUN(fail {{steps.a.outputs.result}})}]";
    let last = r#"fail ["x","y"]"#;
    assert_eq!(rerun(spec, &[]), ["claim", last, "bye"]);
    assert_eq!(rerun(spec, &["p=new"]), ["passed new", "direct new", "claim", last, "bye"]);
}

#[test]
fn a_memoized_resubmission_needs_its_original() {
    let spec = workflow("templates: [{name: main, container: {image: i}}]");
    let mut cluster = Cluster::with([gaggle_workflow::submit::memoized(spec, "gone")]);
    cluster.finish("Failed");
    assert!(cluster.warnings[0].contains("the steps of gone are not stored"), "{:?}", cluster.warnings);
}

#[test]
fn an_edited_schedule_fires_no_past_time() {
    let mut cron =
        yaml("{kind: CronWorkflow, spec: {schedule: '0 0 1 1 *', startingDeadlineSeconds: 86400}}");
    cron["spec"]["workflowSpec"] =
        workflow("templates: [{name: main, container: {image: i}}]")["spec"].take();
    let mut cluster = Cluster::with([cron]);
    // The clock starts at 08:00 UTC, which is 09:00 in Zurich.
    cluster.pass(150);
    let key = Key::new(CRON_WORKFLOWS, "a", "w");
    let mut edited = cluster.store.get(&key).unwrap().value().clone();
    edited["spec"]["schedule"] = json!("CRON_TZ=Europe/Zurich 1,4 9 * * *");
    cluster.put(key, edited);
    cluster.pass(60);
    assert_eq!(cluster.store.count(&WORKFLOWS), 0);
    cluster.pass(60);
    assert_eq!(cluster.store.count(&WORKFLOWS), 1);
}
