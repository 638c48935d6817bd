//! Keys without a bucket, as paths in the blob store.
//!
//! Such an output is one blob, named by a digest of its key. The producer's record holds the key itself, so an input
//! finds what was saved above and below its own key by reading the records of its namespace.

use crate::record::{Artifact, Kind, Node};
use gaggle_sched::state::Object;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The entry of [`Artifact::headers`] that holds a blob's key.
const KEY: &str = "key";

/// A blob that holds some of an input.
#[derive(Debug, PartialEq)]
pub struct Part {
    /// The blob's name within the workflow's namespace.
    pub blob: String,
    /// Where the blob and the input lie relative to each other.
    pub place: Place,
}

/// How a blob relates to the input. Paths are relative.
#[derive(Debug, PartialEq)]
pub enum Place {
    /// The input is at this path in the blob. It is empty for the whole blob.
    Holds(String),
    /// The blob's content is at this path in the input.
    Unpacked(String),
    /// The blob is a `.tar.gz` file at this path in the input, as it would be in a bucket.
    Packed(String),
}

pub(crate) fn blob_at(key: String) -> Artifact {
    let blob = Some(crate::names::digest(&key));
    Artifact { blob, headers: vec![(KEY.into(), key)], ..Artifact::default() }
}

/// The key of an artifact in the blob store, if it has one.
pub fn key_of(artifact: &Artifact) -> Option<&str> {
    artifact.blob.as_ref()?;
    artifact.headers.iter().find(|(name, _)| name == KEY).map(|(_, key)| key.as_str())
}

/// The blobs that make up an input, the oldest first. `nodes` are all node records of its namespace.
pub fn parts(input: &Artifact, nodes: &[Arc<Object>]) -> Vec<Part> {
    let nodes = nodes.iter().map(|node| node.decoded());
    let with_blobs = nodes.filter(|node| node.get("artifactFiles").is_some());
    let mut pods: Vec<_> = with_blobs.filter_map(|node| Node::deserialize(&*node).ok()).collect();
    pods.retain(|node| node.kind == Kind::Pod);
    pods.sort_by_key(|node| (node.finished, node.serial));
    select(input, pods.iter().flat_map(|node| &node.outputs.artifacts))
}

fn select<'a>(input: &Artifact, outputs: impl DoubleEndedIterator<Item = &'a Artifact>) -> Vec<Part> {
    let wanted = segments(key_of(input).unwrap_or_default());
    let mut seen = BTreeSet::new();
    let mut parts = Vec::new();
    for output in outputs.rev() {
        let Some((key, blob)) = key_of(output).zip(output.blob.clone()) else { continue };
        if !seen.insert(blob.clone()) {
            continue;
        }
        let key = segments(key);
        let place = match (wanted.strip_prefix(&key[..]), key.strip_prefix(&wanted[..])) {
            // As in a bucket, an object hides the directory of the same name.
            (Some([]), _) if !output.plain => return vec![Part { blob, place: Place::Holds(String::new()) }],
            (Some(rest), _) if output.plain => Place::Holds(rest.join("/")),
            (_, Some(rest)) if output.plain => Place::Unpacked(rest.join("/")),
            (_, Some(rest)) => Place::Packed(rest.join("/")),
            _ => continue,
        };
        parts.push(Part { blob, place });
    }
    // An older release recorded no key.
    let unrecorded = input.blob.clone().filter(|blob| !seen.contains(blob));
    parts.extend(unrecorded.map(|blob| Part { blob, place: Place::Holds(String::new()) }));
    parts.reverse();
    parts
}

fn segments(key: &str) -> Vec<&str> {
    key.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::digest;

    /// The parts of `wanted`, after outputs were saved in this order. Those that end in `.tgz` are archives.
    fn found(wanted: &str, saved: &[&str]) -> Vec<Part> {
        let output = |key: &&str| Artifact { plain: !key.ends_with(".tgz"), ..blob_at((*key).into()) };
        select(&blob_at(wanted.into()), Vec::from_iter(saved.iter().map(output)).iter())
    }

    fn part(key: &str, place: fn(String) -> Place, path: &str) -> Part {
        Part { blob: digest(key), place: place(path.into()) }
    }

    #[test]
    fn a_key_takes_what_was_saved_above_and_below_it_in_that_order() {
        assert_eq!(
            found("a/b", &["a/b/c", "a", "a/bc", "a/b/", "a/b", "a/b/d/e.tgz", "a/b/c", "z"]),
            [
                part("a", Place::Holds, "b"),
                part("a/b/", Place::Holds, ""),
                part("a/b", Place::Holds, ""),
                part("a/b/d/e.tgz", Place::Packed, "d/e.tgz"),
                part("a/b/c", Place::Unpacked, "c"),
            ]
        );
    }

    #[test]
    fn an_archive_is_no_directory_and_a_blob_without_a_recorded_key_still_opens() {
        assert_eq!(found("a.tgz", &["a.tgz", "a.tgz/b"]), [part("a.tgz", Place::Holds, "")]);
        assert_eq!(found("a.tgz/b", &["a.tgz"]), [part("a.tgz/b", Place::Holds, "")]);
    }
}
