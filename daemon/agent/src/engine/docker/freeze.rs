//! Freezing containers. Docker can deadlock if it freezes one while an exec starts in it, so the two are kept apart.

use super::Docker;
use crate::engine::EngineError;
use bollard::models::ExecConfig;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// An exec that has no process after this long was abandoned before its start.
const EXEC_STARTS_WITHIN: Duration = Duration::from_secs(3);
const POLL_EVERY: Duration = Duration::from_millis(50);

/// The containers that are about to be frozen.
#[derive(Default)]
pub(super) struct Freezing(Mutex<BTreeSet<String>>);

impl Freezing {
    fn ids(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Listed<'a>(&'a Freezing, &'a str);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.ids().remove(self.1);
    }
}

impl Docker {
    /// Returns the id of an exec that may be started.
    pub(super) async fn create_exec(&self, id: &str, config: ExecConfig) -> Result<String, EngineError> {
        let exec = self.client.create_exec(id, config).await.map_err(self.error_of())?.id;
        // A freeze that begins after this check finds the exec, and waits for it.
        if self.freezing.ids().contains(id) {
            return Err(EngineError::Refused("the container is being frozen".to_owned()));
        }
        Ok(exec)
    }

    pub(super) async fn pause(&self, id: &str, paused: bool) -> Result<(), EngineError> {
        let done = if paused {
            self.freezing.ids().insert(id.to_owned());
            let _listed = Listed(&self.freezing, id);
            self.await_execs(id).await?;
            self.client.pause_container(id).await
        } else {
            self.client.unpause_container(id).await
        };
        let Err(error) = done else { return Ok(()) };
        // It may already be in that state: a stop thaws a container, for example.
        let found = self.client.inspect_container(id, None).await.map_err(self.error_of())?;
        let is_so = found.state.and_then(|state| state.paused) == Some(paused);
        is_so.then_some(()).ok_or_else(|| self.error(error))
    }

    /// Waits until each exec of the container has a process or has ended.
    async fn await_execs(&self, id: &str) -> Result<(), EngineError> {
        let found = self.client.inspect_container(id, None).await.map_err(self.error_of())?;
        let deadline = Instant::now() + EXEC_STARTS_WITHIN;
        for exec in found.exec_ids.unwrap_or_default() {
            while let Ok(exec) = self.client.inspect_exec(&exec).await
                && exec.pid.unwrap_or(0) == 0
                && exec.exit_code.is_none()
                && (exec.running == Some(true) || Instant::now() < deadline)
            {
                tokio::time::sleep(POLL_EVERY).await;
            }
        }
        Ok(())
    }
}
