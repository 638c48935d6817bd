//! FUSE mounts of shared volumes, one per pod and volume.
//!
//! They live in a process of their own, `gaggle mounts` (`process`), so that they outlast a restart of the daemon. It
//! holds open files and their uncommitted data. From the kernel down: `fuse`, `volume` and `locks`, `outbox`, `open`,
//! `file`, `content`, `client`. The daemon (`pods`, `service`) holds the metadata and the pieces. The two talk over Unix
//! sockets (`protocol`, `socket`). The same process mounts served volumes (`served`).

mod ahead;
mod caller;
mod client;
mod content;
mod databases;
mod file;
mod fuse;
#[cfg(test)]
mod fuzz;
mod in_use;
mod inodes;
mod layout;
mod lease;
mod locks;
mod open;
mod outbox;
mod pods;
mod process;
mod protocol;
mod read_mode;
mod served;
mod service;
mod socket;
mod system;
#[cfg(test)]
mod tests;
mod volume;

pub use pods::PodMounts;
pub(crate) use pods::open_pieces;
pub use process::run;
pub use system::check_support;

/// Whether any pod has a mount point below the storage directory.
pub(crate) fn has_mount_points(dir: &std::path::Path) -> bool {
    std::fs::read_dir(dir.join(protocol::MOUNTS)).is_ok_and(|mut pods| pods.next().is_some())
}
