//! Containers that begin with the files of one that has failed, as a retry in a workflow's container set does.
//!
//! The failed container is committed to an untagged image. Docker needs that image for the next commit, so it is pruned
//! only after the containers that use it.

use super::Docker;
use crate::engine::EngineError;
use bollard::models::ContainerConfig;
use bollard::query_parameters::{CommitContainerOptions, ListImagesOptions, PruneImagesOptions};
use std::collections::HashMap;
use tokio::sync::{Mutex, MutexGuard};

const LABEL: &str = "gaggle.dev/retry-image";

/// Whether it is known that the engine has no such image. An earlier daemon may have left some.
#[derive(Default)]
pub(super) struct Retries(Mutex<bool>);

/// An image that is not pruned while this exists.
pub(super) struct Committed<'a> {
    pub image: String,
    _kept: MutexGuard<'a, bool>,
}

impl Docker {
    /// `None` if the container is gone.
    pub(super) async fn commit_for_retry(&self, id: &str) -> Result<Option<Committed<'_>>, EngineError> {
        let mut has_none = self.retries.0.lock().await;
        *has_none = false;
        let options = CommitContainerOptions { container: Some(id.to_owned()), ..Default::default() };
        let labels = Some(HashMap::from([(LABEL.to_owned(), String::new())]));
        let config = ContainerConfig { labels, ..Default::default() };
        match self.client.commit_container(options, config).await.map_err(self.error_of()) {
            Ok(image) => Ok(Some(Committed { image: image.id, _kept: has_none })),
            Err(EngineError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Removes the images that no container uses any more. After a failure, the next call tries again.
    pub(super) fn prune_retry_images(&self) {
        let docker = self.clone();
        tokio::spawn(async move {
            let mut has_none = docker.retries.0.lock().await;
            if *has_none {
                return;
            }
            let filters = || Some(HashMap::from([("label".to_owned(), vec![LABEL.to_owned()])]));
            let list = ListImagesOptions { filters: filters(), ..Default::default() };
            let Ok(images) = docker.client.list_images(Some(list)).await else { return };
            *has_none = images.is_empty();
            if !*has_none
                && let Err(error) =
                    docker.client.prune_images(Some(PruneImagesOptions { filters: filters() })).await
            {
                tracing::debug!(%error, "cannot prune the images of retries");
            }
        });
    }
}
