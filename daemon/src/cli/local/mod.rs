//! `gaggle map --local`: a private node on this machine's Docker, for as long as such a command runs.
//!
//! The node is a process of its own, so that Ctrl-C reaches only the command, and so that it can stop the tasks of a
//! command that was killed. Commands that run at the same time share it.

mod directory;
pub(crate) mod node;

use crate::node::options::admin_kubeconfig;
use anyhow::{Context, Result, anyhow, bail};
use directory::{Directory, Hold};
use gaggle_client::Command;
use gaggle_client::program::run_client;
use gaggle_client_base::Place;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::platform::as_process_user;
use gaggle_map::MapArgs;
use node::Message;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};

/// Runs `gaggle map` on the private node, which it starts if need be.
pub(super) fn run(place: &Place, args: MapArgs) -> Result<()> {
    if place.kubeconfig.is_some() {
        bail!(Usage("--local uses no cluster; leave out either it or --kubeconfig".into()));
    }
    let path = data_dir(place)?;
    // Under sudo the node is root's, so its files must be too.
    let hold = as_process_user(|| attach(&path))?;
    let place = Place { kubeconfig: Some(admin_kubeconfig(&path)), data_dir: Some(path) };
    let command = Command::Map(Box::new(args.on_private_node()));
    let ended = run_client(gaggle_client::run(&place, command));
    if let Err(error) = as_process_user(|| hold.release()) {
        eprintln!("Warning: {error:#}");
    }
    ended
}

/// The named directory, or one beside the default of `gaggle up`.
fn data_dir(place: &Place) -> Result<PathBuf> {
    let mut path = place.data_dir()?.into_os_string();
    if place.data_dir.is_none() {
        path.push("-local");
    }
    Ok(std::path::absolute(path)?)
}

/// Returns once the node is ready.
fn attach(path: &Path) -> Result<Hold> {
    gaggle_storage::mount::check_support().map_err(|remedy| anyhow!("--local needs FUSE: {remedy}"))?;
    let directory = Directory::create(path)?;
    let hold = directory.hold()?;
    let _only_starter = directory.lock_start()?;
    if !directory.is_node_running()? {
        eprintln!("starting a private node in {}", path.display());
        start(&directory)?;
    }
    Ok(hold)
}

fn start(directory: &Directory) -> Result<()> {
    let mut command = process::Command::new("/proc/self/exe");
    command.arg0("gaggle").arg("private-node").arg(directory.path()).current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(directory.create_log()?);
    let mut node = command.spawn().context("cannot start the private node")?;
    for line in node.stdout.take().into_iter().flat_map(|output| BufReader::new(output).lines()) {
        match serde_json::from_str(&line?)? {
            Message::Ready => return Ok(()),
            Message::Warning(text) => eprintln!("Warning: {text}"),
            Message::Failed(why) => bail!("the private node cannot start: {why}"),
        }
    }
    bail!("the private node has ended before it was ready; see {}", directory.log().display())
}
