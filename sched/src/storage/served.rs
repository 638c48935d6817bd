//! Served volumes: read-only claims whose files stay with a client. Their PersistentVolume is their only record.

use super::{FEATURES_LABEL, Records};
use crate::claims::{SERVED_DRIVER, VOLUMES};
use crate::state::{Key, Resource};

/// This release's value of [`FEATURES_LABEL`]. From 3 on, a node knows served volumes, keeps room for small namespaces,
/// and has [limits](super::Limits) that follow memory.
pub const FEATURES: u32 = 3;

/// Whether a node with this value of [`FEATURES_LABEL`] knows served volumes.
pub(crate) fn knows_served_volumes(features: Option<&str>) -> bool {
    features.and_then(|value| value.parse::<u32>().ok()).is_some_and(|value| value >= 3)
}

impl<'a> Records<'a> {
    /// The claim of the served volume with this handle.
    pub fn served_claim(self, handle: &str) -> Option<Key> {
        let spec = &self.0.get(&Key::new(VOLUMES, "", handle))?.value()["spec"];
        let reference = &spec["claimRef"];
        let claim =
            Key::new(crate::claims::CLAIMS, reference["namespace"].as_str()?, reference["name"].as_str()?);
        let is_served = spec["csi"]["driver"] == SERVED_DRIVER && spec["csi"]["volumeHandle"] == handle;
        (is_served && reference["uid"] == self.0.get(&claim)?.uid()).then_some(claim)
    }

    /// The handle of the served volume that a claim is bound to.
    pub fn served_handle(self, claim: &Key) -> Option<&'a str> {
        let handle = self.0.get(claim)?.value()["spec"]["volumeName"].as_str()?;
        (self.served_claim(handle)? == *claim).then_some(handle)
    }

    /// The names of the nodes, on or off, whose release lacks served volumes.
    pub fn nodes_without_served_volumes(self) -> Vec<String> {
        let nodes = self.0.of(&Resource::fixed("nodes"), None);
        let older = nodes.filter(|(_, node)| !knows_served_volumes(node.label(FEATURES_LABEL)));
        older.map(|(key, _)| key.name.to_owned()).collect()
    }
}
