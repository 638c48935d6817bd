//! Read-only access to an image's files in containerd's content store. Docker can list an image's blobs only by saving all of
//! them, which takes minutes for a large one.

use super::layout::{
    Blob, INDEX_TYPE, Listed, MANIFEST, MANIFEST_TYPE, MAX_FILES, append_index, layer_type, path_for,
};
use crate::engine::{Engine, ImageDetails};
use crate::images::archive::{MAX_LIST_BYTES, append_json, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use tar::EntryType;

const BLOBS: &str = "io.containerd.content.v1.content";

/// An OCI index or manifest, or Docker's form of one.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    media_type: Option<String>,
    #[serde(default)]
    manifests: Vec<Reference>,
    config: Option<Reference>,
    #[serde(default)]
    layers: Vec<Reference>,
}

#[derive(Deserialize)]
struct Reference {
    digest: String,
}

#[derive(Deserialize)]
struct Config {
    architecture: String,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Vec<String>,
}

/// The directory that has `blobs/sha256`.
struct Directory(PathBuf);

impl Directory {
    /// Users write manifests, so a digest may be any text.
    fn open(&self, digest: &str) -> io::Result<File> {
        let path = path_for(digest).ok_or_else(|| io::Error::other(format!("{digest:?} is no digest")))?;
        File::open(self.0.join(path))
    }

    fn read<T: DeserializeOwned>(&self, digest: &str) -> io::Result<T> {
        Ok(serde_json::from_reader(BufReader::new(self.open(digest)?.take(MAX_LIST_BYTES)))?)
    }

    fn layer(&self, digest: &str) -> io::Result<Blob> {
        let file = self.open(digest)?;
        Ok(Blob { size: file.metadata()?.len(), media_type: layer_type(file)?.0, digest: digest.to_owned() })
    }
}

/// One platform of an image.
pub(in crate::images) struct StoredImage {
    directory: Directory,
    /// The index or manifest whose digest is the image's id.
    top: Blob,
    /// The digests of the indexes, manifests and configs that the store has, and of the attestations.
    documents: BTreeSet<String>,
    config: String,
    /// The digests of the layers as they are stored, the lowest first.
    layers: Vec<String>,
}

impl StoredImage {
    /// `None` with the classic store, or if containerd's files cannot be read. Docker must then save the image.
    pub(crate) async fn find(engine: &dyn Engine, image: &ImageDetails) -> Option<Self> {
        let root = engine.containerd_root()?;
        let image = image.clone();
        let read = tokio::task::spawn_blocking(move || Self::read(&root, &image)).await.ok()?;
        read.inspect_err(|error| tracing::info!(%error, "cannot read an image from containerd's files")).ok()
    }

    pub(super) fn read(root: &Path, image: &ImageDetails) -> io::Result<Self> {
        let directory = Directory(root.join(BLOBS));
        let top: Document = directory.read(&image.id)?;
        let default_type = if top.config.is_some() { MANIFEST_TYPE } else { INDEX_TYPE };
        let top = Blob {
            media_type: top.media_type.unwrap_or_else(|| default_type.to_owned()),
            ..directory.layer(&image.id)?
        };
        let mut documents = BTreeSet::new();
        let mut platform = None;
        let mut unread = vec![image.id.clone()];
        while let Some(digest) = unread.pop().filter(|_| documents.len() < MAX_FILES) {
            // An index also lists the platforms that were not pulled.
            let Ok(document) = directory.read::<Document>(&digest) else { continue };
            if !documents.insert(digest) {
                continue;
            }
            unread.extend(document.manifests.into_iter().map(|manifest| manifest.digest));
            let Some(Reference { digest }) = document.config else { continue };
            let Ok(config) = directory.read::<Config>(&digest) else { continue };
            documents.insert(digest.clone());
            let layers = document.layers.into_iter().map(|layer| layer.digest);
            if config.architecture == "unknown" {
                documents.extend(layers.filter(|digest| directory.open(digest).is_ok()));
            } else if config.architecture == image.architecture
                && config.rootfs.diff_ids == image.layers
                && layers.len() == image.layers.len()
            {
                platform = Some((digest, layers.collect()));
            }
        }
        let (config, layers) = platform.ok_or_else(|| io::Error::other("no manifest has its layers"))?;
        Ok(Self { directory, top, documents, config, layers })
    }

    /// The blobs of the lowest layers; `None` if one is missing. The store can run an image without them.
    pub(super) fn blobs(&self, count: usize) -> Option<Vec<Blob>> {
        self.layers.iter().take(count).map(|digest| self.directory.layer(digest).ok()).collect()
    }

    /// Whether the store has the blobs of all layers.
    pub(crate) fn is_whole(&self) -> bool {
        self.layers.iter().all(|digest| self.directory.open(digest).is_ok())
    }

    /// Writes what `docker save` would, without the lowest `count` layers and those of other platforms.
    pub(super) fn write(&self, to: impl Write, tag: Option<&str>, count: usize) -> io::Result<()> {
        let path = |digest: &String| path_for(digest).unwrap_or_default();
        let mut out = tar::Builder::new(to);
        for digest in self.documents.iter().chain(self.layers.iter().skip(count)).collect::<BTreeSet<_>>() {
            let file = self.directory.open(digest)?;
            out.append_data(&mut header(EntryType::Regular, file.metadata()?.len()), path(digest), file)?;
        }
        let listed = Listed {
            config: path(&self.config),
            repo_tags: tag.map(|tag| vec![tag.to_owned()]),
            layers: self.layers.iter().map(path).collect(),
        };
        append_json(&mut out, MANIFEST.as_ref(), &[listed])?;
        append_index(&mut out, &self.top, tag)?;
        out.into_inner()?.flush()
    }
}
