//! `gaggle lab`: one file per command, and [`lab`] for what they share.

mod chaos;
mod fault;
mod lab;
mod serve;
mod status;
mod up;

use crate::cluster::Cluster;
use crate::nemesis::words::Words;
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use gaggle_client::say;
use gaggle_client_base::Place;
use gaggle_client_base::failure::Usage;
use lab::Lab;
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;

/// Run a throw-away cluster on this machine, and inject faults
///
/// Each node has its own Linux namespaces, disk and Docker engine. Needs root.
/// The lab's files are in /var/lib/gaggle-lab, or in $GAGGLE_LAB_DIR.
#[derive(Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct LabArgs {
    #[command(subcommand)]
    verb: Verb,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle lab up --nodes 5
  sudo gaggle lab fault power-cut leader
  sudo gaggle lab heal
  sudo gaggle lab chaos --seed 1 --minutes 5 -- ./check.sh
  sudo gaggle lab down
  sudo gaggle lab chaos -f app.yaml --pods app=db --add power-loss --client ./write.sh -- ./check.sh";

#[derive(Debug, Subcommand)]
enum Verb {
    /// Start a lab in the background, and print its kubeconfig and dashboard
    Up(up::UpArgs),
    /// Remove the lab with all its data, also after a crash
    Down,
    /// Show the nodes and the faults in effect
    Status,
    /// Inject a fault, which lasts until `gaggle lab heal`
    #[command(subcommand, after_help = fault::NODES)]
    Fault(Words),
    /// Undo all faults, and wait until every node is ready
    Heal,
    Chaos(Box<chaos::ChaosArgs>),
    /// Run a command on a node, from where it reaches pods and Services
    Exec {
        /// d1, d2, …, or leader
        node: String,
        #[arg(last = true, required = true)]
        command: Vec<OsString>,
    },
    /// Print the log of a node's daemon
    Logs {
        /// d1, d2, …, or leader
        node: String,
    },
    /// Owns the lab and forwards its API; started by `up`
    #[command(hide = true)]
    Serve {
        dir: PathBuf,
    },
}

/// Runs one of the commands.
pub fn run(place: &Place, args: LabArgs) -> Result<()> {
    // A check inherits the variable, and may itself call `gaggle lab`.
    let inherited = std::env::var_os(lab::DATA_DIR_VARIABLE).map(PathBuf::from);
    if place.kubeconfig.is_some() || (place.data_dir.is_some() && place.data_dir != inherited) {
        return Err(
            Usage("a lab has no --kubeconfig or --data-dir; GAGGLE_LAB_DIR moves its files".into()).into()
        );
    }
    let lab = Lab::locate()?;
    match args.verb {
        Verb::Up(args) => {
            let _lock = lab.lock()?;
            up::run(&lab, &args)
        }
        Verb::Down => {
            let _lock = lab.lock()?;
            say(if lab.remove()? { "the lab is removed" } else { "there is no lab" });
            Ok(())
        }
        Verb::Status => lab.inspect(|cluster| status::run(&lab, cluster)),
        Verb::Fault(args) => lab.change(|cluster| fault::inject(cluster, args)),
        Verb::Heal => lab.change(fault::heal),
        Verb::Chaos(args) => chaos::run(&lab, &args),
        Verb::Exec { node, command } => lab.inspect(|cluster| exec(cluster, &node, &command)),
        Verb::Logs { node } => lab.inspect(|cluster| {
            say(cluster.bench.desktop(fault::node(cluster, &node)?).daemon_log().trim_end());
            Ok(())
        }),
        Verb::Serve { dir } => serve::run(&dir),
    }
}

/// Replaces this process with the command, in the same directory if the node has it.
fn exec(cluster: &Cluster, node: &str, words: &[OsString]) -> Result<()> {
    let node = cluster.bench.desktop(fault::node(cluster, node)?);
    anyhow::ensure!(
        node.is_on() && !node.is_suspended(),
        "{} is off or suspended: run `gaggle lab heal`",
        node.name()
    );
    let mut command = node.command(&["sh", "-c", r#"cd "$0"; exec "$@""#])?;
    command.arg(std::env::current_dir()?).args(words);
    command
        .env(lab::DATA_DIR_VARIABLE, node.data_dir())
        .env("KUBECONFIG", node.data_dir().join(lab::ADMIN_KUBECONFIG));
    Err(command.exec()).context("cannot enter the node")
}
