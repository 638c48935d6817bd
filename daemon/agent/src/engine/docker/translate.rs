//! Pure conversions between the agent's types and Docker's.

use super::super::{
    ContainerSpec, Counters, Credentials, EngineError, EngineEvent, Exit, Facts, Found, Image, ImageDetails,
    Mount, Network, PullProgress, ROUTED_ADDRESS, RunState, Running, WAS_STOPPED,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bollard::errors::Error;
use bollard::models::{
    ContainerCreateBody, ContainerInspectResponse, ContainerState, ContainerStateStatusEnum,
    ContainerStatsResponse, ContainerSummary, CreateImageInfo, EventMessage, EventMessageTypeEnum,
    HealthConfig, HostConfig, HostConfigLogConfig, ImageConfig, ImageInspect, ImageSummary,
    Mount as DockerMount, MountBindOptions, MountBindOptionsPropagationEnum, MountType, MountVolumeOptions,
    MountVolumeOptionsDriverConfig, NetworkInspect, PortBinding, SystemInfo,
};
use bollard::{BollardRequest, ClientVersion};
use hyper::header::{HeaderName, HeaderValue};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The scheduler's period that CPU quotas are given for.
const CPU_PERIOD_US: i64 = 100_000;

pub(super) fn error(host: &str, error: Error) -> EngineError {
    match error {
        Error::DockerResponseServerError { status_code: 404, message } => EngineError::NotFound(message),
        Error::DockerResponseServerError { status_code: 409, message } => EngineError::Conflict(message),
        Error::DockerResponseServerError { message, .. } => EngineError::Refused(message),
        Error::DockerStreamError { error } | Error::DockerContainerWaitError { error, .. } => {
            EngineError::Refused(error)
        }
        Error::JsonDataError { .. } | Error::JsonSerdeError { .. } | Error::StrParseError { .. } => {
            EngineError::Refused(format!("Docker's answer was not understood: {error}"))
        }
        other => EngineError::Unreachable { host: host.to_owned(), why: other.to_string() },
    }
}

pub(super) fn facts(info: SystemInfo) -> Facts {
    Facts {
        version: info.server_version.unwrap_or_default(),
        cpus: info.ncpu.and_then(|cpus| u32::try_from(cpus).ok()).unwrap_or_default(),
        memory_bytes: info.mem_total.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or_default(),
        storage_bytes: None,
        os: info.operating_system.unwrap_or_default(),
        kernel: info.kernel_version.unwrap_or_default(),
        arch: info.architecture.unwrap_or_default(),
        clock: time(info.system_time.as_deref()),
        gateway: None,
    }
}

/// The address by which a network's containers reach this node.
pub(super) fn gateway(network: NetworkInspect) -> Option<IpAddr> {
    let addresses = network.ipam?.config?.into_iter().filter_map(|config| {
        let said = config.gateway.and_then(|gateway| gateway.parse::<IpAddr>().ok());
        said.or_else(|| first_of(&config.subnet?))
    });
    addresses.min_by_key(IpAddr::is_ipv6)
}

/// Docker's default gateway in a subnet. For its default network, Docker reports it only after its second start.
fn first_of(subnet: &str) -> Option<IpAddr> {
    let (network, _) = subnet.split_once('/')?;
    match network.parse::<IpAddr>().ok()? {
        IpAddr::V4(network) => Some(Ipv4Addr::from(u32::from(network).checked_add(1)?).into()),
        IpAddr::V6(network) => Some(Ipv6Addr::from(u128::from(network).checked_add(1)?).into()),
    }
}

/// Docker writes the year 1 for an unset time.
fn time(text: Option<&str>) -> Option<Timestamp> {
    text?.parse().ok().filter(|time: &Timestamp| time.as_second() > 0)
}

/// Seconds and nanoseconds since 1970 as the events request takes them.
pub(crate) fn unix_nanos(time: Timestamp) -> String {
    format!("{}.{:09}", time.as_second(), time.subsec_nanosecond())
}

pub(super) fn found(inspected: ContainerInspectResponse) -> Result<Found, EngineError> {
    let id = inspected
        .id
        .ok_or_else(|| EngineError::Refused("Docker described a container without an id".into()))?;
    let networks = inspected.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
    let networks: BTreeMap<_, _> = networks.into_iter().collect();
    let addresses =
        networks.into_values().flat_map(|endpoint| [endpoint.ip_address, endpoint.global_ipv6_address]);
    let labels = inspected.config.and_then(|config| config.labels).unwrap_or_default();
    let state = run_state(inspected.state.unwrap_or_default());
    let routed = labels.get(ROUTED_ADDRESS).filter(|_| matches!(state, RunState::Running { .. })).cloned();
    Ok(Found {
        id,
        labels: labels.into_iter().collect(),
        image_id: inspected.image.unwrap_or_default(),
        state,
        ips: addresses.flatten().filter(|address| !address.is_empty()).chain(routed).collect(),
    })
}

pub(super) fn running(summary: ContainerSummary) -> Option<Running> {
    Some(Running { id: summary.id?, labels: summary.labels.unwrap_or_default().into_iter().collect() })
}

fn run_state(state: ContainerState) -> RunState {
    use ContainerStateStatusEnum as Status;
    let started_at = time(state.started_at.as_deref());
    let error = state.error.unwrap_or_default();
    let code = match state.exit_code.and_then(|code| i32::try_from(code).ok()).unwrap_or_default() {
        // Podman reports 0 for a process that could not be started.
        0 if started_at.is_none() && !error.is_empty() => 128,
        code => code,
    };
    let exited = |error| {
        RunState::Exited(Exit {
            code,
            oom_killed: state.oom_killed.unwrap_or_default(),
            started_at,
            finished_at: time(state.finished_at.as_deref()).or(started_at).unwrap_or(Timestamp::UNIX_EPOCH),
            error,
        })
    };
    match state.status {
        Some(Status::RUNNING | Status::PAUSED | Status::RESTARTING | Status::STOPPING) => {
            RunState::Running { started_at: started_at.unwrap_or(Timestamp::UNIX_EPOCH) }
        }
        // A start that failed leaves the container as created, with the reason.
        Some(Status::CREATED) | None if error.is_empty() => RunState::Created,
        _ => exited(error),
    }
}

/// Event attributes that are Docker's own. The rest are labels.
const OWN_ATTRIBUTES: [&str; 3] = ["image", "name", "exitCode"];

/// `None` for a container that is not running, for which Docker has no counters.
pub(super) fn counters(stats: ContainerStatsResponse) -> Option<Counters> {
    let memory = stats.memory_stats?;
    let pages = memory.stats.unwrap_or_default();
    // The cgroup v2 name, then the v1 name.
    let unused = ["inactive_file", "total_inactive_file"].iter().find_map(|name| pages.get(*name));
    Some(Counters {
        cpu_nanos: stats.cpu_stats?.cpu_usage?.total_usage?,
        memory_bytes: memory.usage?.saturating_sub(unused.copied().unwrap_or_default()),
    })
}

/// Translates one stream of events.
#[derive(Default)]
pub(super) struct Events {
    /// Containers that Docker has sent SIGTERM or SIGKILL, until they are removed or started again.
    signalled: HashSet<String>,
}

impl Events {
    pub(crate) fn translate(&mut self, message: EventMessage) -> Option<EngineEvent> {
        if message.action.as_deref() == Some("kill") {
            let actor = message.actor?;
            let is_to_end = matches!(actor.attributes?.get("signal")?.as_str(), "9" | "15");
            self.signalled.extend(actor.id.filter(|_| is_to_end));
            return None;
        }
        let mut event = event(message)?;
        match &mut event {
            EngineEvent::Died { id, labels, .. } if self.signalled.contains(id) => {
                labels.insert(WAS_STOPPED.to_owned(), String::new());
            }
            EngineEvent::Destroyed { id } | EngineEvent::Started { id, .. } => _ = self.signalled.remove(id),
            _ => {}
        }
        Some(event)
    }
}

fn event(event: EventMessage) -> Option<EngineEvent> {
    if event.typ == Some(EventMessageTypeEnum::IMAGE) {
        return Some(EngineEvent::ImagesChanged);
    }
    let actor = event.actor?;
    let (id, attributes) = (actor.id?, actor.attributes.unwrap_or_default());
    let at = i128::from(event.time_nano.unwrap_or_default());
    let at = Timestamp::from_nanosecond(at).unwrap_or(Timestamp::UNIX_EPOCH);
    let code = attributes.get("exitCode").and_then(|code| code.parse().ok()).unwrap_or_default();
    let labels =
        attributes.into_iter().filter(|(name, _)| !OWN_ATTRIBUTES.contains(&name.as_str())).collect();
    match event.action.as_deref()? {
        "start" => Some(EngineEvent::Started { id, labels, at }),
        "die" => Some(EngineEvent::Died { id, labels, code, at }),
        "oom" => Some(EngineEvent::OutOfMemory { id }),
        "destroy" => Some(EngineEvent::Destroyed { id }),
        _ => None,
    }
}

pub(crate) fn has_containerd_store(info: &SystemInfo) -> bool {
    info.driver_status.iter().flatten().flatten().any(|text| text.starts_with("io.containerd.snapshotter"))
}

pub(super) fn image(image: ImageSummary) -> Image {
    let named = |names: Vec<String>| names.into_iter().filter(|name| !name.contains("<none>")).collect();
    let bytes = u64::try_from(image.size).unwrap_or_default();
    Image { id: image.id, names: named(image.repo_tags), digests: named(image.repo_digests), bytes }
}

pub(crate) fn image_details(image: ImageInspect) -> ImageDetails {
    let layers = image.root_fs.and_then(|root| root.layers).unwrap_or_default();
    let platform = [&image.os, &image.architecture].map(|part| part.as_deref().unwrap_or_default());
    let content = (!layers.is_empty()).then(|| content(platform, &layers, image.config.unwrap_or_default()));
    ImageDetails {
        layers,
        content,
        id: image.id.unwrap_or_default(),
        architecture: image.architecture.unwrap_or_default(),
        digests: image.repo_digests.unwrap_or_default(),
        bytes: image.size.and_then(|size| u64::try_from(size).ok()).unwrap_or_default(),
        created: time(image.created.as_deref()),
        tagged: time(image.metadata.and_then(|metadata| metadata.last_tag_time).as_deref()),
    }
}

/// Nodes store and compare this hash, so its input must not change. Engines differ in whether they omit an empty setting.
fn content(platform: [&str; 2], layers: &[String], config: ImageConfig) -> String {
    let texts = [config.user, config.working_dir, config.stop_signal].map(Option::unwrap_or_default);
    let check = config.healthcheck.and_then(|check| check.test);
    let lists = [config.entrypoint, config.cmd, config.env, config.shell, config.on_build, check];
    let sets = [config.exposed_ports, config.volumes].map(|set| BTreeSet::from_iter(set.unwrap_or_default()));
    let labels = BTreeMap::from_iter(config.labels.unwrap_or_default());
    let all = json!([platform, layers, texts, lists.map(Option::unwrap_or_default), sets, labels]);
    format!("{:x}", Sha256::digest(all.to_string()))
}

/// Puts the negotiated API version before the path. bollard loses it, and the engine would then answer in
/// its newest format.
pub(crate) fn versioned(mut request: BollardRequest, version: ClientVersion) -> BollardRequest {
    let mut parts = request.uri().clone().into_parts();
    let ClientVersion { major_version, minor_version } = version;
    parts.path_and_query =
        parts.path_and_query.and_then(|path| format!("/v{major_version}.{minor_version}{path}").parse().ok());
    if let Ok(uri) = hyper::Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
    request
}

/// The header for registry credentials.
pub(crate) const REGISTRY_AUTH: HeaderName = HeaderName::from_static("x-registry-auth");

/// Encodes credentials for Docker. bollard uses another base64 alphabet, so Docker ignores them if a password has `?`, `>` or `~`
/// at certain offsets.
pub(crate) fn registry_auth(credentials: &Credentials) -> Option<HeaderValue> {
    let Credentials { username, password } = credentials;
    let text = URL_SAFE.encode(json!({"username": username, "password": password}).to_string());
    let mut value = HeaderValue::try_from(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

pub(super) fn progress(info: CreateImageInfo) -> PullProgress {
    let bytes = |bytes: Option<i64>| bytes.and_then(|bytes| u64::try_from(bytes).ok());
    let detail = info.progress_detail.unwrap_or_default();
    PullProgress {
        layer: info.id.unwrap_or_default(),
        status: info.status.unwrap_or_default(),
        current_bytes: bytes(detail.current),
        total_bytes: bytes(detail.total),
    }
}

/// The name in a line of Docker's answer to a load.
pub(crate) fn loaded_name(line: &str) -> Option<String> {
    let line = line.trim();
    let name = line.strip_prefix("Loaded image: ").or_else(|| line.strip_prefix("Loaded image ID: "))?;
    Some(name.to_owned())
}

pub(crate) fn create_body(spec: &ContainerSpec) -> ContainerCreateBody {
    let some = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    ContainerCreateBody {
        hostname: spec.hostname.clone(),
        user: spec.user.clone(),
        tty: Some(spec.tty),
        open_stdin: Some(spec.stdin),
        stdin_once: Some(spec.stdin_once),
        exposed_ports: (!spec.ports.is_empty())
            .then(|| spec.ports.iter().map(|port| port.container.clone()).collect()),
        env: some(&spec.env),
        entrypoint: some(&spec.entrypoint),
        cmd: some(&spec.cmd),
        image: Some(spec.image.clone()),
        working_dir: spec.working_dir.clone(),
        labels: Some(spec.labels.clone().into_iter().collect()),
        stop_signal: spec.stop_signal.clone(),
        // Docker's set-up of an empty network takes more CPU than all the rest of a start.
        network_disabled: is_routed(spec).then_some(true),
        // Pods have probes instead.
        healthcheck: Some(HealthConfig { test: Some(vec!["NONE".to_owned()]), ..Default::default() }),
        host_config: Some(host_config(spec)),
        ..Default::default()
    }
}

fn is_routed(spec: &ContainerSpec) -> bool {
    spec.network == Network::Own && spec.labels.contains_key(ROUTED_ADDRESS)
}

fn host_config(spec: &ContainerSpec) -> HostConfig {
    let some = |list: &[String]| (!list.is_empty()).then(|| list.to_vec());
    let mut security = Vec::new();
    if spec.no_new_privileges {
        security.push("no-new-privileges".to_owned());
    }
    if spec.seccomp_unconfined {
        security.push("seccomp=unconfined".to_owned());
    }
    let mut ports: HashMap<String, Option<Vec<PortBinding>>> = HashMap::new();
    for port in &spec.ports {
        let binding = PortBinding {
            host_ip: (!port.host_ip.is_empty()).then(|| port.host_ip.clone()),
            host_port: Some(port.host_port.to_string()),
        };
        ports.entry(port.container.clone()).or_default().get_or_insert_default().push(binding);
    }
    HostConfig {
        network_mode: match &spec.network {
            Network::Own => is_routed(spec).then(|| "none".to_owned()),
            Network::Host => Some("host".to_owned()),
            Network::Join(id) => Some(format!("container:{id}")),
        },
        ipc_mode: spec.ipc.clone(),
        pid_mode: spec.pid.clone(),
        port_bindings: (!ports.is_empty()).then_some(ports),
        dns: some(&spec.dns),
        dns_search: some(&spec.dns_search),
        dns_options: some(&spec.dns_options),
        extra_hosts: some(&spec.extra_hosts),
        sysctls: (!spec.sysctls.is_empty()).then(|| spec.sysctls.clone().into_iter().collect()),
        mounts: (!spec.mounts.is_empty()).then(|| spec.mounts.iter().map(mount).collect()),
        cpu_shares: spec.cpu_shares,
        cpu_period: spec.cpu_quota_us.map(|_| CPU_PERIOD_US),
        cpu_quota: spec.cpu_quota_us,
        memory: spec.memory_bytes,
        // Equal to the memory limit, which disables swap.
        memory_swap: spec.memory_bytes,
        oom_score_adj: spec.oom_score_adj,
        privileged: Some(spec.privileged),
        readonly_rootfs: Some(spec.read_only_root),
        security_opt: some(&security),
        cap_add: some(&spec.capabilities_add),
        cap_drop: some(&spec.capabilities_drop),
        group_add: some(&spec.groups),
        // Logs are read back through the engine, whatever this engine's default driver is.
        log_config: Some(HostConfigLogConfig {
            typ: Some("json-file".to_owned()),
            config: Some(HashMap::from([
                ("max-size".to_owned(), LOG_FILE_SIZE.to_owned()),
                ("max-file".to_owned(), LOG_FILES.to_owned()),
            ])),
        }),
        ..Default::default()
    }
}

/// The kubelet's defaults (`containerLogMaxSize`, `containerLogMaxFiles`), so that logs cannot fill a node's disk.
const LOG_FILE_SIZE: &str = "10m";
const LOG_FILES: &str = "5";

fn mount(mount: &Mount) -> DockerMount {
    match mount {
        Mount::Bind { source, target, read_only, propagation } => DockerMount {
            typ: Some(MountType::BIND),
            source: Some(source.clone()),
            target: Some(target.clone()),
            read_only: Some(*read_only),
            bind_options: propagation.map(|propagation| MountBindOptions {
                propagation: Some(match propagation {
                    "rslave" => MountBindOptionsPropagationEnum::RSLAVE,
                    "rshared" => MountBindOptionsPropagationEnum::RSHARED,
                    _ => MountBindOptionsPropagationEnum::RPRIVATE,
                }),
                ..Default::default()
            }),
            ..Default::default()
        },
        Mount::Memory { name, target, read_only, size_bytes } => {
            let size = size_bytes.map(|bytes| format!(",size={bytes}")).unwrap_or_default();
            let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", &format!("mode=1777{size}"))];
            DockerMount {
                typ: Some(MountType::VOLUME),
                source: Some(name.clone()),
                target: Some(target.clone()),
                read_only: Some(*read_only),
                volume_options: Some(MountVolumeOptions {
                    no_copy: Some(true),
                    driver_config: Some(MountVolumeOptionsDriverConfig {
                        name: Some("local".to_owned()),
                        options: Some(
                            options.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
                        ),
                    }),
                    ..Default::default()
                }),
                ..Default::default()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_that_failed_is_never_a_success() {
        let state = json!({"Status": "created", "ExitCode": 0, "Error": "executable file not found"});
        let state = run_state(serde_json::from_value(state).unwrap());
        assert!(matches!(state, RunState::Exited(Exit { code: 128, .. })), "{state:?}");
    }

    #[test]
    fn a_password_reaches_docker_whatever_is_in_it() {
        for password in ["plain", "???>>>~~~", "x???>>>~~~", "xy???>>>~~~", "\u{fffe}\"\\"] {
            let credentials = Credentials { username: "ann".into(), password: password.into() };
            let shown = registry_auth(&credentials).unwrap();
            assert!(shown.is_sensitive() && !format!("{credentials:?} {shown:?}").contains(password));
            let read: serde_json::Value =
                serde_json::from_slice(&URL_SAFE.decode(shown.as_bytes()).unwrap()).unwrap();
            assert_eq!(read, json!({"username": "ann", "password": password}));
        }
    }
}
