//! Filters that replace or remove the names in a `docker save` archive.
//!
//! `docker load` moves every tag that an archive names. So a user's archive gets the cluster's tags first, and a confined node
//! loads a peer's archive without names. The archive is rewritten, so that Docker cannot read it differently from this filter.

use super::archive::{MAX_LIST_BYTES, append_json, filter, header};
use flate2::read::MultiGzDecoder;
use gaggle_base::pods::ByteStream;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::path::Component;
use tar::EntryType;

/// Docker links a layer that an image has twice. An archive with more links is refused.
const MAX_LINKS: usize = 1024;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// An entry of `manifest.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: String,
    layers: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repo_tags: Option<Vec<String>>,
}

/// `index.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Index {
    schema_version: u32,
    manifests: Option<Vec<Descriptor>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    media_type: String,
    digest: String,
    size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<Annotations>,
}

#[derive(Serialize, Deserialize)]
struct Annotations {
    #[serde(rename = "io.containerd.image.name")]
    name: Option<String>,
}

/// Gives the new name for an old one. Without it, only the first image stays, with no name.
type Rename<'a> = Option<&'a dyn Fn(&str) -> String>;

/// Keeps only the first image.
pub(crate) fn without_names(archive: ByteStream) -> ByteStream {
    filter(archive, |from, to| rewrite(from, to, None))
}

/// Keeps only the images that have names. The archive may be gzipped.
pub(super) fn with_names(
    archive: ByteStream,
    rename: impl Fn(&str) -> String + Send + 'static,
) -> ByteStream {
    filter(archive, move |from, to| {
        let mut magic = [0; GZIP_MAGIC.len()];
        from.read_exact(&mut magic)?;
        let from = magic.as_slice().chain(from);
        if magic == GZIP_MAGIC {
            rewrite(MultiGzDecoder::new(from), to, Some(&rename))
        } else {
            rewrite(from, to, Some(&rename))
        }
    })
}

/// Applies `rename` to each image of a list. `names` replaces an image's names, and returns whether it has any.
fn rename_all<T>(images: &mut Vec<T>, rename: Rename, names: impl Fn(&mut T, Rename) -> bool) {
    images.retain_mut(|image| names(image, rename) || rename.is_none());
    if rename.is_none() {
        images.truncate(1);
    }
}

fn rewrite(from: impl Read, to: impl Write, rename: Rename) -> io::Result<()> {
    let mut archive = tar::Archive::new(from);
    let mut out = tar::Builder::new(to);
    let mut links = BTreeMap::new();
    for (index, entry) in archive.entries()?.enumerate() {
        // The error would quote the bytes of another format.
        let entry = entry
            .map_err(|error| if index == 0 { io::Error::other("it has no tar header") } else { error })?;
        let path = entry.path()?.into_owned();
        let unexpected = || io::Error::other(format!("it has the unexpected entry {path:?}"));
        if !path.components().all(|step| matches!(step, Component::Normal(_) | Component::CurDir)) {
            return Err(unexpected());
        }
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        match (entry.header().entry_type(), name) {
            (EntryType::Directory, _) | (EntryType::Regular, "repositories") => {}
            (EntryType::Regular, "manifest.json") => {
                let mut images: Vec<Manifest> = serde_json::from_reader(entry.take(MAX_LIST_BYTES))?;
                rename_all(&mut images, rename, |image, rename| {
                    let old = image.repo_tags.take().filter(|tags| !tags.is_empty());
                    image.repo_tags =
                        old.zip(rename).map(|(old, rename)| old.iter().map(|name| rename(name)).collect());
                    image.repo_tags.is_some()
                });
                append_json(&mut out, &path, &images)?;
            }
            (EntryType::Regular, "index.json") => {
                let mut index: Index = serde_json::from_reader(entry.take(MAX_LIST_BYTES))?;
                rename_all(index.manifests.get_or_insert_default(), rename, |image, rename| {
                    let old = image.annotations.take().and_then(|annotations| annotations.name);
                    image.annotations =
                        old.zip(rename).map(|(old, rename)| Annotations { name: Some(rename(&old)) });
                    image.annotations.is_some()
                });
                append_json(&mut out, &path, &index)?;
            }
            (EntryType::Regular, _) => {
                out.append_data(&mut header(EntryType::Regular, entry.size()), &path, entry)?
            }
            (EntryType::Symlink, "layer.tar") if links.len() < MAX_LINKS => {
                links.insert(path.clone(), entry.link_name()?.ok_or_else(unexpected)?.into_owned());
            }
            _ => return Err(unexpected()),
        }
    }
    // An interrupted transfer reports its error at the end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    // Last, so that no file is written through one.
    for (path, target) in links {
        out.append_link(&mut header(EntryType::Symlink, 0), path, target)?;
    }
    out.into_inner()?.flush()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The entries of the filtered archive, each with its content or target.
    fn filtered(
        rename: Rename,
        fill: impl FnOnce(&mut tar::Builder<Vec<u8>>) -> io::Result<()>,
    ) -> io::Result<Vec<String>> {
        let mut archive = tar::Builder::new(Vec::new());
        fill(&mut archive).unwrap();
        let mut out = Vec::new();
        rewrite(archive.into_inner().unwrap().as_slice(), &mut out, rename)?;
        let describe = |entry: io::Result<tar::Entry<&[u8]>>| {
            let entry = entry?;
            let head =
                format!("{} {}", entry.path()?.display(), entry.link_name()?.unwrap_or_default().display());
            Ok(head + &io::read_to_string(entry)?)
        };
        tar::Archive::new(out.as_slice()).entries()?.map(describe).collect()
    }

    #[test]
    fn no_name_and_no_second_image_is_left() {
        let image =
            json!({"Config": "c", "Layers": ["a/layer.tar"], "RepoTags": ["own:1"], "repotags": ["own:2"]});
        let listed = json!({"mediaType": "m", "digest": "d", "size": 1, "annotations": {"io.containerd.image.name": "own:1"}});
        let entries = filtered(None, |archive| {
            archive.append_link(&mut header(EntryType::Symlink, 0), "b/layer.tar", "../a/layer.tar")?;
            append_json(archive, "a/layer.tar".as_ref(), &7)?;
            append_json(archive, "repositories".as_ref(), &json!({"own": {"1": "a"}}))?;
            append_json(archive, "manifest.json".as_ref(), &[&image, &image])?;
            append_json(
                archive,
                "index.json".as_ref(),
                &json!({"schemaVersion": 2, "manifests": [listed, listed]}),
            )
        });
        assert_eq!(
            entries.unwrap(),
            [
                "a/layer.tar 7",
                r#"manifest.json [{"Config":"c","Layers":["a/layer.tar"]}]"#,
                r#"index.json {"schemaVersion":2,"manifests":[{"mediaType":"m","digest":"d","size":1}]}"#,
                "b/layer.tar ../a/layer.tar",
            ]
        );
    }

    #[test]
    fn every_name_is_replaced_and_images_without_one_are_left_out() {
        let images =
            json!([{"Config": "a"}, {"Config": "b", "RepoTags": ["x:1", "y:1"], "repotags": ["own:2"]}]);
        let described =
            |annotations| json!({"mediaType": "m", "digest": "d", "size": 1, "annotations": annotations});
        let manifests = [
            described(json!({"org.opencontainers.image.ref.name": "own:2"})),
            described(
                json!({"io.containerd.image.name": "x:1", "org.opencontainers.image.ref.name": "own:2"}),
            ),
        ];
        let entries = filtered(Some(&|name| format!("new/{name}")), |archive| {
            append_json(archive, "manifest.json".as_ref(), &images)?;
            append_json(archive, "index.json".as_ref(), &json!({"schemaVersion": 2, "manifests": manifests}))
        });
        assert_eq!(
            entries.unwrap(),
            [
                r#"manifest.json [{"Config":"b","Layers":null,"RepoTags":["new/x:1","new/y:1"]}]"#,
                r#"index.json {"schemaVersion":2,"manifests":[{"mediaType":"m","digest":"d","size":1,"annotations":{"io.containerd.image.name":"new/x:1"}}]}"#,
            ]
        );
    }

    #[test]
    fn another_format_is_refused_without_its_bytes() {
        let error = rewrite(&[0xfd; 1024][..], io::sink(), None).unwrap_err();
        assert_eq!(error.to_string(), "it has no tar header");
    }

    #[test]
    fn a_link_cannot_stand_in_for_the_list_of_images() {
        for kind in [EntryType::Symlink, EntryType::Link] {
            let linked =
                filtered(None, |archive| archive.append_link(&mut header(kind, 0), "manifest.json", "blob"));
            assert!(linked.unwrap_err().to_string().contains("unexpected entry"));
        }
    }

    #[test]
    fn fuzz_image_archives() {
        gaggle_fuzz::run(gaggle_fuzz::archive::seeds(), |bytes| {
            let mut once = Vec::new();
            if rewrite(&gaggle_fuzz::archive::with_checksums(bytes)[..], &mut once, None).is_ok() {
                let mut twice = Vec::new();
                rewrite(&once[..], &mut twice, None).unwrap();
                assert!(once == twice, "the filter reads its own output as another archive");
            }
        });
    }
}
