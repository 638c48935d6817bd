//! A tag that its registry has given to another build since the cluster pulled it.

use super::image::look_up;
use super::preflight::Preflight;
use super::private_image;
use crate::cluster::Api;
use crate::cluster::status::repository;
use crate::inputs::registry::Registry;
use crate::plan::Image;
use anyhow::{Result, anyhow};
use std::time::Duration;
use tokio::time::timeout;

/// Firewalls often drop packets silently.
const ANSWERS_WITHIN: Duration = Duration::from_secs(6);

/// Returns the image after the nodes have pulled what the registry has now. A user's own build stays.
pub(super) async fn follow(api: Api<'_>, preflight: &Preflight<'_>, mut image: Image) -> Result<Image> {
    let name = &api.spec.program.image;
    if image.pulled.is_empty() {
        return Ok(image);
    }
    let repository = repository(name);
    let tag = name[repository.len()..].strip_prefix(':').unwrap_or("latest");
    let answer = timeout(ANSWERS_WITHIN, Registry::of(repository).digest_of(tag)).await;
    let digest = match answer.unwrap_or_else(|_| Err(anyhow!("it gave no answer"))) {
        Ok(digest) => digest,
        Err(error) => {
            let why = error.root_cause();
            api.events.note(format!(
                "using the cluster's build of {name}, since its registry cannot be asked: {why}"
            ));
            return Ok(image);
        }
    };
    for architecture in image.pulled.clone() {
        let nodes = api.nodes(Some(format!("kubernetes.io/arch={architecture}"))).await?;
        if image.has_digest(&architecture, &digest) || !nodes.iter().flatten().any(|node| node.selected) {
            continue;
        }
        api.events.note(format!("the registry has a new build of {name}; pulling it"));
        preflight.pull_again(&architecture).await?;
        image = look_up(api, name).await?;
        if !image.has_digest(&architecture, &digest) {
            private_image::pull_again(api).await?;
            image = look_up(api, name).await?;
        }
        anyhow::ensure!(
            image.has_digest(&architecture, &digest),
            "the registry has a new build of {name}, {digest}, but no {architecture} node got it. Run `docker pull {name}` \
             on one, or choose a build with --image {repository}@DIGEST"
        );
    }
    Ok(image)
}
