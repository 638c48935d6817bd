//! Argo's examples and end-to-end manifests, each in its own namespace, against their expected phases.

use super::cloud::Cloud;
use super::{files, prepare, stand_ins};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Desktop, on_bench};
use gaggle_tests::corpus;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

const AT_ONCE: usize = 12;
const SECONDS_PER_CASE: u64 = 400;

/// Files that do not end as they do on Argo, and what gaggle says instead. They count against the 95%.
const DIFFERENT: &[(&str, &str)] = &[
    // Its name is indented into an annotation, so Kubernetes refuses the file too.
    ("k8s-jobs", "name or generateName is required"),
    // It patches its own pod, and a resource template has none.
    ("k8s-patch-merge-pod", "not found"),
    // Argo drops this misplaced field silently.
    ("TimeoutWithForbidden", "resources: this field is unknown"),
];

const FIRST_CHILD: &str = "until $argo list -o name | grep -q .; do sleep 5; done";

/// What a user does between creating a file's objects and waiting, and the phases that may follow.
const STORIES: &[(&str, &str, &str)] = &[
    ("forever", "sleep 5; $argo terminate @latest", "Failed"),
    (
        "intermediate-parameters",
        "until $argo node set @latest --node-field-selector displayName=approval -p approve=YES; do sleep 2; done; $argo resume @latest",
        "Succeeded",
    ),
    ("cron-backfill", "$argo wait backfill-v1", "Succeeded"),
    ("cron-w", FIRST_CHILD, "Succeeded"),
    ("dag-inline-cronworkflow", FIRST_CHILD, "Succeeded"),
];

const SUPPORT: &str = "
{apiVersion: v1, kind: ServiceAccount, metadata: {name: argo-server}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: artifact-repositories}, data: {my-key: 's3: {endpoint: \"s3.test:9000\",
 insecure: true, bucket: my-bucket, accessKeySecret: {name: s3, key: id}, secretKeySecret: {name: s3, key: secret}}'}}
---
{apiVersion: v1, kind: Secret, metadata: {name: s3}, stringData: {id: ann, secret: let-me-in}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: my-config}, data: {template: '2', workflow: '1'}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: cmref-parameters}, data: {msg: hello, cmref-key: a}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: new-cmref-parameters}, data: {cmref-key: b}}
---
{apiVersion: v1, kind: Secret, metadata: {name: my-secret}, stringData: {mypassword: secret}}
---
{apiVersion: argoproj.io/v1alpha1, kind: WorkflowTemplate, metadata: {name: dag-inline},
 spec: {entrypoint: main, templates: [{name: main, dag: {tasks: [{name: a, inline: {container: {image: busybox}}}]}}]}}
";

struct Case {
    file: String,
    manifest: String,
    expected: String,
    /// Text that `argo get` must show.
    message: String,
}

impl Case {
    /// What gaggle says, if the file is known to end differently.
    fn difference(&self) -> Option<&'static str> {
        DIFFERENT.iter().find(|(part, _)| self.file.contains(part)).map(|(_, said)| *said)
    }
}

fn cases(dir: &Path, sub: &str) -> Result<Vec<Case>> {
    let table = std::fs::read_to_string(dir.join("EXPECTED.tsv"))?;
    let messages = table.split(['\t', '\n']).position(|title| title == "asserted messages");
    let case = |row: &str| {
        let mut cells = row.split('\t');
        let (file, expected) = cells.next().zip(cells.next()).context("a row has two cells")?;
        // No URL of the corpus is contacted. `%s` is a placeholder of Argo's own test.
        let manifest = std::fs::read_to_string(dir.join(sub).join(file))?
            .replace(
                "https://raw.githubusercontent.com/argoproj/argo-workflows/thisisnotahash",
                "http://d1:8099/missing",
            )
            .replace("https://", "http://d1:8099/workflow.yaml?")
            .replace("name: %s", "name: wait")
            .replace("\n  namespace: argo", "");
        // These retry a step that fails at random, and may run out of attempts.
        let expected = if row.contains("\tp=0.9") { "Succeeded|Exhausted" } else { expected };
        let message = messages.and_then(|column| row.split('\t').nth(column)).unwrap_or_default().into();
        Ok(Case { file: file.into(), manifest, expected: expected.into(), message })
    };
    table.lines().skip(1).map(case).collect()
}

fn run(node: &Desktop, dir: &Path, namespace: &str, case: &Case, support: &str) -> Result<()> {
    let story = STORIES.iter().find(|(part, ..)| case.file.contains(part));
    let (story, expected) =
        story.map_or(("", case.expected.as_str()), |(_, story, expected)| (*story, *expected));
    // The one case of a ConfigMap that is missing gets none.
    let needs_support = ["Ref:", "secretName", "argo-server"].iter().any(|word| case.manifest.contains(word))
        && !case.file.contains("InvalidName");
    let setup = format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: {namespace}}}}}\n---\n{}",
        if needs_support { support } else { "" }
    );
    node.gaggle_with(&format!("apply -n {namespace} -f -"), &setup)?.ok()?;
    std::fs::write(dir.join(namespace), &case.manifest)?;
    let script = format!(
        "cd '{}'; argo='./argo -n {namespace}'
        kubectl create --validate=false -n {namespace} -f {namespace} || exit
        {story}
        for i in $(seq {}); do sleep 3; $argo list --running -o name | grep -q . || break; done
        $argo get $($argo list -o name); $argo logs @latest --tail 3
        kubectl delete ns {namespace} --wait=false",
        dir.display(),
        SECONDS_PER_CASE / 6,
    );
    let ran =
        node.start(&script)?.wait(Duration::from_secs(SECONDS_PER_CASE))?.context("it takes too long")?;
    let phases: Vec<_> =
        ran.stdout.lines().filter_map(|line| line.strip_prefix("Status:")).map(str::trim).collect();
    let is_expected = |phase: &&str| {
        expected.split('|').any(|choice| match choice {
            "Exhausted" => *phase == "Failed" && ran.stdout.contains("No more retries left"),
            _ => choice.split(' ').next() == Some(*phase),
        })
    };
    match case.difference() {
        Some(said) => ensure!(ran.to_string().contains(said) || ran.stdout.contains(said), "{ran}"),
        None => ensure!(
            !phases.is_empty() && phases.iter().all(is_expected) && ran.stdout.contains(&case.message),
            "expected {expected}:\n{}{}",
            ran.stdout,
            ran.stderr
        ),
    }
    Ok(())
}

/// `GAGGLE_ONLY=a,b` runs only the files whose names contain one of the words.
fn check(nodes: usize, cases: Vec<Case>) {
    check_with(nodes, cases, Some(&find("argo").join("support")));
}

/// `support` has the templates and ConfigMaps that Argo's files refer to.
fn check_with(nodes: usize, mut cases: Vec<Case>, support: Option<&Path>) {
    let only = std::env::var("GAGGLE_ONLY").unwrap_or_default();
    let different = cases.iter().filter(|case| case.difference().is_some()).count();
    assert!(different * 20 <= cases.len(), "fewer than 95% of the files can end as expected");
    cases.retain(|case| only.split(',').any(|part| case.file.contains(part)));
    assert!(!cases.is_empty(), "no case to run");
    // Schedules take longest.
    cases.sort_by_key(|case| !case.file.contains("cron"));
    on_bench(nodes, |bench| {
        let read =
            |file: &str| support.map_or(Ok(String::new()), |dir| std::fs::read_to_string(dir.join(file)));
        let cluster_templates = read("cluster-workflow-template/clustertemplates.yaml")?;
        let support = [
            SUPPORT.into(),
            read("workflow-template/templates.yaml")?,
            read("configmaps/simple-parameters-configmap.yaml")?,
        ]
        .join("\n---\n");
        stand_ins::load(bench, &cases.iter().fold(support.clone(), |all, case| all + "\n" + &case.manifest))?;
        bench.up()?;
        let (dir, node) = (files(bench)?, bench.desktop(1));
        let _servers = prepare(bench, &dir)?;
        let needs_bucket = cases.iter().any(|case| case.manifest.contains("artifactRepositoryRef"));
        let _cloud = needs_bucket.then(|| Cloud::start(bench, &dir, &["my-bucket"])).transpose()?;
        if !cluster_templates.is_empty() {
            node.kubectl_with("apply -f -", &cluster_templates)?.ok()?;
        }
        node.kubectl("create clusterrolebinding editors --clusterrole=edit --group=system:serviceaccounts")?
            .ok()?;
        let queue = Mutex::new(cases.iter().enumerate());
        let work = || {
            let taken = std::iter::from_fn(|| queue.lock().ok()?.next());
            let ended = taken
                .map(|(index, case)| (&case.file, run(node, &dir, &format!("case-{index}"), case, &support)));
            let ended = ended.inspect(|(file, result)| println!("{file}: {result:?}"));
            ended.filter(|(_, result)| result.is_err()).map(|(file, _)| file).collect::<Vec<_>>()
        };
        let failed: Vec<_> = std::thread::scope(|scope| {
            [(); AT_ONCE]
                .map(|()| scope.spawn(work))
                .into_iter()
                .flat_map(|worker| worker.join().expect("a worker panicked"))
                .collect()
        });
        let different =
            cases.iter().filter(|case| case.difference().is_some() && !failed.contains(&&case.file));
        let different: Vec<_> = different.map(|case| &case.file).collect();
        let good = cases.len() - failed.len() - different.len();
        println!("{good} of {} end as on Argo. Known differences: {different:?}", cases.len());
        ensure!(failed.is_empty(), "these are not as expected: {failed:?}");
        Ok(())
    });
}

fn find(name: &str) -> std::path::PathBuf {
    corpus::find(name).expect("corpus not found: set GAGGLE_CORPUS")
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_argos_examples_end_as_expected() {
    check(1, cases(&find("argo"), "examples").unwrap());
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_argos_own_tests_end_as_expected() {
    check(1, cases(&find("argo-e2e"), "").unwrap());
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_daemons_serve_steps_on_other_nodes() {
    let apart = "\nspec:\n  affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
                 [{topologyKey: kubernetes.io/hostname, labelSelector: {}}]}}\n";
    let mut daemons = cases(&find("argo"), "examples").unwrap();
    daemons.extend(cases(&find("argo-e2e"), "").unwrap());
    daemons.retain(|case| case.file.contains("daemon"));
    for case in &mut daemons {
        assert!(case.manifest.contains("\nspec:\n"), "{}", case.file);
        case.manifest = case.manifest.replacen("\nspec:\n", apart, 1);
    }
    check(3, daemons);
}

#[test]
fn full_reported_bugs_stay_fixed() {
    let mut cases = Vec::new();
    for entry in crate::skim::root().join("tests/cases/workflows").read_dir().unwrap().map(Result::unwrap) {
        let manifest = std::fs::read_to_string(entry.path()).unwrap();
        let expected = manifest.lines().find_map(|line| line.strip_prefix("# expect: ")).unwrap().into();
        let file: String = entry.file_name().to_string_lossy().into();
        let message = if file == "exit-after-deadline.yaml" { "✔ exit-after-deadline.onExit" } else { "" };
        cases.push(Case { file, manifest, expected, message: message.into() });
    }
    check_with(1, cases, None);
}
