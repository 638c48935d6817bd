//! The workflows of the CMS Open Data lessons on three nodes. Only their `<PLACEHOLDERS>` are filled in.

use super::cloud::Cloud;
use super::{PATIENCE, files, play_all, stand_ins};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Outcome, on_bench, on_cluster};
use gaggle_tests::corpus;
use gaggle_tests::script::{Line, line, play, without};
use std::collections::BTreeMap;
use std::path::Path;

const PLACEHOLDERS: [(&str, &str); 7] = [
    ("<BUCKET_NAME>", "lesson"),
    ("<NUMBER>", "1"),
    ("<ID>", "1"),
    ("<NAME>", "1"),
    ("<RECID>", "1"),
    ("<N_JOBS>", "2"),
    ("<N_EVENTS>", "10"),
];

const RUN_A: &[Line] = &[
    line("./argo version", &["gaggle"]),
    line("kubectl apply -n argo -f *minikube__pv.yaml -f *minikube__pvc.yaml", &["created"]),
    line("./argo submit -n argo *minikube__argo-wf-volume.yaml --watch", &["Succeeded"]),
    line("./argo get -n argo @latest", &["PodRunning", "Completed", "1/1", "ResourcesDuration", "STEP"]),
    line(
        "kubectl apply -n argo -f *minikube__pv-pod.yaml && kubectl wait -n argo --for=condition=Ready pod/task-pv-pod",
        &[],
    ),
    line(
        "kubectl cp task-pv-pod:/mnt/vol poddata -n argo && cat poddata/test1.txt",
        &["This is the new ouput"],
    ),
    line(
        "kubectl delete -n argo pod task-pv-pod --now && kubectl config set-context --current --namespace=argo",
        &[],
    ),
    line(
        "./argo submit --watch *input-parameters-workflow.yaml -p message='Welcome to Argo!' -n argo",
        &["Succeeded"],
    ),
    line("./argo logs @latest", &["Welcome to Argo!"]),
    line("./argo delete @latest -n argo", &["deleted"]),
];

const RUN_B: &[Line] = &[
    line(
        "kubectl apply -f *GKE__pv-pod.yaml && kubectl wait --for=condition=Ready -f *GKE__pv-pod.yaml",
        &[],
    ),
    line(
        "kubectl exec -f *GKE__pv-pod.yaml -- sh -c 'cat /mnt/*/analysis_output.root'",
        &["events True 1 2\nevents True 3 4\nevents True 5 6\nevents True 7 8"],
    ),
    line("kubectl delete --now -f *GKE__pv-pod.yaml", &[]),
];

const BUCKET_SETUP: &[Line] = &[
    line(
        "kubectl create secret -n argo generic s3-credentials --from-file=account.json \
         --from-literal=S3_ACCESS_KEY_ID=ann --from-literal=S3_SECRET_ACCESS_KEY=let-me-in",
        &[],
    ),
    line("./s3 yourstorage/FullSim/dataName/fragments.py -T hosts", &[]),
];

const BUCKET_RESULTS: &[Line] = &[
    line("./s3 mystorage/simple.txt", &["Hello from Argo"]),
    line("./s3 mystorage/pfnano/30511/scatter/pfnanooutput2.root", &["events 5 8"]),
    line(
        "./s3 yourstorage/FullSim/dataName/plots/mass.png",
        &["NANO_node1_job1.root", "NANO_node2_job2.root"],
    ),
    line(
        "find gcs/lesson -type f",
        &["pfnano/scatter/pfnanooutput2.root", "pfnano/plots/plot.png", "pfnano/1/logs/2.logs"],
    ),
];

/// Writes the lessons' files into `dir` and prepares the cluster. Returns the workflows that use buckets, or the others.
fn lay_out(bench: &Bench, dir: &Path, with_buckets: bool) -> Result<BTreeMap<String, String>> {
    let lesson = corpus::find("lesson").context("corpus not found: set GAGGLE_CORPUS")?;
    let (mut workflows, mut images, node) = (BTreeMap::new(), String::new(), bench.desktop(1));
    for entry in lesson.join("workflows").read_dir()?.chain(lesson.join("manifests").read_dir()?) {
        let entry = entry?;
        let text = std::fs::read_to_string(entry.path())?;
        let text = PLACEHOLDERS.iter().fold(text, |text, (mark, value)| text.replace(mark, value));
        let name = entry.file_name().to_string_lossy().into_owned();
        std::fs::write(dir.join(&name), &text)?;
        images += &text;
        workflows.extend(text.contains("kind: Workflow").then_some((name, text)));
    }
    workflows.retain(|_, text| (text.contains(" s3:") || text.contains(" gcs:")) == with_buckets);
    ensure!(workflows.len() == if with_buckets { 8 } else { 16 }, "found {} workflows", workflows.len());
    stand_ins::load(bench, &images)?;
    bench.each(Desktop::make_kubeconfig)?;
    node.exec("kubectl create ns argo && kubectl -n argo create sa argo-service-account && kubectl -n argo create sa argo-server")?.ok()?;
    for name in ["nfs", "nfs-1", "pvc-1", "pvc-2"] {
        let spec = "{accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}";
        let claim =
            format!("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec: {spec}");
        node.kubectl_with("apply -n argo -f -", &claim)?.ok()?;
    }
    Ok(workflows)
}

fn submit(node: &Desktop, dir: &Path, name: &str) -> Result<Outcome> {
    // Fewer data sets and jobs than the lessons'.
    let options = match name {
        _ if name.contains("ttbar") => r#"-p 'recid=[{"recid": 24119}, {"recid": 19980}]'"#,
        _ if name.contains("pfnano-s3") => "-p nJobs=2 -p nNodes=2",
        _ => "",
    };
    let line =
        format!("cd '{}' && timeout 170 ./argo submit -n argo {name} --watch {options}", dir.display());
    let ran = node.start(&line)?.wait(PATIENCE)?.context("it takes too long")?;
    if ran.success() {
        println!("{name}: Succeeded");
    } else if ran.stdout.is_empty() {
        println!("{name}: {}", ran.stderr.trim());
    } else {
        println!("{name}: {ran}\n{}", node.gaggle("workflow logs -n argo @latest --tail 5")?);
    }
    Ok(ran)
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_the_lessons_workflows_run() {
    on_cluster(3, |bench| run_without_buckets(bench, "true"));
}

/// `adapt` is a shell line that edits the lessons' files first.
pub(crate) fn run_without_buckets(bench: &Bench, adapt: &'static str) -> Result<()> {
    let (dir, node, mut failures) = (files(bench)?, bench.desktop(1), Vec::new());
    let workflows = lay_out(bench, &dir, false)?;
    play(node, &dir, &[line(adapt, &[])])?;
    play(node, &dir, RUN_A)?;
    for name in workflows.keys() {
        if !submit(node, &dir, name)?.success() {
            failures.push(name);
        } else if name.ends_with("argo_poet.yaml") {
            play(node, &dir, RUN_B)?;
        }
    }
    ensure!(failures.is_empty(), "{failures:?}");
    play(
        node,
        &dir,
        &[line("kubectl delete ns argo --wait=false", &[]), without("kubectl get ns", &[], &["argo"])],
    )
}

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_the_lessons_workflows_with_buckets_run() {
    on_bench(3, |bench| {
        let (dir, node, mut failures) = (files(bench)?, bench.desktop(1), Vec::new());
        let cloud = Cloud::start(bench, &dir, &["mystorage", "yourstorage"])?;
        // One step asks for three CPUs.
        bench.up_with(&[1, 2, 3], &cloud.trusting("all.crt").arg("--cpu=4"))?;
        let workflows = lay_out(bench, &dir, true)?;
        play(node, &dir, BUCKET_SETUP)?;
        for (name, text) in &workflows {
            let ran = submit(node, &dir, name)?;
            let is_expected = if text.contains(" gcs:") {
                // They rely on the Google identity of a GKE node, and run once they name a key.
                let keyed =
                    "gcs:\n          serviceAccountKeySecret: {name: s3-credentials, key: account.json}";
                std::fs::write(dir.join(format!("keyed-{name}")), text.replace("gcs:", keyed))?;
                ran.stderr.contains("gcs.serviceAccountKeySecret: is required")
                    && submit(node, &dir, &format!("keyed-{name}"))?.success()
            } else if name.contains("heavy-ion") {
                // The file is unfinished: it uses a parameter and a template that it does not define.
                ["reactionType", "'hlt-reco-template' is not defined"]
                    .iter()
                    .any(|why| ran.stderr.contains(why))
            } else {
                ran.success()
            };
            failures.extend((!is_expected).then_some(name));
        }
        let results = play_all(node, &dir, BUCKET_RESULTS);
        ensure!(failures.is_empty(), "{failures:?}\n{results:?}");
        results
    });
}
