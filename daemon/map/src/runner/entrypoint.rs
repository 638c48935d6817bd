//! An image's entrypoint, which Kubernetes does not report. It is read by the digest that the cluster runs.

use crate::cluster::status::repository;
use crate::inputs::registry::Registry;
use crate::local_docker::{self, Config};
use crate::spec::Spec;
use anyhow::{Result, anyhow};
use serde::Deserialize;

/// An image's configuration in a registry.
#[derive(Deserialize)]
struct Stored {
    config: Option<Config>,
}

/// From this computer's Docker if that has the build, and otherwise from the registry.
pub(super) async fn read(spec: &Spec, digest: &str) -> Result<Vec<String>> {
    let image = &spec.program.image;
    if let Some(docker) = &spec.host.docker
        && let Some(inspected) = local_docker::inspect(docker, image).await
        && inspected.digests().any(|known| known == digest)
    {
        return Ok(entrypoint(inspected.config));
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
    Ok(entrypoint(stored.config))
}

fn entrypoint(config: Option<Config>) -> Vec<String> {
    config.and_then(|config| config.entrypoint).unwrap_or_default()
}
