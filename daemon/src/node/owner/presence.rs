//! Whether the owner is at the node now: by logind's sessions, or by the signs of [`Activity`].

use super::Sources;
use super::activity::Activity;
use crate::node::logind::{Session, Sessions};
use std::time::{Instant, SystemTime};

#[derive(Default)]
pub(crate) struct Presence {
    activity: Activity,
    sessions: Sessions,
    sources: Sources,
}

impl Presence {
    /// The owner counts as present until logind has answered once.
    pub(crate) async fn look(&mut self) -> bool {
        let in_session = self.sessions.look().await.is_none_or(|all| all.iter().any(Session::is_in_use));
        let Sources { devices, groups, .. } = &self.sources;
        self.activity.look(devices, groups, Instant::now(), SystemTime::now()) == Some(true) || in_session
    }
}
