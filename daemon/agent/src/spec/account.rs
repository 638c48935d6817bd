//! What a pod's program needs to speak with the API: where it is, who it is, and how it knows it.
//! (Kubernetes, "Configure Service Accounts for Pods" and "Accessing the Kubernetes API from a Pod".)

use super::volumes::{Content, File, Source, VOLUMES, Volume};
use super::{Context, SpecError, all_containers};
use crate::engine::Mount;
pub use gaggle_base::accounts::TokenSpec;
use gaggle_base::accounts::{Account, BoundTo};
use gaggle_sched::admission::{TOKEN_PATH, account_name};
use k8s_openapi::api::core::v1::{Container, ServiceAccount};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// No volume of a pod can be called so.
const VOLUME: &str = ".kube-api-access";
const MODE: u32 = 0o644;
/// How long a token is good for whose pod does not say; it is replaced long before.
const LIFETIME_S: u32 = 3607;
/// What a pod may ask for: a shorter one would be replaced all the time, and a longer one outlives most mistakes.
const SHORTEST_S: u32 = 600;
const LONGEST_S: u32 = 366 * 24 * 3600;
/// The names under which the API's certificate can be checked from inside a pod.
const NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// This desktop's API, for the pods on it.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiPlace {
    pub listens: SocketAddr,
    pub authority_pem: Arc<str>,
}

/// The address of the API as the pod reaches it; `None` where it does not.
pub fn address(context: &Context) -> Option<SocketAddr> {
    let ApiPlace { listens, .. } = context.desktop.api.as_ref()?;
    let own_network = context.pod.spec.as_ref().is_none_or(|spec| spec.host_network != Some(true));
    let ip = match listens.ip() {
        ip if ip.is_unspecified() && own_network => context.desktop.gateway?,
        ip if ip.is_unspecified() => [127, 0, 0, 1].into(),
        // An API that its owner keeps on the desktop's loopback is not for what has a network of its own.
        ip if ip.is_loopback() && own_network => return None,
        ip => ip,
    };
    Some(SocketAddr::new(ip, listens.port()))
}

/// The variables by which programs find the API.
pub fn variables(context: &Context) -> Vec<(String, String)> {
    let Some(address) = address(context) else { return Vec::new() };
    let (host, port) = (address.ip().to_string(), address.port());
    let own = |name: &str, value: String| (name.to_owned(), value);
    vec![
        own("KUBERNETES_SERVICE_HOST", host.clone()),
        own("KUBERNETES_SERVICE_PORT", port.to_string()),
        own("KUBERNETES_SERVICE_PORT_HTTPS", port.to_string()),
        own("KUBERNETES_PORT", format!("tcp://{address}")),
        (format!("KUBERNETES_PORT_{port}_TCP"), format!("tcp://{address}")),
        (format!("KUBERNETES_PORT_{port}_TCP_PROTO"), "tcp".to_owned()),
        (format!("KUBERNETES_PORT_{port}_TCP_PORT"), port.to_string()),
        (format!("KUBERNETES_PORT_{port}_TCP_ADDR"), host),
    ]
}

/// `NAME:ADDRESS` for the names of the API.
pub fn hosts(context: &Context) -> Vec<String> {
    let ip = address(context).map(|address| address.ip());
    ip.into_iter().flat_map(|ip| NAMES.map(|name| format!("{name}:{ip}"))).collect()
}

fn account(context: &Context) -> Option<Arc<ServiceAccount>> {
    context.store.get_as::<ServiceAccount>(context.namespace(), account_name(context.pod))
}

/// A token for the pod, as a file of a volume.
pub fn token_file(
    context: &Context,
    path: PathBuf,
    audience: Option<&str>,
    seconds: Option<i64>,
    mode: u32,
) -> Result<File, SpecError> {
    let name = account_name(context.pod);
    let missing = || SpecError::Missing { kind: "serviceaccount", name: name.to_owned() };
    let account = account(context).ok_or_else(missing)?;
    let id = &context.pod.metadata;
    let bound = BoundTo {
        kind: "Pod".to_owned(),
        name: id.name.clone().unwrap_or_default(),
        uid: id.uid.clone().unwrap_or_default(),
    };
    let request = TokenSpec {
        account: Account {
            namespace: context.namespace().to_owned(),
            name: name.to_owned(),
            uid: account.metadata.uid.clone().unwrap_or_default(),
            bound: Some(bound),
        },
        audiences: audience.filter(|audience| !audience.is_empty()).map(str::to_owned).into_iter().collect(),
        seconds: seconds
            .and_then(|seconds| u32::try_from(seconds).ok())
            .unwrap_or(LIFETIME_S)
            .clamp(SHORTEST_S, LONGEST_S),
    };
    Ok(File { path, content: Content::Token(request), mode })
}

/// The volume of containers that should have a token, and state no volume for it: they were added to their pod, or that
/// is of an earlier build or older than what its namespace has for it. Others have it stated when they are made
/// ([`gaggle_sched::admission`]).
pub fn volume(context: &Context) -> Result<Option<Volume>, SpecError> {
    let Some(api) = &context.desktop.api else { return Ok(None) };
    if all_containers(context.spec()?).all(|container| has_own(&container)) {
        return Ok(None);
    }
    let account = account(context);
    let of_account = account.as_ref().and_then(|account| account.automount_service_account_token);
    let of_pod = context.spec()?.automount_service_account_token;
    if of_pod.or(of_account) == Some(false) {
        return Ok(None);
    }
    let written =
        |name: &str, content: &str| File { path: name.into(), content: Content::from(content), mode: MODE };
    let files = vec![
        token_file(context, "token".into(), None, None, MODE)?,
        written("ca.crt", &api.authority_pem),
        written("namespace", context.namespace()),
    ];
    let dir = context.dir.join(VOLUMES).join(VOLUME);
    let source = Source::Files { dir, files };
    Ok(Some(Volume { name: VOLUME.to_owned(), source, group: None, optional: false }))
}

/// Whether a container states what it has in that place.
fn has_own(container: &Container) -> bool {
    let mut mounts = container.volume_mounts.iter().flatten();
    mounts.any(|mount| super::volumes::absolute(&mount.mount_path) == TOKEN_PATH)
}

/// How a container gets it, unless something of its own is there.
pub fn mount(container: &Container, volumes: &[Volume]) -> Option<Mount> {
    let volume = volumes.iter().find(|volume| volume.name == VOLUME).filter(|_| !has_own(container))?;
    let Source::Files { dir, .. } = &volume.source else { return None };
    Some(Mount::Bind {
        source: dir.to_string_lossy().into_owned(),
        target: TOKEN_PATH.to_owned(),
        read_only: true,
        propagation: None,
    })
}
