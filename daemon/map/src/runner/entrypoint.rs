//! An image's entrypoint, which Kubernetes does not report. It is read by the digest that the cluster runs.

use super::trial::{Memo, Trials};
use crate::inputs::registry::Registry;
use crate::local_docker::{self, Config};
use crate::manifest::job::Profile;
use crate::plan::Image;
use crate::spec::Spec;
use anyhow::{Context, Result, bail};
use gaggle_sched::scheduler::repository;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::timeout;

/// For three documents and a token.
const READ_WITHIN: Duration = Duration::from_secs(15);

/// An image's configuration in a registry.
#[derive(Deserialize)]
struct Stored {
    config: Option<Config>,
}

/// `None` if it cannot be read, and makes no difference to a command.
pub(super) async fn find(
    spec: &Spec,
    image: &Image,
    trials: &Trials<'_>,
    profile: &Profile,
) -> Result<Option<Vec<String>>> {
    let memo = Memo::of_entrypoint(spec, image);
    if let Some(words) = memo.recall() {
        return Ok(Some(words));
    }
    let error = match read(spec, &image.id).await {
        Ok(words) => return Ok(Some(words).inspect(|words| memo.remember(words))),
        Err(error) => error,
    };
    if !spec.program.keep_entrypoint && !trials.is_set_up_by_entrypoint(image, profile).await? {
        return Ok(None);
    }
    let name = &spec.program.image;
    bail!(
        "the tasks need the entrypoint of {name}, which cannot be read from its registry: {error:#}\nRun `docker login` \
         or `docker pull {name}` on this computer"
    )
}

/// From this computer's Docker if that has the build, and otherwise from the registry.
async fn read(spec: &Spec, digest: &str) -> Result<Vec<String>> {
    let image = &spec.program.image;
    if let Some(docker) = &spec.host.docker
        && let Some(inspected) = local_docker::inspect(docker, image).await
        && inspected.digests().any(|known| known == digest)
    {
        return Ok(entrypoint(inspected.config));
    }
    let is_arm = spec.resources.labels.get("kubernetes.io/arch").is_some_and(|label| label == "arm64");
    let stored =
        Registry::of(repository(image)).config::<Stored>(digest, if is_arm { "arm64" } else { "amd64" });
    let stored = timeout(READ_WITHIN, stored).await.context("it gave no answer")??;
    Ok(entrypoint(stored.config))
}

fn entrypoint(config: Option<Config>) -> Vec<String> {
    config.and_then(|config| config.entrypoint).unwrap_or_default()
}
