//! Nodes that run short of disk or memory, and pods that exceed their storage.

use super::{hold, job, shows, sized_pod};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, Image, Up, eventually, on_bench};
use gaggle_lab::testing::kube::{SOON, pod_on};
use serde_json::{Value, json};

fn with_scratch(mut pod: Value, empty_dir: Value) -> String {
    pod["spec"]["volumes"] = json!([{"name": "scratch", "emptyDir": empty_dir}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "scratch", "mountPath": "/scratch"}]);
    pod.to_string()
}

fn evicted(node: &Desktop, pod: &str, why: &str) -> Result<()> {
    shows(
        node,
        &format!("get pod {pod} -o jsonpath='{{.status.phase}} {{.status.reason}} {{.status.message}}'"),
        &["Failed Evicted", why],
    )
}

#[test]
fn a_node_whose_docker_disk_is_full_gives_its_work_to_others() {
    on_bench(2, |bench| {
        let (roomy, small) = (bench.desktop(1), bench.desktop(2));
        let root = small.dir().join("docker");
        small.engine().signal(nix::sys::signal::Signal::SIGTERM)?;
        small.engine().wait_end(SOON)?;
        small.exec(&format!("mount -t tmpfs -o size=100m tmpfs '{}'", root.display()))?.ok()?;
        small.start_engine()?;
        small.load_own(&bench.image(&Image::named(&["owners:1"]))?)?;
        bench.up()?;
        // It fetches busybox from its peer.
        small.run_pod(&pod_on("first", Some("d2"), "busybox", "true"), "Succeeded")?;
        small.kubectl("delete pod first")?.ok()?;
        let images = || small.docker("images --format '{{.Repository}}'")?.ok();
        ensure!(images()?.contains("busybox"));

        let fill = "head -c 20000000 /dev/zero >";
        let limited = sized_pod(
            "layer",
            &format!("{fill} /big; sleep 1000"),
            json!({"limits": {"ephemeral-storage": "10Mi"}}),
        )?;
        let scratch = sized_pod("scratch", &format!("{fill} /scratch/big; sleep 1000"), json!({}))?;
        small.exec(&format!("cat /dev/zero > '{}/filler'", root.display()))?.refused()?;
        // At once, so that some of its pods are placed before the cluster knows.
        roomy.apply(&job(&sized_pod("full", "true", json!({}))?, 6, 4))?;
        shows(
            roomy,
            "describe node d2",
            &["short of disk: Docker data root", "node.kubernetes.io/disk-pressure:NoSchedule"],
        )?;
        roomy.apply(&limited.to_string())?;
        roomy.apply(&with_scratch(scratch, json!({"sizeLimit": "10Mi"})))?;
        shows(roomy, "get job full", &["6/6"])?;
        evicted(roomy, "layer", "exceeded its local ephemeral storage limit \"10Mi\"")?;
        evicted(roomy, "scratch", "Usage of EmptyDir volume \"scratch\" exceeds the limit \"10Mi\"")?;
        eventually(SOON, "the fetched image to be collected", || Ok(!images()?.contains("busybox")))?;
        ensure!(images()?.contains("owners"), "the owner's image was removed");
        eventually(SOON, "the evicted pod's layer to be removed", || {
            Ok(roomy.docker("ps --all --quiet --filter label=gaggle.dev/pod-name=layer")?.ok()?.is_empty())
        })
    });
}

#[test]
fn full_memory_pressure_evicts_by_class_and_passes() {
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        bench.up_with(&[1], &Up::default().arg("--memory=800Mi"))?;
        let guaranteed =
            sized_pod("guaranteed", &hold(500), json!({"limits": {"cpu": "500m", "memory": "550Mi"}}))?;
        node.run_pod(&guaranteed.to_string(), "Running")?;
        let grow = "head -c 240000000 /dev/zero > /scratch/a; while head -c 3000000 /dev/zero >> /scratch/a; do sleep 1; done";
        node.apply(&with_scratch(sized_pod("best-effort", grow, json!({}))?, json!({"medium": "Memory"})))?;
        evicted(node, "best-effort", "low on resource: memory (offered memory)")?;
        shows(
            node,
            "describe node d1",
            &["KubeletHasInsufficientMemory", "node.kubernetes.io/memory-pressure:NoSchedule"],
        )?;
        node.apply(&pod_on("later", None, "busybox", "true"))?;
        shows(node, "describe pod later", &["untolerated taint", "Succeeded"])?;
        node.pod_in("guaranteed", &["Running"]).map(drop)
    });
}
