//! The settings of a container that depend on what the engine supports.

/// A container's less common settings: its runtime, GPUs, security profiles and details of mounts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// One of the engine's OCI runtimes.
    pub(crate) runtime: Option<String>,
    /// How many NVIDIA GPUs it gets for itself.
    pub(crate) gpus: usize,
    /// It must not be created without the engine's default profile.
    pub(crate) needs_seccomp: bool,
    pub(crate) needs_apparmor: bool,
    pub(crate) apparmor_unconfined: bool,
    /// The user does not get the groups that the image's `/etc/group` gives it.
    pub(crate) strict_groups: bool,
    /// The group that owns its memory volumes.
    pub(crate) memory_group: Option<i64>,
    /// The size of `/dev/shm`, for the container that holds the IPC namespace.
    pub(crate) shm_bytes: Option<i64>,
    /// By the target of a read-only bind mount: whether the mounts below it are read-only too.
    pub(crate) recursive_read_only: Vec<(String, bool)>,
    /// Arguments to prepend to its command, even if that is the image's.
    pub(crate) command_prefix: Vec<String>,
    /// The targets of bind mounts that are better copied into the container.
    pub(crate) copies: Vec<String>,
    /// Its log is an output, and must keep every byte.
    pub(crate) exact_log: bool,
    /// The id of an ended container, whose files it begins with.
    pub(crate) continues: Option<String>,
}
