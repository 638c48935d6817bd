//! The worker: a static program that supervises the tasks of a pod, and the formats that it shares with others.
//!
//! | Module | Written by | Read by |
//! |---|---|---|
//! | [`list`], [`settings`] | The client | Workers, and the leader |
//! | [`roster`] | The client | Any node, and other clients |
//! | [`protocol`] | Workers, their node and the leader | The same |
//! | [`journal`], [`facts`] | Workers | All of these |
//!
//! `build.rs` compiles `program/` by itself, with only the standard library. The modules that it includes from here must
//! therefore use no other crate.

mod digits;
pub mod facts;
pub mod journal;
pub mod list;
#[cfg(target_os = "linux")]
pub mod overlay;
pub mod paths;
pub mod protocol;
pub mod roster;
pub mod settings;
pub mod wire;

/// The executable. Empty unless this build is for Linux.
pub static PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/worker"));

/// The executable for one kind of node.
#[derive(Clone, Copy, Debug)]
pub struct Build {
    /// As `uname -m` prints it.
    pub machine: &'static str,
    /// As in the label `kubernetes.io/arch`.
    pub architecture: &'static str,
    /// Empty if Rust's target was not installed.
    pub program: &'static [u8],
}

/// What a client can send to nodes that have no [`PROGRAM`] of their own.
pub static BUILDS: [Build; 2] = [
    Build {
        machine: "x86_64",
        architecture: "amd64",
        program: match cfg!(all(target_os = "linux", target_arch = "x86_64")) {
            true => PROGRAM,
            false => include_bytes!(concat!(env!("OUT_DIR"), "/worker_x86_64")),
        },
    },
    Build {
        machine: "aarch64",
        architecture: "arm64",
        program: match cfg!(all(target_os = "linux", target_arch = "aarch64")) {
            true => PROGRAM,
            false => include_bytes!(concat!(env!("OUT_DIR"), "/worker_aarch64")),
        },
    },
];

/// The annotation, with the value `true`, of a pod whose containers get [`paths::NODE`].
pub const WORKER: &str = "gaggle.dev/worker";
/// The label, with the value `true`, of a node that can run such pods.
pub const NODE_LABEL: &str = "gaggle.dev/workers";
