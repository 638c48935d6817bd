//! A second Docker engine in place of all registries. The nodes of `gaggle lab` have no network, and get the images of
//! their machine this way.

use super::Docker;
use crate::engine::{Engine, EngineError, PullProgress};
use futures::stream::{self, BoxStream, StreamExt};

/// The address of that engine.
const VARIABLE: &str = "GAGGLE_IMAGE_SOURCE";

/// Whether there is such an engine.
pub(crate) fn has_image_source() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// `None` if images come from registries.
pub(super) fn pull(
    docker: &Docker,
    image: &str,
) -> Option<BoxStream<'static, Result<PullProgress, EngineError>>> {
    let host = std::env::var(VARIABLE).ok()?;
    let docker = docker.clone();
    let image = image.to_owned();
    let progress = PullProgress { status: "Copying".to_owned(), ..PullProgress::default() };
    // After a first line of progress, a pull may take long.
    let started = stream::iter([Ok(progress.clone())]);
    let copied = stream::once(async move { copy(&docker, &host, &image).await.map(|()| progress) });
    Some(started.chain(copied).boxed())
}

async fn copy(docker: &Docker, host: &str, image: &str) -> Result<(), EngineError> {
    let refused =
        |why: &str| EngineError::Refused(format!("a lab takes images from its machine's Docker, {why}"));
    let source = Docker::connect(Some(host)).await.map_err(|_| refused("which does not answer"))?;
    if image.contains('@') {
        return Err(refused("and a copy loses its digest: name the image by a tag"));
    }
    let wanted = match source.client.inspect_image(image).await.map_err(source.error_of()) {
        Err(EngineError::NotFound(_)) => {
            return Err(refused(&format!("which lacks this one: docker pull {image}")));
        }
        wanted => wanted?,
    };
    // IDs cannot be compared, since Docker's two image stores give one image different ones.
    let present = docker.client.inspect_image(image).await;
    if !present.is_ok_and(|present| present.root_fs == wanted.root_fs && present.created == wanted.created) {
        docker.load(source.export(image)).await?;
    }
    Ok(())
}
