//! `gaggle volume serve`: a local directory as a read-only volume.

use anyhow::Context;
use gaggle_client_base::connection::Connection;
use gaggle_client_base::platform;
use gaggle_client_base::query::check_name;
use gaggle_client_base::volume::printable;
use gaggle_client_base::volume::serve::{Directory, Link, ServedClaim};
use std::path::Path;

/// Runs until the process is ended or the volume is deleted.
pub(super) async fn run(
    connection: &Connection,
    namespace: &str,
    path: &Path,
    name: &str,
) -> anyhow::Result<()> {
    check_name(name)?;
    let host = platform::hostname()?;
    let directory = Directory::open(&host, path, |warning| eprintln!("Warning: {warning}"));
    let directory = directory.with_context(|| format!("cannot serve the directory {}", printable(path)))?;
    let root = printable(directory.root());
    let claim = ServedClaim { connection, namespace, name };
    claim.has_source().await?;
    let is_new = !claim.is_served().await;
    claim.create(&format!("{}:{root}", host.display()), None).await?;
    if is_new {
        super::share::if_common(connection, namespace, name).await?;
    }
    let report = |link| match link {
        Link::Opened => eprintln!(
            "serving {root} as the volume {name}; all who can run pods in the namespace {namespace} can read it. \
             After Ctrl-C, pods wait until you repeat this command; `gaggle volume rm {name}` removes the volume"
        ),
        Link::Lost(why) => eprintln!("Warning: not connected, and trying again: {why}"),
        Link::Restored => eprintln!("connected again"),
    };
    match claim.serve(&host, directory, report).await? {}
}
