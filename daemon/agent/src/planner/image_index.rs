//! Lookup of this node's images by name, digest and build.

use crate::engine::Image;
use crate::images::{Catalog, digest_alias};
use gaggle_sched::images::names;
use gaggle_sched::scheduler::familiar;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The images on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageIndex {
    /// Content ids, by every name of the image.
    ids: BTreeMap<String, String>,
    /// Registry digests (`nginx@sha256:...`), by content id.
    digests: BTreeMap<String, String>,
    pub(crate) catalog: Arc<Catalog>,
}

impl ImageIndex {
    /// Indexes the images by tag, digest and content id. The catalog of builds starts empty.
    pub fn new(images: &[Image]) -> Self {
        let named = |image: &Image| {
            let names = image.names.iter().chain(&image.digests).map(|name| familiar(name));
            names.chain([image.id.clone()]).map(|name| (name, image.id.clone())).collect::<Vec<_>>()
        };
        let digest = |image: &Image| Some((image.id.clone(), image.digests.iter().min()?.clone()));
        Self {
            ids: images.iter().flat_map(named).collect(),
            digests: images.iter().filter_map(digest).collect(),
            catalog: Arc::default(),
        }
    }

    /// The content id of an image as a pod names it.
    pub(crate) fn find(&self, image: &str) -> Option<&str> {
        self.ids.get(&self.alias(image).unwrap_or_else(|| familiar(image))).map(String::as_str)
    }

    /// The tag that stands in for a digest which the engine does not know.
    pub(super) fn alias(&self, image: &str) -> Option<String> {
        let name = familiar(image);
        digest_alias(&name).filter(|_| !self.ids.contains_key(&name))
    }

    /// The id here of a build or a registry digest, if one of the cluster's tags that `is_open` accepts has that image, or
    /// had it. The id differs from the build's own between Docker's two image stores.
    pub(crate) fn find_build(&self, build: &str, is_open: impl Fn(&str) -> bool) -> Option<&str> {
        let alias_end = format!(":{}", build.replace(':', "-"));
        let with_digest = self.ids.iter().filter(|(name, _)| names::digest_of(name) == Some(build));
        let with_digest: Vec<_> = with_digest.map(|(_, id)| id).collect();
        let mut usable = self.ids.iter().filter(|(tag, id)| is_open(tag) && self.catalog.is_shared(tag, id));
        let tagged = usable.find(|(tag, id)| {
            with_digest.contains(id)
                || tag.ends_with(&alias_end)
                || self.catalog.build(tag, id).is_some_and(|own| own.id == build)
        });
        let untagged = || self.ids.get(build).filter(|_| self.catalog.had_build(build, &is_open));
        tagged.map(|(_, id)| id).or_else(untagged).map(String::as_str)
    }

    /// The `imageID` for a content id: a pullable reference if a registry has the image, as in `cri-dockerd`.
    pub(crate) fn status_id(&self, id: &str) -> String {
        match self.digests.get(id) {
            Some(digest) => format!("docker-pullable://{}", names::origin(digest)),
            None => format!("docker://{id}"),
        }
    }

    /// The cluster's tags, sorted.
    pub(crate) fn shared_names(&self) -> Vec<String> {
        let shared = self
            .ids
            .iter()
            .filter(|(name, id)| names::digest_of(name).is_none() && self.catalog.is_shared(name, id));
        shared.map(|(name, _)| name.clone()).collect()
    }
}
