//! The sender's filter, which leaves layers out of an archive.

use super::layout::{Layer, Listed, MANIFEST, path_of};
use crate::images::archive::{MAX_LIST_BYTES, header};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use tar::EntryType;

/// Copies an archive without the lowest `count` of its `layers`, whose uncompressed `digests` are given.
pub(super) fn rewrite(
    from: impl Read,
    to: impl Write,
    layers: &[Layer],
    digests: &[String],
    count: usize,
) -> io::Result<()> {
    // Docker stores a repeated layer once, and its classic store needs the file for each position that it lacks.
    let lowest = layers.iter().zip(digests).take(count);
    let omitted: BTreeSet<_> = lowest
        .filter(|(_, digest)| !digests[count..].contains(digest))
        .map(|(layer, _)| &layer.path)
        .collect();
    let mut archive = tar::Archive::new(from);
    let mut out = tar::Builder::new(to);
    for entry in archive.entries()? {
        let entry = entry?;
        let path = path_of(&entry);
        let kind = entry.header().entry_type();
        let mut header = header(kind, entry.size());
        if omitted.contains(&path) || kind == EntryType::Directory {
            continue;
        }
        if let Some(target) = entry.link_name()? {
            out.append_link(&mut header, &path, target)?;
        } else if path == MANIFEST {
            let text = io::read_to_string(entry.take(MAX_LIST_BYTES))?;
            if !Listed::first(text.as_bytes())?.layers.iter().eq(layers.iter().map(|layer| &layer.path)) {
                return Err(io::Error::other("the image changed while it was sent"));
            }
            out.append_data(&mut header, &path, text.as_bytes())?;
        } else {
            out.append_data(&mut header, &path, entry)?;
        }
    }
    // An interrupted export reports its error at the end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    out.into_inner()?.flush()
}
