//! The receiver's side: which layers of an offered image this node has.

use super::layout::{Blob, survey};
use super::{StoredImage, complete, shared_count};
use crate::engine::{Engine, EngineError, Image, ImageDetails};
use crate::images::Catalog;
use crate::images::archive::filter;
use gaggle_base::pods::ByteStream;
use gaggle_sched::scheduler::familiar;
use std::cmp::Reverse;
use std::sync::Arc;
use tokio::sync::Mutex;

/// A local image is not used for one that is this many times as large. The sender's survey would cost more than it saves.
const MAX_GROWTH: u64 = 20;
/// How many local images are surveyed until one has its blobs.
const MAX_BASES: usize = 3;

/// The layers that a node has, during its attempts to copy one image.
pub struct LocalLayers {
    engine: Arc<dyn Engine>,
    catalog: Arc<Catalog>,
    /// The nodes from which a partial archive has failed.
    failed: Vec<String>,
    last: Mutex<Option<Answer>>,
}

/// The answer given to the latest holder.
struct Answer {
    node: String,
    offered: Vec<String>,
    base: Base,
}

/// The lowest layers of an offered image that this node has.
#[derive(Default)]
struct Base {
    count: usize,
    /// One for each layer in the containerd store, none in the classic store.
    blobs: Vec<Blob>,
}

impl LocalLayers {
    pub(crate) fn new(engine: Arc<dyn Engine>, catalog: Arc<Catalog>) -> Self {
        Self { engine, catalog, failed: Vec::new(), last: Mutex::default() }
    }

    /// The lowest of an image's layers that `node` need not send. `bytes` is the size in its offer.
    pub async fn present(&self, node: &str, offered: Vec<String>, bytes: u64) -> Vec<String> {
        let mut last = self.last.lock().await;
        let known = last.take().filter(|answer| answer.offered == offered);
        if self.failed.iter().any(|failed| failed == node) {
            return Vec::new();
        }
        let base = match known {
            Some(answer) => answer.base,
            None => self.find_base(&offered, bytes).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot list the local layers; copying the whole image");
                Base::default()
            }),
        };
        let present = offered[..base.count].to_vec();
        *last = Some(Answer { node: node.to_owned(), offered, base });
        present
    }

    /// Makes an archive from `node` fit for this node's engine.
    pub(crate) fn complete(&mut self, node: &str, archive: ByteStream) -> ByteStream {
        let blobs = self.told(node).map(|base| base.blobs.clone()).unwrap_or_default();
        if blobs.is_empty() {
            archive
        } else {
            filter(archive, move |from, to| complete::rewrite(from, to, &blobs))
        }
    }

    /// Records a failed copy. Returns whether it was partial, in which case `node` is asked for the whole image from now on.
    pub(crate) fn fall_back(&mut self, node: &str) -> bool {
        let was_partial = self.told(node).is_some();
        self.failed.push(node.to_owned());
        *self.last.get_mut() = None;
        was_partial
    }

    fn told(&mut self, node: &str) -> Option<&Base> {
        let answer = self.last.get_mut().as_ref().filter(|answer| answer.node == node)?;
        (answer.base.count > 0).then_some(&answer.base)
    }

    async fn find_base(&self, offered: &[String], bytes: u64) -> Result<Base, EngineError> {
        let mut bases = Vec::new();
        for image in self.engine.images().await?.iter().filter(|image| self.is_shared(image)) {
            match self.engine.image_details(&image.id).await {
                Ok(image) => bases.push((shared_count(&image.layers, offered), image)),
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => tracing::debug!(%error, image.id, "cannot inspect an image"),
            }
        }
        bases.retain(|(count, image)| *count > 0 && image.bytes >= bytes / MAX_GROWTH);
        bases.sort_by_key(|(count, image)| (Reverse(*count), image.bytes));
        for (count, image) in bases.into_iter().take(MAX_BASES) {
            if !self.engine.has_containerd_store() {
                return Ok(Base { count, blobs: Vec::new() });
            }
            if let Some(blobs) = self.blobs(&image, count).await {
                return Ok(Base { count, blobs });
            }
        }
        Ok(Base::default())
    }

    /// Of the lowest layers. The containerd store can run an image whose blobs it lacks.
    async fn blobs(&self, image: &ImageDetails, count: usize) -> Option<Vec<Blob>> {
        if let Some(stored) = StoredImage::find(&*self.engine, image).await {
            return stored.blobs(count);
        }
        let layers = survey(&*self.engine, &image.id, image.layers.len()).await;
        let layers = layers
            .inspect_err(|error| tracing::warn!(%error, image.id, "cannot read the layers of an image"));
        layers.ok()?.into_iter().take(count).map(|layer| layer.blob).collect()
    }

    /// A confined node does not reveal which layers its owner's images have.
    fn is_shared(&self, image: &Image) -> bool {
        let is_shared = |name: &String| self.catalog.is_shared(&familiar(name), &image.id);
        !self.catalog.confinement.is_confined() || image.names.iter().any(is_shared)
    }
}
