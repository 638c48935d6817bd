//! Whether this desktop is likely to stay: whether it runs on its battery, and whether its owner is using it.
//!
//! Owns the reading of what the system tells of both; what follows from it is up to the quorum rules. It asks a few
//! small files every ten seconds and nothing else: no input device is opened, and nobody's keys are seen.

mod activity;
mod battery;
mod presence;
mod share;

pub(crate) use presence::Presence;
pub(crate) use share::Share;
pub(crate) use share::{Pause, local_minute};

use activity::Activity;
use gaggle_common::tasks;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// How often it is looked.
const LOOK_EVERY: Duration = Duration::from_secs(10);
/// One directory a battery or power supply.
const POWER: &str = "/sys/class/power_supply";
/// Where terminals are.
const DEVICES: &str = "/dev";
/// The control groups.
const GROUPS: &str = "/sys/fs/cgroup";

/// What is known. `None`: there is no such thing here, or the system does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct OwnerState {
    pub(crate) on_battery: Option<bool>,
    pub(crate) active: Option<bool>,
}

/// Looks for ever, and tells what it sees; the first look is made before this returns.
pub(crate) fn watch() -> watch::Receiver<OwnerState> {
    let mut activity = Activity::default();
    let mut look = move || OwnerState {
        on_battery: battery::on_battery(Path::new(POWER)),
        active: activity.look(Path::new(DEVICES), Path::new(GROUPS), Instant::now(), SystemTime::now()),
    };
    let (told, seen) = watch::channel(look());
    tasks::spawn("owner activity", async move {
        let mut tick = tokio::time::interval(LOOK_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = told.closed() => return,
                _ = tick.tick() => {}
            }
            let state = look();
            told.send_if_modified(|now| std::mem::replace(now, state) != state);
        }
    });
    seen
}
