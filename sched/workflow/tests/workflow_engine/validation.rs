//! Refusals and warnings at submission.

use crate::cluster::{Cluster, validate, workflow, yaml};
use gaggle_sched::state::Store;
use gaggle_workflow::validate::Validation;

#[test]
fn a_refusal_names_the_field() {
    let cases = "
        dag: {tasks: [{name: a, RUN(), depends: b}, {name: b, RUN(), depends: a}]} => .dag.tasks: dependency cycle: a -> b -> a
        dag: {tasks: [{name: a, RUN(), dependencies: [z]}]} => .dag.tasks[0].dependencies: dependency 'z'
        dag: {tasks: [{name: a, RUN()}, {name: b, RUN(), depends: a.Done}]} => .dag.tasks[1].depends: 'Done'
        dag: {tasks: [{name: a, RUN()}, {name: b, RUN({{tasks.a.status}})}]} => .dag.tasks[1].arguments.parameters[0].value: failed to resolve
        steps: [[{name: a, template: nope}]] => .steps[0][0].template: template 'nope'
        steps: [[{name: a, templateRef: {name: lib, template: t}}]] => .steps[0][0].templateRef: the WorkflowTemplate 'lib'
        steps: [[{name: a, template: run}]] => .steps[0][0].arguments: inputs.parameters.x
        steps: [[{name: a, RUN()}], [{name: a, RUN()}]] => .steps[1][0].name: 'a' is not unique
        steps: [[{name: a, RUN({{item}})}]] => .steps[0][0].arguments.parameters[0].value: failed to resolve
        container: {image: '{{workflow.parameters.nope}}'} => .container.image: failed to resolve
        container: {image: '{{=1 +}}'} => .container.image: invalid expression
        container: {image: '{{=sprig.env(1)}}'} => .container.image: invalid expression 'sprig.env(1)': the function sprig.env
        container: {image: i}, timeout: soon => .timeout:
        container: {image: i}, pendingTimeout: 1m => .pendingTimeout: this field is unknown or not supported
        container: {image: i}, podDisruptionBudget: {} => .podDisruptionBudget: this field is unknown
        container: {image: i}, retryStrategy: {affinity: {nodeAffinity: {}}} => .retryStrategy.affinity.nodeAffinity: this field is unknown
        containerSet: {containers: [{name: a, image: i}], retryStrategy: {retries: many}} => .containerSet.retryStrategy.retries: must be
        container: {image: i}, inputs: {parameters: [{name: a, value: '{{workflow.parameters.nope}}'}]} => .inputs.parameters[0].value: failed to resolve
        container: {image: i}, metrics: {prometheus: [{name: a-b}]} => .metrics.prometheus[0].name: 'a-b' must be
        container: {image: i}, metrics: {prometheus: [{name: a, help: h}]} => .metrics.prometheus[0]: needs exactly one
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, gcs: {bucket: b, key: k}}]} => .outputs.artifacts[0].gcs.serviceAccountKeySecret: is required
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {bucket: b, key: k}}]} => .inputs.artifacts[0].s3.endpoint: is required
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {endpoint: e, bucket: b, key: k, useSDKCreds: true}}]} => .inputs.artifacts[0].s3.useSDKCreds: a node's own
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {key: k, roleARN: r}}]} => .inputs.artifacts[0].s3.roleARN: this field is unknown
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, artifactGC: {strategy: Never}}]} => .outputs.artifacts[0].artifactGC.strategy: Never is not
        data: {source: {artifactPaths: {s3: {key: k}}}} => .data.source.artifactPaths: needs a bucket
        container: {image: i}, suspend: {} => : needs exactly one of
        resource: {action: get, flags: [pods, --watch]} => .resource.flags: --watch is not supported";
    for (template, expected) in cases.trim().lines().map(|line| line.split_once(" => ").unwrap()) {
        let error =
            validate(&Store::default(), &workflow(&format!("templates: [{{name: main, {template}}}]")))
                .unwrap_err();
        assert!(error.starts_with(&format!("spec.templates[0]{expected}")), "{error}");
    }
}

fn warnings(workflow: &serde_json::Value) -> Vec<String> {
    validate(&Store::default(), workflow).unwrap();
    Validation::new(&Store::default(), workflow).warnings()
}

#[test]
fn what_changes_no_result_is_accepted_with_a_warning() {
    let cases = "
        container: {image: i}, progress: 0/1 => .progress: has no effect
        resource: {action: patch, manifest: '{kind: Pod, metadata: {name: \"{{ pod.name }}\"}}'} => .resource: a resource template has no pod
        resource: {action: patch, manifest: '[]', flags: [pod, '{{pod.name}}']} => .resource: a resource template has no pod
        container: {image: i}, executor: {serviceAccountName: s} => .executor: has no effect
        container: {image: i}, retryStrategy: {retryPolicy: OnTransientError} => .retryStrategy.retryPolicy: OnTransientError acts as
        containerSet: {containers: [{name: a, image: i}], retryStrategy: {retries: 1, duration: 1s}} => .containerSet.retryStrategy.duration: has no effect
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, s3: {endpoint: e, bucket: b, key: k}, artifactGC: {strategy: OnWorkflowDeletion}}]} => .outputs.artifacts[0].artifactGC.strategy: has no effect
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, artifactGC: {serviceAccountName: s}}]} => .outputs.artifacts[0].artifactGC.serviceAccountName: has no effect
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, s3: {endpoint: e, bucket: b, key: k, createBucketIfNotPresent: {}}}]} => .outputs.artifacts[0].s3.createBucketIfNotPresent: has no effect
        container: {image: i, args: ['{{input.parameters.x}}']} => .container.args[0]: {{input.parameters.x}} is not a variable
        container: {image: i, args: ['{{outputs.parameters.x}}']} => .container.args[0]: {{outputs.parameters.x}} is not a variable
        container: {image: i, args: ['{{ retries }}']} => .container.args[0]: {{retries}} is not a variable";
    for (template, expected) in cases.trim().lines().map(|line| line.split_once(" => ").unwrap()) {
        let found = warnings(&workflow(&format!("templates: [{{name: main, {template}}}]")));
        assert!(
            found.len() == 1 && found[0].starts_with(&format!("spec.templates[0]{expected}")),
            "{found:?}"
        );
    }
}

/// Release 0.2.0 ran both.
#[test]
fn a_wrong_call_in_a_branch_or_step_that_is_not_taken_warns_and_runs() {
    let branch = r#"container: {image: i, args: ["{{= workflow.name != '' ? 'fine' : upper() }}"]}"#;
    let step = "steps: [[{name: a, RUN(fine)}, {name: b, template: other, when: 'false'}]]},
        {name: other, container: {image: i, args: ['{{=upper()}}']}";
    for template in [branch, step] {
        let workflow = workflow(&format!("templates: [{{name: main, {template}}}]"));
        let found = warnings(&workflow);
        assert!(found.len() == 1 && found[0].contains("call it as upper(text: string)"), "{found:?}");
        let mut cluster = Cluster::with([workflow]);
        cluster.finish("Succeeded");
        assert_eq!(cluster.ran.iter().map(|(_, argument)| argument).collect::<Vec<_>>(), ["fine"]);
    }
}

#[test]
fn a_wrong_call_in_a_field_gets_a_warning() {
    let mut cron =
        workflow("templates: [{name: main, container: {image: i}, retryStrategy: {expression: 'len()'}}]");
    cron["kind"] = "CronWorkflow".into();
    cron["spec"] = serde_json::json!({
        "schedules": ["* * * * *"], "stopStrategy": {"expression": "upper(5)"}, "workflowSpec": cron["spec"],
    });
    let found = warnings(&cron);
    let fields: Vec<_> = found.iter().filter_map(|warning| Some(warning.split_once(": in '")?.0)).collect();
    assert_eq!(
        fields,
        ["spec.stopStrategy.expression", "spec.workflowSpec.templates[0].retryStrategy.expression"]
    );
}

#[test]
fn two_items_join_as_text_with_a_warning() {
    for (source, item, result, is_warned) in [
        ("item + item", "2", "22", true),
        ("item.a + item.b", "{a: 1, b: 2}", "12", true),
        ("item.a < item.b", "{a: 9, b: 10}", "false", true),
        ("asInt(item) + asInt(item)", "2", "4", false),
        ("asFloat(item) + item", "2", "4", false),
        ("string(item) + item", "2", "22", false),
        ("item * item + item", "2", "6", false),
        ("item[0] + item[1]", "[1, 2]", "3", false),
    ] {
        let mut workflow = workflow(&format!(
            "templates: [{{name: main, steps: [[{{name: a, RUN(), withItems: [{item}]}}]]}}]"
        ));
        workflow["spec"]["templates"][0]["steps"][0][0]["arguments"]["parameters"][0]["value"] =
            format!("{{{{={source}}}}}").into();
        let found = warnings(&workflow);
        assert_eq!(found.len(), usize::from(is_warned), "{source}: {found:?}");
        assert!(found.iter().all(|warning| warning.contains("asInt(item)")), "{found:?}");
        let mut cluster = Cluster::with([workflow]);
        cluster.finish("Succeeded");
        assert_eq!(cluster.ran[0].1, result, "{source}");
    }
}

#[test]
fn variables_and_other_tools_syntax_get_no_warning() {
    let spec = "
        templates:
        - {name: main, steps: [[{name: a, RUN({{retries}} {{item}}), withItems: [{executor: x}]}]]}
        - name: other
          retryStrategy: {limit: 1}
          container: {image: i, args: ['{{lastRetry.exitCode}} {{node.name}} {{ .Id }} {{json .}}']}
          metrics: {prometheus: [{name: m, help: h, when: '{{status}} == Failed', gauge: {value: '{{duration}}'}}]}";
    assert_eq!(warnings(&workflow(spec)), [""; 0]);
}

#[test]
fn an_invalid_workflow_that_is_already_stored_fails() {
    let mut cluster = Cluster::with([]);
    cluster.put(crate::cluster::key("w"), yaml("{kind: Workflow, metadata: {name: w, uid: u}, spec: 3}"));
    cluster.finish("Failed");
}

#[test]
fn a_workflow_that_argo_has_started_is_left_alone() {
    let mut started = workflow("templates: [{name: main, container: {image: i}}]");
    started["status"] = yaml("{phase: Running, nodes: {w: {phase: Running}}}");
    let mut cluster = Cluster::with([started.clone()]);
    cluster.pass(5);
    assert_eq!((&cluster.get("w")["status"], cluster.max_pods), (&started["status"], 0));
}
