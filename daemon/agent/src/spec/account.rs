//! A pod's access to the API: its address, service account token and CA certificate. (Kubernetes, "Configure Service Accounts for
//! Pods" and "Accessing the Kubernetes API from a Pod".)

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

/// Not a valid name for a pod's own volume, so it cannot collide.
const VOLUME: &str = ".kube-api-access";
const MODE: u32 = 0o644;
/// The default token lifetime. Tokens are renewed well before expiry.
const LIFETIME_S: u32 = 3607;
/// Bounds on a requested lifetime: a shorter token needs constant renewal, and a longer one outlives most mistakes.
const SHORTEST_S: u32 = 600;
const LONGEST_S: u32 = 366 * 24 * 3600;
/// The names under which the API's certificate can be checked from inside a pod.
const NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// This node's API endpoint for its pods.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiPlace {
    /// The address of the API's listener, which may be unspecified.
    pub listens: SocketAddr,
    /// The CA certificate with which pods verify the API.
    pub authority_pem: Arc<str>,
}

/// The API's address as seen from the pod; `None` if it is unreachable.
pub(super) fn address(context: &Context) -> Option<SocketAddr> {
    let ApiPlace { listens, .. } = context.desktop.api.as_ref()?;
    let own_network = context.pod.spec.as_ref().is_none_or(|spec| spec.host_network != Some(true));
    let ip = match listens.ip() {
        ip if ip.is_unspecified() && own_network => context.desktop.gateway?,
        ip if ip.is_unspecified() => [127, 0, 0, 1].into(),
        // An API bound to the node's loopback is not exposed to pods with their own network.
        ip if ip.is_loopback() && own_network => return None,
        ip => ip,
    };
    Some(SocketAddr::new(ip, listens.port()))
}

/// The variables by which programs find the API.
pub(super) fn variables(context: &Context) -> Vec<(String, String)> {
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
pub(super) fn hosts(context: &Context) -> Vec<String> {
    let ip = address(context).map(|address| address.ip());
    ip.into_iter().flat_map(|ip| NAMES.map(|name| format!("{name}:{ip}"))).collect()
}

fn account(context: &Context) -> Option<Arc<ServiceAccount>> {
    context.store.get_as::<ServiceAccount>(context.namespace(), account_name(context.pod))
}

/// A token for the pod, as a file of a volume.
pub(crate) fn token_file(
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

/// The token volume for containers that need one but declare none: they were added later, or their pod predates this build or its
/// namespace's objects. Other pods get the volume at creation ([`gaggle_sched::admission`]).
pub(super) fn volume(context: &Context) -> Result<Option<Volume>, SpecError> {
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

/// Whether a container declares its own mount at the token's path.
fn has_own(container: &Container) -> bool {
    let mut mounts = container.volume_mounts.iter().flatten();
    mounts.any(|mount| super::volumes::absolute(&mount.mount_path) == TOKEN_PATH)
}

/// The token volume's mount, unless the container has its own there.
pub(super) fn mount(container: &Container, volumes: &[Volume]) -> Option<Mount> {
    let volume = volumes.iter().find(|volume| volume.name == VOLUME).filter(|_| !has_own(container))?;
    let Source::Files { dir, .. } = &volume.source else { return None };
    Some(Mount::Bind {
        source: dir.to_string_lossy().into_owned(),
        target: TOKEN_PATH.to_owned(),
        read_only: true,
        propagation: None,
    })
}
