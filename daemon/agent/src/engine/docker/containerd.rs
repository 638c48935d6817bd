//! The root directory of Docker's containerd, which holds images and writable layers in the containerd image store. Docker's
//! `data-root` does not move it, and neither API reports it.

use bollard::models::SystemInfo;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

/// containerd keeps this file below its root open.
const DATABASE: &str = "io.containerd.metadata.v1.bolt/meta.db";

/// Logs a warning if the root cannot be found.
pub(super) fn find_root(info: &SystemInfo) -> Option<PathBuf> {
    let found = root(info).inspect_err(|error| {
        tracing::warn!(
            %error,
            "cannot find containerd's disk, so it is watched only if Docker's data root is on it too. Run gaggle as root, \
             on the machine of Docker 27 or later"
        );
    });
    found.ok()
}

/// Finds the root among the open files of the process behind containerd's socket.
fn root(info: &SystemInfo) -> io::Result<PathBuf> {
    let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.as_ref());
    let socket =
        socket.ok_or_else(|| io::Error::other("Docker names containerd's socket only from version 27"))?;
    let pid = getsockopt(&UnixStream::connect(socket)?, PeerCredentials)?.pid();
    let mut files =
        std::fs::read_dir(format!("/proc/{pid}/fd"))?.filter_map(|fd| fd.ok()?.path().read_link().ok());
    let root = files
        .find(|file| file.ends_with(DATABASE))
        .and_then(|file| Some(file.parent()?.parent()?.to_owned()));
    root.filter(|root| root.is_dir()).ok_or_else(|| io::Error::other("its root directory is not visible"))
}
