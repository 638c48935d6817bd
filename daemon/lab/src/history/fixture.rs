//! What the built-in workloads share: a namespace, an image, and directories on the machine in which their containers
//! record what happened. Those records do not pass through gaggle.

use super::access::Access;
use super::clients;
use crate::bench::{Bench, Image, machine, poll, run};
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(crate) const NAMESPACE: &str = "gaggle-chaos";
pub(crate) const IMAGE: &str = "gaggle-chaos:1";
/// The time that work has to finish on a healthy cluster.
pub(crate) const FINISHES_WITHIN: Duration = Duration::from_secs(240);

pub(crate) fn core(resource: &str) -> String {
    format!("/api/v1/namespaces/{NAMESPACE}/{resource}")
}

pub(crate) fn apps(resource: &str) -> String {
    format!("/apis/apps/v1/namespaces/{NAMESPACE}/{resource}")
}

/// Creates the namespace and loads the image, unless that was done.
pub(crate) fn prepare(bench: &Bench, access: &Access) -> Result<()> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}});
    access.create("/api/v1/namespaces", &namespace)?;
    let files = bench.layout().dir.join("evidence/image");
    if files.exists() {
        return Ok(());
    }
    // Debian's busybox has no flock, and may be linked dynamically.
    let flock = machine::require("flock", "util-linux")?;
    copy_into(&files, &flock, Path::new("/usr/bin/flock"))?;
    for program in [flock, machine::require("busybox", "busybox-static")?] {
        let mut ldd = Command::new("ldd");
        ldd.arg(program);
        for library in
            run(ldd, b"", FINISHES_WITHIN)?.stdout.split_whitespace().filter(|word| word.starts_with('/'))
        {
            copy_into(&files, library.as_ref(), library.as_ref())?;
        }
    }
    let image = bench.image(&Image { over: Some(files), ..Image::named(&[IMAGE]) })?;
    bench.each(|node| node.load(&image))
}

fn copy_into(root: &Path, file: &Path, path: &Path) -> Result<()> {
    let target = root.join(path.strip_prefix("/")?);
    fs::create_dir_all(target.parent().unwrap_or(root))?;
    fs::copy(file, target).with_context(|| format!("copying {}", file.display())).map(drop)
}

/// Removes the objects and records of the last run.
pub(crate) fn clear(bench: &Bench, access: &Access) -> Result<()> {
    poll(FINISHES_WITHIN, "the workloads' namespaces to be deleted", || {
        let delete = |name| access.delete(&format!("/api/v1/namespaces/{name}"));
        Ok((delete(NAMESPACE)? & delete(clients::NAMESPACE)?).then_some(()))
    })?;
    let records = bench.layout().dir.join("evidence");
    if records.exists() {
        fs::remove_dir_all(records)?;
    }
    Ok(())
}

/// A directory that all nodes see.
pub(crate) fn evidence(bench: &Bench, name: &str) -> Result<PathBuf> {
    let dir = bench.layout().dir.join("evidence").join(name);
    fs::create_dir_all(&dir).with_context(|| format!("creating {}", dir.display()))?;
    Ok(dir)
}

/// The spec of a pod that runs a script, with `evidence` mounted at `/out`.
pub(crate) fn pod(script: &str, evidence: &Path) -> Value {
    json!({
        "terminationGracePeriodSeconds": 1,
        "volumes": [{"name": "out", "hostPath": {"path": evidence, "type": "Directory"}}],
        "containers": [{
            "name": "main", "image": IMAGE, "command": ["sh", "-c", script],
            "volumeMounts": [{"name": "out", "mountPath": "/out"}],
        }],
    })
}

/// A Deployment, StatefulSet or DaemonSet whose pods have the label `app=NAME`.
pub(crate) fn controller(kind: &str, name: &str, replicas: Option<usize>, pod: Value) -> Value {
    let labels = json!({"app": name});
    let mut spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    if let Some(replicas) = replicas {
        spec["replicas"] = replicas.into();
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}
