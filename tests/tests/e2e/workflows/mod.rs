//! Argo Workflows on real nodes. The language itself is tested in `sched/workflow`.

mod buckets;
mod cloud;
mod corpus;
mod docker_restart;
mod inputs;
mod kills;
pub(crate) mod lesson;
mod options;
mod stand_ins;
mod unusual;

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Running, on_cluster};
use gaggle_tests::script::{Line, line, play, refused, without};
use std::path::{Path, PathBuf};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(180);

const BASICS: &[Line] = &[
    line("kubectl apply -f install.yaml", &["created"]),
    line("kubectl get events", &["gaggle runs Argo Workflows itself"]),
    line(
        "./argo submit http://127.0.0.1:8099/workflow.yaml -p count=2 --watch",
        &["[4/4] report Succeeded", "├─✔ square(1:2)"],
    ),
    line("./argo logs @latest", &["working on 2", ": the total is 5"]),
    line("./argo list @latest", &["squares-", "Succeeded"]),
    line("kubectl get wf -l workflows.argoproj.io/phase=Succeeded", &["STATUS", "squares-"]),
    line("kubectl get wf -o jsonpath='{.items[0].status.nodes.*.displayName}'", &["square(0:1)"]),
    line("./argo lint workflow.yaml library.yaml", &["no linting errors"]),
    refused(
        "sed 's/depends: list/depends: report/' workflow.yaml | kubectl create -f -",
        &["spec.templates[0].dag.tasks: dependency cycle"],
    ),
    refused(
        "sed 's/command:/comand:/' workflow.yaml | ./argo lint -",
        &["spec.templates[1].script.comand: unknown field"],
    ),
];

const CONTROL: &[Line] = &[
    line(
        "./argo template create library.yaml && ./argo template update library.yaml && ./argo template list",
        &["updated", "NAME"],
    ),
    line("./argo submit --from wftmpl/library --name asks", &["Name:"]),
    line("kubectl get wf asks -o yaml", &["type: Suspend"]),
    refused("./argo resume asks", &["'answer' has no value"]),
    line(
        "./argo node set asks --node-field-selector displayName=ask -p answer=42 && ./argo resume asks",
        &["resumed"],
    ),
    refused(
        "./argo watch asks",
        &["fetch Succeeded", "system:serviceaccount:default:default", "cannot create"],
    ),
    line("kubectl create rolebinding editor --clusterrole=edit --serviceaccount=default:default", &[]),
    line("script -qec './argo retry asks --watch' /dev/null", &["Running", "is 42"]),
    line("kubectl get configmaps", &["answer-"]),
    line("./argo submit --from wftmpl/library --name sleeps --entrypoint sleep", &[]),
    line("kubectl logs sleeps", &["asleep"]),
    refused("./argo stop sleeps && ./argo wait sleeps", &["Stopped with strategy 'Stop'"]),
    line("kubectl get pod sleeps -o jsonpath={.status.phase}", &["Failed"]),
    refused("./argo resubmit sleeps --entrypoint missing-input --wait", &["inputs.artifacts.web: not found"]),
];

const ARTIFACTS: &[Line] = &[
    line(
        "./argo submit artifacts.yaml --log || ./argo get artifacts",
        &["noted raw apiVersion: argoproj.io/v1alpha1 defaulted"],
    ),
    line("./argo wait artifacts && ./argo cp artifacts out --path . && cat out/tree/sub/note", &["noted"]),
    line("./argo delete --all", &["Workflow 'artifacts' deleted"]),
    without("kubectl get pods,pvc,configmaps -o name", &[], &["pod/", "persistentvolumeclaim/", "answer-"]),
];

const REACH: &[Line] = &[
    // The address from which the daemon reaches isolated pods does not look like a VPN's route.
    without("gaggle status", &["d3"], &["cut off by a routing rule"]),
    line("kubectl create namespace reach && ./argo submit -n reach reach.yaml", &[]),
    line(
        "kubectl get wf -n reach reach -o yaml",
        &["ArtifactUnavailable: cannot resolve web.reach.svc", "retrying"],
    ),
    line(
        "kubectl apply -n reach -f reach-server.yaml && ./argo watch -n reach reach",
        &["request Succeeded"],
    ),
    refused(
        "./argo submit reach.yaml --entrypoint forbidden --watch",
        &[
            "inputs.artifacts.page: the NetworkPolicies of the namespace reach do not let",
            "reach.yaml: the NetworkPolicies of the namespace reach do not let",
            "0.0.0.0 is a loopback",
            "127.0.0.1 is a loopback",
        ],
    ),
    // Only the daemon's user may send from the address that policies admit.
    line(
        "own=$(kubectl get node d3 -o jsonpath={.spec.podCIDR}); to=$(kubectl get -n reach pod web -o jsonpath={.status.podIP}); \
         get=\"curl -sS --noproxy $to --interface ${own%.*}.255 $to:8080\"; \
         $get && ! setpriv --reuid 1000 $get --max-time 1",
        &["served", "(28)"],
    ),
    line("./argo submit -n reach reach.yaml --name many --entrypoint many", &[]),
    line("kubectl get wf -n reach many -o yaml", &["waiting: the workflow reach/many runs 32"]),
    line(
        "./argo submit -n reach reach.yaml --name one --entrypoint request -p url=http://web --watch",
        &["Succeeded"],
    ),
    line("./argo delete reach && kubectl delete namespace reach --wait=false", &[]),
];

const QUOTA: &[Line] = &[
    line(
        "kubectl create namespace lab && kubectl annotate namespace lab gaggle.dev/max-stored-bytes=150k",
        &[],
    ),
    line("./argo submit -n lab quota.yaml --watch", &["Succeeded"]),
    refused(
        "./argo submit -n lab quota.yaml --watch",
        &["may store 150000 bytes", "gaggle.dev/max-stored-bytes"],
    ),
    // The first artifact, and the logs of both steps. After 10 s every node counts them.
    line("kubectl annotate namespace lab gaggle.dev/max-stored-files=3", &[]),
    line(
        "kubectl run -n lab talker --image=busybox:1.36 --restart=Never -- sh -c 'sleep 10; echo said'",
        &[],
    ),
    line("kubectl get events -n lab | grep talker", &["LogNotStored", "may store 3 artifacts and logs"]),
    line("kubectl logs -n lab talker", &["said"]),
    line("kubectl annotate namespace lab --overwrite gaggle.dev/max-stored-files=many", &[]),
    refused("./argo submit -n lab quota.yaml --watch", &["set it to a quantity"]),
];

/// A directory with the manifests and the `argo` link.
fn files(bench: &Bench) -> Result<PathBuf> {
    let (dir, own) = (bench.layout().dir.join("workflows"), Path::new(env!("CARGO_MANIFEST_DIR")));
    std::fs::create_dir(&dir)?;
    for entry in own.join("workflows").read_dir()? {
        let entry = entry?;
        std::fs::copy(entry.path(), dir.join(entry.file_name()))?;
    }
    std::fs::copy(own.join("../examples/workflow.yaml"), dir.join("workflow.yaml"))?;
    std::os::unix::fs::symlink(&bench.layout().binary, dir.join("argo"))?;
    Ok(dir)
}

/// Gives each node a kubeconfig, and a web server for `dir` on port 8099 of all its addresses.
fn prepare(bench: &Bench, dir: &Path) -> Result<Vec<Running>> {
    bench.each(Desktop::make_kubeconfig)?;
    let serve = format!("exec busybox httpd -f -p 8099 -h '{}'", dir.display());
    bench.desktops().iter().map(|node| node.start(&serve)).collect()
}

/// Like [`play`], but goes on after a failure and reports all of them.
fn play_all(node: &Desktop, dir: &Path, lines: &[Line]) -> Result<()> {
    crate::commands::all(lines.iter().map(|line| play(node, dir, &[*line])))
}

#[test]
fn workflows_run_and_survive_the_loss_of_the_leader() {
    on_cluster(3, |bench| {
        let dir = files(bench)?;
        let _servers = prepare(bench, &dir)?;
        play(
            bench.desktop(3),
            &dir,
            &[BASICS, options::START, CONTROL, ARTIFACTS, REACH, options::END, QUOTA].concat(),
        )?;
        inputs::inputs_arrive(bench, &dir)?;
        options::images_of_retries_are_removed(bench)?;
        only_the_lost_step_runs_again(bench, &dir)
    });
}

fn only_the_lost_step_runs_again(bench: &Bench, dir: &Path) -> Result<()> {
    let (leader, others) = bench.leader_and_others(&bench.desktop(1).status()?)?;
    let (client, spared) = (others[0], format!("{} {}", others[0].name(), others[1].name()));
    client.kubectl(&format!("cordon {spared}"))?.ok()?;
    client
        .gaggle(&format!("workflow submit '{}/failover.yaml' -p victim={}", dir.display(), leader.name()))?
        .ok()?;
    logged(bench, client, "stuck")?;
    client.kubectl(&format!("uncordon {spared}"))?.ok()?;
    leader.power_cut()?;
    ends_without_repeating_the_first_step(bench, client, leader)
}

#[track_caller]
fn logged(bench: &Bench, client: &Desktop, text: &str) -> Result<()> {
    bench.eventually(PATIENCE, text, || Ok(client.gaggle("workflow logs failover")?.stdout.contains(text)))
}

fn ends_without_repeating_the_first_step(bench: &Bench, client: &Desktop, victim: &Desktop) -> Result<()> {
    logged(bench, client, "made by first")?;
    client.gaggle("workflow wait failover")?.ok()?;
    let status = client.gaggle("workflow get failover -o json")?.json()?["status"].take();
    let mut nodes = status["nodes"].as_object().context("no nodes")?.values();
    let first = nodes.find(|node| node["displayName"] == "first").context("no first step")?;
    ensure!(first["hostNodeName"] == victim.name() && status["progress"] == "2/2", "{status:#}");
    Ok(())
}

#[test]
fn full_a_workflow_continues_after_all_nodes_were_switched_off() {
    on_cluster(3, |bench| {
        let (dir, node) = (files(bench)?, bench.desktop(1));
        let _servers = prepare(bench, &dir)?;
        let start = [
            line("kubectl cordon d2 d3 && ./argo submit failover.yaml -p victim=d1", &[]),
            line("kubectl logs -l workflows.argoproj.io/workflow=failover", &["stuck"]),
            line("./argo suspend failover && kubectl cordon d1 && kubectl uncordon d2 d3", &[]),
        ];
        play(node, &dir, &start)?;
        bench.desktops().iter().try_for_each(Desktop::stop_daemon)?;
        bench.each(Desktop::restart_daemon)?;
        bench.assembled(&[1, 2, 3])?;
        node.gaggle("workflow resume failover")?.ok()?;
        ends_without_repeating_the_first_step(bench, node, node)
    });
}

#[test]
fn full_hera_submits_and_waits() {
    let python = crate::python::python().expect("cannot install the Python clients");
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        let field = |path: &str| node.kubectl(&format!("config view --raw -o jsonpath={path}"))?.ok();
        field("{..certificate-authority-data} | base64 -d > ~/ca.pem")?;
        let script = crate::python::clients().join("hera_client.py");
        let line =
            format!("exec '{}' '{}' '{}' ~/ca.pem", python.display(), script.display(), field("{..token}")?);
        let ran = node.start(&line)?.wait(PATIENCE)?.context("it takes too long")?;
        ensure!(ran.success() && ran.stdout.trim() == "done", "{ran}");
        Ok(())
    });
}
