//! Suspends that others ask for: holding off automatic ones, and preparing for the rest.

mod awake;
mod suspend;

pub(super) use suspend::AfterSuspend;

use super::sharing::Availability;
use crate::node::logind::{self, Inhibitor, Lock, Signal, Signals};
use crate::node::owner::OwnerState;
use gaggle_common::tasks::supervised;
use gaggle_sched::state::View;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;

const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A suspend that logind has announced.
pub(super) struct Suspend {
    /// logind waits for its release, by default for 5 s at most.
    delay: Inhibitor,
    /// Closes when the machine runs again.
    resumed: oneshot::Receiver<Infallible>,
}

/// Dropping it releases all locks.
pub(super) struct Power {
    pub suspends: mpsc::Receiver<Suspend>,
    tasks: JoinSet<()>,
}

impl Power {
    pub(super) fn watch(
        node: String,
        view: View,
        owner: watch::Receiver<OwnerState>,
        availability: watch::Receiver<Availability>,
    ) -> Self {
        let (announce, suspends) = mpsc::channel(1);
        let sessions_changed = Arc::new(Notify::new());
        let mut tasks = JoinSet::new();
        // polkit would ask another user for a password.
        if nix::unistd::geteuid().is_root() {
            tasks.spawn(supervised("suspend listener", listen_forever(announce, sessions_changed.clone())));
            let awake = awake::KeepAwake { node, view, owner, availability, sessions_changed };
            tasks.spawn(supervised("suspend inhibitor", awake.run()));
        } else if logind::is_running() {
            tracing::warn!("this node neither holds off a suspend nor prepares for one; run gaggle as root");
        }
        Self { suspends, tasks }
    }

    pub(super) async fn stop(&mut self) {
        self.tasks.shutdown().await;
        while self.suspends.try_recv().is_ok() {}
    }
}

async fn listen_forever(announce: mpsc::Sender<Suspend>, sessions_changed: Arc<Notify>) {
    let mut reported = String::new();
    loop {
        if logind::is_running() {
            let Err(error) = listen(&announce, &sessions_changed).await;
            let problem = format!(
                "this node gets no notice of a suspend, which the cluster then takes for a crash ({error:#}); check \
                 `systemctl status systemd-logind`"
            );
            if std::mem::replace(&mut reported, problem.clone()) != problem {
                tracing::warn!("{problem}");
            }
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

async fn listen(announce: &mpsc::Sender<Suspend>, sessions_changed: &Notify) -> anyhow::Result<Infallible> {
    let mut signals = Signals::listen()?;
    loop {
        let delay = Inhibitor::take(Lock::DelaySleep).await?;
        while signals.next().await? != Signal::Suspending {
            sessions_changed.notify_one();
        }
        let (_until_resumed, resumed) = oneshot::channel();
        // If the daemon does not take it, the lock is released at once.
        _ = announce.try_send(Suspend { delay, resumed });
        while signals.next().await? != Signal::Resumed {}
    }
}
