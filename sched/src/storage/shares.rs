//! Who is refused first when the cluster's records or disks run out: the namespace that holds the most.

use super::{ARTIFACTS, Error, LOGS, MAX_FILES, MAX_PIECES, PIECE_BYTES, Records, Usage, Volume};
use crate::state::Resource;
use std::collections::BTreeMap;

/// The other namespaces may exceed a limit on records by this part of it.
const OTHERS_PART: usize = 10;

/// What the cluster can run out of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// Disk space for file content.
    Bytes,
    /// Records of files.
    Files,
    /// Records of pieces.
    Pieces,
}

impl Measure {
    /// Pieces are estimated: each file has a last one that is not full.
    pub fn of(self, usage: Usage) -> u64 {
        let amount = match self {
            Self::Bytes => usage.bytes,
            Self::Files => usage.files,
            Self::Pieces => usage.files + usage.bytes / i64::from(PIECE_BYTES),
        };
        amount.max(0) as u64
    }
}

/// Logs, artifacts and volumes without a claim count as one namespace without a name.
fn namespace_of(volume: &Volume) -> &str {
    volume.claim.as_ref().map_or("", |claim| &claim.namespace)
}

impl<'a> Records<'a> {
    /// What each volume stores, including the internal ones. Snapshots add to its files, and share its bytes.
    pub fn holdings(self) -> impl Iterator<Item = (Volume, Usage)> + use<'a> {
        let internal = [LOGS, ARTIFACTS].into_iter().filter_map(move |handle| self.volume(handle));
        self.volumes().chain(internal).map(move |volume| {
            let mut usage = self.tree(&volume.handle).usage();
            usage.files += self.snapshots(&volume.handle).iter().map(|it| it.usage.files).sum::<i64>();
            (volume, usage)
        })
    }

    /// Whether no namespace holds more than that of this volume or snapshot.
    fn holds_most(self, tree: &str, measure: Measure) -> bool {
        let Some(own) = tree.split('@').next().and_then(|handle| self.volume(handle)) else { return true };
        let mut sums: BTreeMap<String, u64> = BTreeMap::new();
        for (volume, usage) in self.holdings() {
            *sums.entry(namespace_of(&volume).to_owned()).or_default() += measure.of(usage);
        }
        sums.get(namespace_of(&own)) >= sums.values().max()
    }

    /// Whether writes to this volume must leave some of each disk to other namespaces. With one namespace in use, they need not.
    pub fn must_spare_disks(self, handle: &str) -> bool {
        let Some(own) = self.volume(handle) else { return false };
        let is_in_use = |name: &str| {
            let is_built_in = name == "default" || name.starts_with("kube-");
            !is_built_in || self.volumes().any(|volume| namespace_of(&volume) == name)
        };
        let mut names = self.0.of(&Resource::fixed("namespaces"), None).map(|(key, _)| key.name);
        names.any(|name| name != namespace_of(&own) && is_in_use(name))
            && self.holds_most(handle, Measure::Bytes)
    }

    /// Fails unless this volume or snapshot may add so many files to the cluster.
    pub fn check_files(self, tree: &str, added: usize) -> Result<(), Error> {
        self.allowance(tree, Measure::Files, added as u64)?;
        let count = self.file_count() + added;
        if count <= MAX_FILES { Ok(()) } else { self.check(tree, Measure::Files, count) }
    }

    pub(super) fn check_pieces(self, tree: &str, added: usize) -> Result<(), Error> {
        let count = self.piece_count() + added;
        if count <= MAX_PIECES { Ok(()) } else { self.check(tree, Measure::Pieces, count) }
    }

    fn check(self, tree: &str, measure: Measure, count: usize) -> Result<(), Error> {
        let limits = self.limits();
        let (limit, noun, remedy) = match measure {
            Measure::Files => {
                (limits.files, "files", "remove files or snapshots, or pack files into archives")
            }
            _ => (limits.pieces, "pieces", "remove files"),
        };
        if count <= limit || (count <= limit + limit / OTHERS_PART && !self.holds_most(tree, measure)) {
            return Ok(());
        }
        let raising = limits.remedy.map(|remedy| format!(". {remedy}")).unwrap_or_default();
        Err(Error::NoSpace(format!(
            "the cluster holds its limit of {limit} {noun}; {remedy}. `gaggle status` names the largest volumes{raising}"
        )))
    }
}
