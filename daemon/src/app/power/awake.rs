//! Holding off automatic suspend while pods run.

use crate::app::sharing::Availability;
use crate::node::logind::{self, Inhibitor, Lock, Session, Sessions};
use crate::node::owner::OwnerState;
use gaggle_common::ticks;
use gaggle_sched::scheduler::sleep::is_unneeded;
use gaggle_sched::state::View;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Bridges the gap between two tasks: an idle machine may suspend as soon as the lock is released.
const LINGER: Duration = Duration::from_secs(15);
const RETRY_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct KeepAwake {
    pub node: String,
    pub view: View,
    pub owner: watch::Receiver<OwnerState>,
    pub availability: watch::Receiver<Availability>,
    /// Notified of logind's signals.
    pub sessions_changed: Arc<Notify>,
}

/// The lock that stops an automatic suspend now, and no request of the owner's.
///
/// A desktop such as GNOME suspends an idle machine with the same request as its user would, so it needs a lock on
/// sleep. That is safe only while the desktop says that it is idle, because it then also says when it no longer is.
/// While somebody is there, even a lock on idleness does harm: KDE Plasma would not lock the screen.
fn lock_for(sessions: &[Session]) -> Option<Lock> {
    if sessions.iter().any(Session::is_in_use) {
        return None;
    }
    let all_screens_idle = sessions.iter().filter_map(Session::screen_is_idle).min() == Some(true);
    Some(if all_screens_idle { Lock::BlockSleep } else { Lock::BlockIdle })
}

impl KeepAwake {
    pub(super) async fn run(self) {
        let mut sessions = Sessions::default();
        let mut held: Option<(Lock, Inhibitor)> = None;
        let mut needed_until = Instant::now();
        let mut has_warned = false;
        loop {
            if !self.view.read(|store| is_unneeded(store, &self.node)) {
                needed_until = Instant::now() + LINGER;
            }
            let is_needed = Instant::now() < needed_until
                && self.owner.borrow().on_battery != Some(true)
                && self.availability.borrow().sharing.runs_pods()
                && logind::is_running();
            let wanted = if is_needed { sessions.look().await.and_then(lock_for) } else { None };
            match wanted {
                None => held = None,
                Some(lock) if held.as_ref().is_some_and(|(kind, _)| *kind == lock) => {}
                Some(lock) => match Inhibitor::take(lock).await {
                    Ok(inhibitor) => held = Some((lock, inhibitor)),
                    Err(error) => {
                        if !std::mem::replace(&mut has_warned, true) {
                            tracing::warn!(
                                "this machine may suspend while pods run ({error:#}); turn automatic suspend off"
                            );
                        }
                        held = None;
                        tokio::time::sleep(RETRY_AFTER).await;
                    }
                },
            }
            _ = tokio::time::timeout_at(ticks::next_tick(LOOK_EVERY), self.sessions_changed.notified()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sleep_is_blocked_only_while_every_screen_says_that_it_is_idle() {
        let screen =
            |class: &str, hints: &str| format!("Class={class} Type=wayland State=active Active=yes {hints}");
        let idle = screen("user", "IdleHint=yes");
        for (sessions, lock) in [
            (vec![], Some(Lock::BlockIdle)),
            (vec![screen("user", "IdleHint=no")], None),
            (vec![screen("user", "IdleHint=no LockedHint=yes")], Some(Lock::BlockIdle)),
            (vec![screen("greeter", "IdleHint=no")], Some(Lock::BlockIdle)),
            (vec![screen("greeter", "IdleHint=yes")], Some(Lock::BlockSleep)),
            (
                vec![idle.clone(), "Class=user Type=tty State=active IdleHint=no".into()],
                Some(Lock::BlockSleep),
            ),
            (vec![idle.clone(), screen("greeter", "IdleHint=no")], Some(Lock::BlockIdle)),
            (vec![idle, screen("user", "IdleHint=no")], None),
        ] {
            let text = sessions.join("\n\n").replace(' ', "\n");
            assert_eq!(lock_for(&Session::parse_all(&text)), lock, "{sessions:?}");
        }
    }
}
