//! Pods with a shared volume, for tests and benchmarks.

use crate::bench::{Desktop, poll};
use crate::testing::kube::{SOON, pod_on};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::PathBuf;

/// A pod on this node that runs a script, with a claim mounted at `/data`, its working directory.
pub fn volume_pod(name: &str, node: &Desktop, claim: &str, script: &str) -> Result<Value> {
    let mut pod: Value = serde_json::from_str(&pod_on(name, Some(&node.name()), "busybox", script))?;
    pod["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    pod["spec"]["containers"][0]["workingDir"] = "/data".into();
    Ok(pod)
}

impl Desktop {
    /// Starts a [`volume_pod`] on this node.
    pub fn start_on_volume(&self, name: &str, claim: &str, script: &str) -> Result<()> {
        self.apply(&volume_pod(name, self, claim, script)?.to_string()).map(drop)
    }

    /// Waits for the end of a pod that must succeed.
    #[track_caller]
    pub fn log_of_succeeded(&self, name: &str) -> Result<String> {
        self.make_kubeconfig()?;
        // A watch: polling with kubectl would take the CPU from the pod.
        let watch =
            self.start(&format!("kubectl get pod {name} --watch -o jsonpath='{{.status.phase}} '"))?;
        let has_ended = || ["Succeeded", "Failed"].iter().any(|phase| watch.stdout().contains(phase));
        let pod = poll(SOON, "the pod to end", || Ok(has_ended().then_some(())))
            .and_then(|()| self.get("pod", name));
        let log = self.gaggle(&format!("logs {name}"))?.ok();
        let pod = pod.with_context(|| format!("pod {name}, with the log {log:?}"))?;
        ensure!(pod["status"]["phase"] == "Succeeded", "pod {name} failed: {log:?}\n{}", pod["status"]);
        log
    }

    /// Starts an idle pod and returns where its volume is mounted on this node.
    pub fn mount_volume(&self, pod: &str, claim: &str) -> Result<PathBuf> {
        self.start_on_volume(pod, claim, "exec sleep 3600")?;
        let (pod, claim) = (self.pod_in(pod, &["Running"])?, self.get("pvc", claim)?);
        let names = pod["metadata"]["uid"].as_str().zip(claim["spec"]["volumeName"].as_str());
        let (uid, volume) = names.context("the claim is not bound")?;
        Ok(self.data_dir().join("storage/mounts").join(uid).join(volume))
    }

    /// The id, on the machine, of this node's `gaggle mounts`.
    pub fn mount_process(&self) -> Option<u32> {
        let command = |pid: &u32| std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        self.processes().into_iter().find(|pid| command(pid).starts_with(b"gaggle\0mounts\0"))
    }
}
