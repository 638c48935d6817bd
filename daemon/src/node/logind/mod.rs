//! systemd-logind, through systemd's own programs: its sessions, inhibitor locks and signals.

mod inhibitor;
mod sessions;
mod signals;

pub(crate) use inhibitor::{Inhibitor, Lock};
pub(crate) use sessions::{Session, Sessions};
pub(crate) use signals::Signal;
pub(crate) use signals::Signals;

use std::path::Path;
use std::time::Duration;

/// systemd is at its busiest during a shutdown.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn is_running() -> bool {
    Path::new("/run/systemd/seats").exists()
}

/// Whether the machine is powering off or rebooting.
pub(crate) async fn is_shutting_down() -> bool {
    let state =
        tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    let state = tokio::time::timeout(ANSWERS_WITHIN, state).await;
    if state.is_err() {
        tracing::warn!("systemd does not say whether the machine is shutting down; pods are left to Docker");
    }
    matches!(state, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}
