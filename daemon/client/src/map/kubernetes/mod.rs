//! `gaggle map` on a Kubernetes cluster that is not gaggle, with only the role `edit` in one namespace.
//!
//! | Part | Modules |
//! |---|---|
//! | The store: a claim, reached through a shell in a helper pod | `claim`, `helper`, `launcher`, `shell`, `files` |
//! | The runner: Indexed Jobs that read their tasks from the claim | `jobs`, `status` |
//! | Both | `manifest`, `api` |

mod api;
pub mod claim;
mod files;
mod helper;
mod jobs;
mod launcher;
pub mod manifest;
mod shell;
mod status;

pub use files::ClaimPath;
pub use helper::Helper;
pub use jobs::Jobs;

use super::MapArgs;
use crate::connection::JSON;
use crate::failure::Usage;
use crate::workflow::text;
use anyhow::{Result, ensure};
use gaggle_client_base::workflow::Client;

/// The first minor version in which Jobs have `backoffLimitPerIndex` by default.
const MIN_MINOR_VERSION: u32 = 29;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cluster {
    Gaggle,
    Kubernetes,
}

/// Asks the cluster what it is, and refuses the options that cannot work there.
pub async fn identify(client: &Client, args: &MapArgs) -> Result<Cluster> {
    let version = client.connection.get("/version", JSON).await?;
    let version = text(&version["gitVersion"]);
    if version.contains("+gaggle") {
        if args.storage.storage_class.is_some() {
            eprintln!(
                "Warning: --storage-class, --storage-size and --access-mode have no effect on a gaggle cluster"
            );
        }
        return Ok(Cluster::Gaggle);
    }
    let minor = version.strip_prefix("v1.").and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    ensure!(
        minor.is_none_or(|minor| minor >= MIN_MINOR_VERSION),
        "gaggle map needs Kubernetes 1.{MIN_MINOR_VERSION} or later, and this cluster has {version}"
    );
    ensure!(
        !args.keep_entrypoint,
        Usage(
            "--keep-entrypoint needs a gaggle cluster, since Kubernetes does not report an image's entrypoint; \
             begin the command with it, as in: -- /opt/entrypoint.sh COMMAND"
                .into()
        )
    );
    if args.dry_run {
        eprintln!("Warning: this is the Workflow for a gaggle cluster; on Kubernetes the tasks run in Jobs");
    }
    Ok(Cluster::Kubernetes)
}
