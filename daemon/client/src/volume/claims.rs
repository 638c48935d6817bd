//! Creating and deleting the claim behind a volume.

use crate::connection::{Connection, JSON};
use crate::failure::Usage;
use crate::follow::follow_one;
use anyhow::Context;
use axum::http::Method;
use gaggle_sched::scheduler::quantity;
use serde_json::json;
use std::io::Write;
use std::ops::ControlFlow;
use std::time::Duration;

const BOUND_WITHIN: Duration = Duration::from_secs(30);

pub fn collection(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims")
}

pub async fn create(connection: &Connection, namespace: &str, name: &str, size: &str) -> anyhow::Result<()> {
    // "500m" is a valid quantity, of half a byte.
    if !quantity::units(size).is_ok_and(|bytes| bytes >= 1024) {
        return Err(Usage(format!(
            "--size {size} is not a size of 1Ki or more: write it as 500Mi, 20Gi or 1Ti"
        ))
        .into());
    }
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteMany"],
            "storageClassName": "shared",
            "resources": {"requests": {"storage": size}},
        },
    });
    let claims = collection(namespace);
    connection.write(Method::POST, &claims, JSON, &claim).await?;
    let bound = follow_one(connection, &claims, name, |claim| match claim {
        Some(claim) if claim["status"]["phase"] == "Bound" => Ok(ControlFlow::Break(())),
        _ => Ok(ControlFlow::Continue(())),
    });
    tokio::time::timeout(BOUND_WITHIN, bound).await.ok().with_context(|| {
        format!("the claim {name} was created but is not bound yet; see `gaggle status` and `gaggle describe pvc {name}`")
    })??;
    Ok(writeln!(std::io::stdout(), "volume {name} created ({size})")?)
}

pub async fn delete(connection: &Connection, namespace: &str, name: &str) -> anyhow::Result<()> {
    connection.write(Method::DELETE, &format!("{}/{name}", collection(namespace)), JSON, &json!({})).await?;
    Ok(writeln!(std::io::stdout(), "volume {name} deleted; pods that use it keep it until they are gone")?)
}
