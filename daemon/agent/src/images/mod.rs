//! Images as nodes exchange them: which build a tag names here, and what peers ask of each other.

mod archive;
mod builds;
mod catalog;
mod collect;
mod contents;
mod fetches;
mod holds;
mod layers;
mod load;
mod remove;
mod untag;

pub(crate) use builds::Builds;
pub(crate) use catalog::{Access, Arrival, Catalog, is_tracked};
pub use fetches::Asker;
pub(crate) use fetches::Stage;
pub use layers::LocalLayers;
pub(crate) use layers::Surveys;
pub(crate) use untag::without_names;

use crate::engine::{Engine, LACKS_BLOBS};
use crate::planner::ImageIndex;
use crate::{Agent, EngineError};
use gaggle_base::pods::ByteStream;
use gaggle_sched::images::{Build, architecture};
use gaggle_sched::scheduler::familiar;
use layers::StoredImage;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An image that a node needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRequest {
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
    /// `None` for an image named by digest, or held by an older node.
    pub build: Option<Build>,
    /// About the size of the archive; 0 if unknown.
    pub bytes: u64,
}

/// A `docker save` archive on its way from a peer.
pub struct ImageArchive {
    /// The sending node's name.
    pub node: String,
    pub offer: ImageOffer,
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
        for name in self.shared_names(&*engine, &request.name).await.map_err(|error| error.to_string())? {
            let details = match engine.image_details(&name).await {
                Err(EngineError::NotFound(_)) => continue,
                details => details.map_err(|error| error.to_string())?,
            };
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
            return Ok(Some(ImageOffer { name, build, bytes: details.bytes }));
        }
        Ok(None)
    }

    /// Whether a peer should wait for this node to get an image, instead of asking its registry too.
    pub fn is_fetching_image(&self, request: &ImageRequest, asker: Asker) -> bool {
        check_architecture(&self.builds.catalog().architecture, &request.architecture).is_ok()
            && self.builds.fetches().is_worth_waiting_for(&request.name, asker, std::time::Instant::now())
    }

    /// What this node's Docker may call an image. A digest can also be the id of a build, which may have lost its tag.
    fn local_names(&self, name: &str) -> Vec<String> {
        let mut names = vec![name.to_owned()];
        names.extend(digest_alias(name));
        if let Some((_, build)) = name.split_once('@') {
            let catalog = self.builds.catalog();
            let copy = catalog.tags.values().find(|entry| entry.build.id == build);
            names.push(copy.map_or(build, |entry| &entry.id).to_owned());
        }
        names
    }

    /// Those of the [local names](Self::local_names) that a peer may ask for.
    async fn shared_names(&self, engine: &dyn Engine, name: &str) -> Result<Vec<String>, EngineError> {
        let mut names = self.local_names(name);
        if self.confinement.is_confined() {
            // Only listed names pass, since Docker would also take the beginning of an id.
            let images = ImageIndex::new(&self.builds.sync(engine).await?);
            let catalog = self.builds.catalog();
            names.retain(|name| {
                images.find(name).is_some_and(|id| catalog.access(&familiar(name), id) != Access::Private)
            });
        }
        Ok(names)
    }

    /// The entrypoint of an image; `None` if this node cannot tell.
    pub async fn image_entrypoint(&self, name: &str) -> Option<Vec<String>> {
        let engine = self.engine_now().ok()?;
        for name in self.shared_names(&*engine, name).await.ok()? {
            if let Ok(entrypoint) = engine.image_entrypoint(&name).await {
                return Some(entrypoint);
            }
        }
        None
    }

    /// The id of a tag's build on this node, and its registry digests. Only a node that has pulled or pushed it knows any.
    pub async fn image_digests(&self, tag: &str) -> Option<(String, Vec<String>)> {
        // A private tag is not among these.
        self.image_builds().get(tag)?;
        let details = self.engine_now().ok()?.image_details(tag).await.ok()?;
        Some((self.builds.catalog().build(tag, &details.id)?.id.clone(), catalog::bare(&details.digests)))
    }

    /// Keeps the build of a tag on this node for some minutes, even if the tag moves, because a run is about to pin it.
    pub async fn expect_pin(&self, tag: &str) {
        let name =
            self.builds.catalog().tags.get(tag).and_then(|entry| holds::hold_name(tag, &entry.build.id));
        if let Ok(engine) = self.engine_now() {
            self.builds.hold(&*engine, &name.into_iter().collect()).await;
        }
    }

    /// The build behind each tag on this node.
    pub fn image_builds(&self) -> BTreeMap<String, Build> {
        self.builds.catalog().shared().map(|(tag, build)| (tag.to_owned(), build.clone())).collect()
    }
}
