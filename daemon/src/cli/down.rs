//! `gaggle down`: this desktop leaves properly, so that the others need not wonder.

use super::Place;
use crate::agent::engine::PodCgroup;
use crate::control::LEAVE_FAILED;
use crate::node::keys::peek_label;
use anyhow::Context;
use axum::http::Method;
use futures::StreamExt;
use gaggle_client::connection::{Connection, RequestError};
use gaggle_client::failure::AlreadyReported;
use gaggle_client::lines;
use std::io::Write;

/// Leave the cluster and stop the daemon on this node
///
/// Its pods move to other nodes. The cluster forgets the node, with its labels, taints and cordon.
/// To switch a node off and have it remembered, stop `gaggle up` with Ctrl-C or shut the machine down.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct DownArgs {}

const NOT_RUNNING: &str = "\
no daemon runs on this node: nothing to do
If the cluster still lists this node, run `gaggle up` and then `gaggle down`, or `gaggle evict` on another node.
List any containers that it left with: docker ps --all --filter label=gaggle.dev/node";

fn has_joined(place: &Place) -> bool {
    place.data_dir().is_ok_and(|dir| dir.join("cluster.json").exists())
}

pub async fn run(place: &Place, _args: DownArgs) -> anyhow::Result<()> {
    let connection = Connection::open(place).await?;
    let leaving = connection.stream(Method::POST, "/gaggle/v1/leave", "text/plain").await;
    let mut progress = match leaving {
        Ok(pieces) => lines(pieces),
        Err(RequestError::Unreachable { .. }) if has_joined(place) => {
            let removed = gaggle_network::remove_leftovers().await;
            if removed.context("failed to remove the pod network; run this as root")? {
                writeln!(std::io::stdout(), "removed the pod network that the daemon left")?;
            }
            if let Some(label) = peek_label(&place.data_dir()?) {
                let removed = PodCgroup::of(&label).remove().await;
                removed.context("failed to remove the cgroup of pods; run this as root")?;
            }
            writeln!(std::io::stdout(), "{NOT_RUNNING}")?;
            return Ok(());
        }
        Err(RequestError::Unreachable { .. }) => {
            writeln!(std::io::stdout(), "no daemon runs on this node: nothing to do")?;
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    let mut failed = false;
    while let Some(line) = progress.next().await {
        // The daemon's end is the end of the stream, however abrupt.
        let Ok(line) = line else { break };
        match line.strip_prefix(LEAVE_FAILED) {
            Some(_) => {
                failed = true;
                eprintln!("{line}");
            }
            None => writeln!(std::io::stdout(), "{line}")?,
        }
    }
    if failed { Err(AlreadyReported.into()) } else { Ok(()) }
}
