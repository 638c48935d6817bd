//! The engine trait over Docker's HTTP API. No other module uses bollard.

mod archives;
mod cgroup;
mod changes;
mod containerd;
mod control;
mod copies;
mod create;
mod emulation;
mod erase;
mod freeze;
mod gpus;
mod groups;
mod hijack;
mod inside;
mod limits;
mod logs;
mod multiplex;
mod pod_cgroup;
mod process;
mod retries;
mod source;
mod translate;
mod trial;

pub use pod_cgroup::PodCgroup;
pub(crate) use pod_cgroup::{CapHits, ContainerMemory};
pub(crate) use source::has_image_source;

use super::{
    Attachment, ContainerSpec, Counters, Credentials, Engine, EngineError, EngineEvent, ExecResult,
    Extension, Facts, Found, Image, ImageDetails, LogQuery, PullProgress, Running,
};
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::{ContainerSummary, SystemInfo};
use bollard::query_parameters::{
    CreateImageOptions, EventsOptions, InspectContainerOptions, ListContainersOptions, ListImagesOptions,
    RemoveContainerOptions, RemoveImageOptions, RemoveVolumeOptions, StartContainerOptions, StatsOptions,
    StopContainerOptions, TagImageOptions,
};
use futures::TryFutureExt;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use gaggle_base::pods::{ByteStream, Process, Stdio};
use gaggle_worker::protocol::Change;
use hyper::body::Bytes;
use k8s_openapi::jiff::Timestamp;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const DEFAULT_SOCKET: &str = "/var/run/docker.sock";

/// A call that takes longer marks the engine as unreachable. Create and start take 0.1-0.3 s on an idle node, but tens of seconds
/// have been seen with a busy disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// An engine that does not answer a ping for this long is hung. Pings take milliseconds even under load, but seconds have been
/// seen on a node that swaps.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// What a stop may take beyond its grace period: the kill and the clean-up.
const STOP_MARGIN: Duration = Duration::from_secs(60);

/// How many containers are inspected at once when a listing is made.
const INSPECTIONS: usize = 8;

/// How much of a command's output is kept: enough for a message.
const EXEC_OUTPUT_BYTES: usize = 4096;

/// A Docker engine behind a socket. It connects lazily and reconnects as needed, so it survives an engine restart.
#[derive(Clone)]
pub struct Docker {
    host: String,
    client: bollard::Docker,
    /// See [`Docker::confined`], which sets these three.
    limits: limits::Limits,
    parent: Option<Arc<cgroup::Parent>>,
    root: Option<std::path::PathBuf>,
    /// See [`Docker::info`].
    info: Option<Arc<(SystemInfo, Instant)>>,
    /// The soft and hard limit of open files for containers, where the engine's default is too low.
    open_files: Arc<OnceLock<(i64, i64)>>,
    accounts: Arc<groups::Cache>,
    freezing: Arc<freeze::Freezing>,
    retries: Arc<retries::Retries>,
    /// Set if images are in containerd. Holds its root directory, if that was found.
    containerd: Arc<OnceLock<Option<std::path::PathBuf>>>,
    gpus: Arc<tokio::sync::OnceCell<Vec<String>>>,
    /// Held from choosing GPUs until their container exists.
    assigning: Arc<tokio::sync::Mutex<()>>,
}

impl Docker {
    /// The containers with all of these labels as the engine lists them: those that run, or `all`.
    async fn summaries(
        &self,
        labels: &[(String, String)],
        all: bool,
    ) -> Result<Vec<ContainerSummary>, EngineError> {
        let labels = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let filters = Some(HashMap::from([("label".to_owned(), labels)]));
        let options = ListContainersOptions { all, filters, ..Default::default() };
        self.client.list_containers(Some(options)).await.map_err(self.error_of())
    }

    /// `host` is `unix:///path` or `tcp://address:port`; `None` takes `DOCKER_HOST`, then Docker's usual socket.
    pub async fn connect(host: Option<&str>) -> Result<Self, EngineError> {
        let host = host
            .map(str::to_owned)
            .or_else(|| std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty()))
            .unwrap_or_else(|| format!("unix://{DEFAULT_SOCKET}"));
        if host.strip_prefix("unix://") == Some(DEFAULT_SOCKET)
            && !std::path::Path::new(DEFAULT_SOCKET).exists()
            && let Some(error) = trial::other_engine()
        {
            return Err(error);
        }
        let (timeout, version) = (CALL_TIMEOUT.as_secs(), bollard::API_DEFAULT_VERSION);
        let client = match host.strip_prefix("unix://") {
            Some(path) => bollard::Docker::connect_with_unix(path, timeout, version),
            None => bollard::Docker::connect_with_http(&host, timeout, version),
        };
        let unreachable = |why: bollard::errors::Error| EngineError::Unreachable {
            host: host.clone(),
            why: why.to_string(),
        };
        let negotiated = client.map_err(unreachable)?.negotiate_version();
        let client = tokio::time::timeout(ANSWER_TIMEOUT, negotiated).await;
        let client = client.map_err(|_| stuck(&host))?.map_err(unreachable)?;
        let version = client.client_version();
        let client = client.with_request_modifier(move |request| translate::versioned(request, version));
        Ok(Self {
            host,
            client,
            limits: limits::Limits::default(),
            parent: None,
            root: None,
            info: None,
            open_files: Arc::default(),
            accounts: Arc::default(),
            freezing: Arc::default(),
            retries: Arc::default(),
            containerd: Arc::default(),
            gpus: Arc::default(),
            assigning: Arc::default(),
        })
    }

    /// The engine's description, and when it arrived. Docker starts several programs for it, so
    /// [`Docker::confined`] caches it for the agent, which reconnects after a restart of the engine.
    async fn info(&self) -> Result<(SystemInfo, Instant), EngineError> {
        match self.info.as_deref() {
            Some(cached) => Ok(cached.clone()),
            None => Ok((self.client.info().await.map_err(self.error_of())?, Instant::now())),
        }
    }

    fn error(&self, error: bollard::errors::Error) -> EngineError {
        translate::error(&self.host, error)
    }

    fn error_of(&self) -> impl Fn(bollard::errors::Error) -> EngineError + Send + Sync + 'static {
        let host = self.host.clone();
        move |error| translate::error(&host, error)
    }

    /// A client whose requests carry a registry's credentials.
    fn client_with(&self, credentials: Option<&Credentials>) -> bollard::Docker {
        let client = self.client.clone();
        let Some(shown) = credentials.and_then(translate::registry_auth) else { return client };
        let version = client.client_version();
        client.with_request_modifier(move |mut request| {
            request.headers_mut().insert(translate::REGISTRY_AUTH, shown.clone());
            translate::versioned(request, version)
        })
    }
}

fn stuck(host: &str) -> EngineError {
    let why = format!("it takes connections and has not answered for {} s", ANSWER_TIMEOUT.as_secs());
    EngineError::Unreachable { host: host.to_owned(), why }
}

#[async_trait::async_trait]
impl Engine for Docker {
    async fn ping(&self) -> Result<(), EngineError> {
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, self.client.ping()).await;
        answer.map_err(|_| stuck(&self.host))?.map(drop).map_err(self.error_of())
    }

    async fn facts(&self) -> Result<Facts, EngineError> {
        let (info, read_at) = self.info().await?;
        if translate::has_containerd_store(&info) {
            self.containerd.get_or_init(|| self.is_local().then(|| containerd::find_root(&info))?);
        }
        let root = self.containerd_root().map(|root| root.display().to_string());
        let root = root.or_else(|| info.docker_root_dir.clone()).unwrap_or_default();
        let mut facts = translate::facts(info);
        facts.memory_bytes = self.limits.memory_bytes.unwrap_or(facts.memory_bytes);
        facts.clock = facts.clock.and_then(|then| then.checked_add(read_at.elapsed()).ok());
        facts.storage_bytes = match inside::storage_bytes(self, &root) {
            Ok(bytes) => Some(bytes),
            Err(error) => {
                tracing::info!(%error, root, "cannot determine the size of Docker's disk");
                None
            }
        };
        // An engine without the default network can still run host-network pods.
        let network = self.client.inspect_network("bridge", None).await.map_err(self.error_of());
        facts.gateway = match network {
            Ok(network) => translate::gateway(network),
            Err(error) if error.is_unreachable() => return Err(error),
            Err(error) => {
                tracing::info!(%error, "cannot inspect Docker's default network; pods on it get no API address");
                None
            }
        };
        self.gpus.get_or_init(|| gpus::detect(&facts.version)).await;
        Ok(facts)
    }

    async fn check(&self, dir: &std::path::Path) -> Result<(), EngineError> {
        self.trial(dir).await
    }

    async fn erase_subdirectories(&self, dir: &std::path::Path) -> Result<(), EngineError> {
        self.erase(dir).await
    }

    /// Docker recreates its default network at such a start.
    async fn incarnation(&self) -> Result<Option<String>, EngineError> {
        match self.client.inspect_network("bridge", None).await.map_err(self.error_of()) {
            Err(error) if error.is_unreachable() => Err(error),
            network => Ok(network.ok().and_then(|network| network.id)),
        }
    }

    /// The API does not report it. Docker writes `docker.pid` beside its socket, unless it is configured otherwise.
    fn run_id(&self) -> Option<String> {
        let file = std::path::Path::new(self.host.strip_prefix("unix://")?).with_extension("pid");
        let written = file.metadata().and_then(|file| file.modified()).ok()?;
        Some(Timestamp::try_from(written).ok()?.to_string())
    }

    fn emulated_architectures(&self) -> std::collections::BTreeSet<String> {
        if self.is_local() { emulation::architectures() } else { Default::default() }
    }

    fn gpu_count(&self) -> usize {
        self.gpus.get().map_or(0, Vec::len)
    }

    async fn list(&self, labels: &[(String, String)]) -> Result<Vec<Found>, EngineError> {
        let ids = self.summaries(labels, true).await?.into_iter().filter_map(|summary| summary.id);
        // A container may be removed between the listing and its inspection.
        futures::stream::iter(ids.map(async |id| match self.inspect(&id).await {
            Err(EngineError::NotFound(_)) => Ok(None),
            other => other.map(Some),
        }))
        .buffer_unordered(INSPECTIONS)
        .try_filter_map(async |found| Ok(found))
        .try_collect()
        .await
    }

    async fn running(&self, labels: &[(String, String)]) -> Result<Vec<Running>, EngineError> {
        Ok(self.summaries(labels, false).await?.into_iter().filter_map(translate::running).collect())
    }

    async fn inspect(&self, id: &str) -> Result<Found, EngineError> {
        let found = self.client.inspect_container(id, None::<InspectContainerOptions>).await;
        translate::found(found.map_err(self.error_of())?)
    }

    async fn counters(&self, id: &str) -> Result<Counters, EngineError> {
        if let Some(counters) = cgroup::counters(self.parent.as_deref(), id) {
            return Ok(counters);
        }
        let options = StatsOptions { stream: false, one_shot: true };
        let stats = self.client.stats(id, Some(options)).try_next().await.map_err(self.error_of())?;
        stats.and_then(translate::counters).ok_or_else(|| EngineError::NotFound(format!("{id} does not run")))
    }

    async fn create(&self, spec: &ContainerSpec) -> Result<String, EngineError> {
        self.create_container(spec).await
    }

    async fn start(&self, id: &str) -> Result<(), EngineError> {
        let start =
            || self.client.start_container(id, None::<StartContainerOptions>).map_err(self.error_of());
        create::retry_lost_reads(start).await
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), EngineError> {
        let seconds = i32::try_from(grace.as_millis().div_ceil(1000)).unwrap_or(i32::MAX);
        let options = StopContainerOptions { t: Some(seconds), ..Default::default() };
        let client = self.client.clone().with_timeout(grace.saturating_add(STOP_MARGIN));
        match client.stop_container(id, Some(options)).await.map_err(self.error_of()) {
            Err(EngineError::NotFound(_)) => Ok(()),
            other => other,
        }
    }

    async fn remove(&self, id: &str) -> Result<(), EngineError> {
        let options = RemoveContainerOptions { force: true, v: true, ..Default::default() };
        let removed = self.client.remove_container(id, Some(options)).await.map_err(self.error_of());
        self.prune_retry_images();
        match removed {
            // A conflict means that its removal is in progress.
            Err(EngineError::NotFound(_) | EngineError::Conflict(_)) => Ok(()),
            other => other,
        }
    }

    async fn freeze(&self, id: &str, frozen: bool) -> Result<(), EngineError> {
        self.pause(id, frozen).await
    }

    async fn frozen(&self, labels: &[(String, String)]) -> Result<Vec<String>, EngineError> {
        self.paused(labels).await
    }

    async fn resize(&self, id: &str, spec: &ContainerSpec) -> Result<(), EngineError> {
        self.update(id, spec).await
    }

    async fn written(&self, id: &str) -> Result<u64, EngineError> {
        self.layer_bytes(id).await
    }

    async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError> {
        let listed = self.client.container_changes(id).await.map_err(self.error_of())?;
        Ok(changes::translate(&listed.unwrap_or_default()))
    }

    fn data_root(&self) -> Option<std::path::PathBuf> {
        self.root.clone()
    }

    fn has_containerd_store(&self) -> bool {
        self.containerd.get().is_some()
    }

    fn containerd_root(&self) -> Option<std::path::PathBuf> {
        self.containerd.get()?.clone()
    }

    fn capped_memory(&self) -> Option<(u64, u64)> {
        self.parent.as_ref()?.capped_memory()
    }

    fn unenforced_memory_cap(&self) -> Option<u64> {
        self.limits.memory_bytes.filter(|_| self.parent.is_none())
    }

    async fn remove_volume(&self, name: &str) -> Result<(), EngineError> {
        match self.client.remove_volume(name, None::<RemoveVolumeOptions>).await.map_err(self.error_of()) {
            Err(EngineError::NotFound(_)) => Ok(()),
            other => other,
        }
    }

    async fn exec(&self, id: &str, command: &[String], timeout: Duration) -> Result<ExecResult, EngineError> {
        let config = bollard::models::ExecConfig {
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            cmd: Some(command.to_vec()),
            ..Default::default()
        };
        let run = async {
            let exec = self.create_exec(id, config).await?;
            let started =
                self.client.start_exec(&exec, None::<StartExecOptions>).await.map_err(self.error_of())?;
            let mut text = Vec::new();
            if let StartExecResults::Attached { mut output, .. } = started {
                while let Some(part) = output.try_next().await.map_err(self.error_of())? {
                    let left = EXEC_OUTPUT_BYTES.saturating_sub(text.len());
                    let part = part.into_bytes();
                    text.extend_from_slice(&part[..part.len().min(left)]);
                }
            }
            let code =
                self.client.inspect_exec(&exec).await.map_err(self.error_of())?.exit_code.unwrap_or_default();
            Ok(ExecResult { code, output: String::from_utf8_lossy(&text).into_owned() })
        };
        let seconds = timeout.as_secs_f32();
        tokio::time::timeout(timeout, run)
            .await
            .unwrap_or_else(|_| Err(EngineError::Refused(format!("command timed out after {seconds}s"))))
    }

    async fn interactive(&self, id: &str, command: &[String], stdio: Stdio) -> Result<Process, EngineError> {
        process::run(self, id, command, stdio).await
    }

    async fn attach(&self, id: &str, how: Attachment) -> Result<Process, EngineError> {
        process::attach(self, id, how).await
    }

    async fn connect_inside(&self, id: &str, port: u16) -> std::io::Result<tokio::net::TcpStream> {
        inside::connect(self, id, port).await
    }

    async fn network_namespace(&self, id: &str) -> std::io::Result<std::fs::File> {
        inside::network_namespace(self, id).await
    }

    fn events(&self, since: Option<Timestamp>) -> BoxStream<'static, Result<EngineEvent, EngineError>> {
        let kinds = vec!["container".to_owned(), "image".to_owned()];
        let actions =
            ["start", "kill", "die", "oom", "destroy", "pull", "load", "import", "tag", "untag", "delete"];
        let filters = HashMap::from([
            ("type".to_owned(), kinds),
            ("event".to_owned(), actions.map(str::to_owned).to_vec()),
        ]);
        let since = since.map(translate::unix_nanos);
        let options = EventsOptions { since, filters: Some(filters), ..Default::default() };
        let (error, host) = (self.error_of(), self.host.clone());
        let mut events = translate::Events::default();
        let gone = EngineError::Unreachable { host, why: "its event stream ended".to_owned() };
        self.client
            .events(Some(options))
            .map_err(error)
            .try_filter_map(move |event| std::future::ready(Ok(events.translate(event))))
            .chain(futures::stream::once(async { Err(gone) }))
            .boxed()
    }

    fn logs(&self, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        self.log_lines(id, query)
    }

    fn stdout(&self, id: &str) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        self.read_log(id, &LogQuery::default(), logs::Streams::Stdout)
    }

    fn archive(&self, id: &str, path: &str) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        let options = bollard::query_parameters::DownloadFromContainerOptions { path: path.to_owned() };
        self.client
            .download_from_container(id, Some(options))
            .map_ok(Vec::from)
            .map_err(self.error_of())
            .boxed()
    }

    async fn layout(&self, id: &str) -> Result<(String, Vec<(String, String)>), EngineError> {
        let found = self.client.inspect_container(id, None).await.map_err(self.error_of())?;
        let mounts =
            found.mounts.into_iter().flatten().filter_map(|mount| mount.source.zip(mount.destination));
        Ok((found.config.and_then(|config| config.working_dir).unwrap_or_default(), mounts.collect()))
    }

    async fn images(&self) -> Result<Vec<Image>, EngineError> {
        let images = self.client.list_images(None::<ListImagesOptions>).await.map_err(self.error_of())?;
        Ok(images.into_iter().map(translate::image).collect())
    }

    async fn image_user(&self, image: &str) -> Result<String, EngineError> {
        let inspected = self.client.inspect_image(image).await.map_err(self.error_of())?;
        Ok(inspected.config.and_then(|config| config.user).unwrap_or_default())
    }

    async fn image_entrypoint(&self, image: &str) -> Result<Vec<String>, EngineError> {
        let inspected = self.client.inspect_image(image).await.map_err(self.error_of())?;
        Ok(inspected.config.and_then(|config| config.entrypoint).unwrap_or_default())
    }

    async fn image_details(&self, image: &str) -> Result<ImageDetails, EngineError> {
        self.client.inspect_image(image).await.map(translate::image_details).map_err(|error| match error {
            // Docker 28 then answers with an empty `RootFS`.
            bollard::errors::Error::JsonDataError { message, .. } if message.contains("field `Type`") => {
                EngineError::Refused(super::LACKS_BLOBS.to_owned())
            }
            error => self.error(error),
        })
    }

    async fn tag_image(&self, image: &str, name: &str) -> Result<(), EngineError> {
        let (repo, tag) = name.rsplit_once(':').unwrap_or((name, "latest"));
        let options = TagImageOptions { repo: Some(repo.to_owned()), tag: Some(tag.to_owned()) };
        self.client.tag_image(image, Some(options)).await.map_err(self.error_of())
    }

    async fn extend_image(&self, extension: Extension, name: &str) -> Result<(), EngineError> {
        archives::extend(self, extension, name).await
    }

    async fn remove_image(&self, name: &str) -> Result<(), EngineError> {
        self.client
            .remove_image(name, None::<RemoveImageOptions>, None)
            .await
            .map(drop)
            .map_err(self.error_of())
    }

    async fn registry_digest(
        &self,
        tag: &str,
        credentials: Option<&Credentials>,
    ) -> Result<String, EngineError> {
        let found =
            self.client_with(credentials).inspect_registry_image(tag, None).await.map_err(self.error_of())?;
        found
            .descriptor
            .digest
            .ok_or_else(|| EngineError::Refused(format!("the registry gives no digest of {tag}")))
    }

    fn pull(
        &self,
        image: &str,
        credentials: Option<&Credentials>,
    ) -> BoxStream<'static, Result<PullProgress, EngineError>> {
        if let Some(copy) = source::pull(self, image) {
            return copy;
        }
        let options = CreateImageOptions { from_image: Some(image.to_owned()), ..Default::default() };
        let pull = self.client_with(credentials).create_image(Some(options), None, None);
        pull.map_ok(translate::progress).map_err(self.error_of()).boxed()
    }

    fn export(&self, image: &str) -> ByteStream {
        archives::export(self, image)
    }

    async fn load(&self, archive: ByteStream) -> Result<Vec<String>, EngineError> {
        archives::load(self, archive).await
    }

    async fn import(&self, image: &str, layer: Vec<u8>, entrypoint: &str) -> Result<(), EngineError> {
        let (repo, tag) = image.rsplit_once(':').unwrap_or((image, "latest"));
        let options = CreateImageOptions {
            from_src: Some("-".to_owned()),
            repo: Some(repo.to_owned()),
            tag: Some(tag.to_owned()),
            changes: vec![format!("ENTRYPOINT [\"{entrypoint}\"]")],
            ..Default::default()
        };
        let body = bollard::body_full(Bytes::from(layer));
        let answer = self.client.create_image(Some(options), Some(body), None);
        answer.map_err(self.error_of()).try_for_each(async |_| Ok(())).await
    }
}
