//! The workflows of the CMS Open Data lessons on three nodes. Only their `<PLACEHOLDERS>` are filled in.

use super::{PATIENCE, prepare, stand_ins};
use anyhow::{Context, ensure};
use gaggle_tests::bench::on_bench;
use gaggle_tests::corpus;
use gaggle_tests::script::{Line, line, play, without};

const PLACEHOLDERS: [(&str, &str); 6] = [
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

#[test]
#[ignore = "needs GAGGLE_CORPUS"]
fn full_the_lessons_workflows_run() {
    let lesson = corpus::find("lesson").expect("corpus not found: set GAGGLE_CORPUS");
    on_bench(3, |bench| {
        bench.up()?;
        let ((dir, _servers), node) = (prepare(bench)?, bench.desktop(1));
        let (mut workflows, mut images) = (Vec::new(), String::new());
        for entry in lesson.join("workflows").read_dir()?.chain(lesson.join("manifests").read_dir()?) {
            let entry = entry?;
            let text =
                PLACEHOLDERS.iter().fold(std::fs::read_to_string(entry.path())?, |text, (mark, value)| {
                    text.replace(mark, value)
                });
            let name = entry.file_name().to_string_lossy().into_owned();
            std::fs::write(dir.join(&name), &text)?;
            images += &text;
            workflows.extend(text.contains("kind: Workflow").then_some((name, text)));
        }
        ensure!(workflows.len() == 24, "found {} workflows", workflows.len());
        stand_ins::load(bench, &images)?;
        node.exec("kubectl create ns argo && kubectl -n argo create sa argo-service-account && kubectl -n argo create sa argo-server")?.ok()?;
        for name in ["nfs", "nfs-1"] {
            let spec = "{accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}";
            node.kubectl_with(
                "apply -n argo -f -",
                &format!(
                    "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec: {spec}"
                ),
            )?
            .ok()?;
        }
        play(node, &dir, RUN_A)?;
        workflows.sort();
        let mut failures = Vec::new();
        for (name, text) in workflows {
            // Two of its twelve data sets are enough.
            let options = if name.contains("ttbar") {
                r#"-p 'recid=[{"recid": 24119}, {"recid": 19980}]'"#
            } else {
                ""
            };
            let running = node.start(&format!(
                "cd '{}' && timeout 170 ./argo submit -n argo {name} --watch {options}",
                dir.display()
            ))?;
            let ran = running.wait(PATIENCE)?.context("it takes too long")?;
            let needs_bucket = text.contains(" s3:") || text.contains(" gcs:");
            let is_refused = ran.stderr.contains("not supported")
                && (ran.stderr.contains(".s3.") || ran.stderr.contains(".gcs:"));
            if if needs_bucket { is_refused } else { ran.success() } {
                println!("{name}: {}", if needs_bucket { "refused, needs a bucket" } else { "Succeeded" });
            } else {
                println!("{name}: {ran}\n{}", node.gaggle("workflow logs -n argo @latest --tail 5")?);
                failures.push(name);
                continue;
            }
            play(node, &dir, if name.ends_with("argo_poet.yaml") { RUN_B } else { &[] })?;
        }
        ensure!(failures.is_empty(), "{failures:?}");
        play(
            node,
            &dir,
            &[line("kubectl delete ns argo --wait=false", &[]), without("kubectl get ns", &[], &["argo"])],
        )
    });
}
