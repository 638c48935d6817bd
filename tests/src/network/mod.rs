//! Pods and Services for network tests. The pods mount the machine's `/usr`, for Python, curl, wrk and iperf3.

use crate::bench::{Desktop, poll};
use crate::kube::{SOON, is_ready};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

const SERVER: &str = include_str!("server.py");

/// A pod with the label `app`, running this command.
#[must_use]
pub fn tool_pod(name: &str, app: &str, node: &str, command: &[&str]) -> Value {
    let dirs = [("usr", "/usr", "/usr"), ("lib", "/usr/lib", "/lib"), ("lib64", "/usr/lib64", "/lib64")];
    let dirs = || dirs.iter().filter(|(_, from, _)| std::path::Path::new(from).exists());
    let volumes = dirs().map(|(name, from, _)| json!({"name": name, "hostPath": {"path": from}}));
    let mounts = dirs().map(|(name, _, to)| json!({"name": name, "mountPath": to, "readOnly": true}));
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "terminationGracePeriodSeconds": 0,
            "volumes": volumes.collect::<Vec<_>>(),
            "containers": [{
                "name": "main", "image": "busybox", "imagePullPolicy": "IfNotPresent", "command": command,
                "volumeMounts": mounts.collect::<Vec<_>>(),
            }],
        },
    })
}

#[must_use]
pub fn client(name: &str, node: &str) -> Value {
    tool_pod(name, name, node, &["sleep", "3600"])
}

/// A pod that runs `server.py`, with the ports `http` and `datagrams`.
#[must_use]
pub fn server(name: &str, app: &str, node: &str) -> Value {
    let mut pod = tool_pod(name, app, node, &["python3", "-c", SERVER]);
    pod["spec"]["terminationGracePeriodSeconds"] = json!(10);
    let container = &mut pod["spec"]["containers"][0];
    container["ports"] = json!([
        {"name": "http", "containerPort": 8080}, {"name": "datagrams", "containerPort": 8080, "protocol": "UDP"},
    ]);
    container["readinessProbe"] =
        json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5});
    pod
}

/// A Service for the servers of `app`, on TCP and UDP port 80. `more` replaces fields of its spec.
#[must_use]
pub fn service(name: &str, app: &str, more: Value) -> Value {
    let mut spec = json!({"selector": {"app": app}, "ports": [
        {"name": "http", "port": 80, "targetPort": "http"},
        {"name": "datagrams", "port": 80, "targetPort": "datagrams", "protocol": "UDP"},
    ]});
    for (field, value) in more.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

impl Desktop {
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
}
