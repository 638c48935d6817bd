//! Volumes that outlive a pod: claims, ephemeral claims and NFS exports.

use super::SpecError;
use gaggle_sched::admission::unprivileged::{self, HostDirectory};
use gaggle_sched::claims::{self, LOCAL_DRIVER, SERVED_DRIVER, SHARED_DRIVER};
use gaggle_sched::scheduler::volume_allows_node;
use gaggle_sched::state::Store;
use gaggle_sched::storage::Records;
use k8s_openapi::api::core::v1::{NFSVolumeSource, PersistentVolume, Pod, Volume};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Persistent {
    /// The volume's name in the pod.
    pub name: String,
    pub(crate) backing: Backing,
    pub read_only: bool,
    /// Another namespace shares it.
    pub(crate) is_foreign: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Backing {
    /// `kind` is `hostPath.type`.
    HostPath {
        path: PathBuf,
        kind: String,
    },
    /// A `local` source: an existing directory.
    Directory(PathBuf),
    /// A volume of the class `local`, by handle.
    Local(String),
    /// A volume of the class `shared`, or a served one, by handle.
    Shared(String),
    Nfs {
        source: NFSVolumeSource,
        options: Vec<String>,
    },
}

/// Resolves a pod's volume; `None` if it is not persistent.
pub(crate) fn resolve(store: &Store, pod: &Pod, volume: &Volume) -> Result<Option<Persistent>, SpecError> {
    let name = volume.name.clone();
    if let Some(source) = &volume.nfs {
        let backing = Backing::Nfs { source: source.clone(), options: Vec::new() };
        return Ok(Some(Persistent {
            name,
            backing,
            read_only: source.read_only == Some(true),
            is_foreign: false,
        }));
    }
    let Some(claim) = claims::claim_of(store, pod, volume).map_err(SpecError::Invalid)? else {
        return Ok(None);
    };
    let claim_name = claim.metadata.name.as_deref().unwrap_or_default();
    let invalid = |why: &str| SpecError::Invalid(format!("persistentvolumeclaim \"{claim_name}\" {why}"));
    let bound =
        claims::bound_volume(store, &claim).ok_or_else(|| invalid("is not bound; its Events say why"))?;
    let (mut backing, read_only) = backing(&bound).map_err(invalid)?;
    if let Some(directory) = allowed_directory(store, pod, volume)? {
        backing = Backing::HostPath { path: directory.root.into(), kind: "Directory".into() };
    }
    // A pod with `nodeName` in its manifest has not passed the scheduler's check.
    let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
    if !matches!(backing, Backing::Shared(_)) && !volume_allows_node(store, &bound, node) {
        return Err(invalid("is bound to a volume whose node affinity excludes this node"));
    }
    let claimed_read_only = volume.persistent_volume_claim.as_ref().and_then(|source| source.read_only);
    let is_foreign =
        claims::resolved_key(Records(store.objects()), pod, volume) != claims::claim_key(pod, volume);
    let read_only = is_foreign || [read_only, claimed_read_only].contains(&Some(true));
    Ok(Some(Persistent { name, backing, read_only, is_foreign }))
}

/// For an unprivileged pod, checks a volume against the administrator's list. A directory of the node is then mounted
/// as a `subPath` of the allowed one, since the user may be able to make links below that.
pub(super) fn allowed_directory(
    store: &Store,
    pod: &Pod,
    volume: &Volume,
) -> Result<Option<HostDirectory>, SpecError> {
    if !unprivileged::applies(store, &pod.metadata) {
        return Ok(None);
    }
    let directory = unprivileged::host_directory(store, pod, volume);
    directory.map_err(|refusal| SpecError::Invalid(format!("volume \"{}\": {refusal}", volume.name)))
}

/// Every persistent volume of a pod.
pub(crate) fn all(store: &Store, pod: &Pod) -> Result<Vec<Persistent>, SpecError> {
    claims::pod_volumes(pod).filter_map(|volume| resolve(store, pod, volume).transpose()).collect()
}

/// Where the volume's files are, and its source's `readOnly`.
fn backing(volume: &PersistentVolume) -> Result<(Backing, Option<bool>), &'static str> {
    const UNSUPPORTED: &str = "is bound to a volume of an unsupported type; use the class shared or local, or \
                               a hostPath, local or nfs volume with volumeMode Filesystem";
    let spec = volume.spec.as_ref().filter(|spec| spec.volume_mode.as_deref() != Some("Block"));
    let spec = spec.ok_or(UNSUPPORTED)?;
    let options = spec.mount_options.clone().unwrap_or_default();
    if let Some(source) = &spec.nfs {
        return Ok((Backing::Nfs { source: source.clone(), options }, source.read_only));
    }
    let backing = if let Some(source) = &spec.host_path {
        Backing::HostPath { path: source.path.clone().into(), kind: source.type_.clone().unwrap_or_default() }
    } else if let Some(source) = &spec.local {
        Backing::Directory(source.path.clone().into())
    } else if let Some(handle) =
        claims::handle(volume, SHARED_DRIVER).or(claims::handle(volume, SERVED_DRIVER))
    {
        Backing::Shared(handle.to_owned())
    } else {
        Backing::Local(claims::handle(volume, LOCAL_DRIVER).ok_or(UNSUPPORTED)?.to_owned())
    };
    if !options.is_empty() {
        return Err("is bound to a volume with mountOptions, which only nfs volumes support");
    }
    Ok((backing, spec.csi.as_ref().and_then(|csi| csi.read_only)))
}
