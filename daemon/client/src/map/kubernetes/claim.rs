//! The PersistentVolumeClaim that keeps uploads and results, and those that hold inputs.

use super::api;
use crate::connection::JSON;
use crate::failure::Usage;
use crate::map::MapArgs;
use crate::map::workflow::LABEL;
use anyhow::{Context, Result, bail, ensure};
use axum::http::Method;
use gaggle_client_base::workflow::Client;
use gaggle_sched::scheduler::quantity;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::json;

/// What pods must know of the claim.
#[derive(Clone, Debug, Default)]
pub struct Claim {
    pub uid: String,
    pub is_bound: bool,
    /// Only one node can mount it at a time.
    pub is_single_node: bool,
    /// `gaggle map` created it, so pods may change the group of its files.
    pub is_own: bool,
}

/// Creates the claim if it is missing and the options say how.
pub async fn open(client: &Client, args: &MapArgs) -> Result<Claim> {
    let name = &args.volume;
    let collection = api::core(client, "persistentvolumeclaims");
    let claim: PersistentVolumeClaim = loop {
        match api::get(client, &collection, name).await? {
            Some(claim) => break claim,
            None => create(client, args, &collection).await?,
        }
    };
    ensure!(
        claim.metadata.deletion_timestamp.is_none(),
        "the claim {name} is being deleted; delete the Jobs that use it, or pass another --volume"
    );
    let spec = claim.spec.unwrap_or_default();
    let modes = spec.access_modes.unwrap_or_default();
    let has = |mode: &str| modes.iter().any(|it| it == mode);
    ensure!(
        has("ReadWriteMany") || has("ReadWriteOnce"),
        "the claim {name} is {}, but several pods must write to it; pass another --volume",
        modes.join(", ")
    );
    let size = spec.resources.and_then(|resources| resources.requests?.remove("storage")).map(|size| size.0);
    let bytes = |size: &Option<String>| quantity::units(size.as_deref()?).ok();
    let asked = &args.storage;
    if asked.storage_class.is_some()
        && (spec.storage_class_name != asked.storage_class
            || bytes(&size) != bytes(&asked.storage_size)
            || !has(&asked.access_mode))
    {
        eprintln!(
            "Warning: the claim {name} exists already, and stays {} of {} in the class {}",
            modes.join(", "),
            size.unwrap_or_default(),
            spec.storage_class_name.unwrap_or_default()
        );
    }
    let is_single_node = !has("ReadWriteMany");
    if is_single_node {
        tell_single_node(name);
    }
    Ok(Claim {
        uid: claim.metadata.uid.unwrap_or_default(),
        is_bound: spec.volume_name.is_some(),
        is_single_node,
        is_own: claim.metadata.labels.is_some_and(|labels| labels.contains_key(LABEL)),
    })
}

/// Checks a claim that holds inputs. Returns whether only one node can mount it at a time.
pub async fn check_input(client: &Client, name: &str) -> Result<bool> {
    let claim = api::get(client, &api::core(client, "persistentvolumeclaims"), name).await?;
    let claim: PersistentVolumeClaim = claim.with_context(|| {
        format!(
            "the namespace {} has no claim {name}, which an input names; see `kubectl get pvc`",
            client.namespace
        )
    })?;
    ensure!(claim.metadata.deletion_timestamp.is_none(), "the claim {name} is being deleted");
    let modes = claim.spec.and_then(|spec| spec.access_modes).unwrap_or_default();
    ensure!(
        modes.iter().all(|mode| mode != "ReadWriteOncePod"),
        "the claim {name} is ReadWriteOncePod, but several pods must read it; copy its files to another claim"
    );
    let is_single_node = !modes.iter().any(|mode| mode.ends_with("Many"));
    if is_single_node {
        tell_single_node(name);
    }
    Ok(is_single_node)
}

fn tell_single_node(name: &str) {
    eprintln!("only one node can mount the claim {name} (ReadWriteOnce), so all tasks run on that node");
}

async fn create(client: &Client, args: &MapArgs, collection: &str) -> Result<()> {
    let name = &args.volume;
    let storage = &args.storage;
    let Some((class, size)) = storage.storage_class.as_ref().zip(storage.storage_size.as_ref()) else {
        bail!(Usage(format!(
            "the namespace {} has no claim {name}; name an existing one with --volume, or create it with \
             --storage-class NAME --storage-size 100Gi (`kubectl get storageclasses` lists the classes)",
            client.namespace
        )));
    };
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name, "labels": {LABEL: name}},
        "spec": {
            "accessModes": [storage.access_mode], "storageClassName": class,
            "resources": {"requests": {"storage": size}},
        },
    });
    match client.connection.write(Method::POST, collection, JSON, &claim).await {
        Ok(_) => eprintln!("claim {name} created ({size})"),
        Err(error) if error.reason() == "AlreadyExists" => {}
        Err(error) => return Err(error).with_context(|| format!("cannot create the claim {name}")),
    }
    Ok(())
}
