//! Where a node keeps its data, and where commands find it.

use std::path::{Path, PathBuf};

/// Where root's daemon keeps its data.
pub const ROOT_DATA_DIR: &str = "/var/lib/gaggle";
/// The port of the Kubernetes API.
pub const DEFAULT_API_PORT: u16 = 6443;
/// The route that tells any user which cluster this is, as `{"uid": "…"}`.
pub const CLUSTER_UID: &str = "/gaggle/v1/cluster-uid";

/// The kubeconfig that the daemon writes for the commands on its own node (0600).
pub fn admin_kubeconfig(data_dir: &Path) -> PathBuf {
    data_dir.join("admin.kubeconfig")
}

/// What decides a user's default data directory.
pub struct Account {
    /// `$HOME`; `None` if it is unset or empty.
    pub home: Option<PathBuf>,
    /// `$XDG_DATA_HOME`; `None` unless it is an absolute path.
    pub xdg_data_home: Option<PathBuf>,
    /// Whether the effective user is root.
    pub root: bool,
}

impl Account {
    /// Reads this process's environment and user.
    pub fn current() -> Self {
        let directory = |variable| std::env::var_os(variable).filter(|v| !v.is_empty()).map(PathBuf::from);
        Self {
            home: directory("HOME"),
            // The XDG specification says to ignore a relative path.
            xdg_data_home: directory("XDG_DATA_HOME").filter(|path| path.is_absolute()),
            root: crate::platform::is_root(),
        }
    }

    /// `None` for a user without a home directory.
    pub fn data_dir(self) -> Option<PathBuf> {
        if self.root {
            return Some(PathBuf::from(ROOT_DATA_DIR));
        }
        let base = self.xdg_data_home.or_else(|| Some(self.home?.join(".local/share")))?;
        Some(base.join("gaggle"))
    }
}
