//! Values keep their text, and references between them resolve in any order.

use crate::cluster::{Cluster, workflow, yaml};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::{Value, json};

/// Runs `spec` with the workflow parameter `p`, whose text is not searched for tags.
fn with_parameter(text: &str, spec: &str) -> Cluster {
    let from = "arguments: {parameters: [{name: p, valueFrom: {configMapKeyRef: {name: c, key: k}}}]}";
    let map = json!({"kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"k": text}});
    let mut cluster = Cluster::with([map, workflow(&format!("{from}\n{spec}"))]);
    cluster.is_repaired = true;
    cluster.finish("Succeeded");
    cluster
}

fn argument_of(cluster: &Cluster, step: &str) -> String {
    cluster.ran.iter().find(|(node, _)| node.contains(step)).unwrap().1.clone()
}

/// JSON without spaces, and with numbers as programs write them.
fn json_text() -> impl Strategy<Value = String> {
    let number = "-?(0|[1-9][0-9]{0,30})(\\.[0-9]{1,20})?([eE][+-]?[0-9]{1,3})?";
    let string = "[ a-c\"\\\\µ\n{}]{0,6}".prop_map(|text| json!(text).to_string());
    prop_oneof![number, string, "true|false|null"].prop_recursive(2, 6, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(|items| format!("[{}]", items.join(","))),
            (inner.clone(), inner).prop_map(|(z, a)| format!(r#"{{"z":{z},"a":{a}}}"#)),
        ]
    })
}

proptest! {
    #![proptest_config(Config { cases: 48, rng_seed: RngSeed::Fixed(34), failure_persistence: None, ..Config::default() })]

    #[test]
    fn items_and_aggregated_results_keep_their_text(values in prop::collection::vec(json_text(), 1..4)) {
        let maps: Vec<_> = values.iter().map(|value| format!(r#"{{"v":{value}}}"#)).collect();
        let cluster = with_parameter(&format!("[ {} ]", maps.join(" ,\n")), "templates:
- name: main
  steps:
  - [{name: whole, RUN({{item}}), withParam: '{{workflow.parameters.p}}'}]
  - [{name: field, RUN({{item.v}}), withParam: '{{steps.whole.outputs.result}}'}]
  - [{name: all, RUN({{steps.whole.outputs.parameters.out}})}]");
        for (index, value) in values.iter().enumerate() {
            let text = serde_json::from_str(value).unwrap_or_else(|_| value.clone());
            prop_assert_eq!(&argument_of(&cluster, &format!(".whole({index}:")), &maps[index]);
            prop_assert_eq!(argument_of(&cluster, &format!(".field({index}:")), text);
        }
        prop_assert_eq!(argument_of(&cluster, ".all"), format!("[{}]", maps.join(",")));
    }

    #[test]
    fn parameters_defaults_and_results_keep_their_text(text in prop_oneof![json_text(), "\\PC{0,12}", "[{}= \n.a-c]{0,12}"]) {
        let cluster = with_parameter(&text, "templates:
- name: main
  inputs: {parameters: [{name: a, default: '{{inputs.parameters.b}}'}, {name: b, value: '{{workflow.parameters.p}}'}]}
  steps:
  - [{name: one, RUN({{inputs.parameters.a}})}]
  - [{name: two, RUN({{steps.one.outputs.result}})}]
  - [{name: three, RUN({{=steps.two.outputs.parameters.out}})}]");
        prop_assert_eq!(cluster.arguments(), [&text; 3]);
    }
}

#[test]
fn numbers_in_a_list_are_items_as_written() {
    let numbers = ["1.0", "1e-05", "125.10", "123456789012345678901234567890", "null", "[1.0,2]"];
    let cluster = with_parameter(
        &format!("[{}]", numbers.join(", ")),
        "templates: [{name: main, parallelism: 1, steps: [[{name: a, RUN({{item}}), withParam: '{{workflow.parameters.p}}'}]]}]",
    );
    assert_eq!(cluster.arguments(), numbers);
    assert_eq!(cluster.node("a(2:125.10)")["phase"], "Succeeded");
}

/// The value of a tag in a loop over one item.
fn in_loop(item: &str, tag: &str) -> String {
    let mut object = workflow("templates: [{name: main, steps: [[{name: a, RUN()}]]}]");
    let step = &mut object["spec"]["templates"][0]["steps"][0][0];
    step["withParam"] = format!("[{item}]").into();
    step["arguments"]["parameters"][0]["value"] = tag.into();
    let mut cluster = Cluster::with([object]);
    cluster.finish("Succeeded");
    cluster.arguments().concat()
}

#[test]
fn items_are_strings_in_expressions() {
    assert_eq!(in_loop(r#"{"mc": true}"#, "{{=item.mc == 'true'}}"), "true");
    assert_eq!(in_loop("1.0", "{{='part-' + item}} {{=item}}"), "part-1.0 1.0");
}

fn with_arguments(parameters: &str, tags: &str) -> Cluster {
    let mut object = workflow("templates: [{name: main, container: {image: i}}]");
    object["spec"]["arguments"]["parameters"] = yaml(parameters);
    object["spec"]["templates"][0]["container"]["args"] = json!([tags]);
    Cluster::with([object])
}

#[test]
fn arguments_refer_to_each_other_in_any_order() {
    let mut cluster = with_arguments(
        "- {name: a, value: '{{workflow.parameters.plots}}/a'}
- {name: all, value: '{{workflow.parameters.json}}'}
- {name: b, value: \"{{=workflow.parameters['z' + 'z'] ?? 'unset'}}\"}
- {name: plots, value: '{{workflow.parameters.out}}/plots'}
- {name: out, value: '/data/{{workflow.name}}'}
- {name: zz, value: set}",
        "{{workflow.parameters.a}} {{workflow.parameters.b}} {{workflow.parameters.all}}",
    );
    cluster.finish("Succeeded");
    let all = cluster.arguments()[0].strip_prefix("/data/w/plots/a set ").unwrap();
    assert_eq!(serde_json::from_str::<Vec<Value>>(all).unwrap().len(), 5, "{all}");
}

#[test]
fn a_cycle_of_arguments_fails_the_workflow() {
    let mut cluster = with_arguments(
        "[{name: a, value: '{{workflow.parameters.b}}'}, {name: b, value: '{{workflow.parameters.a}}'}]",
        "",
    );
    cluster.finish("Failed");
    let expected = "arguments.parameters.b: the references form a cycle: a -> b -> a";
    assert_eq!(cluster.get("w")["status"]["message"], expected);
}

#[test]
fn a_default_that_every_caller_replaces_is_not_checked() {
    let library = yaml(
        "{kind: WorkflowTemplate, metadata: {name: lib}, spec: {arguments: {parameters: [{name: source, value: a}]}, templates: [
         {name: t, inputs: {parameters: [{name: source, value: '{{workflow.parameters.source}}'}]}, container: {image: i, args: ['{{inputs.parameters.source}}']}}]}}",
    );
    let user = |arguments: &str| {
        workflow(&format!(
            "templates: [{{name: main, steps: [[{{name: a, templateRef: {{name: lib, template: t}}, arguments: {{{arguments}}}}}]]}}]"
        ))
    };
    let mut cluster = Cluster::with([library]);
    assert!(
        cluster.create(user("")).unwrap_err().ends_with("failed to resolve {{workflow.parameters.source}}")
    );
    cluster.create(user("parameters: [{name: source, value: b}]")).unwrap();
    cluster.finish("Succeeded");
    assert_eq!(cluster.arguments(), ["b"]);
}

#[test]
fn a_step_resolves_the_tags_that_its_caller_could_not() {
    let cluster = Cluster::ending("Succeeded", "
        templates:
        - {name: main, steps: [[{name: a, template: t, arguments: {parameters: [{name: x, value: '{{ retries }} {{lastRetry.exitCode}} {{ pod.name }}'}]}}]]}
        - {name: t, retryStrategy: {limit: 1}, inputs: {parameters: [{name: x}]}, container: {image: i, args: ['{{inputs.parameters.x}}']}}");
    assert_eq!(cluster.arguments(), [format!("0 0 {}", cluster.node("a(0)")["podName"].as_str().unwrap())]);
    assert_eq!(cluster.warnings, [""; 0]);
}

#[test]
fn a_tag_that_reaches_a_step_is_reported() {
    let cluster =
        Cluster::ending("Succeeded", "templates: [{name: main, steps: [[{name: a, RUN({{retries}})}]]}]");
    assert_eq!(cluster.warnings, ["the input 'x' of 'run' keeps {{retries}} as text"]);
    let cluster =
        Cluster::ending("Succeeded", "templates: [{name: main, container: {image: '{{worklow.name}}'}}]");
    assert!(cluster.warnings[0].ends_with("{{worklow.name}} is not a variable here, and stays as text"));
}

#[test]
fn an_expression_with_an_unknown_variable_is_reported() {
    let cluster = Cluster::ending(
        "Succeeded",
        r#"
        templates:
        - {name: main, steps: [[{name: a, template: t, withItems: [{k: null}], arguments: {parameters: [{name: x, value: "{{=item.k ?? 'none'}}"}]}}]]}
        - {name: t, inputs: {parameters: [{name: x}]}, container: {image: i, args: ["{{=let y = inputs.parameters['x']; [y, inputs.parameters.typo == y, len(inputs.parameters), input.x]}}"]}}"#,
    );
    assert_eq!(cluster.arguments(), [r#"["none",false,1,null]"#]);
    let warnings = cluster.warnings.join("\n");
    assert_eq!(warnings.matches("is nil in the expression").count(), 2, "{warnings}");
    assert!(warnings.contains("inputs.parameters.typo is not") && warnings.contains("input.x is not"));
}
