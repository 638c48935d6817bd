//! Claims on volumes that live on one node or outside the cluster: `local`, `hostPath` and `nfs`.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, eventually, poll_for_text};
use gaggle_lab::testing::kube::{SOON, node_of, pod_on};
use serde_json::{Value, json};

pub(crate) fn claims_are_bound_mounted_and_reclaimed(bench: &Bench) -> Result<()> {
    a_stateful_set_keeps_its_local_volume(bench)?;
    pods_meet_on_a_host_path_volume(bench)?;
    an_ephemeral_volume_goes_with_its_pod(bench.desktop(1))?;
    a_failed_nfs_mount_is_explained(bench.desktop(1))
}

fn claim_spec(class: &str) -> Value {
    json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

/// A pod that runs `line` with a volume at `/data`.
fn pod_with(name: &str, node: Option<&str>, mut volume: Value, line: &str) -> Result<String> {
    let mut pod: Value = serde_json::from_str(&pod_on(name, node, "busybox", line))?;
    volume["name"] = json!("data");
    pod["spec"]["volumes"] = json!([volume]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    Ok(pod.to_string())
}

#[track_caller]
fn until_output(desktop: &Desktop, command: &str, words: &str) -> Result<()> {
    poll_for_text(SOON, &[words], || desktop.kubectl(command)?.ok())
}

fn a_stateful_set_keeps_its_local_volume(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let line = "echo >> /data/starts; stat -c 'starts=%s group=%g' /data/starts; sleep 1000";
    let container = json!({"name": "main", "image": "busybox:1.36", "command": ["sh", "-c", line],
        "volumeMounts": [{"name": "data", "mountPath": "/data", "subPath": "db"}]});
    let pod = json!({"terminationGracePeriodSeconds": 1, "containers": [container],
        "securityContext": {"runAsUser": 1000, "fsGroup": 2000}});
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim_spec("local")}]}});
    one.apply(&set.to_string())?;
    until_output(one, "logs db-0", "starts=1 group=2000")?;
    // Defaults in the immutable templates must not make the same manifest a change.
    one.apply(&set.to_string())?;
    one.kubectl_with("apply -f -", &set.to_string())?.ok()?;
    one.kubectl("delete pod db-0")?.ok()?;
    until_output(one, "logs db-0", "starts=2")?;

    let read_only = json!({"persistentVolumeClaim": {"claimName": "data-db-0", "readOnly": true}});
    one.apply(&pod_with("reader", None, read_only, "test -f /data/db/starts && ! touch /data/new")?)?;
    let holder = bench.named(&node_of(&one.pod_in("reader", &["Succeeded"])?))?;
    let files = || holder.exec(&format!("find '{}' -name starts", holder.data_dir().display()))?.ok();
    one.kubectl("delete pvc data-db-0 --wait=false")?.ok()?;
    until_output(one, "describe pvc data-db-0", "deletion waits for pod db-0")?;
    ensure!(!files()?.is_empty(), "the files of a claim in use are gone");
    one.kubectl("delete statefulset db")?.ok()?;

    eventually(SOON, "the deleted volume", || {
        Ok(one.gaggle("volume ls --deleted")?.ok()?.contains("data-db-0"))
    })?;
    one.gaggle("volume restore data-db-0")?.ok()?;
    one.apply(&set.to_string())?;
    until_output(one, "logs db-0", "starts=3")?;
    ensure!(!one.gaggle("volume ls --deleted")?.ok()?.contains("data-db-0"));

    one.kubectl("delete statefulset/db pvc/data-db-0")?.ok()?;
    until_output(one, "get pv -o yaml", "gaggle.dev/kept")?;
    ensure!(!files()?.is_empty(), "the files of a deleted claim are not kept");
    one.kubectl("delete pv --all")?.ok()?;
    one.gone("pv", "")?;
    ensure!(files()?.is_empty(), "the files of a deleted volume remain");
    Ok(())
}

fn pods_meet_on_a_host_path_volume(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let source = json!({"path": bench.layout().dir.join("host-path")});
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": {
        "storageClassName": "manual", "capacity": {"storage": "5Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": source}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "disk"},
        "spec": claim_spec("manual")});
    one.apply(&volume.to_string())?;
    one.apply(&claim.to_string())?;
    let by_claim = json!({"persistentVolumeClaim": {"claimName": "disk"}});
    one.run_pod(&pod_with("viewer", Some("d2"), by_claim, "sleep 1000")?, "Running")?;
    one.apply(&pod_with("writer", None, json!({"hostPath": source}), "echo result > /data/out")?)?;
    ensure!(node_of(&one.pod_in("writer", &["Succeeded"])?) == "d2", "the writer ran on another node");
    until_output(one, "exec viewer -- cat /data/out", "result")?;
    one.kubectl("delete pod/viewer pvc/disk pv/disk")?.ok().map(drop)
}

fn an_ephemeral_volume_goes_with_its_pod(one: &Desktop) -> Result<()> {
    let volume = json!({"ephemeral": {"volumeClaimTemplate": {"spec": claim_spec("local")}}});
    one.run_pod(&pod_with("scratch", None, volume, "touch /data/file")?, "Succeeded")?;
    until_output(one, "get pvc scratch-data", "Bound")?;
    one.kubectl("delete pod scratch")?.ok()?;
    one.gone("pv", "")
}

fn a_failed_nfs_mount_is_explained(one: &Desktop) -> Result<()> {
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "nfs"}, "spec": {
        "capacity": {"storage": "5Gi"}, "accessModes": ["ReadWriteOnce"], "mountOptions": ["retry=0"],
        "nfs": {"server": "127.0.0.1", "path": "/none"}}});
    one.apply(&volume.to_string())?;
    let claim = json!({"ephemeral": {"volumeClaimTemplate": {"spec": claim_spec("")}}});
    one.apply(&pod_with("nfs", None, claim, "true")?)?;
    until_output(
        one,
        "get events --field-selector reason=FailedMount",
        "cannot mount NFS export 127.0.0.1:/none",
    )
}
