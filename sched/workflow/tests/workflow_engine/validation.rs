//! Workflows that are refused at submission.

use crate::cluster::{Cluster, validate, workflow, yaml};
use gaggle_sched::state::Store;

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
        container: {image: i}, progress: 0/1 => .progress: this field is unknown or not supported
        container: {image: i}, metrics: {prometheus: [{name: a-b}]} => .metrics.prometheus[0].name: 'a-b' must be
        container: {image: i}, metrics: {prometheus: [{name: a, help: h}]} => .metrics.prometheus[0]: needs exactly one
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, gcs: {bucket: b, key: k}}]} => .outputs.artifacts[0].gcs.serviceAccountKeySecret: is required
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {bucket: b, key: k}}]} => .inputs.artifacts[0].s3.endpoint: is required
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {endpoint: e, bucket: b, key: k, useSDKCreds: true}}]} => .inputs.artifacts[0].s3.useSDKCreds: a node's own
        container: {image: i}, inputs: {artifacts: [{name: a, path: /a, s3: {key: k, roleARN: r}}]} => .inputs.artifacts[0].s3.roleARN: this field is unknown
        container: {image: i}, outputs: {artifacts: [{name: a, path: /a, s3: {endpoint: e, bucket: b, key: k}, artifactGC: {strategy: OnWorkflowDeletion}}]} => .outputs.artifacts[0].artifactGC.strategy: gaggle deletes nothing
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
    assert_eq!((&cluster.get("w")["status"], cluster.most_pods), (&started["status"], 0));
}
