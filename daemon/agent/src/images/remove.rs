//! Removal of the cluster's tags.

use super::digest_alias;
use super::holds::hold_name;
use crate::engine::{Engine, PAUSE_IMAGE};
use crate::{Agent, EngineError};
use gaggle_sched::images::names;
use gaggle_sched::scheduler::familiar;

impl Agent {
    /// Removes a tag of the cluster from this node's Docker, and the image with its last tag. Returns whether it was there.
    ///
    /// # Errors
    /// A container uses the image, or Docker does not answer.
    pub async fn remove_image(&self, name: &str) -> Result<bool, String> {
        let name = familiar(name);
        let name = digest_alias(&name).unwrap_or(name);
        if name == PAUSE_IMAGE {
            return Err("every pod needs it".into());
        }
        let engine = self.engine_now().map_err(|error| error.to_string())?;
        let images = self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        let catalog = self.builds.catalog();
        let image = images.iter().find(|image| image.names.iter().any(|own| familiar(own) == name));
        if !image.is_some_and(|image| catalog.is_shared(&name, &image.id)) {
            return Ok(false);
        }
        let held = catalog.tags.get(&name).and_then(|entry| hold_name(&name, &entry.build.id));
        self.builds.release(&*engine, |other, _| Some(other) == held.as_deref()).await;
        match remove_tag(&*engine, &name).await {
            Ok(()) | Err(EngineError::NotFound(_)) => {}
            Err(EngineError::Conflict(_)) => {
                return Err("a container uses it; delete the pods that run it, also finished ones".into());
            }
            Err(error) => return Err(error.to_string()),
        }
        self.builds.sync(&*engine).await.map_err(|error| error.to_string())?;
        Ok(true)
    }
}

/// Removes a tag, and the image with its last tag. An image that was pulled by digest has that as a further name, which
/// would keep it.
pub(crate) async fn remove_tag(engine: &dyn Engine, tag: &str) -> Result<(), EngineError> {
    let images = engine.images().await?;
    let is_last = |names: &[String]| names.iter().filter(|name| !name.contains('@')).eq([tag]);
    let image = images.iter().find(|image| names::is_internal(tag) && is_last(&image.names));
    for digest in image.iter().flat_map(|image| &image.digests).filter(|digest| !names::is_internal(digest)) {
        match engine.remove_image(digest).await {
            Ok(()) | Err(EngineError::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
    }
    engine.remove_image(tag).await
}
