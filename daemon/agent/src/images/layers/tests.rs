//! The filters, on archives in the formats of both image stores.

use super::layout::{self, Blob, path_of};
use super::{complete, omit};
use crate::images::archive::{append_json, header};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use tar::EntryType;

/// The SHA-256 of the JSON text `"top"`.
const TOP: &str = "sha256:68ec3e247a02fb9e666c9877587b582dff385c8e122eba5bea2f653b247906af";

/// An image whose layers are at these paths. A path that ends in `>` and another is a link to that.
fn archive(layers: &[&str], is_oci: bool) -> Vec<u8> {
    let mut out = tar::Builder::new(Vec::new());
    let mut paths = Vec::new();
    for layer in layers {
        let (path, target) = layer.split_once('>').unwrap_or((layer, ""));
        paths.push(path);
        match target {
            "" => append_json(&mut out, path.as_ref(), &path.split('/').next()).unwrap(),
            _ => out.append_link(&mut header(EntryType::Symlink, 0), path, format!("../{target}")).unwrap(),
        }
    }
    append_json(&mut out, "config".as_ref(), &"config").unwrap();
    if is_oci {
        append_json(&mut out, "index.json".as_ref(), &"the sender's").unwrap();
    }
    let manifest = json!([{"Config": "config", "RepoTags": ["app:1"], "Layers": paths}]);
    append_json(&mut out, "manifest.json".as_ref(), &manifest).unwrap();
    out.into_inner().unwrap()
}

fn files(archive: &[u8]) -> BTreeMap<String, Value> {
    let mut archive = tar::Archive::new(archive);
    let entries = archive.entries().unwrap().map(Result::unwrap);
    entries.map(|entry| (path_of(&entry), serde_json::from_reader(entry).unwrap_or_default())).collect()
}

/// `digests` has one letter for each layer.
fn without(archive: &[u8], digests: &str, count: usize) -> Vec<u8> {
    let digests: Vec<_> = digests.chars().map(String::from).collect();
    let mut out = Vec::new();
    omit::rewrite(archive, &mut out, &layout::read(archive).unwrap(), &digests, count).unwrap();
    out
}

fn completed(archive: &[u8], own: &[&str]) -> io::Result<BTreeMap<String, Value>> {
    let own = own.iter().map(|hex| Blob { media_type: "own", digest: format!("sha256:{hex}"), size: 1 });
    let mut out = Vec::new();
    complete::rewrite(archive, &mut out, &Vec::from_iter(own))?;
    Ok(files(&out))
}

#[test]
fn a_present_layer_is_sent_only_if_a_missing_one_repeats_it() {
    let whole = archive(&["a/layer.tar", "top/layer.tar", "c/layer.tar>top/layer.tar"], false);
    let partial = without(&whole, "abb", 2);
    assert_eq!(
        Vec::from_iter(files(&partial).keys()),
        ["c/layer.tar", "config", "manifest.json", "top/layer.tar"]
    );

    let loaded = completed(&partial, &["1", "2"]).unwrap();
    let digests = loaded["image.json"]["layers"].as_array().unwrap().iter().map(|layer| &layer["digest"]);
    assert_eq!(Vec::from_iter(digests), ["sha256:1", TOP, TOP]);
    assert_eq!(
        loaded["index.json"]["manifests"][0]["annotations"]["io.containerd.image.name"],
        "docker.io/library/app:1"
    );
}

#[test]
fn the_senders_index_stays_only_if_it_names_the_local_blobs() {
    let partial = without(&archive(&["blobs/sha256/1", "blobs/sha256/2"], true), "ab", 1);
    assert_eq!(completed(&partial, &["1"]).unwrap(), files(&partial));
    assert_eq!(completed(&partial, &["other"]).unwrap()["image.json"]["layers"][0]["digest"], "sha256:other");
    assert_eq!(completed(&partial, &[]).unwrap_err().to_string(), "the archive lacks blobs/sha256/1");
}

#[test]
fn an_image_that_changes_after_its_survey_is_not_sent() {
    let layers = layout::read(&archive(&["a/layer.tar"], false)[..]).unwrap();
    let sent = omit::rewrite(&archive(&["b/layer.tar"], false)[..], io::sink(), &layers, &["a".into()], 1);
    assert!(sent.unwrap_err().to_string().contains("changed"));
}
