//! `gaggle allow-mount`: the directories and NFS exports that users who are not administrators may mount.

use crate::say;
use anyhow::{Result, ensure};
use gaggle_client_base::Place;
use gaggle_client_base::connection::{Connection, JSON};
use gaggle_client_base::failure::Usage;
use gaggle_sched::admission::unprivileged::{ALLOWED_MOUNTS, AllowedMounts, Mount};
use k8s_openapi::api::core::v1::Namespace;
use serde_json::json;

const HOLDER: &str = "/api/v1/namespaces/kube-system";

/// Let all users mount a directory of the nodes, or an NFS export
///
/// They can then read every file in it, whatever its owner and mode. It prints the list, which begins with /cvmfs.
/// With :rw they write as root, and so one with a shell on a node can become root, unless the file system is nosuid.
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, after_help = EXAMPLES)]
pub struct AllowMountArgs {
    /// A directory with all that is below it, or one export
    #[arg(value_name = "[SERVER:]DIR[:rw]")]
    mounts: Vec<Mount>,
    /// Take them off the list. Containers that run keep them
    #[arg(long, requires = "mounts")]
    remove: bool,
}

const EXAMPLES: &str = "\
Examples:
  sudo gaggle allow-mount /data/2012
  sudo gaggle allow-mount nas:/export/reference
  sudo gaggle allow-mount --remove /cvmfs";

/// The list, and the revision at which it was read.
pub(crate) async fn read(connection: &Connection) -> Result<(AllowedMounts, Option<String>)> {
    let Namespace { metadata, .. } = serde_json::from_value(connection.get(HOLDER, JSON).await?)?;
    let annotations = metadata.annotations.unwrap_or_default();
    let allowed = AllowedMounts::from_annotation(annotations.get(ALLOWED_MOUNTS).map(String::as_str));
    Ok((allowed, metadata.resource_version))
}

pub(crate) async fn run(place: &Place, args: AllowMountArgs) -> Result<()> {
    let connection = Connection::open(place).await?;
    let (mut allowed, revision) = read(&connection).await?;
    for mount in &args.mounts {
        if args.remove {
            let absent = format!("{mount} is not on the list, which `gaggle allow-mount` prints");
            ensure!(allowed.remove(mount), Usage(absent));
        } else {
            allowed.insert(mount.clone());
        }
    }
    let list = allowed.to_string();
    if !args.mounts.is_empty() {
        let patch = json!({"metadata": {"resourceVersion": revision, "annotations": {ALLOWED_MOUNTS: list}}});
        connection.patch(HOLDER, &patch).await?;
    }
    list.lines().for_each(say);
    if !args.remove && args.mounts.iter().any(|mount| mount.is_writable) {
        eprintln!(
            "Warning: tasks write there as root. Unless the nodes mount it with nosuid, a user with a shell on a node can \
             become root"
        );
    }
    Ok(())
}
