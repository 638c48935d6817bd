//! The command line of `gaggle map`.

use super::batch;
use super::params::Param;
use crate::duration;
use crate::target::NamespaceArgs;
use gaggle_client_base::flags::{parse_cpu, parse_memory};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Run a command on each of many files or parameter values, one container for each
///
/// Uploads the files, runs them across the cluster and downloads the results. Run again, it does
/// only the tasks that failed, or whose file, image or command changed.
///
/// {input} is the file. {output} is a path to write to; it becomes DIR/NAME, where NAME is the
/// input's name. Without {output}, the command's standard output is the result.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct MapArgs {
    /// The input files: local paths, or VOLUME:PATH for files in a shared volume or a Kubernetes claim
    #[arg(value_name = "FILE", required_unless_present_any = ["from_list", "param", "params"])]
    pub(super) files: Vec<PathBuf>,
    /// The image; it must contain sh, rm and mkdir, and for --batch also base64, cp, cut, head, ln, sleep and tail
    #[arg(long, value_name = "NAME")]
    pub(super) image: String,
    /// The local directory for the results
    #[arg(short, long, value_name = "DIR")]
    pub(super) output: PathBuf,
    /// A list of inputs, one a line: files, or addresses (root://, https://) that the container reads itself
    #[arg(long, value_name = "FILE|-")]
    pub(super) from_list: Option<PathBuf>,
    /// Run for each value, as {NAME}: NAME=1..100, NAME=a,b,c or NAME=@FILE. Several make a grid
    #[arg(long, value_name = "NAME=VALUES", value_parser = Param::parse)]
    pub(super) param: Vec<Param>,
    /// Run for each row of a CSV or TSV file, with its columns as {NAME}. The column "input" holds input files
    #[arg(long, value_name = "TABLE|-")]
    pub(super) params: Option<PathBuf>,
    /// A shell line that combines all results {inputs} into {output}, which becomes DIR/reduced
    #[arg(long, value_name = "LINE")]
    pub(super) reduce: Option<String>,
    /// A local script or directory to put into the command's working directory (may be repeated)
    #[arg(long, value_name = "PATH")]
    pub(super) include: Vec<PathBuf>,
    /// Run the command through the image's entrypoint, as `docker run` does
    #[arg(long)]
    pub(super) keep_entrypoint: bool,
    /// Set a variable; without a value, pass on this shell's (may be repeated)
    #[arg(short, long, value_name = "NAME[=VALUE]", value_parser = Variable::parse)]
    pub(super) env: Vec<Variable>,
    /// Mount a directory of the node, read-only by default, and use only nodes that have it (may be repeated)
    #[arg(long, value_name = "HOSTPATH[:PATH][:rw]", value_parser = Mount::parse)]
    pub(super) mount: Vec<Mount>,
    /// Give the command a private copy of a local file, by default in /run/secrets (may be repeated)
    #[arg(long, value_name = "FILE[:PATH]", value_parser = Secret::parse)]
    pub(super) secret: Vec<Secret>,
    /// CPUs to reserve for each container, such as 2 or 500m
    #[arg(long, alias = "cpus", value_name = "QUANTITY", default_value = "1", value_parser = parse_cpu)]
    pub(super) cpu: String,
    /// Memory to reserve for each container, and its limit, such as 2Gi or 2g
    #[arg(short, long, value_name = "SIZE", value_parser = parse_memory)]
    pub(super) memory: Option<String>,
    /// NVIDIA GPUs for each task
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) gpus: u16,
    /// Use only nodes with this label (may be repeated)
    #[arg(long, value_name = "LABEL=VALUE", value_parser = parse_label)]
    pub(super) on: Vec<(String, String)>,
    /// The longest time that a task may run, such as 90s or 2h
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub(super) timeout: Option<Duration>,
    /// How often a failed task is tried again
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(super) retries: u16,
    /// Stop the run once this many tasks have failed
    #[arg(long, value_name = "N", conflicts_with = "detach", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) max_fails: Option<u32>,
    /// The most containers at a time [default: as many as fit; on Kubernetes, at most 100]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) parallel: Option<u32>,
    /// Run this many tasks one after another in each container; much faster for short tasks
    #[arg(long, value_name = "N|auto", conflicts_with = "dry_run", value_parser = batch::Size::parse)]
    pub(super) batch: Option<batch::Size>,
    /// Run all tasks again, even those that are up to date
    #[arg(long)]
    pub(super) force: bool,
    /// A name for the run, in the dashboard and in the name of its Workflow or Job
    #[arg(long, value_name = "NAME")]
    pub(super) name: Option<String>,
    /// Return once the tasks are submitted. Repeat the command without this flag for the results
    #[arg(long)]
    pub(super) detach: bool,
    /// Print the Argo Workflow for all the tasks, and change nothing
    #[arg(long, conflicts_with = "detach")]
    pub(super) dry_run: bool,
    /// The shared volume that keeps inputs and results; created if missing. On Kubernetes, a claim
    #[arg(long, value_name = "NAME", default_value = "gaggle-map", value_parser = parse_volume)]
    pub(super) volume: String,
    #[command(flatten)]
    pub(super) storage: Storage,
    /// Run on the cluster of this context, from --kubeconfig, $KUBECONFIG or ~/.kube/config
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
    #[command(flatten)]
    pub(super) namespace: NamespaceArgs,
    /// The command and its arguments, after --
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(super) command: Vec<String>,
}

/// How a missing claim is created on another Kubernetes cluster.
#[derive(clap::Args, Debug)]
pub struct Storage {
    /// On Kubernetes: create a missing --volume in this class
    #[arg(long, value_name = "NAME", requires = "storage_size")]
    pub storage_class: Option<String>,
    /// On Kubernetes: the size of that claim, such as 100Gi
    #[arg(long, value_name = "SIZE", requires = "storage_class", value_parser = parse_memory)]
    pub storage_size: Option<String>,
    /// On Kubernetes: its access mode. ReadWriteOnce keeps all tasks on one node
    #[arg(long, value_name = "MODE", requires = "storage_class", default_value = "ReadWriteMany",
          value_parser = ["ReadWriteMany", "ReadWriteOnce"])]
    pub access_mode: String,
}

const EXAMPLES: &str = "\
Examples:
  gaggle map --image analysis:1 --output results/ data/*.root -- python skim.py {input} {output}
  gaggle map --image busybox -o counts/ --reduce 'cat {inputs} | sort -n' *.txt -- wc -l {input}
  gaggle map --image python:3 -o out/ --include fit.py --from-list urls.txt -- python fit.py {input} {output}.json
  gaggle map --image generator:1 -o mc/ --param seed=1..100 -- generate --seed {seed} {output}.root";

impl MapArgs {
    /// Refuses options that contradict each other.
    pub(super) fn check(&self) -> Result<(), String> {
        let paths =
            self.mount.iter().map(|mount| &mount.path).chain(self.secret.iter().map(|secret| &secret.path));
        if let Some(path) = repeated(paths) {
            return Err(format!(
                "--mount or --secret names {path} twice; add :PATH to put one of them elsewhere"
            ));
        }
        match repeated(self.on.iter().map(|(label, _)| label)) {
            Some(label) => Err(format!("--on names {label} twice, but a node has one value for each label")),
            None => Ok(()),
        }
    }
}

/// The first item that equals an earlier one.
pub fn repeated<T: Copy + Eq + std::hash::Hash>(items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut seen = std::collections::HashSet::new();
    items.into_iter().find(|item| !seen.insert(*item))
}

#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    pub value: Vec<u8>,
}

impl Variable {
    fn parse(text: &str) -> Result<Self, String> {
        let name = text.split('=').next().unwrap_or_default();
        if !is_identifier(name) {
            return Err("a variable's name has letters, digits and _, and does not begin with a digit".into());
        }
        let value = match text.split_once('=') {
            Some((_, value)) => value.into(),
            None => std::env::var_os(name)
                .ok_or(format!("{name} is not set here (sudo drops most variables); write {name}=VALUE"))?
                .into_encoded_bytes(),
        };
        Ok(Self { name: name.into(), value })
    }
}

pub fn is_identifier(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mount {
    pub host_path: String,
    pub path: String,
    pub is_writable: bool,
}

impl Mount {
    fn parse(text: &str) -> Result<Self, String> {
        let mut parts: Vec<_> = text.split(':').collect();
        let mode = parts.pop_if(|last| matches!(*last, "rw" | "ro"));
        let ([host_path @ path] | [host_path, path]) = parts[..] else {
            return Err("write HOSTPATH[:PATH][:rw], as in /cvmfs or /nfs/data:/data:rw".into());
        };
        Ok(Self {
            host_path: absolute(host_path)?,
            path: in_container(path)?,
            is_writable: mode == Some("rw"),
        })
    }
}

#[derive(Clone, Debug)]
pub struct Secret {
    pub file: PathBuf,
    pub path: String,
}

impl Secret {
    fn parse(text: &str) -> Result<Self, String> {
        let (file, path) =
            text.rsplit_once(':').filter(|_| !Path::new(text).exists()).unwrap_or((text, "/run/secrets/"));
        let name = Path::new(file).file_name().ok_or("write FILE or FILE:PATH")?.to_string_lossy();
        let path = if path.ends_with('/') { format!("{path}{name}") } else { path.into() };
        Ok(Self { file: file.into(), path: in_container(&path)? })
    }
}

/// The path without doubled and trailing slashes.
fn absolute(text: &str) -> Result<String, String> {
    let names: Vec<_> = text.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    if !text.starts_with('/') || names.contains(&"..") || text.contains("{{") {
        return Err(format!("\"{text}\" must be an absolute path without .. and {{{{"));
    }
    Ok(format!("/{}", names.join("/")))
}

fn in_container(text: &str) -> Result<String, String> {
    let path = absolute(text)?;
    if path == "/" || Path::new(&path).starts_with("/gaggle") {
        return Err(format!("{path} is taken in the container; name another path after a colon"));
    }
    Ok(path)
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let is_valid = |part: &str| part.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
    let label =
        text.split_once('=').filter(|(name, value)| !name.is_empty() && is_valid(name) && is_valid(value));
    let (name, value) = label.ok_or("write one label, as in site=lab or kubernetes.io/hostname=pc1")?;
    Ok((name.into(), value.into()))
}

fn parse_timeout(text: &str) -> anyhow::Result<Duration> {
    let limit = duration::parse(text)?;
    anyhow::ensure!(!limit.is_zero(), "leave out --timeout for no limit");
    Ok(limit)
}

fn parse_volume(text: &str) -> Result<String, &'static str> {
    match text.contains(['/', ':']) {
        true => Err(
            "this option names a shared volume; for a directory of the nodes, use --mount HOSTPATH[:PATH]",
        ),
        false => Ok(text.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_read_only_at_the_same_path_unless_stated() {
        let parts = |text| {
            Mount::parse(text)
                .map(|mount| format!("{} {} {}", mount.host_path, mount.path, mount.is_writable))
        };
        assert_eq!(parts("/cvmfs/").unwrap(), "/cvmfs /cvmfs false");
        assert_eq!(parts("/nfs:rw").unwrap(), "/nfs /nfs true");
        assert_eq!(parts("/nfs//a:/data:ro").unwrap(), "/nfs/a /data false");
        for wrong in ["data", "rw", "/a:b", "/a:/b:z", "/", "/a:/gaggle/task", "/a/../b"] {
            assert!(parts(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_secret_keeps_its_name_unless_it_is_given_one() {
        for (given, path) in
            [("a/proxy", "/run/secrets/proxy"), ("proxy:/tmp/", "/tmp/proxy"), ("proxy:/tmp/x", "/tmp/x")]
        {
            assert_eq!(Secret::parse(given).unwrap().path, path);
        }
    }
}
