//! Images as nodes exchange them: which build a tag names here, and what peers ask of each other.

mod archive;
mod builds;
mod catalog;
mod collect;
mod contents;
mod enter;
mod fetches;
mod holds;
mod layers;
mod load;
mod login;
mod remove;
mod retag;

pub(crate) use builds::Builds;
pub(crate) use catalog::{Arrival, Catalog, is_tracked};
pub use fetches::Asker;
pub(crate) use fetches::Stage;
pub use layers::LocalLayers;
pub(crate) use layers::Surveys;
pub use load::Audience;
pub(crate) use remove::remove_tag;
pub(crate) use retag::without_names;

use crate::engine::{Engine, ImageDetails, LACKS_BLOBS};
use crate::planner::ImageIndex;
use crate::{Agent, EngineError};
use gaggle_base::pods::ByteStream;
use gaggle_sched::images::{Build, architecture, names};
use layers::StoredImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An image that a node needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRequest {
    /// The image reference, by tag or by digest.
    pub name: String,
    /// Of the asking node; empty accepts any.
    pub architecture: String,
    /// The oldest acceptable build; `None` accepts any.
    pub build: Option<Build>,
}

/// An image that satisfies a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageOffer {
    /// The name under which its holder exports it.
    pub name: String,
    /// `None` for an image named by digest.
    pub build: Option<Build>,
    /// About the size of the archive; 0 if unknown.
    pub bytes: u64,
}

/// A `docker save` archive on its way from a peer.
pub struct ImageArchive {
    /// The sending node's name.
    pub node: String,
    /// Which image the archive holds.
    pub offer: ImageOffer,
    /// The tar stream.
    pub bytes: ByteStream,
}

/// The tag that stands in for `repository@sha256:...`. Docker exports such an image without a name, and only
/// a registry pull can give it its digest back.
pub(crate) fn digest_alias(name: &str) -> Option<String> {
    let (repository, digest) = name.split_once('@').filter(|(_, digest)| digest.starts_with("sha256:"))?;
    Some(format!("{repository}:{}", digest.replace(':', "-")))
}

/// Part of the error of [`check_architecture`].
pub(crate) const BUILT_FOR: &str = "its image is built for";

/// Checks that an image built for `built` runs on `node`. An unknown architecture passes.
pub(crate) fn check_architecture(built: &str, node: &str) -> Result<(), String> {
    if built.is_empty() || node.is_empty() || architecture(built) == architecture(node) {
        return Ok(());
    }
    Err(format!("{BUILT_FOR} {built}, not {node}"))
}

impl Agent {
    /// This node's image for a peer's request; `None` if it has none of that name.
    ///
    /// # Errors
    /// The image here is an older build, for another architecture or incomplete, or Docker does not answer.
    pub async fn offer_image(&self, request: &ImageRequest) -> Result<Option<ImageOffer>, String> {
        let engine = self.engine_now().map_err(|error| error.to_string())?;
        let found = self.find_shared(&*engine, &request.name).await.map_err(|error| error.to_string())?;
        let Some((name, details)) = found else { return Ok(None) };
        check_architecture(&details.architecture, &request.architecture)?;
        if StoredImage::find(&*engine, &details).await.is_some_and(|stored| !stored.is_whole()) {
            return Err(LACKS_BLOBS.to_owned());
        }
        if is_tracked(&name) && self.builds.catalog().build(&name, &details.id).is_none() {
            self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        }
        let catalog = self.builds.catalog();
        if request.build.as_ref().is_some_and(|wanted| !catalog.satisfies(&name, &details.id, wanted)) {
            return Err("it has an older build".to_owned());
        }
        let build = catalog.build(&name, &details.id).cloned();
        Ok(Some(ImageOffer { name, build, bytes: details.bytes }))
    }

    /// Whether a peer should wait for this node to get an image, instead of asking its registry too.
    pub fn is_fetching_image(&self, request: &ImageRequest, asker: Asker) -> bool {
        check_architecture(&self.builds.catalog().architecture, &request.architecture).is_ok()
            && self.builds.fetches().is_worth_waiting_for(&request.name, asker, std::time::Instant::now())
    }

    /// See [`names::resolve`].
    pub fn resolve_image(&self, namespace: &str, image: &str) -> Option<String> {
        self.builds.view.read(|store| self.builds.catalog().resolve(store, namespace, image))
    }

    /// The image of one of the cluster's tags, or of a digest in a namespace, and what this node's Docker calls it.
    async fn find_shared(
        &self,
        engine: &dyn Engine,
        name: &str,
    ) -> Result<Option<(String, ImageDetails)>, EngineError> {
        let catalog = self.builds.catalog();
        let digest = names::digest_of(name);
        let local = match digest {
            Some(digest) => {
                let mut images = ImageIndex::new(&engine.images().await?);
                images.catalog = catalog.clone();
                // A node of release 0.4.0 names no namespace, and keeps none apart.
                let is_open =
                    |tag: &str| names::namespace_of(name).is_none_or(|own| names::is_open_to(tag, own));
                let Some(id) = images.find_build(digest, is_open) else { return Ok(None) };
                id.to_owned()
            }
            None => name.to_owned(),
        };
        match engine.image_details(&local).await {
            Ok(image) => {
                Ok((digest.is_some() || catalog.is_shared(name, &image.id)).then_some((local, image)))
            }
            Err(EngineError::NotFound(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The entrypoint of an image, if this node knows it.
    pub async fn image_entrypoint(&self, name: &str) -> Option<Vec<String>> {
        let engine = self.engine_now().ok()?;
        let (_, image) = self.find_shared(&*engine, name).await.ok()??;
        engine.image_entrypoint(&image.id).await.ok()
    }

    /// The id of a tag's build on this node, and its registry digests. Only a node that has pulled or pushed it knows any.
    pub async fn image_digests(&self, tag: &str) -> Option<(String, Vec<String>)> {
        // A desktop's own tag is not among these.
        self.image_builds().get(tag)?;
        let details = self.engine_now().ok()?.image_details(tag).await.ok()?;
        Some((self.builds.catalog().build(tag, &details.id)?.id.clone(), catalog::bare(&details.digests)))
    }

    /// Keeps the build of a tag on this node for some minutes, even if the tag moves, because a run is about to pin it.
    pub async fn expect_pin(&self, tag: &str) {
        let build = self.builds.catalog().tags.get(tag).map(|entry| entry.build.id.clone());
        if let Ok(engine) = self.engine_now() {
            self.builds.hold(&*engine, &build.into_iter().collect()).await;
        }
    }

    /// The build behind each of the cluster's tags on this node.
    pub fn image_builds(&self) -> BTreeMap<String, Build> {
        self.builds.catalog().shared().map(|(tag, build)| (tag.to_owned(), build.clone())).collect()
    }
}
