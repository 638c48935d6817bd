//! Kubernetes API helpers for test suites, through kubectl on a node.

use crate::bench::{Bench, Desktop, poll};
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Long enough for any change to show on a machine that runs two test clusters at once.
pub const SOON: Duration = Duration::from_secs(60);
/// Long enough for a dead node to be detected and its pods to be replaced elsewhere.
pub const RECOVERS: Duration = Duration::from_secs(150);

/// A pod that runs this shell line.
#[must_use]
pub fn pod(name: &str, line: &str) -> String {
    pod_on(name, None, "busybox", line)
}

/// A pod that runs this shell line, on one node if it is named.
#[must_use]
pub fn pod_on(name: &str, node: Option<&str>, image: &str, line: &str) -> String {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": { "name": name, "labels": { "app": name } },
        "spec": {
            "nodeSelector": node.map(|node| json!({ "kubernetes.io/hostname": node })),
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "main", "image": image, "imagePullPolicy": "IfNotPresent", "command": ["sh", "-c", line],
            }],
        },
    })
    .to_string()
}

/// A Deployment of this many idle replicas.
#[must_use]
pub fn deployment(name: &str, replicas: usize) -> String {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": name },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": {
                    "terminationGracePeriodSeconds": 1,
                    "containers": [{
                        "name": "main", "image": "busybox", "imagePullPolicy": "IfNotPresent",
                        "command": ["sleep", "100000"],
                    }],
                },
            },
        },
    })
    .to_string()
}

/// A Deployment whose pods tolerate an unreachable node for five minutes, as in Kubernetes. For pods that must survive a daemon
/// restart on a slow machine.
#[must_use]
pub fn patient_deployment(name: &str, replicas: usize) -> String {
    let tolerations = json!([{
        "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300,
    }]);
    deployment(name, replicas).replacen(
        r#""containers":"#,
        &format!(r#""tolerations":{tolerations},"containers":"#),
        1,
    )
}

/// Makes kubectl read a manifest as YAML. It takes input that begins with a brace for JSON, even in YAML's flow style.
#[must_use]
pub fn as_yaml(manifest: &str) -> String {
    format!("---\n{manifest}")
}

impl Desktop {
    /// Applies a manifest.
    pub fn apply(&self, manifest: &str) -> Result<String> {
        self.kubectl_with("apply -f -", &as_yaml(manifest))?.ok()
    }

    /// An object as it is now, as this node's daemon serves it.
    pub fn get(&self, kind: &str, name: &str) -> Result<Value> {
        self.kubectl(&format!("get {kind} {name} -o json"))?.json()
    }

    /// The objects of a kind that a selector (`-l app=x`, or nothing) chooses.
    pub fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        let list = self.kubectl(&format!("get {kind} {selector} -o json"))?.json()?;
        list["items"].as_array().cloned().with_context(|| format!("a list without items: {list}"))
    }

    /// Waits until a pod has one of these phases, and returns it.
    #[track_caller]
    pub fn pod_in(&self, name: &str, phases: &[&str]) -> Result<Value> {
        poll(SOON, &format!("pod {name} to be {phases:?}"), || {
            let pod = self.get("pod", name)?;
            let phase = pod["status"]["phase"].as_str().unwrap_or_default();
            if phases.contains(&phase) {
                return Ok(Some(pod));
            }
            bail!("it is {phase}: {}", pod["status"])
        })
    }

    /// Waits until exactly so many pods of a Deployment are ready and no other is left, and returns them.
    #[track_caller]
    pub fn replicas(&self, app: &str, wanted: usize, deadline: Duration) -> Result<Vec<Value>> {
        poll(deadline, &format!("{wanted} replicas of {app}"), || {
            let pods = self.list("pods", &format!("-l app={app}"))?;
            let ready = pods.iter().filter(|pod| is_ready(pod)).count();
            ensure!(
                ready == wanted && pods.len() == wanted,
                "{ready} ready of {}: {}",
                pods.len(),
                summary(&pods)
            );
            Ok(Some(pods))
        })
    }

    /// Applies the JSON manifest of a pod, waits until the pod has this phase, and returns it.
    #[track_caller]
    pub fn run_pod(&self, manifest: &str, phase: &str) -> Result<Value> {
        let pod: Value = serde_json::from_str(manifest)?;
        self.apply(manifest)?;
        self.pod_in(pod["metadata"]["name"].as_str().context("a pod without a name")?, &[phase])
    }

    /// Applies a [`deployment`], and waits for its [replicas](Self::replicas).
    #[track_caller]
    pub fn run_replicas(&self, app: &str, wanted: usize) -> Result<Vec<Value>> {
        self.apply(&deployment(app, wanted))?;
        self.replicas(app, wanted, SOON)
    }

    /// Waits until exactly so many pods of a Deployment are ready on the nodes whose names `counts` accepts.
    #[track_caller]
    pub fn recovers(&self, app: &str, wanted: usize, counts: impl Fn(&str) -> bool) -> Result<()> {
        poll(RECOVERS, &format!("{wanted} replicas of {app} on the remaining nodes"), || {
            let pods = self.list("pods", &format!("-l app={app}"))?;
            let ready = pods.iter().filter(|pod| is_ready(pod) && counts(&node_of(pod))).count();
            ensure!(ready == wanted, "{ready} ready: {}", summary(&pods));
            Ok(Some(()))
        })
    }

    /// Waits until this node sees no quorum.
    #[track_caller]
    pub fn loses_quorum(&self, deadline: Duration) -> Result<()> {
        poll(deadline, &format!("{} to lose quorum", self.name()), || {
            let seen = self.status()?;
            ensure!(!seen.quorum, "{seen:?}");
            Ok(Some(()))
        })
    }

    /// Creates a ConfigMap, which must be committed and not just stored locally.
    pub fn write(&self, name: &str) -> Result<()> {
        let made = self.kubectl(&format!("create configmap {name} --from-literal=a={name}"))?;
        ensure!(made.success() && !made.stderr.contains("Warning"), "{name} was not ordered: {made}");
        Ok(())
    }

    /// Applies the objects and waits until the pods among them are ready.
    pub fn deploy(&self, objects: &[Value]) -> Result<()> {
        self.apply(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string())?;
        let pods = objects.iter().filter(|object| object["kind"] == "Pod");
        pods.filter_map(|pod| pod["metadata"]["name"].as_str()).try_for_each(|name| {
            poll(SOON, &format!("pod {name} to be ready"), || {
                let pod = self.get("pod", name)?;
                ensure!(is_ready(&pod), "{}", pod["status"]);
                Ok(Some(()))
            })
        })
    }

    /// The output of a shell script in a pod.
    pub fn in_pod(&self, pod: &str, script: &str) -> Result<String> {
        self.kubectl_with(&format!("exec -i {pod} -- sh -e"), script)?.ok()
    }

    /// One text field of an object, by JSON pointer.
    pub fn field(&self, kind: &str, name: &str, pointer: &str) -> Result<String> {
        let object = self.get(kind, name)?;
        let field = object.pointer(pointer).and_then(Value::as_str);
        field.map(str::to_owned).with_context(|| format!("no {pointer} in {object}"))
    }

    /// Waits until this exists no more.
    #[track_caller]
    pub fn gone(&self, kind: &str, selector: &str) -> Result<()> {
        poll(SOON, &format!("{kind} {selector} to be gone"), || {
            let left = self.kubectl(&format!("get {kind} {selector} -o name --ignore-not-found"))?.ok()?;
            ensure!(left.trim().is_empty(), "there is still {left}");
            Ok(Some(()))
        })
    }
}

impl Bench {
    /// Waits until each of these config maps is on each of these nodes.
    #[track_caller]
    pub fn everywhere(&self, members: &[usize], names: &[String]) -> Result<()> {
        self.wait_until(SOON, "everything written to be on every desktop", || {
            for &index in members {
                let listed = self.desktop(index).kubectl("get configmaps -o name")?.ok()?;
                let there: BTreeSet<&str> =
                    listed.lines().filter_map(|line| line.strip_prefix("configmap/")).collect();
                let missing: Vec<_> = names.iter().filter(|name| !there.contains(name.as_str())).collect();
                ensure!(missing.is_empty(), "d{index} lacks {missing:?}");
            }
            Ok(Some(()))
        })
    }
}

/// Whether a pod is ready and not terminating.
#[must_use]
pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
    pod["metadata"]["deletionTimestamp"].is_null()
        && conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// Which node a pod is on.
#[must_use]
pub fn node_of(pod: &Value) -> String {
    pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned()
}

/// The pods' nodes and states, for messages.
#[must_use]
pub fn summary(pods: &[Value]) -> String {
    let line = |pod: &Value| {
        format!("{} {} on {:?}", pod["metadata"]["name"], pod["status"]["phase"], pod["spec"]["nodeName"])
    };
    pods.iter().map(line).collect::<Vec<_>>().join(", ")
}
