//! What this computer's Docker knows of an image.

use serde::Deserialize;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

const ANSWERS_WITHIN: Duration = Duration::from_secs(10);

/// What `docker image inspect` prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Inspected {
    repo_digests: Vec<String>,
    pub config: Option<Config>,
}

/// An image's configuration.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Config {
    pub entrypoint: Option<Vec<String>>,
}

impl Inspected {
    /// Those that registries have given it.
    pub(crate) fn digests(&self) -> impl Iterator<Item = &str> {
        self.repo_digests.iter().filter_map(|reference| Some(reference.split_once('@')?.1))
    }
}

/// `None` if the program `docker` does not run, or does not know the image.
pub(crate) async fn inspect(docker: &Path, image: &str) -> Option<Inspected> {
    let mut docker = Command::new(docker);
    docker.args(["image", "inspect", "--format", "{{json .}}", "--", image]);
    let output = timeout(ANSWERS_WITHIN, docker.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    serde_json::from_slice(&output.ok()?.ok()?.stdout).ok()
}
