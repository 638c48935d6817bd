//! systemd-logind, through systemd's own programs: its sessions, inhibitor locks and signals.

mod inhibitor;
mod sessions;
mod signals;

pub use inhibitor::{Inhibitor, Lock};
pub use sessions::{Session, Sessions};
pub use signals::{Signal, Signals};

use std::path::Path;
use std::time::Duration;

const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

pub fn is_running() -> bool {
    Path::new("/run/systemd/seats").exists()
}

/// Whether the machine is powering off or rebooting.
pub async fn is_shutting_down() -> bool {
    let state =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    let state = tokio::time::timeout(ANSWERS_WITHIN, state).await;
    matches!(state, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}
