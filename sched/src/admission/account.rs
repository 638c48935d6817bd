//! What a pod gets of its ServiceAccount
//! (<https://kubernetes.io/docs/tasks/configure-pod-container/configure-service-account/>).

use crate::controller::names::Origin;
use crate::controller::serviceaccount::{DEFAULT, ROOT_CA};
use crate::state::{Key, Revision, Store};
use k8s_openapi::api::core::v1::{
    ConfigMap, ConfigMapProjection, DownwardAPIProjection, DownwardAPIVolumeFile, KeyToPath,
    ObjectFieldSelector, Pod, PodSpec, ProjectedVolumeSource, ServiceAccount, ServiceAccountTokenProjection,
    Volume, VolumeMount, VolumeProjection,
};

/// Where programs look for their token, and for what goes with it.
pub const TOKEN_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// What the volume of these is called, but for five letters.
const TOKEN_VOLUME: &str = "kube-api-access";
const TOKEN_SECONDS: i64 = 3607;
const FILE_MODE: i32 = 0o644;

/// The name of a pod's ServiceAccount.
#[must_use]
pub fn account_name(pod: &Pod) -> &str {
    let spec = pod.spec.as_ref();
    let named =
        spec.and_then(|spec| spec.service_account_name.as_deref().or(spec.service_account.as_deref()));
    named.filter(|name| !name.is_empty()).unwrap_or(DEFAULT)
}

/// Whether the account that a pod names is there. That of pods that name none comes with the namespace, perhaps a moment
/// later, and the pod's desktop waits for it.
pub fn check_account(store: &Store, pod: &Pod) -> Result<(), String> {
    let (namespace, name) = (pod.metadata.namespace.as_deref().unwrap_or_default(), account_name(pod));
    if name == DEFAULT || store.get(&Key::of::<ServiceAccount>(namespace, name)).is_some() {
        return Ok(());
    }
    Err(format!("error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"))
}

/// A pod says whose it is, also under the field's old name, and has its account's Secrets for registries if it names
/// none, and its token.
pub(super) fn complete(store: &Store, pod: &mut Pod) {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let volume = token_volume(namespace, pod.metadata.name.as_deref().unwrap_or_default());
    let name = account_name(pod).to_owned();
    let account = store.get_as::<ServiceAccount>(namespace, &name);
    let has_root_ca = store.get(&Key::of::<ConfigMap>(namespace, ROOT_CA.0)).is_some();
    let spec = pod.spec.get_or_insert_default();
    spec.service_account = Some(name.clone());
    spec.service_account_name = Some(name);
    let Some(account) = account else { return };
    if spec.image_pull_secrets.as_ref().is_none_or(Vec::is_empty)
        && let Some(secrets) = &account.image_pull_secrets
    {
        spec.image_pull_secrets = Some(secrets.clone());
    }
    // Where the namespace is so new that it lacks something, the pod's desktop gives it the same when that is there.
    let mounts = spec.automount_service_account_token.or(account.automount_service_account_token);
    if has_root_ca && mounts != Some(false) {
        mount_token(spec, volume);
    }
}

/// What a pod's volume with the token is called. It follows from the pod's name and not from its uid: who makes the same pod
/// again without a quorum, or on two sides of a partition, says the same, and the documents merge to one volume.
fn token_volume(namespace: &str, name: &str) -> String {
    let whose = format!("{namespace}/{name}");
    Origin { owner_uid: &whose, purpose: "token", ordinal: 0, revision: Revision::default() }
        .name(TOKEN_VOLUME)
}

/// Gives the volume to each container that has nothing of its own in that place. `name`: what it is called, unless the pod
/// brings it along, as a copy of another one does.
fn mount_token(spec: &mut PodSpec, name: String) {
    let prefix = format!("{TOKEN_VOLUME}-");
    let mut names = spec.volumes.iter().flatten().map(|volume| &volume.name);
    let brought = names.find(|name| name.starts_with(&prefix)).cloned();
    let is_there = brought.is_some();
    let name = brought.unwrap_or(name);
    let mut is_mounted = false;
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        let mounts = container.volume_mounts.get_or_insert_default();
        if mounts.iter().all(|mount| mount.mount_path.trim_end_matches('/') != TOKEN_PATH) {
            let mount_path = TOKEN_PATH.to_owned();
            let read_only = Some(true);
            mounts.push(VolumeMount { name: name.clone(), mount_path, read_only, ..VolumeMount::default() });
            is_mounted = true;
        }
    }
    if is_mounted && !is_there {
        spec.volumes.get_or_insert_default().push(projected(name));
    }
}

/// The token, the certificate by which the API is known, and the pod's namespace.
fn projected(name: String) -> Volume {
    let token = ServiceAccountTokenProjection {
        path: "token".into(),
        expiration_seconds: Some(TOKEN_SECONDS),
        audience: None,
    };
    let (map, key) = ROOT_CA;
    let root_ca = ConfigMapProjection {
        name: map.into(),
        items: Some(vec![KeyToPath { key: key.into(), path: key.into(), mode: None }]),
        optional: None,
    };
    let field =
        ObjectFieldSelector { api_version: Some("v1".into()), field_path: "metadata.namespace".into() };
    let namespace = DownwardAPIVolumeFile {
        path: "namespace".into(),
        field_ref: Some(field),
        ..DownwardAPIVolumeFile::default()
    };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
        VolumeProjection { config_map: Some(root_ca), ..VolumeProjection::default() },
        VolumeProjection {
            downward_api: Some(DownwardAPIProjection { items: Some(vec![namespace]) }),
            ..VolumeProjection::default()
        },
    ];
    let projected = ProjectedVolumeSource { default_mode: Some(FILE_MODE), sources: Some(sources) };
    Volume { name, projected: Some(projected), ..Volume::default() }
}
