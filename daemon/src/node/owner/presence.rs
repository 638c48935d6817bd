//! Whether the owner is at the node now: by logind's sessions, or by the signs of [`Activity`].

use super::activity::Activity;
use super::{DEVICES, GROUPS};
use crate::node::logind::{Session, Sessions};
use std::path::Path;
use std::time::{Instant, SystemTime};

#[derive(Default)]
pub(crate) struct Presence {
    activity: Activity,
    sessions: Sessions,
}

impl Presence {
    /// The owner counts as present until logind has answered once.
    pub(crate) async fn look(&mut self) -> bool {
        let in_session = self.sessions.look().await.is_none_or(|all| all.iter().any(Session::is_in_use));
        let (devices, groups) = (Path::new(DEVICES), Path::new(GROUPS));
        self.activity.look(devices, groups, Instant::now(), SystemTime::now()) == Some(true) || in_session
    }
}
