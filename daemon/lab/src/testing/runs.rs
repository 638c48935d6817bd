//! Workloads that record each run on their node, to show that finished work is not repeated.

use crate::bench::{Bench, Desktop, poll};
use crate::testing::kube::{RECOVERS, pod};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Private to each node, and kept until the machine is switched off.
const DIR: &str = "/run/counted";

fn recording_pod(name: &str, first: &str) -> Value {
    let line = format!("{first}; echo {name}$JOB_COMPLETION_INDEX >> {DIR}/runs");
    let mut pod: Value = serde_json::from_str(&pod(name, &line)).expect("a manifest is JSON");
    pod["spec"]["volumes"] =
        json!([{"name": "runs", "hostPath": {"path": DIR, "type": "DirectoryOrCreate"}}]);
    pod["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "runs", "mountPath": DIR}]);
    pod
}

/// A bare pod that records its name.
#[must_use]
pub fn counted_pod(name: &str) -> String {
    recording_pod(name, "true").to_string()
}

/// An Indexed Job whose pods record its name and their index, one after the other. Indexes from
/// `blocked_from` on wait for [`Desktop::unblock_jobs`].
#[must_use]
pub fn counted_job(name: &str, completions: usize, blocked_from: usize) -> String {
    let wait = format!("until [ $JOB_COMPLETION_INDEX -lt {blocked_from} -o -e {DIR}/go ]; do sleep 1; done");
    let template = json!({"spec": recording_pod(name, &wait)["spec"]});
    let spec = json!({"completions": completions, "completionMode": "Indexed", "template": template});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}).to_string()
}

impl Desktop {
    /// Lets the blocked pods of [`counted_job`] finish on this node.
    pub fn unblock_jobs(&self) -> Result<()> {
        self.exec(&format!("mkdir -p {DIR} && touch {DIR}/go"))?.ok().map(drop)
    }

    /// Waits until a Job has counted exactly this many successes.
    #[track_caller]
    pub fn job_succeeded(&self, name: &str, count: usize) -> Result<()> {
        poll(RECOVERS, &format!("{count} successes of job {name}"), || {
            let job = self.get("job", name)?;
            ensure!(job["status"]["succeeded"] == count, "{}", job["status"]);
            Ok(Some(()))
        })
    }

    /// The uids of the pods that have succeeded.
    pub fn succeeded_pods(&self) -> Result<BTreeSet<String>> {
        let pods = self.list("pods", "--field-selector status.phase=Succeeded")?;
        Ok(pods.iter().map(|pod| pod["metadata"]["uid"].to_string()).collect())
    }
}

impl Bench {
    /// Checks the runs recorded on all nodes against a sorted list, separated by spaces.
    pub fn expect_runs(&self, expected: &str) -> Result<()> {
        let mut runs = Vec::new();
        for desktop in self.desktops() {
            let recorded = desktop.exec(&format!("[ ! -e {DIR}/runs ] || cat {DIR}/runs"))?.ok()?;
            runs.extend(recorded.lines().map(str::to_owned));
        }
        runs.sort();
        ensure!(runs.join(" ") == expected, "expected the runs {expected:?}, found {runs:?}");
        Ok(())
    }
}
