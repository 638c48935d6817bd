//! The signals that switch a node off: SIGINT, SIGTERM and SIGHUP, and the one that restarts it: SIGUSR1.

use nix::libc;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub(super) struct StopSignals(Vec<Signal>);

impl StopSignals {
    pub(super) fn listen() -> std::io::Result<Self> {
        let hangup = (!is_hangup_ignored()).then(SignalKind::hangup);
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup);
        kinds.map(signal).collect::<Result<_, _>>().map(Self)
    }

    pub(super) async fn recv(&mut self) {
        futures::future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

/// Asks the daemon to exit but leave its pods running, because a service manager is about to start it again.
pub(super) fn restart() -> std::io::Result<Signal> {
    signal(SignalKind::user_defined1())
}

/// Whether the process was started with SIGHUP ignored, as `nohup` does.
fn is_hangup_ignored() -> bool {
    // SAFETY: all zeroes are a valid `sigaction`, and with a null new action the call only reads the old one.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
