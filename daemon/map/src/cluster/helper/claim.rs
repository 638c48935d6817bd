//! The PersistentVolumeClaim that keeps uploads and results, and those that hold inputs.

use crate::cluster::api::{Api, reason};
use crate::manifest::job::Claim;
use crate::manifest::pod::{self, LABEL, quantities};
use anyhow::{Context, Result, bail, ensure};
use gaggle_client_base::failure::Usage;
use gaggle_sched::scheduler::quantity;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

/// Creates the claim if it is missing and the options say how.
pub(crate) async fn open(api: Api<'_>) -> Result<Claim> {
    let name = &api.spec.volume;
    let claim: PersistentVolumeClaim = loop {
        match api.get(name).await? {
            Some(claim) => break claim,
            None => create(api).await?,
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
    if let Some(asked) = &api.spec.new_claim
        && (spec.storage_class_name.as_ref() != Some(&asked.class)
            || size.as_deref().and_then(|size| quantity::units(size).ok()) != Some(asked.size.value)
            || !has(&asked.access_mode))
    {
        api.events.warn(format!(
            "the claim {name} exists already, and stays {} of {} in the class {}",
            modes.join(", "),
            size.unwrap_or_default(),
            spec.storage_class_name.unwrap_or_default()
        ));
    }
    Ok(Claim {
        uid: claim.metadata.uid.unwrap_or_default(),
        is_bound: spec.volume_name.is_some(),
        is_single_node: note_single_node(api, name, &modes, "ReadWriteMany"),
        sets_group: claim.metadata.labels.is_some_and(|labels| labels.contains_key(LABEL)),
    })
}

/// Checks a claim that holds inputs. Returns whether only one node can mount it at a time.
pub(crate) async fn check_input(api: Api<'_>, name: &str) -> Result<bool> {
    let namespace = &api.client.namespace;
    let claim: PersistentVolumeClaim = api.get(name).await?.with_context(|| {
        format!("the namespace {namespace} has no claim {name}, which an input names; see `kubectl get pvc`")
    })?;
    ensure!(claim.metadata.deletion_timestamp.is_none(), "the claim {name} is being deleted");
    let modes = claim.spec.and_then(|spec| spec.access_modes).unwrap_or_default();
    ensure!(
        modes.iter().all(|mode| mode != "ReadWriteOncePod"),
        "the claim {name} is ReadWriteOncePod, but several pods must read it; copy its files to another claim"
    );
    Ok(note_single_node(api, name, &modes, "Many"))
}

/// Returns whether no access mode ends with `shared`, so that only one node can mount the claim.
fn note_single_node(api: Api<'_>, name: &str, modes: &[String], shared: &str) -> bool {
    let is_single_node = !modes.iter().any(|mode| mode.ends_with(shared));
    if is_single_node {
        let why = format!("only one node can mount the claim {name} (ReadWriteOnce)");
        api.events.note(format!("{why}, so all tasks run on that node"));
    }
    is_single_node
}

async fn create(api: Api<'_>) -> Result<()> {
    let name = &api.spec.volume;
    let Some(asked) = &api.spec.new_claim else {
        bail!(Usage(format!(
            "the namespace {} has no claim {name}; name an existing one with --volume, or create it with \
             --storage-class NAME --storage-size 100Gi (`kubectl get storageclasses` lists the classes)",
            api.client.namespace
        )));
    };
    let mut claim =
        PersistentVolumeClaim { metadata: pod::labelled(api.spec, Some(name)), ..Default::default() };
    let spec = claim.spec.get_or_insert_default();
    spec.access_modes = Some(vec![asked.access_mode.clone()]);
    spec.storage_class_name = Some(asked.class.clone());
    spec.resources.get_or_insert_default().requests =
        Some(quantities([("storage", asked.size.text.as_str())]));
    let created = api.create(&claim).await;
    if reason(&created) != Some("AlreadyExists") {
        created?;
        api.events.note(format!("claim {name} created ({})", asked.size.text));
    }
    Ok(())
}
