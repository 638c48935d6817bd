//! Which files of a `docker save` archive are the layers of its image.

use crate::engine::Engine;
use crate::images::archive::{MAX_LIST_BYTES, append_json, reader};
use crate::spec::place_of;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// The list of an archive's images.
pub(super) const MANIFEST: &str = "manifest.json";
pub(super) const INDEX: &str = "index.json";
pub(super) const OCI_LAYOUT: &str = "oci-layout";
pub(super) const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
pub(super) const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// An archive with more files is refused. Docker writes three for each of at most 127 layers.
pub(super) const MAX_FILES: usize = 4096;

/// An entry of [`MANIFEST`].
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub config: String,
    pub repo_tags: Option<Vec<String>>,
    pub layers: Vec<String>,
}

impl Listed {
    pub(super) fn first(manifest: impl Read) -> io::Result<Self> {
        let images: Vec<Self> = serde_json::from_reader(manifest.take(MAX_LIST_BYTES))?;
        images.into_iter().next().ok_or_else(no_image)
    }
}

pub(super) fn no_image() -> io::Error {
    io::Error::other("the archive lists no image")
}

/// An OCI descriptor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Blob {
    pub media_type: String,
    pub digest: String,
    pub size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layer {
    pub path: String,
    /// `None` if the archive lacks the file, or does not name it by its digest.
    pub blob: Option<Blob>,
}

/// The digest in the path of a blob.
pub(super) fn digest_in(path: &str) -> Option<String> {
    path.strip_prefix("blobs/sha256/").map(|hex| format!("sha256:{hex}"))
}

/// The path of a blob; `None` unless `digest` is a SHA-256 digest.
pub(super) fn path_for(digest: &str) -> Option<String> {
    let hex = digest.strip_prefix("sha256:")?;
    (hex.len() == 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| format!("blobs/sha256/{hex}"))
}

/// Ends an archive as an OCI layout of the image whose index or manifest is `top`.
pub(super) fn append_index(
    out: &mut tar::Builder<impl Write>,
    top: &Blob,
    name: Option<&str>,
) -> io::Result<()> {
    let mut manifest = json!(top);
    if let Some(name) = name {
        let (registry, repository) = place_of(name);
        let tag = name.rsplit(':').next().unwrap_or_default();
        manifest["annotations"] =
            json!({"io.containerd.image.name": format!("{registry}/{repository}:{tag}")});
    }
    append_json(out, INDEX.as_ref(), &json!({"schemaVersion": 2, "manifests": [manifest]}))?;
    append_json(out, OCI_LAYOUT.as_ref(), &json!({"imageLayoutVersion": "1.0.0"}))
}

/// The media type of a file if it is a layer, and the bytes that were read to detect it.
pub(super) fn layer_type(file: impl Read) -> io::Result<(String, Vec<u8>)> {
    let mut head = Vec::new();
    file.take(4).read_to_end(&mut head)?;
    let media_type = match head[..] {
        [0x1f, 0x8b, ..] => "application/vnd.oci.image.layer.v1.tar+gzip",
        [0x28, 0xb5, 0x2f, 0xfd] => "application/vnd.oci.image.layer.v1.tar+zstd",
        _ => "application/vnd.oci.image.layer.v1.tar",
    };
    Ok((media_type.to_owned(), head))
}

pub(super) fn path_of(entry: &tar::Entry<impl Read>) -> String {
    String::from_utf8_lossy(&entry.path_bytes()).into_owned()
}

/// The layers of an archive's first image, the lowest first.
pub(super) fn read(from: impl Read) -> io::Result<Vec<Layer>> {
    let mut blobs = BTreeMap::new();
    let mut image = None;
    for entry in tar::Archive::new(from).entries()?.take(MAX_FILES) {
        let entry = entry?;
        let path = path_of(&entry);
        if path == MANIFEST {
            image = Some(Listed::first(entry)?);
        } else if let Some(digest) = digest_in(&path) {
            let size = entry.size();
            blobs.insert(path, Blob { media_type: layer_type(entry)?.0, digest, size });
        }
    }
    let paths = image.ok_or_else(no_image)?.layers.into_iter();
    Ok(paths.map(|path| Layer { blob: blobs.get(&path).cloned(), path }).collect())
}

/// The layers of a local image that has `count` of them. Docker saves the whole image for this.
pub(super) async fn survey(engine: &dyn Engine, id: &str, count: usize) -> io::Result<Vec<Layer>> {
    let from = reader(engine.export(id));
    let layers = tokio::task::spawn_blocking(|| read(from)).await??;
    if layers.len() != count {
        return Err(io::Error::other(format!(
            "the archive has {} layers, and the image {count}",
            layers.len()
        )));
    }
    Ok(layers)
}
