//! An image's entrypoint, which Kubernetes does not report. It is read by the digest that the cluster runs.

use crate::cluster::status::repository;
use crate::inputs::registry::Registry;
use crate::spec::Spec;
use anyhow::{Result, anyhow};
use serde::Deserialize;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

const DOCKER_WITHIN: Duration = Duration::from_secs(10);

/// What `docker image inspect` prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    repo_digests: Vec<String>,
    config: Config,
}

/// An image's configuration in a registry.
#[derive(Deserialize)]
struct Stored {
    #[serde(default)]
    config: Config,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    entrypoint: Option<Vec<String>>,
}

/// From this computer's Docker if that has the build, and otherwise from the registry.
pub(super) async fn read(spec: &Spec, digest: &str) -> Result<Vec<String>> {
    let image = &spec.program.image;
    if let Some(docker) = &spec.host.docker
        && let Some(config) = from_docker(docker, image, digest).await
    {
        return Ok(config.entrypoint.unwrap_or_default());
    }
    let is_arm = spec.resources.labels.get("kubernetes.io/arch").is_some_and(|label| label == "arm64");
    let stored = Registry::of(repository(image))
        .config::<Stored>(digest, if is_arm { "arm64" } else { "amd64" })
        .await;
    let stored = stored.map_err(|error| {
        anyhow!(
            "cannot read the entrypoint of {image} from its registry: {error:#}\nRun `docker pull {image}` on this computer. Or \
             leave out --keep-entrypoint and begin the command with it, as in: -- /opt/entrypoint.sh COMMAND"
        )
    })?;
    Ok(stored.config.entrypoint.unwrap_or_default())
}

async fn from_docker(docker: &Path, image: &str, digest: &str) -> Option<Config> {
    let mut docker = Command::new(docker);
    docker.args(["image", "inspect", "--format", "{{json .}}", "--", image]);
    let output = timeout(DOCKER_WITHIN, docker.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let inspected: Inspected = serde_json::from_slice(&output.ok()?.ok()?.stdout).ok()?;
    inspected.repo_digests.iter().any(|known| known.ends_with(digest)).then_some(inspected.config)
}
