//! The description of a run. Its values have been checked.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Tasks of one run. A cluster's volumes could not hold the results of more.
pub(crate) const MAX_TASKS: usize = 100_000;

pub(crate) struct Spec {
    pub sources: Sources,
    pub program: Program,
    pub software: Software,
    pub resources: Resources,
    pub policy: Policy,
    pub output: PathBuf,
    /// The directory for the logs of the tasks.
    pub logs: Option<PathBuf>,
    /// The file for the record of the run.
    pub report: Option<PathBuf>,
    pub name: Option<String>,
    /// The volume or claim that keeps inputs and results.
    pub volume: String,
    /// How that claim is created on Kubernetes, if it is missing.
    pub new_claim: Option<NewClaim>,
    pub context: Option<String>,
    pub namespace: Option<String>,
    pub host: Host,
}

/// The axes of the grid of tasks.
pub(crate) struct Sources {
    pub files: Vec<PathBuf>,
    pub list: Option<PathBuf>,
    /// The directory below which the paths of inputs name their results.
    pub base: Option<PathBuf>,
    pub table: Option<PathBuf>,
    pub params: Vec<Param>,
    /// The table's columns that name further inputs.
    pub input_columns: Vec<String>,
    /// The suffixes of files that go with an input.
    pub companions: Vec<String>,
    /// Only so many tasks run.
    pub first: Option<u32>,
    /// No task runs, and the user gets a shell in this one.
    pub shell: Option<String>,
    /// Tasks read local files from this process, and not from an uploaded copy.
    pub in_place: bool,
    /// Tasks read no file in a volume but those that the run names.
    pub ignores_other_files: bool,
}

/// What runs, and what it sees in its container.
pub(crate) struct Program {
    /// With packages, their base.
    pub image: String,
    pub packages: Option<Packages>,
    pub command: Vec<String>,
    pub reduce: Option<String>,
    pub include: Vec<PathBuf>,
    pub references: Vec<PathBuf>,
    /// The command goes through the entrypoint, whatever that does with it.
    pub keep_entrypoint: bool,
    pub variables: BTreeMap<String, Vec<u8>>,
    /// The zone that `TZ` among the variables names. `None` for UTC, and if the variable has the rules itself.
    pub zone: Option<Zone>,
    pub mounts: Vec<Mount>,
    pub secrets: Vec<Secret>,
}

/// A time zone.
pub(crate) struct Zone {
    /// Such as `Europe/Zurich`.
    pub name: String,
    /// A file in the format TZif.
    pub rules: Vec<u8>,
    /// Stands for the rules in keys.
    pub id: String,
}

impl Zone {
    pub(crate) const VARIABLE: &str = "TZ";
    /// Where the C library looks for a name.
    pub(crate) const DIRECTORY: &str = "/usr/share/zoneinfo";
}

/// The options that say what is installed.
pub(crate) struct Software {
    pub has_image: bool,
    pub packages: Option<PathBuf>,
    /// Such as `3.11`.
    pub python: Option<String>,
    /// The local file that keeps the lock.
    pub lock: Option<PathBuf>,
    pub updates_lock: bool,
}

/// A list of packages. Only `logins` has credentials.
#[derive(Default)]
pub(crate) struct Packages {
    pub file: PathBuf,
    pub format: Format,
    pub conda: Vec<Requirement>,
    pub channels: Vec<String>,
    pub pip: Vec<Requirement>,
    /// The lines of a requirements file that say where and how pip looks.
    pub options: Vec<String>,
    pub constraints: Vec<String>,
    /// The versions that suit, such as `>=3.11`.
    pub python: Option<String>,
    /// Each is `NAME=VALUE`.
    pub variables: Vec<String>,
    pub logins: Logins,
    /// The directory of the user's own Python package, if the list belongs to one. Tasks import it from their working directory.
    pub source_root: Option<PathBuf>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Format {
    #[default]
    Requirements,
    Conda,
    Script,
    Pyproject,
    Pixi,
}

pub(crate) struct Requirement {
    /// In lower case.
    pub name: String,
    pub text: String,
    /// `FILE:LINE`.
    pub place: String,
}

/// The credentials for the servers that packages come from.
#[derive(Clone, Default)]
pub(crate) struct Logins {
    /// Every host that an address names.
    pub by_host: BTreeMap<String, Option<Login>>,
    /// The servers whose addresses had a conda token, which is dropped.
    pub with_token: BTreeSet<String>,
}

#[derive(Clone)]
pub(crate) struct Login {
    pub user: String,
    pub password: String,
}

/// What each container needs of its node. No key depends on it.
pub(crate) struct Resources {
    /// In thousandths of a CPU.
    pub cpu: Amount,
    /// The usual libraries are told to start one thread for each CPU.
    pub limits_threads: bool,
    /// In bytes.
    pub memory: Option<Amount>,
    /// The run chooses the memory of each submission, and `memory` is only the least.
    pub sizes_memory: bool,
    pub gpus: u16,
    pub labels: BTreeMap<String, String>,
    /// The labels that it must not have.
    pub excluded: Vec<(String, String)>,
}

/// How tasks are run. No key depends on it.
pub(crate) struct Policy {
    pub mode: Mode,
    pub force: bool,
    pub prune: bool,
    pub timeout: Option<Duration>,
    pub retries: u16,
    pub allow_fails: u32,
    /// A command that exits with 0 is done even if the kernel has killed one of its processes.
    pub allows_oom_kills: bool,
    pub max_fails: Option<u32>,
    pub parallel: Option<u32>,
    pub batch: Option<BatchSize>,
    /// A batch removes what each task has added to the working directory.
    pub cleans_workdir: bool,
}

/// The computer that the command runs on.
pub(crate) struct Host {
    pub name: OsString,
    pub login: Option<String>,
    /// The directory for receipts and hashes.
    pub cache: Option<PathBuf>,
    /// The Docker client that is asked for the digests of images.
    pub docker: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Follow,
    Detach,
    DryRun,
    Preview,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum BatchSize {
    Auto,
    Tasks(usize),
}

/// A Kubernetes quantity, and its value.
#[derive(Clone, Debug)]
pub(crate) struct Amount {
    pub(crate) text: String,
    pub(crate) value: i128,
}

pub(crate) struct NewClaim {
    pub class: String,
    pub size: Amount,
    pub access_mode: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Param {
    pub name: String,
    pub values: Values,
}

#[derive(Clone, Debug)]
pub(crate) enum Values {
    Given(Vec<String>),
    InFile(PathBuf),
}

#[derive(Clone, Debug)]
pub(crate) struct Mount {
    pub host_path: String,
    pub path: String,
    pub is_writable: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Secret {
    pub file: PathBuf,
    pub path: String,
}

impl Spec {
    /// The local paths that the run writes to. As inputs, they would outdate its results.
    pub(crate) fn destinations(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.output].into_iter().chain(&self.logs).chain(&self.report).chain(&self.software.lock)
    }
}

impl Resources {
    pub(crate) fn memory_bytes(&self) -> i128 {
        self.memory.as_ref().map_or(0, |memory| memory.value)
    }

    /// The labels as `NAME=VALUE`.
    pub(crate) fn selectors(&self) -> Vec<String> {
        self.labels.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }
}
