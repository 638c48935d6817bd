//! A namespace's own limits on what its volumes hold, whatever their claims ask for.

use super::{Error, Measure, Records};
use crate::scheduler::quantity;
use crate::state::{Key, Resource};

/// The annotation of a namespace with the most bytes in all its shared volumes.
pub const MAX_VOLUME_BYTES: &str = "gaggle.dev/max-volume-bytes";
/// The same for their files, with those in snapshots.
pub const MAX_VOLUME_FILES: &str = "gaggle.dev/max-volume-files";

impl Records<'_> {
    /// What the namespace of this volume or snapshot may still add, or an error if that is less than `needed`.
    pub fn allowance(self, tree: &str, measure: Measure, needed: u64) -> Result<u64, Error> {
        let (annotation, noun) = match measure {
            Measure::Bytes => (MAX_VOLUME_BYTES, "bytes"),
            Measure::Files => (MAX_VOLUME_FILES, "files"),
            Measure::Pieces => return Ok(u64::MAX),
        };
        let claim = tree.split('@').next().and_then(|handle| self.volume(handle)?.claim);
        let stated = claim.and_then(|claim| {
            let namespace = self.0.get(&Key::new(Resource::fixed("namespaces"), "", &claim.namespace))?;
            Some((namespace.annotation(annotation)?, claim.namespace))
        });
        let Some((text, namespace)) = stated else { return Ok(u64::MAX) };
        let limit = quantity::units(text).ok().and_then(|units| u64::try_from(units).ok());
        let own =
            self.holdings().filter(|(it, _)| it.claim.as_ref().is_some_and(|it| it.namespace == namespace));
        let used: u64 = own.map(|(_, usage)| measure.of(usage)).sum();
        match (limit.unwrap_or(0).saturating_sub(used), limit) {
            (left, _) if left >= needed => Ok(left),
            (_, Some(_)) => Err(Error::NoSpace(format!(
                "the volumes of the namespace {namespace} may hold {text} {noun}; remove files or snapshots, or have an \
                 administrator raise its annotation {annotation}"
            ))),
            (_, None) => Err(Error::NoSpace(format!(
                "the namespace's {annotation} is {text:?}: set it to a quantity such as 50Gi or 1000"
            ))),
        }
    }
}
