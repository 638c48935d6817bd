//! The daemon's steps around a suspend.

use super::Suspend;
use crate::app::leave::Departure;
use crate::app::{Daemon, Milestone};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Some systems let a lock delay a suspend for 30 s.
const LEAVES_WITHIN: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// In case logind never reports the resume. Time in suspend does not count.
const RESUMES_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::app) enum AfterSuspend {
    /// Nobody could have taken over, so the node and its pods go on where they were.
    Continue,
    /// The node has switched off, and has to start again.
    Rejoin,
}

impl Daemon {
    /// Freezes the pods, leaves the quorum, lets the machine suspend, and returns when it runs again.
    pub(in crate::app) async fn suspend(
        &self,
        suspend: Suspend,
        report: &impl Fn(Milestone),
    ) -> AfterSuspend {
        let can_hand_over = || self.consensus.can_hand_over(self.options.name.as_str());
        let has_quorum = self.consensus.status.borrow().quorum;
        let leaves = has_quorum && can_hand_over();
        report(Milestone::Step("the machine is suspending: freezing pods".into()));
        let leaving = async {
            if leaves {
                self.announce(Departure::SwitchOff);
            }
            while leaves && self.consensus.counts_toward_quorum() && can_hand_over() {
                sleep(POLL_EVERY).await;
            }
        };
        // The freeze begins first, before the leader can ask a pod to stop.
        let (frozen, left) = tokio::join!(self.agent.freeze_for_suspend(), timeout(LEAVES_WITHIN, leaving));
        if let Err(error) = frozen {
            report(Milestone::Problem(format!("cannot freeze all pods, so the suspend may fail: {error}")));
        }
        if left.is_err() {
            report(Milestone::Problem(
                "the cluster did not confirm in time, and may still count on this node".into(),
            ));
        }
        drop(suspend.delay);
        _ = timeout(RESUMES_WITHIN, suspend.resumed).await;
        if let Err(error) = self.agent.cgroup().thaw() {
            report(Milestone::Problem(format!("cannot thaw pods: {error}; restart the daemon")));
        }
        if leaves { AfterSuspend::Rejoin } else { AfterSuspend::Continue }
    }
}
