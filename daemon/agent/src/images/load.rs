//! `gaggle image load`.

use super::{Arrival, check_architecture, retag};
use crate::Agent;
use crate::engine::{Engine, EngineError};
use crate::planner::ImageIndex;
use gaggle_base::pods::{ByteStream, StreamError};
use gaggle_sched::images::{architecture, names};
use gaggle_sched::scheduler::familiar;

/// The namespaces that get the loaded images.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// The namespace of the user who loads them.
    Namespace,
    /// That namespace, and all that have no build of their own.
    All,
}

impl Agent {
    /// Loads a `docker save` archive, and returns the tags that its images got. New pods then run these images.
    ///
    /// # Errors
    /// Among others, if an image that this node cannot run would replace one that it can. The archive's other images are
    /// loaded all the same.
    pub async fn load_image(
        &self,
        archive: ByteStream,
        namespace: &str,
        audience: Audience,
    ) -> Result<Vec<String>, StreamError> {
        let engine = self.engine_now()?;
        let own = namespace.to_owned();
        let archive = retag::with_names(archive, move |name| match audience {
            Audience::Namespace => names::private(&own, &names::origin(name)),
            Audience::All => names::for_all(&names::origin(name)),
        });
        let loaded = async {
            let before = ImageIndex::new(&self.builds.sync(&*engine).await?);
            let mut tags = Vec::new();
            let mut refusals = Vec::new();
            for tag in engine.load(archive).await?.iter().map(|name| familiar(name)) {
                match self.restore_native(&*engine, &tag, before.find(&tag)).await? {
                    Some(why) => refusals.push(why),
                    None => tags.push(tag),
                }
            }
            for tag in &tags {
                self.builds.record(&*engine, tag, Arrival::Loaded).await?;
                let used = self.resolve_image(namespace, &names::origin(tag));
                if let Some(private) = used.filter(|used| used != tag && names::namespace_of(used).is_some())
                {
                    self.builds.add_tag(&*engine, tag, &private, Arrival::Loaded).await?;
                }
            }
            self.builds.publish_now(&*engine).await?;
            Ok::<_, EngineError>((tags, refusals))
        };
        match loaded.await {
            Ok((tags, refusals)) if refusals.is_empty() => Ok(tags),
            Ok((_, refusals)) => Err(StreamError::BadRequest(refusals.join("\n"))),
            Err(error) if error.is_unreachable() => Err(StreamError::Unavailable(error.to_string())),
            Err(error) => Err(StreamError::BadRequest(format!(
                "Docker does not take the archive: {error}. It must be what `docker save NAME` writes, plain or gzipped"
            ))),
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
        let name = names::origin(name);
        Ok(Some(format!(
            "{name} is built for {built}, so it does not replace this node's {name} for {node}. Load it on an {built} \
             node, or build it with `docker build --platform linux/{node}`"
        )))
    }

    /// A warning if this node cannot run the image of a tag.
    pub fn image_warning(&self, tag: &str) -> Option<String> {
        let catalog = self.builds.catalog();
        let built = &catalog.tags.get(tag)?.build.architecture;
        let name = names::origin(tag);
        let node = &catalog.architecture;
        (built != node).then(|| {
            format!(
                "{name} is built for {built}, and this node is {node}. For such nodes, build it with `docker build \
                 --platform linux/{node}`"
            )
        })
    }
}
