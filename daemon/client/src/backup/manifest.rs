//! What one backup consists of. Pure.

use super::gaps::Gap;
use super::objects::{Saved, is_administrators};
use super::secrets::{self, Protected};
use crate::volume::{path_of, printable};
use anyhow::anyhow;
use gaggle_base::listing::{Details, Entry, Kind, Listed};
use gaggle_client_base::failure::Tally;
use indicatif::HumanBytes;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fmt;

pub(crate) const FORMAT: u32 = 1;

/// A line of a volume's listing.
pub(super) type File = (Entry, Details);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub format: u32,
    #[serde(flatten)]
    pub series: Series,
    pub objects: Vec<Saved>,
    pub volumes: Vec<Volume>,
    /// The PersistentVolumes that had files, but no claim through which to read them.
    #[serde(default)]
    pub(crate) unclaimed: Vec<String>,
    /// The Secrets that are encrypted or left out. Others are among the objects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<Protected>,
}

/// What a backup is of. Only a backup of the same series replaces it in full.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Series {
    /// `None` if the program or the node was too old to tell.
    pub cluster: Option<ClusterUid>,
    /// `None` for the whole cluster.
    pub namespace: Option<String>,
    /// The kinds that its user was not allowed to list.
    #[serde(default)]
    pub(crate) unlisted: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct ClusterUid(pub String);

impl fmt::Display for ClusterUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Series {
    /// Whether a backup of this series has all such objects that existed.
    pub(super) fn covers(&self, namespace: &str, kind: &str) -> bool {
        self.namespace.as_ref().is_none_or(|own| own == namespace)
            && self.unlisted.iter().all(|it| it != kind)
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Volume {
    pub namespace: String,
    pub name: String,
    /// The hash of its list of files: a JSON array of [`Listed`], parents first.
    pub listing: String,
    pub bytes: u64,
    /// The escaped paths of the files that could not be read, and are not in that list.
    pub missing: Vec<String>,
}

impl Manifest {
    pub(super) fn summary(&self) -> String {
        let bytes = HumanBytes(self.volumes.iter().map(|volume| volume.bytes).sum());
        let mut summary =
            format!("objects: {}, volumes: {} ({bytes})", self.objects.len(), self.volumes.len());
        let encrypted = self.secrets.iter().filter(|secret| secret.encrypted.is_some()).count();
        summary.extend((encrypted > 0).then(|| format!(", encrypted Secrets: {encrypted}")));
        let missing: usize = self.volumes.iter().map(|volume| volume.missing.len()).sum();
        let lacks = [("files missing", missing), ("volumes or kinds left out", self.gaps().count())];
        let lacks = lacks.into_iter().filter(|(_, count)| *count > 0);
        summary.extend(lacks.map(|(what, count)| format!(", INCOMPLETE: {what}: {count}")));
        summary.extend(self.series.namespace.as_ref().map(|name| format!(", only the namespace {name}")));
        summary.extend(self.series.cluster.as_ref().map(|uid| format!(", cluster {uid}")));
        summary
    }

    /// The claims whose files belong into the backup, but were not in a shared volume.
    pub(crate) fn claims_without_files(&self) -> impl Iterator<Item = &Saved> {
        let claims = self.objects.iter().filter(|saved| saved.is_claim_with_files() && !saved.is_excluded());
        claims.filter(|claim| {
            !self.volumes.iter().any(|it| it.namespace == claim.namespace() && it.name == claim.name())
        })
    }

    pub(super) fn gaps(&self) -> impl Iterator<Item = Gap<'_>> {
        let claims = self.claims_without_files();
        let claims = claims.map(|claim| Gap::Claim { namespace: claim.namespace(), name: claim.name() });
        let kinds = self.series.unlisted.iter().filter(|kind| !is_administrators(kind));
        claims
            .chain(self.unclaimed.iter().map(|name| Gap::Volume(name)))
            .chain(kinds.map(|kind| Gap::Kind(kind)))
            .chain(secrets::names(self.secrets.iter().filter(|it| it.encrypted.is_none())).map(Gap::Secrets))
    }
}

impl Volume {
    /// `NAMESPACE/NAME`.
    pub(super) fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// A file of the volume, for messages.
    pub(super) fn describe(&self, path: &str) -> String {
        format!("{}:{}", self.full_name(), printable(&path_of(path)))
    }

    /// Reports the wanted files that the backup lacks.
    pub(crate) fn report_missing(&self, is_wanted: impl Fn(&str) -> bool, tally: &mut Tally) {
        for path in self.missing.iter().filter(|path| is_wanted(path)) {
            let file = self.describe(path);
            tally.note::<()>(Err(anyhow!(
                "{file} was unreadable when this backup was made; an older one may have it"
            )));
        }
    }
}

/// The hashes and sizes of a file's pieces.
pub(crate) fn pieces_of(entry: &Entry) -> impl Iterator<Item = (&str, u64)> {
    let parts = entry.parts.iter().filter(|_| entry.kind == Kind::File);
    parts.filter_map(|(size, hash)| Some((hash.as_deref()?, *size)))
}

pub(crate) fn all_pieces(files: &[File]) -> impl Iterator<Item = (&str, u64)> {
    files.iter().flat_map(|(entry, _)| pieces_of(entry))
}

pub(crate) fn encode_listing(files: Vec<File>) -> serde_json::Result<Vec<u8>> {
    // Inode numbers differ between snapshots. Without them, an unchanged volume has an unchanged listing.
    let mut numbers = HashMap::new();
    let listed = files.into_iter().map(|(entry, mut details)| {
        let next = numbers.len() as u64;
        details.linked = details.linked.map(|inode| *numbers.entry(inode).or_insert(next));
        details.shortage = None;
        Listed { entry, details }
    });
    serde_json::to_vec(&listed.collect::<Vec<_>>())
}
