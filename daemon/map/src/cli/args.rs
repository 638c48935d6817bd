//! The command line of `gaggle map`.

use super::{params, values};
use crate::plan::repeated;
use crate::spec::{
    Amount, BatchSize, Host, Mode, Mount, NewClaim, Param, Policy, Program, Resources, Secret, Software,
    Sources, Spec,
};
use anyhow::{Result, bail};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::flags::NamespaceArgs;
use gaggle_client_base::platform;
use gaggle_client_base::query::check_name;
use gaggle_sched::environments::BASE_IMAGE;
use std::env;
use std::path::PathBuf;
use std::time::Duration;

// The groups of --help. The seven options that a beginner needs are in none, and so come first.
const INPUTS: &str = "Inputs";
const ENVIRONMENT: &str = "Environment";
const RESOURCES: &str = "Resources";
const FAILURES: &str = "Trying out, and failures";
const RUN: &str = "The run and its results";
const CLUSTER: &str = "Cluster and storage";

/// Run a command on each of many files or parameter values, each in a clean container
///
/// Uploads the files, runs them across the cluster and downloads the results. Run again, it does
/// only the tasks that failed, or whose file, image or command changed.
///
/// {input} is the file. {output} is a path to write to; it becomes DIR/NAME, where NAME is the
/// input's name. Without {output}, the command's standard output is the result.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct MapArgs {
    /// The input files or directories: local paths, or VOLUME:PATH in a shared volume or a Kubernetes claim
    #[arg(value_name = "FILE", required_unless_present_any = ["from_list", "param", "params"])]
    files: Vec<PathBuf>,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// The image that has the software. On Kubernetes it needs sh and coreutils, or busybox
    #[arg(long, value_name = "NAME")]
    image: Option<String>,
    /// Install the packages of a requirements.txt, pyproject.toml, environment.yml or pixi.toml, once, and with --image on top
    /// of that [default without --image: the `# /// script` header of the command's script, or such a file in this directory]
    #[arg(long, value_name = "FILE")]
    packages: Option<PathBuf>,
    /// The local directory for the results
    #[arg(short, long, value_name = "DIR")]
    output: PathBuf,
    /// A local file or directory to put into the command's working directory, at the same relative path (may be repeated)
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
    /// Memory to reserve for each container, and its limit, such as 2Gi or 2g; auto learns it from the tasks
    #[arg(short, long, value_name = "SIZE|auto", value_parser = values::task_memory)]
    memory: Option<values::TaskMemory>,
    /// A shell line that combines all results {inputs} into {output}, which becomes DIR/reduced. {inputs-file} lists
    /// them, and {inputs:.bam} chooses by suffix
    #[arg(long, value_name = "LINE")]
    reduce: Option<String>,
    /// Use no cluster: run on this computer's Docker, in a private node that lasts as long as the command
    #[arg(long, conflicts_with_all = ["detach", "context", "storage_class"])]
    local: bool,
    /// A list of inputs, one a line: files, or addresses (root://, https://) that the container reads itself
    #[arg(help_heading = INPUTS, long, value_name = "FILE|-")]
    from_list: Option<PathBuf>,
    /// Name results by the inputs' paths below this directory [default: the one that all inputs share]
    #[arg(help_heading = INPUTS, long, value_name = "DIR")]
    relative_to: Option<PathBuf>,
    /// Run for each value, as {NAME}: NAME=1..100, NAME=a,b,c or NAME=@FILE. Several make a grid
    #[arg(help_heading = INPUTS, long, value_name = "NAME=VALUES", value_parser = params::parse)]
    param: Vec<Param>,
    /// Run for each row of a CSV or TSV file, with its columns as {NAME}. The column "input" holds input files
    #[arg(help_heading = INPUTS, long, value_name = "TABLE|-")]
    params: Option<PathBuf>,
    /// Another column of that table that holds input files, such as the second reads of a pair (may be repeated)
    #[arg(help_heading = INPUTS, long, value_name = "NAME", requires = "params")]
    input_column: Vec<String>,
    /// Put the file with this suffix beside each input: with .bai, a.bam.bai or a.bai (may be repeated)
    #[arg(help_heading = INPUTS, long, value_name = "SUFFIX", value_parser = values::suffix)]
    companion: Vec<String>,
    /// A large file or directory, local or VOLUME:PATH, to link read-only into the working directory (may be repeated)
    #[arg(help_heading = INPUTS, long, value_name = "PATH")]
    reference: Vec<PathBuf>,
    /// Let tasks read local files where they are: nothing is hashed or uploaded, and only what they read is sent
    #[arg(help_heading = INPUTS, long, conflicts_with = "dry_run")]
    in_place: bool,
    /// Do not warn when files change in an input's volume that this command does not name
    #[arg(help_heading = INPUTS, long)]
    ignore_other_files: bool,
    /// The version of Python for pip's packages [default: the image's, or 3.12]
    #[arg(help_heading = ENVIRONMENT, long, value_name = "VERSION", value_parser = values::python)]
    python: Option<String>,
    /// Save the versions of the packages in this file, and install those if it has them already
    #[arg(help_heading = ENVIRONMENT, long, value_name = "FILE")]
    lock: Option<PathBuf>,
    /// Choose the newest versions that the list of packages allows. Results are outdated if any changes
    #[arg(help_heading = ENVIRONMENT, long, conflicts_with = "dry_run")]
    update_lock: bool,
    /// Run the command through the image's entrypoint, even if that is a program
    #[arg(long, hide = true)]
    keep_entrypoint: bool,
    /// Set a variable; without a value, pass on this shell's (may be repeated)
    #[arg(help_heading = ENVIRONMENT, short, long, value_name = "NAME[=VALUE]", value_parser = values::variable)]
    env: Vec<(String, Vec<u8>)>,
    /// Mount a directory of the node, read-only by default, and use only nodes that have it (may be repeated)
    #[arg(help_heading = ENVIRONMENT, long = "mount", value_name = "HOSTPATH[:PATH][:rw]", value_parser = values::mount)]
    mounts: Vec<Mount>,
    /// Give the command a private copy of a local file, by default in /run/secrets (may be repeated)
    #[arg(help_heading = ENVIRONMENT, long = "secret", value_name = "FILE[:PATH]", value_parser = values::secret)]
    secrets: Vec<Secret>,
    /// CPUs to reserve for each container, such as 2 or 500m
    #[arg(help_heading = RESOURCES, long, alias = "cpus", value_name = "QUANTITY", default_value = "1", value_parser = values::cpu)]
    cpu: Amount,
    /// Set OMP_NUM_THREADS and its relatives to $GAGGLE_CPUS, which is --cpu rounded up, unless they are set
    #[arg(help_heading = RESOURCES, long)]
    limit_threads: bool,
    /// NVIDIA GPUs for each task
    #[arg(help_heading = RESOURCES, long, value_name = "N", default_value_t = 0)]
    gpus: u16,
    /// Use only nodes with this label, or with LABEL!=VALUE only the others (may be repeated)
    #[arg(help_heading = RESOURCES, long, value_name = "LABEL=VALUE", value_parser = values::label)]
    on: Vec<values::Label>,
    /// The most tasks at a time [default: as many as fit; on Kubernetes, at most 100]
    #[arg(help_heading = RESOURCES, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    parallel: Option<u32>,
    /// On Kubernetes: run N tasks one after another in each container, which is much faster for short tasks
    #[arg(help_heading = RESOURCES, long, value_name = "N|auto", value_parser = values::batch_size)]
    batch: Option<BatchSize>,
    /// In a batch on Kubernetes, remove what each task adds to the working directory
    #[arg(help_heading = RESOURCES, long)]
    clean_workdir: bool,
    /// Try only the first N tasks. Their results count for the whole run
    #[arg(help_heading = FAILURES, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    first: Option<u32>,
    /// Open a shell in the environment of one task, named as in a FAILED line, and run nothing
    #[arg(help_heading = FAILURES, long, value_name = "INPUT", conflicts_with_all = ["detach", "dry_run"])]
    shell: Option<String>,
    /// The longest time that a task may run, such as 90s or 2h
    #[arg(help_heading = FAILURES, long, value_name = "DURATION", value_parser = values::timeout)]
    timeout: Option<Duration>,
    /// How often a failed task is tried again
    #[arg(help_heading = FAILURES, long, value_name = "N", default_value_t = 0)]
    retries: u16,
    /// If at most this many tasks fail, reduce the other results and exit with code 3
    #[arg(help_heading = FAILURES, long, value_name = "N", default_value_t = 0)]
    allow_fails: u32,
    /// Only warn if a command succeeds although one of its processes was killed for lack of memory
    #[arg(help_heading = FAILURES, long)]
    allow_oom_kills: bool,
    /// Stop the run once this many tasks have failed
    #[arg(help_heading = FAILURES, long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_fails: Option<u32>,
    /// Run all tasks again, even those that are up to date
    #[arg(help_heading = RUN, long)]
    force: bool,
    /// Also move aside the results of other inputs
    #[arg(hide = true, long)]
    prune: bool,
    /// Save the log of each task as DIR/NAME.log, also if the task is up to date
    #[arg(help_heading = RUN, long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Write a JSON record of the run: the image, and each task's inputs, results, hashes, node, time and memory
    #[arg(help_heading = RUN, long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// A name for the run, in the dashboard and in the name of its Workflow or Job
    #[arg(help_heading = RUN, long, value_name = "NAME")]
    name: Option<String>,
    /// Return once the tasks are submitted. Repeat the command without this flag for the results
    #[arg(help_heading = RUN, long)]
    detach: bool,
    /// Say which tasks would run and why, and what would be sent. Run and upload nothing
    #[arg(help_heading = RUN, long, conflicts_with_all = ["detach", "dry_run", "shell", "update_lock"])]
    preview: bool,
    /// Print an Argo Workflow with a pod for each task, and change nothing
    #[arg(help_heading = RUN, long, conflicts_with = "detach")]
    dry_run: bool,
    /// The shared volume that keeps inputs and results; created if missing. On Kubernetes, a claim
    #[arg(help_heading = CLUSTER, long, value_name = "NAME", default_value = "gaggle-map", value_parser = values::volume)]
    volume: String,
    /// Run on the cluster of this context, from --kubeconfig, $KUBECONFIG or ~/.kube/config
    #[arg(help_heading = CLUSTER, long, value_name = "NAME")]
    context: Option<String>,
    /// On Kubernetes: create a missing --volume in this class
    #[arg(help_heading = CLUSTER, long, value_name = "NAME", requires = "storage_size")]
    storage_class: Option<String>,
    /// On Kubernetes: the size of that claim, such as 100Gi
    #[arg(help_heading = CLUSTER, long, value_name = "SIZE", requires = "storage_class", value_parser = values::memory)]
    storage_size: Option<Amount>,
    /// On Kubernetes: its access mode. ReadWriteOnce keeps all tasks on one node
    #[arg(help_heading = CLUSTER, long, value_name = "MODE", requires = "storage_class", default_value = "ReadWriteMany",
          value_parser = ["ReadWriteMany", "ReadWriteOnce"])]
    access_mode: String,
    #[command(flatten, next_help_heading = CLUSTER)]
    namespace: NamespaceArgs,
}

const EXAMPLES: &str = "\
Examples:
  gaggle map --local --image busybox -o counts/ *.txt -- wc -l {input}
  gaggle map --output results/ data/*.root -- python skim.py {input} {output}
  gaggle map --image analysis:1 --output results/ data/*.root -- python skim.py {input} {output}
  gaggle map --image busybox -o counts/ --reduce 'cat {inputs} | sort -n' *.txt -- wc -l {input}
  gaggle map --image python:3 -o out/ --include fit.py --from-list urls.txt -- python fit.py {input} {output}.json
  gaggle map --image generator:1 -o mc/ --param seed=1..100 -- generate --seed {seed} {output}.root";

impl MapArgs {
    /// Whether `--context` names the cluster.
    pub fn has_context(&self) -> bool {
        self.context.is_some()
    }

    /// Whether `--local` asks for a private node.
    pub fn is_local(&self) -> bool {
        self.local
    }

    /// The same command for a private node that the caller has started.
    #[must_use]
    pub fn on_private_node(self) -> Self {
        Self { local: false, ..self }
    }

    /// Refuses options that contradict each other.
    pub(crate) fn into_spec(self) -> Result<Spec> {
        if self.local {
            bail!(Usage(
                "--local runs a node, and this program is only the client; install the whole of gaggle, on Linux".into()
            ));
        }
        check_name(&self.volume)?;
        let Self { image, command, reduce, include, keep_entrypoint, mounts, secrets, .. } = self;
        let Self { files, from_list, params, param, cpu, memory, gpus, access_mode, .. } = self;
        let Self { force, timeout, retries, max_fails, parallel, batch, .. } = self;
        let paths = mounts.iter().map(|mount| &mount.path).chain(secrets.iter().map(|secret| &secret.path));
        if let Some(path) = repeated(paths) {
            let advice = "add :PATH to put one of them elsewhere";
            bail!(Usage(format!("--mount or --secret names {path} twice; {advice}")));
        }
        let on = |is_excluded| self.on.iter().filter(move |label| label.is_excluded == is_excluded);
        let pair = |label: &values::Label| (label.name.clone(), label.value.clone());
        if let Some(label) = repeated(on(false).map(|label| &label.name)) {
            bail!(Usage(format!("--on names {label} twice, but a node has one value for each label")));
        }
        if self.in_place && self.detach {
            let advice = "to detach, run `gaggle volume serve DIR NAME` and name the inputs as 'NAME:*.root'";
            bail!(Usage(format!(
                "with --in-place this command serves the files, so it must keep running; {advice}"
            )));
        }
        if max_fails.is_some_and(|limit| limit <= self.allow_fails) {
            bail!(Usage(
                "--max-fails would stop the run at failures that --allow-fails allows; make it larger".into()
            ));
        }
        let uses_image_workdir = include.is_empty() && self.reference.is_empty();
        if self.clean_workdir && uses_image_workdir && mounts.iter().any(|mount| mount.is_writable) {
            let advice = "use --include, which gives each task a working directory of its own";
            bail!(Usage(format!("--clean-workdir could remove files of a writable --mount; {advice}")));
        }
        let sizes_memory = memory.as_ref().is_some_and(|memory| memory.is_auto);
        if sizes_memory && self.dry_run {
            bail!(Usage("--memory auto sizes the tasks as they run; for --dry-run, give a size".into()));
        }
        let variables = self.env.into_iter().collect();
        let mode = if self.detach { Mode::Detach } else { Mode::Follow };
        let mode = if self.dry_run { Mode::DryRun } else { mode };
        let mode = if self.preview { Mode::Preview } else { mode };
        let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
        let cache = cache.or_else(|| Some(env::home_dir()?.join(".cache"))).map(|dir| dir.join("gaggle"));
        let login = platform::login_name();
        let storage = self.storage_class.zip(self.storage_size);
        Ok(Spec {
            sources: Sources {
                files,
                list: from_list,
                first: self.first,
                shell: self.shell,
                base: self.relative_to,
                table: params,
                params: param,
                input_columns: self.input_column,
                companions: self.companion,
                in_place: self.in_place,
                ignores_other_files: self.ignore_other_files,
            },
            software: Software {
                has_image: image.is_some(),
                packages: self.packages,
                python: self.python,
                lock: self.lock,
                updates_lock: self.update_lock,
            },
            program: Program {
                image: image.unwrap_or_else(|| BASE_IMAGE.into()),
                packages: None,
                command,
                reduce,
                include,
                references: self.reference,
                keep_entrypoint,
                variables,
                zone: None,
                mounts,
                secrets,
            },
            resources: Resources {
                cpu,
                limits_threads: self.limit_threads,
                memory: memory.map(|memory| memory.least),
                sizes_memory,
                gpus,
                labels: on(false).map(pair).collect(),
                excluded: on(true).map(pair).collect(),
            },
            policy: Policy {
                allow_fails: self.allow_fails,
                allows_oom_kills: self.allow_oom_kills,
                prune: self.prune,
                mode,
                force,
                timeout,
                retries,
                max_fails,
                parallel,
                batch,
                cleans_workdir: self.clean_workdir,
            },
            output: self.output,
            logs: self.logs,
            report: self.report,
            name: self.name,
            volume: self.volume,
            new_claim: storage.map(|(class, size)| NewClaim { class, size, access_mode }),
            context: self.context,
            namespace: self.namespace.namespace,
            host: Host { name: platform::hostname()?, login, cache, docker: Some("docker".into()) },
        })
    }
}
