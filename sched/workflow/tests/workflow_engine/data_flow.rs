//! Parameters, loops, artifacts, referenced templates and `status.nodes`.

use crate::cluster::{Cluster, PODS, workflow, yaml};
use serde_json::json;

#[test]
fn loops_expand_and_aggregate() {
    let cluster = Cluster::ending(
        "Succeeded",
        r#"
        templates:
        - name: main
          steps:
          - [{name: a, RUN({{item.n}}), withItems: [{n: 5123456789}, {n: 2.0}, {n: 3}], when: '{{item.n}} != 3'}]
          - [{name: b, RUN({{item}}), withSequence: {start: 11, end: 10, format: 'f%03X'}}]
          - [{name: none, RUN(fail), withParam: '[]'}]
          - [{name: c, RUN({{steps.a.outputs.result}} {{steps.b.outputs.parameters.out}} {{steps.a.outputs.parameters}} {{steps.none.outputs.result}})}]"#,
    );
    assert_eq!(
        cluster.arguments()[4..],
        [r#"[5123456789,2] ["f00B","f00A"] [{"out":"5123456789"},{"out":"2"}] []"#]
    );
}

#[test]
fn defaults_stand_in_for_absent_outputs() {
    let cluster = Cluster::ending("Succeeded", "
        templates:
        - name: main
          steps:
          - [{name: a, RUN(a), when: 'false'}, {name: b, template: lazy, arguments: {parameters: [{name: unused, value: '{{outputs.parameters.x}}'}]}}]
          - [{name: c, RUN({{steps.a.outputs.parameters.out}} {{workflow.outputs.parameters.g}} {{=steps.a.outputs.result ?? 'nil'}})}]
        - {name: lazy, container: {image: i}, outputs: {parameters: [{name: p, globalName: g, valueFrom: {path: /missing, default: d}}]}}");
    assert_eq!(cluster.arguments()[1], "none d nil");
    let cluster = Cluster::ending(
        "Error",
        "templates: [{name: main, container: {image: i}, outputs: {parameters: [{name: p, valueFrom: {path: /missing}}]}}]",
    );
    assert_eq!(cluster.node("w")["message"], "outputs.parameters.p: the container did not write /missing");
}

#[test]
fn artifacts_pass_by_reference_and_expire() {
    let cluster = Cluster::ending("Succeeded", "
        artifactGC: {strategy: OnWorkflowCompletion}
        templates:
        - name: main
          steps:
          - [{name: a, inline: {container: {image: i}, outputs: {artifacts: [{name: o, path: /o}]}}}]
          - [{name: b, template: read, arguments: {artifacts: [{name: i, from: '{{steps.a.outputs.artifacts.o}}', subPath: f}]}}]
        - {name: read, inputs: {artifacts: [{name: i, path: /i}]}, container: {image: i, args: ['{{inputs.artifacts.i.path}}']}}");
    let input = &cluster.node("b")["inputs"]["artifacts"][0];
    assert!(
        input["s3"]["key"].is_string() && input["subPath"] == "f" && cluster.arguments()[1] == "/i",
        "{input}"
    );
    assert_eq!(cluster.node("a")["outputs"]["artifacts"][0]["deleted"], true);
}

#[test]
fn a_referenced_template_is_frozen_at_the_start() {
    let mut library = workflow("
        arguments: {parameters: [{name: p, value: default}, {name: q, valueFrom: {configMapKeyRef: {name: c, key: k}}}]}
        templates: [{name: main, steps: [[{name: a, RUN({{workflow.parameters.p}})}], [{name: b, RUN({{workflow.parameters.q}})}]]}]");
    library["kind"] = "WorkflowTemplate".into();
    let user = yaml(
        "{kind: Workflow, spec: {workflowTemplateRef: {name: w}, arguments: {parameters: [{name: p, value: 1}]}}}",
    );
    let mut cluster =
        Cluster::with([yaml("{kind: ConfigMap, metadata: {name: c}, data: {k: v}}"), library, user]);
    cluster.pass(1);
    cluster.create(yaml("{kind: WorkflowTemplate, spec: {}}")).unwrap();
    cluster.finish("Succeeded");
    assert_eq!(cluster.arguments(), ["1", "v"]);
}

#[test]
fn memoized_steps_run_once_per_key() {
    let cluster = Cluster::ending("Succeeded", "
        templates:
        - {name: main, steps: [[{name: a, template: m}], [{name: b, template: m}], [{name: c, RUN({{steps.b.outputs.result}}!)}]]}
        - {name: m, container: {image: i, args: [m]}, memoize: {key: k, cache: {configMap: {name: cache}}}}");
    assert_eq!(cluster.arguments(), ["m", "m!"]);
}

#[test]
fn nodes_link_and_are_named_as_in_argo() {
    let cluster = Cluster::ending(
        "Succeeded",
        "templates: [{name: main, steps: [[{name: a, RUN(), withItems: [x, y]}], [{name: b, RUN()}]]}]",
    );
    let ids =
        |names: &[&str]| json!(names.iter().map(|name| cluster.node(name)["id"].take()).collect::<Vec<_>>());
    assert_eq!(cluster.node("w")["children"], ids(&["[0]"]));
    assert_eq!(cluster.node("[0]")["children"], ids(&["a(0:x)", "a(1:y)"]));
    assert_eq!(cluster.node("a(1:y)")["children"], ids(&["[1]"]));
    assert_eq!(cluster.node("w")["outboundNodes"], ids(&["b"]));
    assert_eq!(cluster.get("w")["status"]["progress"], "3/3");
    // The FNV-1a hash of "w[1].b".
    assert!(cluster.store.list(&PODS, None).any(|(key, _)| key.name == "w-run-1433642545"));
}

#[test]
fn a_large_loop_keeps_a_bounded_number_of_pods() {
    let cluster = Cluster::ending(
        "Succeeded",
        "templates: [{name: main, steps: [[{name: a, RUN({{item}}), withSequence: {count: 1100}}]]}]",
    );
    assert_eq!((cluster.ran.len(), cluster.max_pods), (1100, 1000));
}

#[test]
fn a_template_names_its_nodes_after_their_inputs() {
    let cluster = Cluster::ending("Succeeded", "
        templates:
        - name: main
          steps: [[{name: a, template: file, withItems: [x.root], arguments: {parameters: [{name: f, value: '{{item}}'}]}}]]
        - name: file
          annotations: {workflows.argoproj.io/display-name: 'skim {{inputs.parameters.f}}'}
          inputs: {parameters: [{name: f}]}
          retryStrategy: {limit: 1}
          container: {image: i}");
    assert_eq!(cluster.node("skim x.root")["type"], "Retry");
    assert_eq!(cluster.node("skim x.root(0)")["name"], "w[0].a(0:x.root)(0)");
}
