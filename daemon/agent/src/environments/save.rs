//! Saving the directory that a pod has filled as a layer on its image.
//!
//! The pod's own container is not committed, since the image would get its variables, labels and temporary files.

use crate::engine::{Engine, EngineError, Exit, Extension, RunState};
use crate::images::{Arrival, Builds};
use futures::{StreamExt, TryStreamExt};
use gaggle_base::storage::ArtifactError;
use gaggle_base::web::read_beyond;
use gaggle_sched::environments::{DIRECTORY, SAVE, VARIABLES_FILE};
use k8s_openapi::api::core::v1::Pod;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Linux refuses to start a program with a longer variable.
const MAX_VARIABLES_BYTES: usize = 128 << 10;
/// Removing thousands of files would delay the first tasks.
const CLEAN_UP_AFTER: Duration = Duration::from_secs(10);

/// Whether a pod asks for its environment to be saved.
pub(crate) fn is_wanted(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().and_then(|all| all.get(SAVE)).is_some_and(|value| value == "true")
}

pub(crate) struct Saver {
    builds: Arc<Builds>,
    /// The name of the container that becomes the image. It can have no labels, so a leftover is found by this.
    scratch: tokio::sync::Mutex<String>,
}

impl Saver {
    pub(crate) fn new(builds: Arc<Builds>, cluster: &str, node: &str) -> Self {
        Self { builds, scratch: format!("gaggle-environment-{cluster}-{node}").into() }
    }

    /// Saves a container that has ended as the image `name`, if it has succeeded.
    pub(crate) async fn save(
        self: Arc<Self>,
        engine: Arc<dyn Engine>,
        id: &str,
        name: &str,
    ) -> Result<(), ArtifactError> {
        let saved = self.extend(&*engine, id, name).await;
        tokio::spawn(async move {
            tokio::time::sleep(CLEAN_UP_AFTER).await;
            self.clean_up(&*engine).await;
        });
        saved
    }

    async fn extend(&self, engine: &dyn Engine, id: &str, name: &str) -> Result<(), ArtifactError> {
        let container = engine.inspect(id).await?;
        if !matches!(container.state, RunState::Exited(Exit { code: 0, .. })) {
            return Ok(());
        }
        let variables = read_variables(engine, id).await?;
        let scratch = self.scratch.lock().await;
        let transfer = self.builds.transfer(name);
        let extension = Extension {
            base: container.image_id,
            files: engine.archive(id, DIRECTORY).map_err(io::Error::other).boxed(),
            variables,
            scratch: scratch.clone(),
        };
        engine.extend_image(extension, name).await?;
        // Recorded as pulled: it can be rebuilt, so it may be collected under disk pressure.
        self.builds.record(engine, name, Arrival::Pulled).await?;
        drop(transfer);
        self.builds.publish(engine).await;
        Ok(())
    }

    /// Removes the container of the last save, also of one that was cut off.
    pub(crate) async fn clean_up(&self, engine: &dyn Engine) {
        if let Err(error) = engine.remove(&self.scratch.lock().await).await {
            tracing::warn!(%error, "cannot remove the container that an environment was saved from");
        }
    }
}

async fn read_variables(engine: &dyn Engine, id: &str) -> Result<Vec<String>, ArtifactError> {
    let invalid = |why: String| ArtifactError::Failed(format!("{VARIABLES_FILE}: {why}"));
    let mut parts = engine.archive(id, VARIABLES_FILE).map_err(io::Error::other).boxed();
    let archive = read_beyond(&mut parts, MAX_VARIABLES_BYTES).await;
    let archive = archive.map_err(|error| match error.downcast::<EngineError>() {
        Ok(error) if error.is_unreachable() => error.into(),
        Ok(error) => invalid(error.to_string()),
        Err(error) => invalid(error.to_string()),
    })?;
    variables_in(&archive).map_err(|error| invalid(error.to_string()))
}

fn variables_in(archive: &[u8]) -> io::Result<Vec<String>> {
    if archive.len() > MAX_VARIABLES_BYTES {
        return Err(io::Error::other(format!("it is larger than {} KiB", MAX_VARIABLES_BYTES >> 10)));
    }
    let mut archive = tar::Archive::new(archive);
    let text = io::read_to_string(archive.entries()?.next().ok_or(io::ErrorKind::NotFound)??)?;
    let is_variable = |line: &str| {
        line.split_once('=').is_some_and(|(name, _)| !name.is_empty() && !name.contains(char::is_whitespace))
    };
    match text.lines().position(|line| !is_variable(line)) {
        Some(index) => {
            Err(io::Error::other(format!("line {} is not NAME=VALUE; a value cannot span lines", index + 1)))
        }
        None => Ok(text.lines().map(str::to_owned).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, String> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, ".variables", text.as_bytes()).unwrap();
        variables_in(&archive.into_inner().unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn variables_are_whole_lines_of_a_bounded_file() {
        assert_eq!(read("A=1 2\nB=\nC=x=y\n").unwrap(), ["A=1 2", "B=", "C=x=y"]);
        assert!(read("A=1\n  rest of it=2\n").unwrap_err().contains("line 2"));
        assert!(read(&"A=1\n".repeat(40_000)).unwrap_err().contains("larger than 128 KiB"));
    }
}
