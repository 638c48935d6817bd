//! The names of all of a test cluster's resources, so that any process can find or remove them.

use super::address::Subnet;
use super::site::Site;
use super::{BenchConfig, Engines};
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// The nodes' addresses must fit into one subnet beside the gateway.
const MAX_DESKTOPS: usize = 200;

/// The paths and names of a test cluster.
#[derive(Debug, Serialize, Deserialize)]
pub struct Layout {
    /// `gagglebench-PID-COUNTER`.
    pub name: String,
    /// The directory that holds all of the cluster's files.
    pub dir: PathBuf,
    /// How many nodes there are.
    pub(crate) desktops: usize,
    /// The binary under test.
    pub binary: PathBuf,
    pub(crate) engines: Engines,
    subnet: Subnet,
}

impl Layout {
    /// Picks a unique name and creates the directory.
    pub(super) fn create_at(site: &Site, config: &BenchConfig) -> Result<Self> {
        static COUNTER: AtomicU32 = AtomicU32::new(0);
        ensure!(
            (1..=MAX_DESKTOPS).contains(&config.desktops),
            "a bench has 1 to {MAX_DESKTOPS} desktops, not {}",
            config.desktops
        );
        let (pid, counter) = (std::process::id(), COUNTER.fetch_add(1, Ordering::Relaxed));
        let name = format!("{}{pid}-{counter}", site.prefix);
        let dir = site.base.join(&name);
        let binary = match &config.binary {
            Some(binary) => binary.clone(),
            None => default_binary()?,
        };
        let binary = locate(binary)?;
        let (desktops, engines) = (config.desktops, config.engines);
        let layout = Self { name, dir, desktops, binary, engines, subnet: Subnet::pick(pid, counter) };
        for index in 1..=layout.desktops {
            let desktop = layout.desktop(index);
            for part in super::private::DISK {
                std::fs::create_dir_all(desktop.join(part))
                    .with_context(|| format!("making {}", desktop.join(part).display()))?;
            }
        }
        let file = layout.dir.join("bench.json");
        std::fs::write(&file, serde_json::to_vec(&layout)?)
            .with_context(|| format!("writing {}", file.display()))?;
        Ok(layout)
    }

    /// Reads what [`Layout::create_at`] wrote.
    pub(crate) fn read(dir: &Path) -> Result<Self> {
        let file = dir.join("bench.json");
        let text = std::fs::read(&file).with_context(|| format!("no cluster in {}", dir.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("reading {}", file.display()))
    }

    /// The network namespace that is the switch.
    #[must_use]
    pub(crate) fn switch(&self) -> String {
        format!("{}-sw", self.name)
    }

    /// A node's network namespace.
    #[must_use]
    pub fn namespace(&self, index: usize) -> String {
        format!("{}-d{index}", self.name)
    }

    /// The switch's end of a node's link.
    #[must_use]
    pub(crate) fn port(index: usize) -> String {
        format!("d{index}")
    }

    /// A node's address on the test cluster's network.
    #[must_use]
    pub fn address(&self, index: usize) -> Ipv4Addr {
        self.subnet.desktop(index)
    }

    /// The switch's own address.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.subnet.gateway()
    }

    /// The subnet, as address/length.
    #[must_use]
    pub fn cidr(&self) -> String {
        self.subnet.cidr()
    }

    /// A node's directory.
    #[must_use]
    pub(crate) fn desktop(&self, index: usize) -> PathBuf {
        self.dir.join(format!("d{index}"))
    }
}

/// Makes the path absolute, since the nodes run in other directories. A bare name that is no file is left to `PATH`.
fn locate(binary: PathBuf) -> Result<PathBuf> {
    if binary.is_file() {
        return std::path::absolute(binary).context("finding the working directory");
    }
    ensure!(binary.components().count() == 1, "there is no gaggle binary at {}", binary.display());
    Ok(binary)
}

/// `GAGGLE_BINARY`, or the one that cargo put beside this test or tool.
fn default_binary() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("GAGGLE_BINARY") {
        return Ok(PathBuf::from(binary));
    }
    let own = std::env::current_exe().context("finding the running program")?;
    for dir in own.ancestors().skip(1).take(2) {
        let binary = dir.join("gaggle");
        if binary.is_file() {
            return Ok(binary);
        }
    }
    bail!("no gaggle binary beside {}: build it (cargo build -p gaggle) or set GAGGLE_BINARY", own.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_is_found_from_any_directory_or_refused() {
        let file = locate("./Cargo.toml".into()).unwrap();
        assert!(file.is_absolute() && file.is_file(), "{}", file.display());
        assert_eq!(locate("gaggle".into()).unwrap(), Path::new("gaggle"));
        let refusal = locate("missing/gaggle".into()).unwrap_err();
        assert_eq!(refusal.to_string(), "there is no gaggle binary at missing/gaggle");
    }
}
