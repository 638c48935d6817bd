//! Artifact repositories, Git inputs, archived logs and metrics.

use crate::cluster::{Cluster, key, validate, workflow, yaml};
use gaggle_sched::state::Store;
use gaggle_workflow::limits::MAX_SERIES;
use gaggle_workflow::metrics::{Series, current};
use serde_json::json;

const USES_REPOSITORY: &str = "
    artifactRepositoryRef: {key: lab}
    templates:
    - name: main
      steps: [[{name: a, template: write}], [{name: b, template: read, arguments: {artifacts: [{name: i, from: '{{steps.a.outputs.artifacts.plain}}', subPath: f}]}}]]
    - name: write
      container: {image: i}
      outputs: {artifacts: [{name: packed, path: /o}, {name: plain, path: /tmp/dir/, archive: {none: {}}}, {name: keyed, path: /o, s3: {key: own}}]}
    - {name: read, inputs: {artifacts: [{name: i, path: /i}]}, container: {image: i}}";

#[test]
fn a_repository_takes_the_artifacts_that_name_no_bucket() {
    let map = yaml(
        "{kind: ConfigMap, metadata: {name: artifact-repositories},
          data: {lab: 's3: {endpoint: e, bucket: b, keyFormat: \"runs/{{workflow.name}}\"}'}}",
    );
    let mut cluster = Cluster::with([map, workflow(USES_REPOSITORY)]);
    cluster.finish("Succeeded");
    let at = |key| json!({"endpoint": "e", "bucket": "b", "key": key});
    let outputs = cluster.node("a")["outputs"]["artifacts"].take();
    assert_eq!(
        [0, 1, 2].map(|index| outputs[index]["s3"].clone()),
        ["runs/w/packed.tgz", "runs/w/dir", "own"].map(at)
    );
    assert_eq!(cluster.node("b")["inputs"]["artifacts"][0]["s3"], at("runs/w/dir/f"));
}

#[test]
fn a_missing_repository_fails_the_workflow_at_its_start() {
    let status = Cluster::ending("Failed", USES_REPOSITORY).get("w")["status"].take();
    assert!(status["message"].as_str().unwrap().contains("no ConfigMap 'artifact-repositories'"), "{status}");
}

fn series(cluster: &Cluster, name: &str) -> Vec<Series> {
    current(&cluster.store, cluster.now * 1000).remove(name).unwrap_or_default()
}

#[test]
fn metrics_count_each_attempt_once_and_outlive_the_workflow() {
    let mut cluster = Cluster::with([workflow("
        metrics: {prometheus: [{name: age, help: h, gauge: {realtime: true, value: '{{workflow.duration}}'}},
                               {name: ended, help: h, labels: [{key: as, value: '{{workflow.status}}'}], counter: {value: 1}}]}
        templateDefaults:
          metrics:
            prometheus:
            - {name: failures, help: h, when: '{{exitCode}} == 1', counter: {value: 1}}
            - {name: sizes, help: h, histogram: {buckets: [2, 5], value: '{{outputs.result}}'}}
        templates:
        - {name: main, steps: [[{name: a, RUN({{item}}), withItems: [1, 3, 9, slow]}], [{name: b, template: flaky}]]}
        - {name: flaky, retryStrategy: {limit: 2}, container: {image: i, args: [fail]}}")]);
    cluster.pass(50);
    assert_eq!(series(&cluster, "age")[0].value, 50.0);
    cluster.change_leader();
    cluster.finish("Failed");
    cluster.remove(key("w"));
    cluster.pass(500);
    assert!((100.0..150.0).contains(&series(&cluster, "age")[0].value));
    assert_eq!(series(&cluster, "failures")[0].value, 3.0);
    assert_eq!(series(&cluster, "ended")[0].labels["as"], "Failed");
    let sizes = series(&cluster, "sizes").remove(0);
    assert_eq!((sizes.buckets, sizes.count, sizes.value), (vec![(2.0, 1), (5.0, 2)], 3, 13.0));
}

#[test]
fn new_series_replace_the_oldest_at_the_limit() {
    let cluster = Cluster::ending("Succeeded", "
        templates:
        - {name: main, steps: [[{name: a, template: wait, withSequence: {count: 1010}}]]}
        - name: wait
          suspend: {duration: '0'}
          metrics: {prometheus: [{name: m, help: h, labels: [{key: node, value: '{{node.name}}'}], counter: {value: 1}}]}");
    let all = series(&cluster, "m");
    assert_eq!(all.len(), MAX_SERIES);
    assert!(all.iter().any(|series| series.labels["node"].ends_with("(1009:1009)")));
}

#[test]
fn a_repository_that_archives_logs_takes_those_of_all_main_containers() {
    let map = yaml(
        "{kind: ConfigMap, metadata: {name: artifact-repositories},
          data: {lab: '{archiveLogs: true, s3: {endpoint: e, bucket: b, keyFormat: runs}}'}}",
    );
    let spec = "
        artifactRepositoryRef: {key: lab}
        templates:
        - name: main
          steps: [[{name: a, template: set}], [{name: b, template: read, arguments: {artifacts: [{name: i, from: '{{steps.a.outputs.artifacts.x-logs}}'}]}}]]
        - {name: set, containerSet: {containers: [{name: x, image: i}, {name: z, image: i}]}}
        - {name: read, archiveLocation: {archiveLogs: false}, inputs: {artifacts: [{name: i, path: /i}]}, container: {image: i}}";
    let mut cluster = Cluster::with([map, workflow(spec)]);
    cluster.finish("Succeeded");
    assert_eq!(cluster.node("a")["outputs"]["artifacts"][1]["name"], "z-logs");
    assert_eq!(cluster.node("b")["inputs"]["artifacts"][0]["s3"]["key"], "runs/x.log");
    assert!(cluster.node("b")["outputs"]["artifacts"].is_null());
}

#[test]
fn what_git_inputs_and_archived_logs_lack_is_refused_by_name() {
    let git = |fields: &str| format!("inputs: {{artifacts: [{{name: i, path: /i, git: {{{fields}}}}}]}}");
    for (fields, said) in [
        (git("repo: 'git@h:r'"), "inputs.artifacts[0].git.repo: must begin with https://"),
        (
            git("repo: 'https://h/r', sshPrivateKeySecret: {name: s, key: k}"),
            "git.sshPrivateKeySecret: this field",
        ),
        (git("repo: 'https://h/r', singleBranch: true"), "git.branch: is required"),
        (
            "outputs: {artifacts: [{name: o, path: /o, git: {repo: 'https://h/r'}}]}".into(),
            "only supported for inputs",
        ),
        ("archiveLocation: {s3: {key: k}}".into(), "templates[0].archiveLocation.s3: this field"),
    ] {
        let object = workflow(&format!("templates: [{{name: main, container: {{image: i}}, {fields}}}]"));
        let error = validate(&Store::default(), &object).unwrap_err();
        assert!(error.contains(said), "{error}");
    }
}

#[test]
fn a_parameter_cannot_make_git_read_other_files_or_secrets() {
    for (source, value) in [("git: {repo", "file:///r"), ("http: {url", r#"git:{"repo": "https://h/r"}"#)] {
        let mut cluster = Cluster::with([workflow(&format!(
            "{{arguments: {{parameters: [{{name: p, value: '{value}'}}]}}, templates: [{{name: main, container: {{image: i}},
              inputs: {{artifacts: [{{name: i, path: /i, {source}: '{{{{workflow.parameters.p}}}}'}}}}]}}}}]}}"
        ))]);
        cluster.finish("Error");
        assert!(cluster.get("w")["status"]["message"].as_str().unwrap().contains("must begin with"));
    }
}
