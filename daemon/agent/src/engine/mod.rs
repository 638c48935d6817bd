//! The interface to a container engine.
//!
//! The planner and the shell use only this trait. The only real implementation is `docker`, which must not depend on pods.

mod docker;
#[cfg(test)]
pub(crate) mod fake;
mod options;
mod pause;

pub(crate) use docker::{CapHits, ContainerMemory, has_image_source};
pub use docker::{Docker, PodCgroup};
pub use options::Options;
pub use pause::PAUSE_IMAGE;
pub(crate) use pause::pause_image;

use futures::stream::BoxStream;
use gaggle_base::pods::{ByteStream, Process, Stdio};
use gaggle_worker::protocol::Change;
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::net::TcpStream;

/// The label of a container with [`Network::Own`] that gets no network from the engine: its caller gives it this
/// address, and the files in `/etc` that go with it.
pub(crate) const ROUTED_ADDRESS: &str = "gaggle.dev/pod-ip";

/// Among the labels of [`EngineEvent::Died`] if the container was stopped or killed through the engine.
pub(crate) const WAS_STOPPED: &str = "gaggle.dev/was-stopped";

/// Why an engine call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the variant's comment and message explain its fields")]
pub enum EngineError {
    /// The engine cannot be reached, or did not answer in time.
    #[error("the Docker engine at {host} cannot be reached: {why}. Is it running (systemctl start docker)?")]
    Unreachable { host: String, why: String },
    /// The container, image or other object does not exist.
    #[error("{0}")]
    NotFound(String),
    /// A name is taken, or the container is in a state that does not allow it.
    #[error("{0}")]
    Conflict(String),
    /// The engine refused or failed.
    #[error("{0}")]
    Refused(String),
}

impl EngineError {
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }
}

/// Engine metadata.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Facts {
    /// The engine's release, such as `27.3.1`.
    pub version: String,
    /// The number of logical CPUs.
    pub cpus: u32,
    /// What pods may use: their cap, or else all of the machine's.
    pub memory_bytes: u64,
    /// The size of the file system that holds its images and containers; `None` if that is not on this node.
    pub storage_bytes: Option<u64>,
    /// The operating system, as the engine names it.
    pub os: String,
    /// The kernel's release.
    pub kernel: String,
    /// As `uname -m` spells it: `x86_64`, `aarch64`.
    pub arch: String,
    /// The engine's clock at the reply. Events since then complete a listing.
    pub(crate) clock: Option<Timestamp>,
    /// This node's address as seen from containers with their own network.
    pub gateway: Option<IpAddr>,
}

/// A container as the engine reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    /// The id that the engine assigned.
    pub id: String,
    /// Includes the labels of [`crate::identity`] if the agent created it.
    pub labels: BTreeMap<String, String>,
    /// The content id of its image, `sha256:...`.
    pub image_id: String,
    /// Its state when it was inspected.
    pub state: RunState,
    /// Its own addresses; empty when it shares another's network or does not run.
    pub ips: Vec<String>,
}

/// A running container in the engine's listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub(crate) id: String,
    pub(crate) labels: BTreeMap<String, String>,
}

/// What all pods of a cluster may use of this node together. `None` is all CPUs, and three quarters of the memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caps {
    /// The cluster whose pods are capped. It names their parent cgroup.
    pub cluster: String,
    /// In thousandths of a CPU.
    pub cpu_millis: Option<u64>,
    /// The limit on the sum of the pods' memory.
    pub memory_bytes: Option<u64>,
}

/// Whether pods may use up the machine's processes and threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Processes {
    /// They may.
    Unlimited,
    /// All pods together get three quarters of the kernel's limit, and one container a quarter of that.
    Capped,
}

/// Cumulative CPU time and current memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub(crate) cpu_nanos: u64,
    /// Excludes inactive file pages.
    pub(crate) memory_bytes: u64,
}

/// Where a container is in its life cycle.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the variant's comment explains its field")]
pub enum RunState {
    /// Not started yet.
    Created,
    /// Running since `started_at`.
    Running { started_at: Timestamp },
    /// Ended, or failed to start.
    Exited(Exit),
}

/// How a container ended.
#[derive(Clone, Debug, PartialEq)]
pub struct Exit {
    /// The exit code of its process.
    pub code: i32,
    /// Whether the engine reported an out-of-memory kill in it.
    pub oom_killed: bool,
    /// `None` if its process never began.
    pub started_at: Option<Timestamp>,
    /// By the engine's clock.
    pub finished_at: Timestamp,
    /// The engine's reason when the process could not be started at all; else empty.
    pub error: String,
}

/// A change to a container or an image.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant's comment explains its fields")]
pub enum EngineEvent {
    /// Container `id`, which has these labels, started at `at`.
    Started { id: String, labels: BTreeMap<String, String>, at: Timestamp },
    /// A process in container `id` was killed for lack of memory.
    OutOfMemory { id: String },
    /// Container `id`, which has these labels, exited with `code` at `at`.
    Died { id: String, labels: BTreeMap<String, String>, code: i32, at: Timestamp },
    /// Container `id` was removed.
    Destroyed { id: String },
    /// The images or their tags changed, so they must be listed again.
    ImagesChanged,
}

/// An image on this node: its content id and all its names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// `sha256:...`.
    pub id: String,
    /// Its tags, each as `repository:tag`.
    pub names: Vec<String>,
    /// Its registry digests, each as `repository@sha256:...`.
    pub digests: Vec<String>,
    /// The size of its layers on disk.
    pub bytes: u64,
}

/// The result of inspecting an image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageDetails {
    pub(crate) id: String,
    /// As Go spells it: `amd64`. Empty if the image does not say.
    pub(crate) architecture: String,
    pub(crate) digests: Vec<String>,
    pub(crate) bytes: u64,
    pub(crate) created: Option<Timestamp>,
    /// When it was last tagged on this engine.
    pub(crate) tagged: Option<Timestamp>,
    /// The digests of its uncompressed layers, the lowest first.
    pub(crate) layers: Vec<String>,
    /// A hash of its layers and settings. Unlike the id, it is the same in both of Docker's image stores, and ignores
    /// attestations. `None` if the engine lists no layers.
    pub(crate) content: Option<String>,
}

/// What is wrong with an image after moby#49473.
pub(crate) const LACKS_BLOBS: &str = "Docker pulled the image without the layers that other images had, and cannot read it. Remove \
                                      it and those images on that node, and pull it again";

/// Files and variables to add to an image.
pub struct Extension {
    /// The image's id.
    pub(crate) base: String,
    /// A tar archive, which is unpacked at the root.
    pub(crate) files: ByteStream,
    /// Each is `NAME=VALUE`.
    pub(crate) variables: Vec<String>,
    /// The name for a container that is left for the caller to remove. It replaces any other of that name.
    pub(crate) scratch: String,
}

/// Registry credentials for a pull.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "named as in Docker's AuthConfig")]
pub struct Credentials {
    pub username: String,
    pub password: String,
}

/// They are secret.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// A container's network and IPC namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Network {
    /// Its own namespace on the engine's default bridge.
    #[default]
    Own,
    /// The node's network namespace.
    Host,
    /// Those of the container with this id.
    Join(String),
}

/// A file system mounted in a container.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Mount {
    /// A file or directory of the node.
    Bind {
        /// The path on the node.
        source: String,
        /// The path in the container.
        target: String,
        /// Whether the container is denied writes.
        read_only: bool,
        /// `rslave` or `rshared`; `None` is the engine's default.
        propagation: Option<&'static str>,
    },
    /// A memory-backed volume of the engine's, shared by all containers that name it.
    Memory {
        /// The volume's name on the engine.
        name: String,
        /// The path in the container.
        target: String,
        /// Whether the container is denied writes.
        read_only: bool,
        /// The size of the tmpfs; `None` is the kernel's default.
        size_bytes: Option<u64>,
    },
}

impl Mount {
    pub(crate) fn target(&self) -> &std::path::Path {
        let (Self::Bind { target, .. } | Self::Memory { target, .. }) = self;
        target.as_ref()
    }
}

/// A container's port that the engine forwards from a port of the node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PublishedPort {
    /// With the protocol: `80/tcp`.
    pub(crate) container: String,
    pub(crate) host_ip: String,
    pub(crate) host_port: u16,
}

/// The parameters for creating a container.
#[derive(Clone, Default, PartialEq)]
pub struct ContainerSpec {
    /// Unique on the engine.
    pub name: String,
    /// A name or content id of an image that the engine has.
    pub image: String,
    /// They identify the container's pod: see [`crate::identity`].
    pub labels: BTreeMap<String, String>,
    /// Empty: the image's own.
    pub entrypoint: Vec<String>,
    /// The entrypoint's arguments.
    pub cmd: Vec<String>,
    /// Each as `NAME=value`.
    pub env: Vec<String>,
    /// `None`: the image's own.
    pub working_dir: Option<String>,
    /// `uid[:gid]`.
    pub user: Option<String>,
    /// Supplementary groups of the process.
    pub groups: Vec<String>,
    /// `None` leaves it to the engine.
    pub hostname: Option<String>,
    /// Whether the process gets a terminal.
    pub tty: bool,
    /// Whether standard input stays open for clients to attach to.
    pub stdin: bool,
    /// Whether standard input closes when the first attached client leaves.
    pub stdin_once: bool,
    /// Bind mounts and memory volumes.
    pub mounts: Vec<Mount>,
    /// Which network namespace it uses.
    pub network: Network,
    /// `None`: private; `host`, or `container:ID` as the engine spells it.
    pub ipc: Option<String>,
    /// The PID namespace, written like `ipc`.
    pub pid: Option<String>,
    /// The ports to publish on the node.
    pub ports: Vec<PublishedPort>,
    /// Nameservers; empty: the engine's own.
    pub dns: Vec<String>,
    /// The `search` domains of `resolv.conf`.
    pub dns_search: Vec<String>,
    /// The `options` of `resolv.conf`, such as `ndots:5`.
    pub dns_options: Vec<String>,
    /// Entries for `/etc/hosts`, each as `names:address`.
    pub extra_hosts: Vec<String>,
    /// Namespaced kernel parameters, by dotted name.
    pub sysctls: BTreeMap<String, String>,
    /// The relative CPU weight, where 1024 is one CPU.
    pub cpu_shares: Option<i64>,
    /// CPU time per period of 100 ms, in microseconds.
    pub cpu_quota_us: Option<i64>,
    /// The memory limit; `None` sets none.
    pub memory_bytes: Option<i64>,
    /// From -1000 to 1000. The kernel kills higher values first.
    pub oom_score_adj: Option<i64>,
    /// Docker's `--privileged`: all capabilities and devices.
    pub privileged: bool,
    /// Whether the root file system is mounted read-only.
    pub read_only_root: bool,
    /// Keeps processes from gaining privileges, as through setuid programs.
    pub no_new_privileges: bool,
    /// Turns off the engine's seccomp profile.
    pub seccomp_unconfined: bool,
    /// Linux capabilities beyond the engine's default set.
    pub capabilities_add: Vec<String>,
    /// Linux capabilities to take out of that set.
    pub capabilities_drop: Vec<String>,
    /// `None`: the image's own, or else SIGTERM.
    pub stop_signal: Option<String>,
    /// The less common settings.
    pub options: Options,
}

/// Environment and arguments may hold secrets, so they are left out.
impl fmt::Debug for ContainerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerSpec")
            .field("name", &self.name)
            .field("image", &self.image)
            .finish_non_exhaustive()
    }
}

/// Which part of a container's log is read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogQuery {
    pub(crate) follow: bool,
    pub(crate) timestamps: bool,
    pub(crate) tail_lines: Option<u64>,
    /// Seconds since 1970.
    pub(crate) since_s: Option<i64>,
}

/// How a command that was run inside a container ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExecResult {
    pub(crate) code: i64,
    /// The beginning of its output.
    pub(crate) output: String,
}

/// What happens to a process's stdin when the client's input ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndOfInput {
    Closes,
    /// It stays open, for the next client.
    Stays,
}

/// How a client attaches to a container's main process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// `tty` is the setting that the container was created with.
    pub(crate) stdio: Stdio,
    pub(crate) end: EndOfInput,
    /// Earlier output is replayed first.
    pub(crate) replays: bool,
}

/// How far a pull has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PullProgress {
    /// The layer concerned; empty for the whole image.
    pub(crate) layer: String,
    pub(crate) status: String,
    pub(crate) current_bytes: Option<u64>,
    pub(crate) total_bytes: Option<u64>,
}

/// A container engine.
#[async_trait::async_trait]
pub trait Engine: Send + Sync + 'static {
    /// Whether the engine responds. The cheapest call, and the only one with a short timeout.
    async fn ping(&self) -> Result<(), EngineError>;
    /// The engine's version, platform and capacity.
    async fn facts(&self) -> Result<Facts, EngineError>;
    /// Whether it can run pods whose files are in `dir`. The error names the cause and the remedy. Needs [`PAUSE_IMAGE`].
    async fn check(&self, _dir: &std::path::Path) -> Result<(), EngineError> {
        Ok(())
    }
    /// Replaces each directory in `dir` by an empty file, whoever owns it. Needs [`PAUSE_IMAGE`].
    async fn erase_subdirectories(&self, _dir: &std::path::Path) -> Result<(), EngineError> {
        Err(EngineError::Refused("this engine cannot delete files".into()))
    }
    /// Changes whenever the engine starts without its containers, as after a reboot. `None` if unknown.
    async fn incarnation(&self) -> Result<Option<String>, EngineError> {
        Ok(None)
    }
    /// Changes at every start of the engine, also with live restore. `None` if unknown.
    fn run_id(&self) -> Option<String> {
        None
    }
    /// The architectures whose images it runs through an emulator, as Kubernetes names them.
    fn emulated_architectures(&self) -> std::collections::BTreeSet<String> {
        Default::default()
    }
    /// How many NVIDIA GPUs it can give to containers. Known after [`Self::facts`].
    fn gpu_count(&self) -> usize {
        0
    }
    /// The containers with all of these labels, in any state.
    async fn list(&self, labels: &[(String, String)]) -> Result<Vec<Found>, EngineError>;
    /// The running ones, from the listing alone. None is inspected, so a hung container cannot hide the others.
    async fn running(&self, labels: &[(String, String)]) -> Result<Vec<Running>, EngineError>;
    /// A container's current state, or [`EngineError::NotFound`].
    async fn inspect(&self, id: &str) -> Result<Found, EngineError>;
    /// A running container's resource usage.
    async fn counters(&self, id: &str) -> Result<Counters, EngineError>;
    /// Freezes or thaws a container's processes.
    async fn freeze(&self, id: &str, _frozen: bool) -> Result<(), EngineError> {
        Err(EngineError::Refused(format!("this engine cannot freeze {id}")))
    }
    /// The ids of the frozen containers with these labels.
    async fn frozen(&self, _labels: &[(String, String)]) -> Result<Vec<String>, EngineError> {
        Ok(Vec::new())
    }
    /// Gives a running container the CPU and memory of `spec`.
    async fn resize(&self, id: &str, _spec: &ContainerSpec) -> Result<(), EngineError> {
        Err(EngineError::Refused(format!("this engine cannot resize {id}")))
    }
    /// The bytes in a container's writable layer.
    async fn written(&self, _id: &str) -> Result<u64, EngineError> {
        Ok(0)
    }
    /// How a container's root file system differs from its image.
    async fn changes(&self, id: &str) -> Result<Vec<Change>, EngineError>;
    /// Where images and containers are on this machine.
    fn data_root(&self) -> Option<std::path::PathBuf> {
        None
    }
    /// Whether it keeps images in containerd, as Docker does by default from version 29. Known after [`Self::facts`].
    fn has_containerd_store(&self) -> bool {
        false
    }
    /// Where that store has images and writable layers on this machine. Known after [`Self::facts`].
    fn containerd_root(&self) -> Option<std::path::PathBuf> {
        None
    }
    /// The memory that all pods use, and its cap, if they have one.
    fn capped_memory(&self) -> Option<(u64, u64)> {
        None
    }
    /// The cap on all pods' memory where the kernel applies it only to each container, so that evictions must keep it.
    fn unenforced_memory_cap(&self) -> Option<u64> {
        None
    }
    /// Creates a container without starting it, and returns its id.
    async fn create(&self, spec: &ContainerSpec) -> Result<String, EngineError>;
    /// Starts a created container.
    async fn start(&self, id: &str) -> Result<(), EngineError>;
    /// The container's stop signal, then SIGKILL after `grace`. Returns once it has ended; one that does not run is no error.
    async fn stop(&self, id: &str, grace: Duration) -> Result<(), EngineError>;
    /// Kills it if it runs. One that is gone is no error.
    async fn remove(&self, id: &str) -> Result<(), EngineError>;
    /// Removes a named volume. One that is gone is no error.
    async fn remove_volume(&self, name: &str) -> Result<(), EngineError>;
    /// Runs a command in a container, without input, and waits up to `timeout` for its exit.
    async fn exec(&self, id: &str, command: &[String], timeout: Duration) -> Result<ExecResult, EngineError>;
    /// Runs an interactive command in a container, with no timeout.
    async fn interactive(&self, id: &str, command: &[String], stdio: Stdio) -> Result<Process, EngineError>;
    /// Attaches to a container's main process.
    async fn attach(&self, id: &str, how: Attachment) -> Result<Process, EngineError>;
    /// A connection to a port on a running container's own loopback.
    async fn connect_inside(&self, id: &str, port: u16) -> io::Result<TcpStream>;
    /// The network namespace of a running container.
    async fn network_namespace(&self, _id: &str) -> io::Result<std::fs::File> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Events from `since` on; ends with an error when the engine goes away.
    fn events(&self, since: Option<Timestamp>) -> BoxStream<'static, Result<EngineEvent, EngineError>>;
    /// The part of a container's log that `query` selects.
    fn logs(&self, id: &str, query: &LogQuery) -> BoxStream<'static, Result<Vec<u8>, EngineError>>;
    /// All that a container wrote to standard output.
    fn stdout(&self, _id: &str) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        Box::pin(futures::stream::iter([Err(EngineError::Refused(
            "this engine cannot separate standard output".into(),
        ))]))
    }
    /// A tar archive of an absolute path in a container, which may have ended.
    fn archive(&self, _id: &str, _path: &str) -> BoxStream<'static, Result<Vec<u8>, EngineError>> {
        Box::pin(futures::stream::iter([Err(EngineError::Refused(
            "this engine cannot read a container's files".into(),
        ))]))
    }
    /// A container's working directory, and the source and target of each of its mounts.
    async fn layout(&self, _id: &str) -> Result<(String, Vec<(String, String)>), EngineError> {
        Ok(Default::default())
    }
    /// Lists the engine's images.
    async fn images(&self) -> Result<Vec<Image>, EngineError>;
    /// An image's default user (`USER`): `1000`, `web:web`, or empty for root.
    async fn image_user(&self, image: &str) -> Result<String, EngineError>;
    /// Inspects an image: its id, architecture, size and layers.
    async fn image_details(&self, image: &str) -> Result<ImageDetails, EngineError> {
        Err(EngineError::Refused(format!("this engine cannot inspect {image}")))
    }
    /// An image's `ENTRYPOINT`; empty if it has none.
    async fn image_entrypoint(&self, image: &str) -> Result<Vec<String>, EngineError> {
        Err(EngineError::Refused(format!("this engine cannot inspect {image}")))
    }
    /// Gives an image a further name.
    async fn tag_image(&self, image: &str, name: &str) -> Result<(), EngineError> {
        Err(EngineError::Refused(format!("this engine cannot tag {image} as {name}")))
    }
    /// Makes the image `name`, which has one more layer than its base.
    async fn extend_image(&self, _extension: Extension, name: &str) -> Result<(), EngineError> {
        Err(EngineError::Refused(format!("this engine cannot make {name}")))
    }
    /// Removes a name, and the image with its last name.
    async fn remove_image(&self, name: &str) -> Result<(), EngineError> {
        Err(EngineError::Refused(format!("this engine cannot remove {name}")))
    }
    /// The digest that a tag has in its registry now.
    async fn registry_digest(
        &self,
        tag: &str,
        _credentials: Option<&Credentials>,
    ) -> Result<String, EngineError> {
        Err(EngineError::Refused(format!("this engine cannot look up {tag}")))
    }
    /// Pulls an image, anonymously if `credentials` is `None`.
    fn pull(
        &self,
        image: &str,
        credentials: Option<&Credentials>,
    ) -> BoxStream<'static, Result<PullProgress, EngineError>>;
    /// A `docker save` archive.
    fn export(&self, image: &str) -> ByteStream;
    /// Loads a `docker save` archive and returns the names in it.
    async fn load(&self, archive: ByteStream) -> Result<Vec<String>, EngineError>;
    /// Makes an image out of one layer.
    async fn import(&self, image: &str, layer: Vec<u8>, entrypoint: &str) -> Result<(), EngineError>;
    /// Makes [`PAUSE_IMAGE`] for the engine's architecture, as [`Facts::arch`] spells it.
    async fn import_pause_image(&self, arch: &str) -> Result<(), EngineError> {
        self.import(PAUSE_IMAGE, pause_image(arch)?, "/pause").await
    }
}
