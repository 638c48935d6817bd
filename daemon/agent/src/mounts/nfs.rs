//! NFS exports, mounted with the host's `mount` program as the kubelet does.
//!
//! A started container holds its own reference to the file system, so the host's mount is detached right
//! after the start. Nothing needs cleaning up when the pod ends, and deleting the data directory cannot
//! reach into an export.

use super::blocking;
use k8s_openapi::api::core::v1::NFSVolumeSource;
use nix::mount::{MntFlags, umount2};
use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The parent of all mount points, in the agent's directory.
pub(crate) const DIR: &str = "nfs";
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);

/// A mount point, detached and removed on drop.
pub(crate) struct Mounted(PathBuf);

impl Mounted {
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        // Resolving the path can block on an unresponsive server.
        std::thread::spawn(move || {
            let detached = umount2(&path, MntFlags::MNT_DETACH);
            if let Err(error) = fs::remove_dir(&path) {
                tracing::warn!(%error, ?detached, path = %path.display(), "failed to remove an NFS mount point");
            }
        });
    }
}

/// Detaches the mounts that a killed daemon left behind.
pub(crate) fn detach_leftovers(agent_dir: &Path) {
    for entry in fs::read_dir(agent_dir.join(DIR)).into_iter().flatten().flatten() {
        drop(Mounted(entry.path()));
    }
}

pub(crate) async fn mount(
    agent_dir: &Path,
    source: &NFSVolumeSource,
    options: &[String],
) -> Result<Mounted, String> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let name = format!("{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let path = agent_dir.join(DIR).join(name);
    let created = blocking(move || {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&path).map(|()| Mounted(path))
    });
    let mounted = created.await.map_err(|error| format!("cannot create a mount point: {error}"))?;
    let mut command = tokio::process::Command::new("mount");
    command.args(arguments(source, options)).arg(mounted.path()).kill_on_drop(true);
    let why = match tokio::time::timeout(MOUNT_TIMEOUT, command.output()).await {
        Ok(Ok(output)) if output.status.success() => return Ok(mounted),
        Ok(Ok(output)) => {
            // The mount point differs on each try, which would keep repeated Events from being merged.
            let text =
                String::from_utf8_lossy(&output.stderr).replace(&format!("{}: ", mounted.0.display()), "");
            text.lines().next().unwrap_or("mount failed").trim_end_matches('.').to_owned()
        }
        Ok(Err(error)) => format!("cannot run mount: {error}"),
        Err(_) => format!("no answer within {} s", MOUNT_TIMEOUT.as_secs()),
    };
    let file_systems = tokio::fs::read_to_string("/proc/filesystems").await.unwrap_or_default();
    let remedy = if !nix::unistd::geteuid().is_root() {
        "Mounting NFS requires running gaggle as root"
    } else if !file_systems.split_whitespace().any(|name| name == "nfs") {
        "This node's kernel has no NFS client: install nfs-common or nfs-utils, or use the class shared"
    } else {
        "Check that nfs-common or nfs-utils is installed and that the server exports the path to this node"
    };
    Err(format!("cannot mount NFS export {}:{}: {why}. {remedy}", source.server, source.path))
}

fn arguments(source: &NFSVolumeSource, options: &[String]) -> Vec<String> {
    let NFSVolumeSource { server, path, read_only } = source;
    let export = match server.parse::<std::net::Ipv6Addr>() {
        Ok(_) => format!("[{server}]:{path}"),
        Err(_) => format!("{server}:{path}"),
    };
    let options = options.iter().map(String::as_str).chain((*read_only == Some(true)).then_some("ro"));
    let options = options.flat_map(|option| ["-o", option]);
    ["-t", "nfs"].into_iter().chain(options).chain(["--", &export]).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_export_and_its_options_become_arguments() {
        let source =
            |server: &str, read_only| NFSVolumeSource { server: server.into(), path: "/d".into(), read_only };
        assert_eq!(arguments(&source("-a", None), &[]).join(" "), "-t nfs -- -a:/d");
        let full = arguments(&source("::1", Some(true)), &["nfsvers=4.1".into()]);
        assert_eq!(full.join(" "), "-t nfs -o nfsvers=4.1 -o ro -- [::1]:/d");
    }
}
