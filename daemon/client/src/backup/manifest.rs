//! What one backup consists of. Pure.

use super::objects::Saved;
use crate::failure::Tally;
use crate::volume::{path_of, printable};
use anyhow::anyhow;
use gaggle_base::listing::{Details, Entry, Kind, Listed};
use indicatif::HumanBytes;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

pub const FORMAT: u32 = 1;

/// A line of a volume's listing.
pub type File = (Entry, Details);

#[derive(Serialize, Deserialize)]
pub struct Manifest {
    pub format: u32,
    /// `None` for the whole cluster.
    pub namespace: Option<String>,
    pub objects: Vec<Saved>,
    pub volumes: Vec<Volume>,
}

#[derive(Serialize, Deserialize)]
pub struct Volume {
    pub namespace: String,
    pub name: String,
    /// The hash of its list of files: a JSON array of [`Listed`], parents first.
    pub listing: String,
    pub bytes: u64,
    /// The escaped paths of the files that could not be read, and are not in that list.
    pub missing: Vec<String>,
}

impl Manifest {
    pub fn summary(&self) -> String {
        let bytes = HumanBytes(self.volumes.iter().map(|volume| volume.bytes).sum());
        let missing: usize = self.volumes.iter().map(|volume| volume.missing.len()).sum();
        let incomplete =
            if missing > 0 { format!(", INCOMPLETE: files missing: {missing}") } else { String::new() };
        let scope = self.namespace.as_ref().map(|name| format!(", only the namespace {name}"));
        format!(
            "objects: {}, volumes: {} ({bytes}){incomplete}{}",
            self.objects.len(),
            self.volumes.len(),
            scope.unwrap_or_default()
        )
    }

    /// The claims that had files, but not in a shared volume.
    pub fn claims_without_files(&self) -> impl Iterator<Item = &Saved> {
        let claims = self.objects.iter().filter(|saved| saved.is_bound_claim());
        claims.filter(|claim| {
            !self.volumes.iter().any(|it| it.namespace == claim.namespace() && it.name == claim.name())
        })
    }
}

impl Volume {
    /// `NAMESPACE/NAME`.
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// A file of the volume, for messages.
    pub fn describe(&self, path: &str) -> String {
        format!("{}:{}", self.full_name(), printable(&path_of(path)))
    }

    /// Reports the wanted files that the backup lacks.
    pub fn report_missing(&self, is_wanted: impl Fn(&str) -> bool, tally: &mut Tally) {
        for path in self.missing.iter().filter(|path| is_wanted(path)) {
            let file = self.describe(path);
            tally.note::<()>(Err(anyhow!(
                "{file} was unreadable when this backup was made; an older one may have it"
            )));
        }
    }
}

/// The hashes and sizes of a file's pieces.
pub fn pieces_of(entry: &Entry) -> impl Iterator<Item = (&str, u64)> {
    let parts = entry.parts.iter().filter(|_| entry.kind == Kind::File);
    parts.filter_map(|(size, hash)| Some((hash.as_deref()?, *size)))
}

pub fn all_pieces(files: &[File]) -> impl Iterator<Item = (&str, u64)> {
    files.iter().flat_map(|(entry, _)| pieces_of(entry))
}

pub fn encode_listing(files: Vec<File>) -> serde_json::Result<Vec<u8>> {
    // Inode numbers differ between snapshots. Without them, an unchanged volume has an unchanged listing.
    let mut numbers = HashMap::new();
    let listed = files.into_iter().map(|(entry, mut details)| {
        let next = numbers.len() as u64;
        details.linked = details.linked.map(|inode| *numbers.entry(inode).or_insert(next));
        details.shortage = None;
        Listed { entry, details: Some(details) }
    });
    serde_json::to_vec(&listed.collect::<Vec<_>>())
}
