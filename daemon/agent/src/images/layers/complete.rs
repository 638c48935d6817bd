//! The receiver's filter for the containerd store, which makes an archive name local blobs for the layers that it lacks.

use super::layout::{
    Blob, INDEX, Listed, MANIFEST, MANIFEST_TYPE, MAX_FILES, OCI_LAYOUT, append_index, digest_in, layer_type,
    no_image, path_of,
};
use crate::images::archive::{MAX_LIST_BYTES, header};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use tar::EntryType;

const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";

/// Hashes what is read through it.
struct Hashed<R>(R, Sha256);

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}

/// Copies an archive. `own` are the local blobs of its image's lowest layers. If the archive names the same ones, or has all
/// layers, its own lists stay, and the image keeps its id.
pub(super) fn rewrite(from: impl Read, to: impl Write, own: &[Blob]) -> io::Result<()> {
    let mut archive = tar::Archive::new(from);
    let mut out = tar::Builder::new(to);
    let mut lists = BTreeMap::new();
    let mut blobs = BTreeMap::new();
    let mut links = BTreeMap::new();
    for (position, entry) in archive.entries()?.enumerate() {
        let entry = entry?;
        let path = path_of(&entry);
        if position >= MAX_FILES {
            return Err(io::Error::other(format!("the archive has more than {MAX_FILES} files")));
        }
        if let Some(target) = entry.link_name()? {
            out.append_link(&mut header(entry.header().entry_type(), 0), &path, &target)?;
            links.insert(path, target.to_string_lossy().trim_start_matches("../").to_owned());
        } else if [MANIFEST, INDEX, OCI_LAYOUT].contains(&path.as_str()) {
            lists.insert(path, io::read_to_string(entry.take(MAX_LIST_BYTES))?);
        } else if entry.header().entry_type().is_file() {
            let blob = append_blob(&mut out, &path, entry.size(), entry)?;
            blobs.insert(path, blob);
        }
    }
    // An interrupted transfer reports its error at the end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;

    let image = Listed::first(lists.get(MANIFEST).ok_or_else(no_image)?.as_bytes())?;
    let sent = |path: &String| blobs.get(links.get(path).unwrap_or(path));
    let lacks = |path: &String| io::Error::other(format!("the archive lacks {path}"));
    let config = Blob {
        media_type: CONFIG_TYPE.to_owned(),
        ..sent(&image.config).ok_or_else(|| lacks(&image.config))?.clone()
    };
    let mut layers = Vec::new();
    let mut is_as_listed = true;
    for (position, path) in image.layers.iter().enumerate() {
        let blob = sent(path).or(own.get(position)).ok_or_else(|| lacks(path))?;
        is_as_listed &= sent(path).is_some()
            || digest_in(path).as_ref() == Some(&blob.digest) && lists.contains_key(INDEX);
        layers.push(blob);
    }
    if is_as_listed {
        for (path, text) in lists {
            out.append_data(&mut header(EntryType::Regular, text.len() as u64), path, text.as_bytes())?;
        }
    } else {
        append_image(&mut out, &config, &layers, &image.repo_tags.unwrap_or_default())?;
    }
    out.into_inner()?.flush()
}

/// containerd stores every file of an archive under its digest, whatever its path.
fn append_blob(
    out: &mut tar::Builder<impl Write>,
    path: &str,
    size: u64,
    mut file: impl Read,
) -> io::Result<Blob> {
    let (media_type, head) = layer_type(&mut file)?;
    let file = head.as_slice().chain(file);
    let mut header = header(EntryType::Regular, size);
    if let Some(digest) = digest_in(path) {
        out.append_data(&mut header, path, file)?;
        return Ok(Blob { media_type, digest, size });
    }
    let mut hashed = Hashed(file, Sha256::new());
    out.append_data(&mut header, path, &mut hashed)?;
    Ok(Blob { media_type, digest: format!("sha256:{:x}", hashed.1.finalize()), size })
}

/// Ends the archive as an OCI layout of one image.
fn append_image(
    out: &mut tar::Builder<impl Write>,
    config: &Blob,
    layers: &[&Blob],
    tags: &[String],
) -> io::Result<()> {
    let text = json!({"schemaVersion": 2, "mediaType": MANIFEST_TYPE, "config": config, "layers": layers})
        .to_string();
    let blob = append_blob(out, "image.json", text.len() as u64, text.as_bytes())?;
    // An image is sent under one name, or by its id.
    append_index(
        out,
        &Blob { media_type: MANIFEST_TYPE.to_owned(), ..blob },
        tags.first().map(String::as_str),
    )
}
