//! The cluster's limits on files and pieces. Every node holds all records, so they follow the smallest node's memory.

use super::{MAX_FILES, MAX_PIECES, Records};
use crate::scheduler::quantity;
use crate::state::{Object, Resource};

/// On a node without `--memory`. It offers three quarters of its memory to pods, but holds the records outside that cap.
pub const DEFAULT_MEMORY_CAP_LABEL: &str = "gaggle.dev/default-memory-cap";

/// Up to this memory, the limits are [`MAX_FILES`] and [`MAX_PIECES`].
const LEAST_GIB: usize = 4;
/// They grow in proportion up to this memory, at which a snapshot still fits its own limit.
const MAX_GIB: usize = 16;

/// How many files and pieces the cluster may have, for the namespace that has the most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// With directories and links.
    pub files: usize,
    /// Each counts once, however many copies it has.
    pub pieces: usize,
    /// What would raise them, if anything does.
    pub remedy: Option<String>,
}

/// Rounded up, since a kernel reports less than is installed.
fn memory_gib(node: &Object) -> usize {
    let bytes = node.value()["status"]["capacity"]["memory"].as_str().and_then(|it| quantity::units(it).ok());
    let bytes = bytes.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0);
    let bytes =
        if node.label(DEFAULT_MEMORY_CAP_LABEL).is_some() { bytes.saturating_add(bytes / 3) } else { bytes };
    bytes.div_ceil(1 << 30) as usize
}

impl Records<'_> {
    /// Nodes that are off count too.
    pub fn limits(self) -> Limits {
        let nodes = self.0.of(&Resource::fixed("nodes"), None);
        let smallest = nodes.map(|(key, node)| (memory_gib(node), key.name)).min();
        let gib = smallest.map_or(0, |(gib, _)| gib).clamp(LEAST_GIB, MAX_GIB);
        let remedy = smallest.filter(|_| gib < MAX_GIB).map(|(memory, name)| {
            format!("The limit follows the {memory} GiB of memory that node {name} offers")
        });
        Limits { files: MAX_FILES / LEAST_GIB * gib, pieces: MAX_PIECES / LEAST_GIB * gib, remedy }
    }
}
