//! `gaggle reset`: erase this node's state, so that it can join any cluster as a new node.

use super::{Place, down, saved_options, say, service};
use crate::node::datadir::DataDir;
use crate::node::erase::erase;
use crate::node::keys::peek_label;
use crate::node::left::LastData;
use crate::node::options::DEFAULT_DOCKER_HOST;
use anyhow::{Context, ensure};
use gaggle_agent::engine::{Docker, Engine, PodCgroup};
use gaggle_agent::identity::{CLUSTER, NODE, VOLUMES};
use gaggle_client::confirm;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_client_base::logins::Logins;
use std::path::Path;

/// Erase this node's cluster state and start over
///
/// A running node leaves its cluster first, as with `gaggle down`. Then its containers, keys, saved options, logins'
/// kubeconfigs, and its copies of objects and shared volumes are deleted. Its own images stay. If no other node holds some
/// volume data, reset says so and asks again.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = "Example:\n  gaggle reset && gaggle up --ask")]
pub(super) struct ResetArgs {
    /// Do not ask for confirmation, not even before erasing the last copy of volume data
    #[arg(short, long)]
    yes: bool,
}

pub(super) async fn run(place: &Place, args: ResetArgs) -> anyhow::Result<()> {
    ensure!(place.kubeconfig.is_none(), Usage("reset affects only this machine: omit --kubeconfig".into()));
    let path = std::path::absolute(place.data_dir()?)?;
    let unreadable = || format!("cannot read {}: run this as the user who ran `gaggle up`", path.display());
    if !path.join("lock").try_exists().with_context(unreadable)? {
        say(&format!("no node has run in {}: nothing to do (root's node needs sudo)", path.display()));
        return Ok(());
    }
    if !args.yes {
        say(&format!(
            "This removes the node's containers and erases its state in {}. Objects and volume data that no other \
             node holds are lost, and rejoining needs the passphrase.",
            path.display()
        ));
        ensure!(confirm("Erase it?")?, "nothing was done");
    }
    if let Some(connection) = running_daemon(place).await {
        // What it keeps is asked about below.
        down::leave(&connection).await?;
    }
    service::remove(&path)?;
    let dir = lock_once_stopped(&path)?;
    let last = LastData::find(&path)?.descriptions;
    if !last.is_empty() {
        eprintln!("Warning: this node has {}.", last.join(", and "));
        ensure!(
            args.yes || confirm("Erase that data too?")?,
            "that data stays, but the node is stopped and any service is removed. To save the data, run `gaggle up \
             --ask` while another node is on, and reset again; or use `gaggle backup`"
        );
    }
    if let Err(error) = remove_containers(place, &dir).await {
        eprintln!(
            "Warning: containers may be left ({error:#}). List them: docker ps --all --filter label={NODE}"
        );
    }
    if let Err(error) = gaggle_network::remove_leftovers().await {
        eprintln!("Warning: failed to remove the pod network ({error}); a reboot removes it");
    }
    if let Some(label) = peek_label(&path)
        && let Err(error) = PodCgroup::of(&label).remove().await
    {
        eprintln!("Warning: failed to remove the cgroup of pods ({error}); a reboot removes it");
    }
    erase(&dir)?;
    if let Err(error) = Logins::here().remove_all(&path) {
        eprintln!("Warning: failed to remove the kubeconfigs in {} ({error}); delete them", Logins::here());
    }
    saved_options::discard(&path)?;
    say("erased this node's state. `gaggle up --ask` joins a cluster, and `gaggle up` creates one");
    Ok(())
}

async fn running_daemon(place: &Place) -> Option<Connection> {
    let connection = Connection::open(place).await.ok()?;
    connection.get("/gaggle/v1/status", JSON).await.ok().map(|_| connection)
}

/// A daemon that has left takes some seconds to exit, and each attempt waits for three.
fn lock_once_stopped(path: &Path) -> anyhow::Result<DataDir> {
    (0..5).find_map(|_| DataDir::open(path).ok()).map_or_else(|| DataDir::open(path), Ok)
}

async fn remove_containers(place: &Place, dir: &DataDir) -> anyhow::Result<()> {
    let Some(label) = peek_label(&dir.path("")) else { return Ok(()) };
    // Damaged options are one reason to reset.
    let options = saved_options::effective(place).ok();
    let host = options.as_ref().map_or(DEFAULT_DOCKER_HOST, |options| options.docker_host.as_str());
    let docker = Docker::connect(Some(host)).await?;
    let name = Some(dir.remembered().name).filter(|name| !name.is_empty());
    let name =
        name.or_else(|| Some(options.as_ref()?.name.to_string())).context("the node's name is unknown")?;
    let found = docker.list(&[(CLUSTER.to_owned(), label), (NODE.to_owned(), name)]).await?;
    for container in &found {
        docker.remove(&container.id).await?;
    }
    let volumes = found.iter().filter_map(|container| container.labels.get(VOLUMES));
    for volume in volumes.flat_map(|names| names.split(',')).filter(|name| !name.is_empty()) {
        docker.remove_volume(volume).await?;
    }
    Ok(())
}
