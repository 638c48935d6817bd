//! Creating and deleting the claim behind a volume.

use crate::connection::{Connection, JSON, RequestError};
use crate::failure::Usage;
use crate::follow::follow_one;
use anyhow::Context;
use axum::http::Method;
use gaggle_base::listing::Deleted;
use gaggle_base::served::IS_SERVED;
use gaggle_sched::scheduler::quantity;
use gaggle_sched::storage::{COPIES_ANNOTATION, DURABILITY_ANNOTATION, Durability, parse_copies};
use serde_json::json;
use std::ops::ControlFlow;
use std::time::Duration;

const BOUND_WITHIN: Duration = Duration::from_secs(30);

/// The API path of a namespace's claims.
pub fn collection(namespace: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims")
}

/// What a new volume's claim asks for besides its size.
#[derive(clap::Args, Debug, Default)]
pub struct Options {
    /// Keep at least this many copies of its files [default: 2, and 3 from five nodes on]
    #[arg(long, value_name = "N", value_parser = parse_copies)]
    copies: Option<usize>,
    /// When pods wait for their files to be safe: at `close`, or only at `fsync` and at their end [default: close]
    #[arg(long, value_name = "close|fsync")]
    durability: Option<Durability>,
    /// The deleted volume to bring back.
    #[arg(skip)]
    pub deleted: Option<Deleted>,
}

/// Creates the claim and waits until it is bound. Returns a line that says so.
pub async fn create(
    connection: &Connection,
    namespace: &str,
    name: &str,
    size: &str,
    options: &Options,
) -> anyhow::Result<String> {
    // "500m" is a valid quantity, of half a byte.
    if !quantity::units(size).is_ok_and(|bytes| bytes >= 1024) {
        return Err(Usage(format!(
            "--size {size} is not a size of 1Ki or more: write it as 500Mi, 20Gi or 1Ti"
        ))
        .into());
    }
    let mut claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteMany"],
            "storageClassName": "shared",
            "resources": {"requests": {"storage": size}},
        },
    });
    let copies = options.copies.map(|copies| (COPIES_ANNOTATION, copies.to_string()));
    let durability = options.durability.map(|durability| (DURABILITY_ANNOTATION, durability.as_str().into()));
    for (annotation, value) in copies.into_iter().chain(durability) {
        claim["metadata"]["annotations"][annotation] = value.into();
    }
    if let Some(Deleted { kept, local }) = &options.deleted {
        claim["spec"]["volumeName"] = json!(kept.volume);
        if let Some(local) = local {
            claim["spec"]["storageClassName"] = json!(local.class);
            claim["spec"]["accessModes"] = json!(local.access_modes);
        }
    }
    connection.post(&collection(namespace), &claim).await?;
    await_binding(connection, namespace, name).await?;
    let verb = if options.deleted.is_some() { "restored" } else { "created" };
    Ok(format!("volume {name} {verb} ({size})"))
}

/// Waits until the claim is bound, for a limited time.
pub async fn await_binding(connection: &Connection, namespace: &str, name: &str) -> anyhow::Result<()> {
    let claims = collection(namespace);
    let bound = follow_one(connection, &claims, name, |claim| match claim {
        Some(claim) if claim["status"]["phase"] == "Bound" => Ok(ControlFlow::Break(())),
        _ => Ok(ControlFlow::Continue(())),
    });
    tokio::time::timeout(BOUND_WITHIN, bound).await.ok().with_context(|| {
        format!("the claim {name} was created but is not bound yet; see `gaggle status` and `gaggle describe pvc {name}`")
    })?
}

/// Deletes the claim. Returns a line that says so.
pub async fn delete(connection: &Connection, namespace: &str, name: &str) -> anyhow::Result<String> {
    connection.write(Method::DELETE, &format!("{}/{name}", collection(namespace)), JSON, &json!({})).await?;
    Ok(format!("volume {name} deleted; pods that use it keep it until they are gone"))
}

/// The deleted volumes of this name that can be brought back, oldest first. `*` stands for any name.
pub async fn deleted(connection: &Connection, namespace: &str, name: &str) -> anyhow::Result<Vec<Deleted>> {
    let url = format!("{}/{name}/files?deleted=true", collection(namespace));
    Ok(serde_json::from_value(connection.get(&url, JSON).await?)?)
}

/// Whether a request for a claim's files was refused because it is not bound to a shared volume.
pub fn is_not_shared(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.message.contains("not bound to a volume of the class"))
}

/// Whether it was refused because the claim is a served one, whose files are read only on request.
pub(super) fn is_served(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.reason == IS_SERVED)
}
