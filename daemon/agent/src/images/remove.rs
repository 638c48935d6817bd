//! Removal of the cluster's tags.

use super::holds::hold_name;
use super::{Builds, digest_alias};
use crate::engine::{Engine, Image, PAUSE_IMAGE};
use crate::{Agent, EngineError};
use gaggle_sched::images::names;
use gaggle_sched::scheduler::familiar;
use gaggle_sched::state::Key;
use k8s_openapi::api::core::v1::Namespace;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A namespace that was created without quorum is committed well within this time.
const ORPHANS_STAY: Duration = Duration::from_secs(60);
/// Longer than the grace period of a container without a pod, and shorter than a peer waits for the answer.
const DEPARTURE_WAIT: Duration = Duration::from_secs(15);
const DEPARTURE_POLL: Duration = Duration::from_millis(100);

impl Agent {
    /// Removes a tag of the cluster from this node's Docker, and the image with its last tag. Returns whether it was there.
    ///
    /// # Errors
    /// A container uses the image, or Docker does not answer.
    pub async fn remove_image(&self, name: &str) -> Result<bool, String> {
        let name = familiar(name);
        let name = digest_alias(&name).unwrap_or(name);
        if name == PAUSE_IMAGE {
            return Err("every pod needs it".into());
        }
        let engine = self.engine_now().map_err(|error| error.to_string())?;
        let images = self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        let catalog = self.builds.catalog();
        let image = images.iter().find(|image| image.names.iter().any(|own| familiar(own) == name));
        if !image.is_some_and(|image| catalog.is_shared(&name, &image.id)) {
            return Ok(false);
        }
        let held = catalog.tags.get(&name).and_then(|entry| hold_name(&name, &entry.build.id));
        self.builds.release(&*engine, |other, _| Some(other) == held.as_deref()).await;
        let mut removed = remove_tag(&*engine, &name).await;
        if matches!(removed, Err(EngineError::Conflict(_))) {
            _ = timeout(DEPARTURE_WAIT, self.departures()).await;
            removed = remove_tag(&*engine, &name).await;
        }
        match removed {
            Ok(()) | Err(EngineError::NotFound(_)) => {}
            Err(EngineError::Conflict(_)) => {
                return Err("a container uses it; delete the pods that run it, also finished ones".into());
            }
            Err(error) => return Err(error.to_string()),
        }
        self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        Ok(true)
    }

    /// Waits until the containers of deleted pods are gone. They outlast their objects.
    async fn departures(&self) {
        while !self.monitor.departing_containers().await.is_empty() {
            sleep(DEPARTURE_POLL).await;
        }
    }

    /// Removes the images that are not public, for a node that leaves. The desktop's own tags stay.
    ///
    /// # Errors
    /// Docker does not answer, or keeps one.
    pub async fn remove_cluster_images(&self) -> Result<(), String> {
        let engine = self.engine_now().map_err(|error| error.to_string())?;
        let is_clusters = |tag: &str| names::is_for_all(tag) || names::namespace_of(tag).is_some();
        self.builds.remove_tags(&*engine, is_clusters).await.map_err(|error| error.to_string())
    }
}

/// The namespaces that have images on this node and do not exist, each since when.
#[derive(Default)]
pub(super) struct Orphans(BTreeMap<String, Instant>);

impl Builds {
    /// Removes the images of deleted namespaces, so that none that gets the name later has them. Needs a current replica.
    pub(super) async fn remove_orphans(&self, engine: &dyn Engine, orphans: &mut Orphans, images: &[Image]) {
        let mut absent: BTreeSet<_> =
            images.iter().flat_map(|image| &image.names).filter_map(|tag| names::namespace_of(tag)).collect();
        // It cannot be deleted.
        absent.remove("default");
        self.view.read(|store| absent.retain(|name| store.get(&Key::of::<Namespace>("", *name)).is_none()));
        let since = |name: &str| orphans.0.get(name).copied().unwrap_or_else(Instant::now);
        orphans.0 = absent.into_iter().map(|name| (name.to_owned(), since(name))).collect();
        for (namespace, since) in orphans.0.iter_mut().filter(|(_, since)| since.elapsed() > ORPHANS_STAY) {
            *since = Instant::now();
            if let Err(error) =
                self.remove_tags(engine, |tag| names::namespace_of(tag) == Some(namespace)).await
            {
                tracing::warn!(%error, namespace, "cannot remove the images of a deleted namespace; will retry");
            }
        }
    }

    /// Tries all tags that `is_due` accepts, and fails if any stays.
    async fn remove_tags(
        &self,
        engine: &dyn Engine,
        is_due: impl Fn(&str) -> bool,
    ) -> Result<(), EngineError> {
        // A personal cluster shares its engine with any other.
        if self.catalog().is_personal {
            return Ok(());
        }
        let mut result = Ok(());
        for tag in engine.images().await?.iter().flat_map(|image| &image.names).filter(|tag| is_due(tag)) {
            result = remove_tag(engine, tag).await.and(result);
        }
        self.request_sync();
        result
    }
}

/// Removes a tag, and the image with its last tag. An image that was pulled by digest has that as a further name, which
/// would keep it.
pub(crate) async fn remove_tag(engine: &dyn Engine, tag: &str) -> Result<(), EngineError> {
    let images = engine.images().await?;
    let is_last = |names: &[String]| names.iter().filter(|name| !name.contains('@')).eq([tag]);
    let image = images.iter().find(|image| names::is_internal(tag) && is_last(&image.names));
    for digest in image.iter().flat_map(|image| &image.digests).filter(|digest| !names::is_internal(digest)) {
        match engine.remove_image(digest).await {
            Ok(()) | Err(EngineError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    engine.remove_image(tag).await
}
