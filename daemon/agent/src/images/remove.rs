//! Removal of an image on request.

use super::Access;
use super::holds::hold_name;
use crate::engine::PAUSE_IMAGE;
use crate::{Agent, EngineError};
use gaggle_sched::scheduler::familiar;

impl Agent {
    /// Removes a name from this node's Docker, and the image with its last name. Returns whether it was there.
    ///
    /// # Errors
    /// A container uses the image, it is the owner's on a confined node, or Docker does not answer.
    pub async fn remove_image(&self, name: &str) -> Result<bool, String> {
        let name = familiar(name);
        if name == PAUSE_IMAGE {
            return Err("every pod needs it".into());
        }
        let engine = self.engine_now().map_err(|error| error.to_string())?;
        let entry = self.builds.catalog().tags.get(&name).cloned();
        let held = entry.and_then(|entry| hold_name(&name, &entry.build.id));
        self.builds.release(&*engine, |other, _| Some(other) == held.as_deref()).await;
        let images = engine.images().await.map_err(|error| error.to_string())?;
        let wanted: Vec<_> = super::digest_alias(&name).into_iter().chain([name]).collect();
        // Only listed names go to Docker, which would also take the beginning of an id.
        let names = images.iter().flat_map(|image| image.names.iter().map(|name| (name, &image.id)));
        let names: Vec<_> = names.filter(|(own, _)| wanted.contains(&familiar(own))).collect();
        let mut was_there = false;
        for (name, id) in names {
            // The catalog does not say who pulled an image by its digest.
            let is_unknown = self.confinement.is_confined() && name.contains('@');
            if is_unknown || self.builds.catalog().access(&familiar(name), id) != Access::Full {
                return Err(
                    "the node is confined, and the image is its owner's; run `docker rmi` there".into()
                );
            }
            match engine.remove_image(name).await {
                Ok(()) | Err(EngineError::NotFound(_)) => was_there = true,
                Err(EngineError::Conflict(_)) => {
                    return Err("a container uses it; delete the pods that run it, also finished ones".into());
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        Ok(was_there)
    }
}
