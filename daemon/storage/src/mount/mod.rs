//! FUSE mounts of shared volumes, one per pod and volume.
//!
//! They live in a process of their own, `gaggle mounts`, so that they outlast a restart of the daemon. That process
//! (`process`, `fuse`, `volume`, `file`, `content`, `client`) holds open files and their uncommitted data. The daemon
//! (`pods`, `service`) holds the metadata and the pieces. They talk over two Unix sockets (`protocol`, `socket`).

mod caller;
mod client;
mod content;
mod file;
mod fuse;
mod pods;
mod process;
mod protocol;
mod service;
mod socket;
mod system;
mod volume;

pub use pods::PodMounts;
pub use process::run;
pub use system::check_support;
