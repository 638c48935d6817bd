//! Which containers have run across a restart of the engine. With live restore they go on, but their logs may lack output:
//! an unfinished line, and all that a container wrote while the engine was down if it also ended then.

use crate::engine::RunState;
use crate::identity::Observed;
use gaggle_base::files::{self, Flush};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

/// In the agent's directory, since the daemon may restart together with the engine.
const FILE: &str = "engine-run.json";

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EngineRun {
    /// See [`crate::engine::Engine::run_id`].
    id: Option<String>,
    /// The containers that an earlier run of the engine started.
    inherited: BTreeSet<String>,
}

impl EngineRun {
    /// The run of an engine that has just been listed. `earlier` is that of this process's last connection, which broke.
    pub(crate) fn find(
        earlier: Option<Self>,
        id: Option<String>,
        containers: &[Observed],
        dir: &Path,
    ) -> Self {
        let started = containers.iter().filter(|observed| observed.state != RunState::Created);
        let started = started.map(|observed| observed.id.clone()).collect();
        let run = match earlier {
            Some(earlier) => earlier.next(id, true, started),
            None => match std::fs::read(dir.join(FILE)).map(|bytes| serde_json::from_slice::<Self>(&bytes)) {
                Ok(Ok(saved)) => saved.next(id, false, started),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Self { id, ..Self::default() },
                Ok(Err(_)) | Err(_) => Self { id, inherited: started },
            },
        };
        if let Err(error) = run.save(dir) {
            tracing::warn!(%error, file = %dir.join(FILE).display(), "cannot write a file");
        }
        run
    }

    pub(crate) fn has_inherited(&self, container: &str) -> bool {
        self.inherited.contains(container)
    }

    fn next(self, id: Option<String>, has_reconnected: bool, started: BTreeSet<String>) -> Self {
        let has_restarted = match (&self.id, &id) {
            (Some(before), Some(now)) => before != now,
            _ => has_reconnected,
        };
        Self { id, inherited: if has_restarted { started } else { &started & &self.inherited } }
    }

    fn save(&self, dir: &Path) -> io::Result<()> {
        std::fs::create_dir_all(dir)?;
        files::replace(&dir.join(FILE), &serde_json::to_vec(self)?, Flush::Data)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_restart_makes_containers_inherited() {
        let set = |ids: &[&str]| ids.iter().map(ToString::to_string).collect::<BTreeSet<_>>();
        let after = |before: Option<&str>, now: Option<&str>, has_reconnected| {
            let run = EngineRun { id: before.map(Into::into), inherited: set(&["old", "removed"]) };
            run.next(now.map(Into::into), has_reconnected, set(&["old", "new"])).inherited
        };
        assert_eq!(after(Some("1"), Some("1"), true), set(&["old"]));
        assert_eq!(after(Some("1"), Some("2"), false), set(&["old", "new"]));
        assert_eq!(after(None, Some("1"), false), set(&["old"]));
        assert_eq!(after(None, None, true), set(&["old", "new"]));
    }
}
