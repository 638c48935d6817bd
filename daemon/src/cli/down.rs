//! `gaggle down`: this node leaves its cluster, and keeps neither key nor data.

use super::{Place, say, service};
use crate::control::{ERASED, LEAVE_FAILED};
use crate::node::keys::peek_label;
use crate::node::left;
use crate::node::options::admin_kubeconfig;
use anyhow::{Context, Result, bail};
use axum::http::Method;
use futures::StreamExt;
use gaggle_agent::engine::PodCgroup;
use gaggle_client_base::connection::{Connection, RequestError};
use gaggle_client_base::follow::lines;
use std::path::Path;

/// Leave the cluster, and erase this node's keys and data
///
/// Its pods and its volume data move to other nodes. The cluster forgets the node, with its labels, taints and cordon.
/// Rejoining needs the passphrase or an invitation. Images and saved options stay.
///
/// It never erases a last copy. If the node has one, it says what it has kept, and exits with 1.
///
/// To switch a node off and have it remembered, stop `gaggle up` with Ctrl-C or shut the machine down.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub(super) struct DownArgs {}

const NOT_RUNNING: &str = "\
nothing was erased: no daemon runs on this node, so it cannot hand over its data
Run `gaggle up` and then `gaggle down`. Or erase it with `gaggle reset`, and run `gaggle evict` on another node.";
const KEPT_DATA: &str = "\
this node has left, but still has the last copy of some data
To move or delete that data, rejoin with `gaggle up --ask`. `gaggle reset` erases it.";
const UNCONFIRMED: &str =
    "the node stopped without confirming that it erased its keys and data: run `gaggle reset` on it";

/// How a node that was told to leave has stopped.
pub(super) enum Stopped {
    Erased,
    /// Says what remains, and what to do.
    Keeping(String),
}

pub(super) async fn run(place: &Place, _args: DownArgs) -> Result<()> {
    let stopped = if place.kubeconfig.is_some() {
        leave(&Connection::open(place).await?).await?
    } else {
        let dir = std::path::absolute(place.data_dir()?)?;
        let stopped = leave_here(place, &dir).await?;
        service::remove(&dir)?;
        stopped
    };
    match stopped {
        Stopped::Erased => Ok(()),
        Stopped::Keeping(why) => bail!(why),
    }
}

async fn leave_here(place: &Place, dir: &Path) -> Result<Stopped> {
    left::finish(dir)?;
    if dir.join("lock").is_file() && !admin_kubeconfig(dir).exists() {
        return without_daemon(dir).await;
    }
    match leave(&Connection::open(place).await?).await {
        Err(RequestError::Unreachable { .. }) => without_daemon(dir).await,
        stopped => Ok(stopped?),
    }
}

/// Tells a daemon to leave, and prints its progress.
pub(super) async fn leave(connection: &Connection) -> Result<Stopped, RequestError> {
    let mut progress = lines(connection.stream(Method::POST, "/gaggle/v1/leave", "text/plain").await?);
    let mut stopped = Stopped::Keeping(UNCONFIRMED.into());
    while let Some(Ok(line)) = progress.next().await {
        match line.strip_prefix(LEAVE_FAILED) {
            Some(why) => stopped = Stopped::Keeping(why.into()),
            None => say(&line),
        }
        if line == ERASED {
            stopped = Stopped::Erased;
        }
    }
    Ok(stopped)
}

async fn without_daemon(dir: &Path) -> Result<Stopped> {
    if !dir.join("cluster.json").exists() {
        say("no daemon runs on this node: nothing to do");
        return Ok(Stopped::Erased);
    }
    let Some(label) = peek_label(dir) else { return Ok(Stopped::Keeping(KEPT_DATA.into())) };
    let removed = gaggle_network::remove_leftovers().await;
    if removed.context("failed to remove the pod network; run this as root")? {
        say("removed the pod network that the daemon left");
    }
    let removed = PodCgroup::of(&label).remove().await;
    removed.context("failed to remove the cgroup of pods; run this as root")?;
    Ok(Stopped::Keeping(NOT_RUNNING.into()))
}
