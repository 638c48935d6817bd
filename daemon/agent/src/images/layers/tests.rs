//! The filters, on archives in the formats of both image stores.

use super::layout::{self, Blob, path_of};
use super::{StoredImage, complete, omit};
use crate::engine::ImageDetails;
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
    let own =
        own.iter().map(|hex| Blob { media_type: "own".into(), digest: format!("sha256:{hex}"), size: 1 });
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
fn fuzz_image_layers() {
    let seeds = [
        archive(&["a/layer.tar", "top/layer.tar", "c/layer.tar>top/layer.tar"], false),
        archive(&["blobs/sha256/1", "blobs/sha256/2"], true),
    ];
    let own = [Blob { media_type: "own".into(), digest: "sha256:1".into(), size: 1 }];
    let transfer = |whole: &[u8]| {
        let layers = layout::read(whole)?;
        let digests = Vec::from_iter(layers.iter().map(|layer| layer.path.clone()));
        let mut partial = Vec::new();
        omit::rewrite(whole, &mut partial, &layers, &digests, layers.len().min(own.len()))?;
        complete::rewrite(&partial[..], io::sink(), &own)
    };
    seeds.iter().for_each(|seed| transfer(seed).unwrap());
    gaggle_fuzz::run(seeds, |bytes| {
        let archive = gaggle_fuzz::archive::with_checksums(bytes);
        _ = transfer(&archive);
        _ = complete::rewrite(&archive[..], io::sink(), &own);
    });
}

#[test]
fn an_image_that_changes_after_its_survey_is_not_sent() {
    let layers = layout::read(&archive(&["a/layer.tar"], false)[..]).unwrap();
    let sent = omit::rewrite(&archive(&["b/layer.tar"], false)[..], io::sink(), &layers, &["a".into()], 1);
    assert!(sent.unwrap_err().to_string().contains("changed"));
}

#[test]
fn an_archive_from_containerds_files_has_one_platform_without_its_lowest_layers() {
    let root = tempfile::tempdir().unwrap();
    let blobs = root.path().join("io.containerd.content.v1.content/blobs/sha256");
    std::fs::create_dir_all(&blobs).unwrap();
    let hex = |number: u8| format!("{number:064}");
    let to = |number: u8| json!({"digest": format!("sha256:{}", hex(number))});
    let config =
        |architecture: &str| json!({"architecture": architecture, "rootfs": {"diff_ids": ["a", "b"]}});
    std::fs::write(root.path().join("secret"), "{}").unwrap();
    let outside = json!({"digest": "sha256:../../../secret"});
    for (number, content) in [
        (0, json!({"manifests": [to(1), to(2), to(3), to(99), outside]})),
        (1, json!({"config": to(11), "layers": [to(21), to(22)]})),
        (2, json!({"config": to(12), "layers": [to(23), to(24)]})),
        (3, json!({"config": to(13), "layers": [to(25), outside]})),
        (11, config("amd64")),
        (12, config("arm64")),
        (13, config("unknown")),
    ]
    .into_iter()
    .chain((21..=25).map(|number| (number, json!("layer"))))
    {
        std::fs::write(blobs.join(hex(number)), content.to_string()).unwrap();
    }
    let id = format!("sha256:{}", hex(0));
    let layers = vec!["a".into(), "b".into()];
    let image = ImageDetails { id: id.clone(), architecture: "amd64".into(), layers, ..Default::default() };
    let stored = StoredImage::read(root.path(), &image).unwrap();

    let mut partial = Vec::new();
    stored.write(&mut partial, Some("app:1"), 1).unwrap();
    let sent = files(&partial);
    let numbers = sent.keys().filter_map(|path| path.strip_prefix("blobs/sha256/")?.parse::<u8>().ok());
    assert_eq!(Vec::from_iter(numbers), [0, 1, 2, 3, 11, 12, 13, 22, 25]);
    assert_eq!(sent.len(), 9 + 3);
    assert_eq!(sent["index.json"]["manifests"][0]["digest"], id);
    assert_eq!(completed(&partial, &[&hex(21)]).unwrap(), sent, "the copy keeps the id");

    assert!(stored.is_whole());
    std::fs::remove_file(blobs.join(hex(22))).unwrap();
    assert!(!stored.is_whole() && stored.blobs(2).is_none());
    assert_eq!(stored.blobs(1).unwrap()[0].size, 7);
}
