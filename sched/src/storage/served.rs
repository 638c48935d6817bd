//! Served volumes: read-only claims whose files stay with a client. Their PersistentVolume is their only record.

use super::Records;
use crate::claims::{SERVED_DRIVER, VOLUMES};
use crate::state::Key;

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
}
