//! An in-memory engine for tests of the loop. Calls take effect at once, and it can be disconnected.

use super::*;
use futures::StreamExt;
use gaggle_base::pods::{ProcessOptions, fake};
use gaggle_sched::images::names;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::broadcast;

#[derive(Default)]
pub(crate) struct State {
    pub containers: BTreeMap<String, Found>,
    pub names: BTreeMap<String, String>,
    pub images: BTreeMap<String, Image>,
    /// The images in registries.
    pub(crate) registry: Vec<String>,
    /// How long registries take to answer.
    pub(crate) registry_delay: Duration,
    /// The passwords of private images.
    pub(crate) passwords: BTreeMap<String, String>,
    /// Each image's `USER`.
    pub users: BTreeMap<String, String>,
    /// What every container inherits from its image.
    pub(crate) image_labels: BTreeMap<String, String>,
    /// Mount sources, by container and target.
    pub mounts: BTreeMap<(String, String), PathBuf>,
    /// Commands that are still running, and those that fail.
    pub(crate) lasting: Vec<String>,
    pub failing: Vec<String>,
    pub(crate) emulated: std::collections::BTreeSet<String>,
    /// Images that the registry has only for other platforms.
    pub(crate) without_variant: Vec<String>,
    /// Images whose pull never finishes.
    pub stuck: Vec<String>,
    /// Every call that changes something.
    pub(crate) calls: Vec<String>,
    pub away: bool,
    /// Accepts connections but never responds.
    pub silent: bool,
    /// Each container's usage: nanocores and bytes.
    pub takes: BTreeMap<String, (u64, u64)>,
    /// The cap on the memory of all containers.
    pub(crate) memory_cap: Option<u64>,
    pub(crate) unenforced_memory_cap: Option<u64>,
    /// Containers that neither stop nor can be removed for now.
    pub(crate) lingering: Vec<String>,
    pub frozen: std::collections::BTreeSet<String>,
    /// Starts fail for containers whose name contains this.
    pub(crate) start_fails: Option<String>,
    /// The engine disconnects after starting a container whose name contains this, before it replies.
    pub(crate) goes_at_start: Option<String>,
    /// The id of a container whose start completes just before all containers are next listed.
    pub(crate) starts_at_list: Option<String>,
    pub(crate) incarnation: Option<String>,
    /// Every container's.
    pub(crate) changes: Option<Vec<Change>>,
    next: u32,
}

impl State {
    fn with_labels(&self, labels: &[(String, String)]) -> Vec<Found> {
        let has = |found: &&Found| labels.iter().all(|(name, value)| found.labels.get(name) == Some(value));
        self.containers.values().filter(has).cloned().collect()
    }
}

#[derive(Clone)]
pub(crate) struct FakeEngine {
    state: Arc<Mutex<State>>,
    born: tokio::time::Instant,
    events: broadcast::Sender<Result<EngineEvent, EngineError>>,
}

/// The first image of a tar archive, as `name=id`.
fn described(archive: &[u8]) -> Option<String> {
    let mut archive = tar::Archive::new(archive);
    let manifest: serde_json::Value = serde_json::from_reader(archive.entries().ok()?.next()?.ok()?).ok()?;
    let id = manifest[0]["Config"].as_str()?;
    let name = manifest[0]["RepoTags"][0].as_str().map_or_else(|| format!("sha256:{id}"), str::to_owned);
    Some(format!("{name}={id}"))
}

fn gone() -> EngineError {
    EngineError::Unreachable { host: "fake".into(), why: "taken away".into() }
}

impl Default for FakeEngine {
    fn default() -> Self {
        Self { state: Arc::default(), born: tokio::time::Instant::now(), events: broadcast::channel(1024).0 }
    }
}

impl FakeEngine {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn here(&self) -> Result<MutexGuard<'_, State>, EngineError> {
        let state = self.state();
        if state.away { Err(gone()) } else { Ok(state) }
    }

    async fn linger(&self, id: &str) {
        while self.state().lingering.iter().any(|lingering| lingering == id) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Adds an image for all namespaces.
    pub(crate) fn add_image(&self, name: &str) {
        self.add_build(&if names::is_internal(name) { name.to_owned() } else { names::for_all(name) }, name);
    }

    /// An id that ends in `arm64` is an image of that architecture.
    pub(crate) fn add_build(&self, name: &str, id: &str) {
        let image = Image { id: format!("sha256:{id}"), names: vec![name.into()], digests: vec![], bytes: 1 };
        self.state().images.insert(name.into(), image);
        let _ = self.events.send(Ok(EngineEvent::ImagesChanged));
    }

    pub(crate) fn take_away(&self) {
        self.state().away = true;
        let _ = self.events.send(Err(gone()));
    }

    /// Sets a container's resource usage.
    pub(crate) fn takes(&self, id: &str, nanocores: u64, memory_bytes: u64) {
        self.state().takes.insert(id.to_owned(), (nanocores, memory_bytes));
    }

    pub(crate) fn bring_back(&self) {
        self.state().away = false;
    }

    /// Ends a running container.
    pub(crate) fn exit(&self, id: &str, code: i32) {
        let event = {
            let mut state = self.state();
            let Some(found) = state.containers.get_mut(id) else { return };
            let RunState::Running { started_at } = found.state else { return };
            let at = Timestamp::now();
            let exit = Exit {
                code,
                oom_killed: false,
                started_at: Some(started_at),
                finished_at: at,
                error: String::new(),
            };
            found.state = RunState::Exited(exit);
            EngineEvent::Died { id: id.into(), labels: found.labels.clone(), code, at }
        };
        let _ = self.events.send(Ok(event));
    }

    /// Emits an OOM event for a container, before or after its exit.
    pub(crate) fn out_of_memory(&self, id: &str) {
        let _ = self.events.send(Ok(EngineEvent::OutOfMemory { id: id.into() }));
    }

    /// The ids of the containers of a role, running or not.
    pub(crate) fn ids(&self, pod: &str, container: &str) -> Vec<String> {
        let state = self.state();
        let label =
            |found: &Found, name: &str, value: &str| found.labels.get(name).is_some_and(|l| l == value);
        let matching = state.containers.values().filter(|found| {
            label(found, "gaggle.dev/pod-name", pod) && label(found, "gaggle.dev/container", container)
        });
        matching.map(|found| found.id.clone()).collect()
    }
}

#[async_trait::async_trait]
impl Engine for FakeEngine {
    fn emulated_architectures(&self) -> std::collections::BTreeSet<String> {
        self.state().emulated.clone()
    }

    async fn ping(&self) -> Result<(), EngineError> {
        let state = self.here()?;
        if state.silent { Err(gone()) } else { Ok(()) }
    }

    async fn facts(&self) -> Result<Facts, EngineError> {
        drop(self.here()?);
        Ok(Facts {
            version: "fake".into(),
            cpus: 4,
            memory_bytes: 8 << 30,
            storage_bytes: Some(100 << 30),
            arch: "x86_64".into(),
            ..Facts::default()
        })
    }

    async fn list(&self, labels: &[(String, String)]) -> Result<Vec<Found>, EngineError> {
        let mut state = self.here()?;
        if let Some(id) = state.starts_at_list.take() {
            state.containers.get_mut(&id).unwrap().state = RunState::Running { started_at: Timestamp::now() };
        }
        Ok(state.with_labels(labels))
    }

    async fn incarnation(&self) -> Result<Option<String>, EngineError> {
        Ok(self.state().incarnation.clone())
    }

    async fn network_namespace(&self, _: &str) -> io::Result<std::fs::File> {
        std::fs::File::open("/dev/null")
    }

    async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError> {
        self.here()?.changes.clone().ok_or_else(|| EngineError::NotFound(id.into()))
    }

    async fn running(&self, labels: &[(String, String)]) -> Result<Vec<Running>, EngineError> {
        let mut found = self.here()?.with_labels(labels);
        found.retain(|found| matches!(found.state, RunState::Running { .. }));
        Ok(found.into_iter().map(|found| Running { id: found.id, labels: found.labels }).collect())
    }

    async fn inspect(&self, id: &str) -> Result<Found, EngineError> {
        let state = self.here()?;
        let id = state.names.get(id).map_or(id, String::as_str);
        state.containers.get(id).cloned().ok_or_else(|| EngineError::NotFound(id.into()))
    }

    async fn counters(&self, id: &str) -> Result<Counters, EngineError> {
        let state = self.here()?;
        if !state.containers.get(id).is_some_and(|found| matches!(found.state, RunState::Running { .. })) {
            return Err(EngineError::NotFound(id.into()));
        }
        let (nanocores, memory_bytes) = state.takes.get(id).copied().unwrap_or_default();
        let nanos = u128::from(nanocores) * self.born.elapsed().as_nanos() / 1_000_000_000;
        Ok(Counters { cpu_nanos: nanos as u64, memory_bytes })
    }

    async fn create(&self, spec: &ContainerSpec) -> Result<String, EngineError> {
        let mut state = self.here()?;
        if state.names.contains_key(&spec.name) {
            return Err(EngineError::Conflict(format!("{} is taken", spec.name)));
        }
        let name = gaggle_sched::scheduler::familiar(&spec.image);
        let by_id = state.images.values().find(|image| image.id == name);
        let Some(image) = state.images.get(&name).or(by_id).map(|image| image.id.clone()) else {
            return Err(EngineError::NotFound(format!("No such image: {}", spec.image)));
        };
        state.next += 1;
        let id = format!("f{}", state.next);
        for mount in &spec.mounts {
            let Mount::Bind { source, target, .. } = mount else { continue };
            let place = std::fs::canonicalize(source)
                .map_err(|_| EngineError::Refused(format!("bind source path does not exist: {source}")))?;
            state.mounts.insert((id.clone(), target.clone()), place);
        }
        state.calls.push(format!("create {}", spec.name));
        state.names.insert(spec.name.clone(), id.clone());
        let found = Found {
            id: id.clone(),
            labels: state.image_labels.clone().into_iter().chain(spec.labels.clone()).collect(),
            image_id: image,
            state: RunState::Created,
            ips: vec![],
        };
        state.containers.insert(id.clone(), found);
        Ok(id)
    }

    async fn start(&self, id: &str) -> Result<(), EngineError> {
        let event = {
            let mut state = self.here()?;
            let name = state.names.iter().find(|(_, known)| *known == id).map(|(name, _)| name.clone());
            let name = name.ok_or_else(|| EngineError::NotFound(id.into()))?;
            if state.start_fails.as_ref().is_some_and(|part| name.contains(part.as_str())) {
                return Err(EngineError::Refused("it cannot be executed".into()));
            }
            state.calls.push(format!("start {name}"));
            let at = Timestamp::now();
            let found = state.containers.get_mut(id).ok_or_else(|| EngineError::NotFound(id.into()))?;
            found.state = RunState::Running { started_at: at };
            found.ips = vec!["172.17.0.2".into()];
            let event = EngineEvent::Started { id: id.into(), labels: found.labels.clone(), at };
            if state.goes_at_start.as_ref().is_some_and(|part| name.contains(part.as_str())) {
                drop(state);
                self.take_away();
                return Err(gone());
            }
            event
        };
        let _ = self.events.send(Ok(event));
        Ok(())
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), EngineError> {
        self.here()?.calls.push(format!("stop {id} {}", grace.as_secs()));
        self.linger(id).await;
        self.exit(id, 143);
        Ok(())
    }

    fn capped_memory(&self) -> Option<(u64, u64)> {
        let state = self.state();
        let running = state.containers.iter().filter(|(_, it)| matches!(it.state, RunState::Running { .. }));
        let used = running.filter_map(|(id, _)| state.takes.get(id)).map(|(_, bytes)| bytes).sum();
        Some((used, state.memory_cap?))
    }

    fn unenforced_memory_cap(&self) -> Option<u64> {
        self.state().unenforced_memory_cap
    }

    async fn remove(&self, id: &str) -> Result<(), EngineError> {
        self.linger(id).await;
        {
            let mut state = self.here()?;
            state.calls.push(format!("remove {id}"));
            state.names.retain(|_, known| known != id);
            state.containers.remove(id);
        }
        let _ = self.events.send(Ok(EngineEvent::Destroyed { id: id.into() }));
        Ok(())
    }

    async fn remove_volume(&self, _: &str) -> Result<(), EngineError> {
        self.here().map(drop)
    }

    async fn exec(&self, id: &str, command: &[String], _: Duration) -> Result<ExecResult, EngineError> {
        const PAUSE: Duration = Duration::from_millis(2);
        let command = command.join(" ");
        self.here()?.calls.push(format!("exec {id} {command}"));
        if self.here()?.frozen.contains(id) {
            return Err(EngineError::Conflict(format!("{id} is paused")));
        }
        while self.here()?.lasting.contains(&command) {
            if !matches!(self.inspect(id).await?.state, RunState::Running { .. }) {
                return Ok(ExecResult { code: 137, output: String::new() });
            }
            tokio::time::sleep(PAUSE).await;
        }
        let fails = self.here()?.failing.contains(&command);
        Ok(ExecResult { code: i64::from(fails), output: format!("said by {command}") })
    }

    /// It takes effect at once, and answers when the container no longer lingers.
    async fn freeze(&self, id: &str, frozen: bool) -> Result<(), EngineError> {
        if frozen {
            self.here()?.frozen.insert(id.to_owned());
        } else {
            self.here()?.frozen.remove(id);
        }
        self.linger(id).await;
        Ok(())
    }

    async fn interactive(&self, id: &str, command: &[String], stdio: Stdio) -> Result<Process, EngineError> {
        self.here()?.calls.push(format!("talk {id} {}", command.join(" ")));
        let command = Some(command.to_vec());
        Ok(fake::process(&ProcessOptions { container: id.into(), command, stdio }))
    }

    async fn attach(&self, id: &str, how: Attachment) -> Result<Process, EngineError> {
        let Attachment { stdio, end, replays } = how;
        self.here()?.calls.push(format!("attach {id} tty={} {end:?} replays={replays}", stdio.tty));
        Ok(fake::process(&ProcessOptions { container: id.into(), command: None, stdio }))
    }

    async fn connect_inside(&self, _: &str, _: u16) -> std::io::Result<tokio::net::TcpStream> {
        Err(std::io::ErrorKind::ConnectionRefused.into())
    }

    fn events(&self, _: Option<Timestamp>) -> BoxStream<'static, Result<EngineEvent, EngineError>> {
        let events = self.events.subscribe();
        futures::stream::unfold(events, async |mut events| Some((events.recv().await.ok()?, events))).boxed()
    }

    fn logs(&self, id: &str, _: &LogQuery) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        let line = format!("log of {id}\n").into_bytes();
        futures::stream::iter([Ok(line)]).boxed()
    }

    async fn images(&self) -> Result<Vec<Image>, EngineError> {
        Ok(self.here()?.images.values().cloned().collect())
    }

    async fn image_user(&self, image: &str) -> Result<String, EngineError> {
        Ok(self.here()?.users.get(&names::origin(image)).cloned().unwrap_or_default())
    }

    async fn image_details(&self, image: &str) -> Result<ImageDetails, EngineError> {
        let state = self.here()?;
        let found = state.images.get(image).or_else(|| state.images.values().find(|other| other.id == image));
        let id = found.ok_or_else(|| EngineError::NotFound(image.into()))?.id.clone();
        let architecture = if id.ends_with("arm64") { "arm64" } else { "amd64" }.into();
        Ok(ImageDetails { id, architecture, ..ImageDetails::default() })
    }

    async fn tag_image(&self, image: &str, name: &str) -> Result<(), EngineError> {
        self.add_build(name, self.image_details(image).await?.id.trim_start_matches("sha256:"));
        Ok(())
    }

    async fn remove_image(&self, name: &str) -> Result<(), EngineError> {
        {
            let mut state = self.here()?;
            let id = state.images.get(name).map(|image| &image.id);
            let is_last_tag = state.images.values().filter(|image| Some(&image.id) == id).count() == 1;
            if is_last_tag && state.containers.values().any(|found| Some(&found.image_id) == id) {
                return Err(EngineError::Conflict(format!("a container is using {name}")));
            }
            state.images.remove(name);
        }
        let _ = self.events.send(Ok(EngineEvent::ImagesChanged));
        Ok(())
    }

    /// The digest holds the tag, so that a pull by digest is answered like one by tag.
    async fn registry_digest(&self, tag: &str, _: Option<&Credentials>) -> Result<String, EngineError> {
        Ok(format!("sha256:of-{tag}"))
    }

    fn pull(
        &self,
        name: &str,
        credentials: Option<&Credentials>,
    ) -> BoxStream<'static, Result<PullProgress, EngineError>> {
        let image = name.split_once("@sha256:of-").map_or(name, |(_, tag)| tag);
        let mut state = self.state();
        state.calls.push(match credentials {
            None => format!("pull {image}"),
            Some(credentials) => format!("pull {image} as {}", credentials.username),
        });
        let wanted = state.passwords.get(image);
        if wanted.is_some() && wanted != credentials.map(|credentials| &credentials.password) {
            let error = EngineError::Refused("no basic auth credentials".into());
            return futures::stream::iter([Err(error)]).boxed();
        }
        if state.without_variant.iter().any(|known| known == image) {
            let error = "no matching manifest for linux/amd64 in the manifest list entries";
            return futures::stream::iter([Err(EngineError::Refused(error.into()))]).boxed();
        }
        if state.stuck.iter().any(|stuck| stuck == image) {
            let working = PullProgress {
                layer: "l".into(),
                status: "Downloading".into(),
                current_bytes: Some(1),
                total_bytes: Some(2),
            };
            return futures::stream::iter([Ok(working)]).chain(futures::stream::pending()).boxed();
        }
        let known = state.registry.iter().any(|known| known == image);
        let delay = state.registry_delay;
        drop(state);
        if !known {
            let error = EngineError::Refused("dial tcp: lookup registry: no such host".into());
            return futures::stream::iter([Err(error)]).boxed();
        }
        let (engine, name, image) = (self.clone(), name.to_owned(), image.to_owned());
        let pulled =
            futures::stream::once(tokio::time::sleep(delay)).map(move |()| engine.add_build(&name, &image));
        pulled.filter_map(async |()| None).boxed()
    }

    fn export(&self, image: &str) -> ByteStream {
        futures::stream::iter([Ok(image.as_bytes().to_vec())]).boxed()
    }

    async fn load(&self, mut archive: ByteStream) -> Result<Vec<String>, EngineError> {
        let mut name = Vec::new();
        while let Some(part) = archive.next().await {
            name.extend(part.map_err(|error| EngineError::Refused(error.to_string()))?);
        }
        // An archive is a name, or `name=id`, or a tar file that begins with a manifest.
        let name = described(&name).unwrap_or_else(|| String::from_utf8_lossy(&name).into_owned());
        let (name, id) = name.split_once('=').unwrap_or((&name, &name));
        self.add_build(name, id);
        Ok(vec![name.to_owned()])
    }

    async fn import(&self, image: &str, _: Vec<u8>, _: &str) -> Result<(), EngineError> {
        self.here()?.calls.push(format!("import {image}"));
        self.add_image(image);
        Ok(())
    }

    /// It runs nothing, so it needs no program for the architecture that it reports.
    async fn import_pause_image(&self, _: &str) -> Result<(), EngineError> {
        self.import(PAUSE_IMAGE, Vec::new(), "").await
    }
}
