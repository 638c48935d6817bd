//! Pods and Services for network tests. The pods mount the machine's `/usr`, for Python, curl, wrk and iperf3.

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

/// A sleeping pod on `node`, from which tests run commands.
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
