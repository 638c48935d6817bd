//! `gaggle image load`.

use super::check_architecture;
use crate::Agent;
use crate::engine::{Engine, EngineError};
use crate::planner::ImageIndex;
use gaggle_base::pods::{ByteStream, StreamError};
use gaggle_sched::images::architecture;
use gaggle_sched::scheduler::familiar;

impl Agent {
    /// Loads a `docker save` archive and returns the names in it. New pods on every node then run these images.
    ///
    /// # Errors
    /// Among others, if an image that this node cannot run would replace one that it can. The archive's other images are
    /// loaded all the same.
    pub async fn load_image(&self, archive: ByteStream) -> Result<Vec<String>, StreamError> {
        let engine = self.engine_now()?;
        let loaded = async {
            let before = ImageIndex::new(&self.builds.sync(&*engine).await?);
            let mut names = Vec::new();
            let mut refusals = Vec::new();
            for name in engine.load(archive).await? {
                match self.restore_native(&*engine, &name, before.find(&name)).await? {
                    Some(why) => refusals.push(why),
                    None => names.push(name),
                }
            }
            self.builds.loaded(&*engine, &names).await.map(|()| (names, refusals))
        };
        match loaded.await {
            Ok((names, refusals)) if refusals.is_empty() => Ok(names),
            Ok((_, refusals)) => Err(StreamError::BadRequest(refusals.join("\n"))),
            Err(error) if error.is_unreachable() => Err(StreamError::Unavailable(error.to_string())),
            Err(error) => Err(StreamError::BadRequest(format!("Docker does not take the archive: {error}"))),
        }
    }

    /// Gives a tag back to the image `before`, if this node can run that one and not the new one. Returns why it did.
    async fn restore_native(
        &self,
        engine: &dyn Engine,
        name: &str,
        before: Option<&str>,
    ) -> Result<Option<String>, EngineError> {
        let node = self.builds.catalog().architecture.clone();
        let new = engine.image_details(name).await?;
        let Some(before) = before.filter(|_| check_architecture(&new.architecture, &node).is_err()) else {
            return Ok(None);
        };
        if check_architecture(&engine.image_details(before).await?.architecture, &node).is_err() {
            return Ok(None);
        }
        // The image goes with its last name.
        engine.remove_image(name).await?;
        engine.tag_image(before, name).await?;
        let built = architecture(&new.architecture);
        Ok(Some(format!(
            "{name} is built for {built}, so it does not replace this node's {name} for {node}. Load it on an {built} \
             node, or build it with `docker build --platform linux/{node}`"
        )))
    }

    /// A warning if this node cannot run its image of that name.
    pub fn image_warning(&self, name: &str) -> Option<String> {
        let catalog = self.builds.catalog();
        let built = &catalog.tags.get(&familiar(name))?.build.architecture;
        let node = &catalog.architecture;
        (built != node).then(|| {
            format!(
                "{name} is built for {built}, and this node is {node}. For such nodes, build it with `docker build \
                 --platform linux/{node}`"
            )
        })
    }
}
