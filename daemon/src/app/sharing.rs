//! Follows the owner's wishes and the node's pressure: it freezes pods, and tells the cluster through labels.

use crate::node::owner::{Pause, Presence, Share, local_minute};
use gaggle_agent::{Agent, Pressure};
use gaggle_common::tasks;
use gaggle_common::ticks;
use gaggle_sched::controller::node::{DISK_PRESSURE_LABEL, MEMORY_PRESSURE_LABEL, SHARING_LABEL, Sharing};
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;
use tokio::sync::watch;

const LOOK_EVERY: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Availability {
    pub(crate) sharing: Sharing,
    pub(crate) pressure: Pressure,
    /// Always false unless an option depends on it.
    pub(crate) is_owner_present: bool,
}

impl Availability {
    pub(super) fn labels(&self) -> impl Iterator<Item = (String, String)> {
        let sharing = Some(self.sharing.reason()).filter(|_| self.sharing != Sharing::Always);
        let all = [
            (SHARING_LABEL, sharing),
            (MEMORY_PRESSURE_LABEL, self.pressure.memory),
            (DISK_PRESSURE_LABEL, self.pressure.disk),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())))
    }
}

/// The first look is taken before this returns, so that pods which were frozen stay so.
pub(super) async fn watch(
    (share, may_sleep): (Share, bool),
    mut pause: watch::Receiver<Pause>,
    agent: Agent,
) -> watch::Receiver<Availability> {
    let (mut pressure, mut presence) = (agent.monitor(), Presence::default());
    // Until the owner is known to be away.
    agent.freeze_pods(!share.at(local_minute(), pause.borrow().holds(Timestamp::now()), true).runs_pods());
    let mut look = async move |pause: Pause, pressure: Pressure| {
        let is_owner_present = (share == Share::Idle || may_sleep) && presence.look().await;
        let sharing = share.at(local_minute(), pause.holds(Timestamp::now()), is_owner_present);
        agent.freeze_pods(!sharing.runs_pods());
        Availability { sharing, pressure, is_owner_present }
    };
    let first = *pause.borrow();
    let (sender, receiver) = watch::channel(look(first, Pressure::default()).await);
    tasks::spawn("sharing policy", async move {
        while !sender.is_closed() {
            tokio::select! {
                Ok(()) = pause.changed() => {}
                Ok(()) = pressure.changed() => {}
                () = ticks::tick(LOOK_EVERY) => {}
            }
            let inputs = (*pause.borrow_and_update(), *pressure.borrow_and_update());
            let now = look(inputs.0, inputs.1).await;
            sender.send_if_modified(|before| std::mem::replace(before, now) != now);
        }
    });
    receiver
}
