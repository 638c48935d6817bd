//! An HTTPS proxy through which the nodes of a test cluster, which have no other way out, reach the package indexes.

use anyhow::Result;
use gaggle_lab::bench::{Bench, Running};
use gaggle_lab::testing::kube::SOON;

const PROGRAM: &str = include_str!("package_proxy.py");
const PORT: u16 = 3128;

/// Runs until it is dropped.
pub struct PackageProxy {
    address: String,
    _process: Running,
}

impl PackageProxy {
    /// It listens only in the cluster's network.
    pub fn start(bench: &Bench) -> Result<Self> {
        let gateway = bench.layout().gateway().to_string();
        let mut command = bench.visitor(r#"exec /usr/bin/python3 -c "$0" "$@""#)?;
        command.args([PROGRAM, &gateway, &PORT.to_string(), &format!("/proc/{}/ns/net", std::process::id())]);
        let process = Running::start(command)?;
        process.wait_for("ready", SOON)?;
        Ok(Self { address: format!("http://{gateway}:{PORT}"), _process: process })
    }

    /// The assignment that makes a program use it.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("https_proxy={}", self.address)
    }
}
