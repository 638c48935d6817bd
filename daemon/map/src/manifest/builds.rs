//! The builds of the worker's program that this client can upload, for nodes that do not provide it.

use crate::plan::digest;
use gaggle_worker::{BUILDS, Build};
use std::sync::LazyLock;

/// The name in the volume's `inputs` of the directory that has them, each under its machine's name.
pub(crate) static HASH: LazyLock<String> = LazyLock::new(|| digest(BUILDS.map(|build| build.program)));

pub(crate) fn available() -> impl Iterator<Item = &'static Build> {
    BUILDS.iter().filter(|build| !build.program.is_empty())
}

/// This client cannot supervise tasks on a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingBuild {
    #[error(
        "this gaggle was built without the program that runs tasks on {0} nodes. Run `rustup target add \
         {0}-unknown-linux-musl` and install gaggle again, or choose other nodes with --on kubernetes.io/arch=…"
    )]
    Of(&'static str),
    #[error("tasks cannot run on {0} nodes; choose others with --on kubernetes.io/arch=amd64")]
    Unsupported(String),
    #[error(
        "a node cannot run workers, and this gaggle was built without the program that it would need. Upgrade the nodes, \
         or run `rustup target add x86_64-unknown-linux-musl aarch64-unknown-linux-musl` and install gaggle again"
    )]
    Any,
}

/// `machine` is what `uname -m` prints on a node.
pub(crate) fn require(builds: &[Build], machine: &str) -> Result<(), MissingBuild> {
    match builds.iter().find(|build| build.machine == machine) {
        None => Err(MissingBuild::Unsupported(machine.into())),
        Some(build) if build.program.is_empty() => Err(MissingBuild::Of(build.machine)),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_a_build_is_refused_with_the_remedy() {
        let builds = [Build { program: b"program", ..BUILDS[0] }, Build { program: b"", ..BUILDS[1] }];
        let told = |machine| require(&builds, machine).unwrap_err().to_string();
        require(&builds, "x86_64").unwrap();
        assert!(told("aarch64").contains("`rustup target add aarch64-unknown-linux-musl`"));
        assert!(told("s390x").starts_with("tasks cannot run on s390x nodes"));
    }
}
