//! How a desktop's image enters the cluster: a user on that desktop names it, and it gets a second tag for their namespace.

use super::catalog::{Arrival, Catalog, is_from_registry};
use super::{Builds, digest_alias};
use crate::Agent;
use crate::engine::{Engine, EngineError, ImageDetails};
use crate::planner::ImageIndex;
use gaggle_base::pods::LocalImages;
use gaggle_sched::images::{self, Build, names};
use gaggle_sched::scheduler::familiar;
use gaggle_sched::state::{Resource, Store};
use std::collections::BTreeSet;
use std::time::Duration;

/// After this the request fails, since going on could run an earlier build.
const INSPECT_WITHIN: Duration = Duration::from_secs(20);
/// The resources whose objects run pods now or later.
const WORKLOADS: [&str; 11] = [
    "cronjobs",
    "cronworkflows",
    "daemonsets",
    "deployments",
    "jobs",
    "pods",
    "replicasets",
    "replicationcontrollers",
    "statefulsets",
    "workflows",
    "workflowtemplates",
];

#[async_trait::async_trait]
impl LocalImages for Agent {
    async fn enter(&self, namespace: &str, image: &str) -> Result<(), String> {
        self.enter_image(namespace, image).await.map(drop)
    }
}

impl Agent {
    /// Makes this desktop's build of an image that of the namespace, and returns it. With a quorum, all nodes know that when
    /// this returns. `None` if Docker has no such image, or if the cluster's build stays.
    ///
    /// # Errors
    /// Docker hangs, or fails although it has a new build; or the leader does not record the build.
    pub async fn enter_image(&self, namespace: &str, image: &str) -> Result<Option<Build>, String> {
        let name = familiar(image);
        if names::is_internal(&name) || self.builds.catalog().is_personal {
            return Ok(None);
        }
        // Neither a stopped Docker nor an invalid name must fail every write.
        let unless_rebuilt = |error: String| {
            if self.builds.view.read(|store| self.builds.catalog().has_new_build(store, namespace, &name)) {
                return Err(format!("cannot give the cluster this node's new build of {name}: {error}"));
            }
            Ok(None)
        };
        let engine = match self.engine_now() {
            Ok(engine) => engine,
            Err(error) => return unless_rebuilt(error.to_string()),
        };
        let local = match tokio::time::timeout(INSPECT_WITHIN, engine.image_details(&name)).await {
            Ok(Ok(local)) => local,
            Ok(Err(EngineError::NotFound(_))) => return Ok(None),
            Ok(Err(error)) => return unless_rebuilt(error.to_string()),
            Err(_) => {
                return Err(format!("this node's Docker does not say whether it has {name}; try again"));
            }
        };
        let entered = match names::digest_of(&name) {
            Some(_) => enter_digest(&*engine, namespace, &name).await.map(|()| None),
            None => self.builds.enter(&*engine, namespace, &name, &local).await,
        };
        entered.map_err(|error| format!("cannot give the cluster this node's image {name}: {error}"))
    }
}

async fn enter_digest(engine: &dyn Engine, namespace: &str, name: &str) -> Result<(), EngineError> {
    let images = engine.images().await?;
    // Only listed names pass, since Docker would also take the beginning of an id.
    let index = ImageIndex::new(&images);
    let image = images.iter().find(|image| index.find(name) == Some(&image.id));
    let is_desktops = |tags: &[String]| {
        let (internal, own): (Vec<_>, Vec<_>) =
            tags.iter().filter(|tag| !tag.contains('@')).partition(|tag| names::is_internal(tag));
        internal.is_empty() || !own.is_empty()
    };
    let alias = digest_alias(&names::private(namespace, name));
    match image.filter(|image| is_desktops(&image.names)).zip(alias) {
        Some((image, alias)) if !image.names.contains(&alias) => engine.tag_image(&image.id, &alias).await,
        _ => Ok(()),
    }
}

impl Builds {
    async fn enter(
        &self,
        engine: &dyn Engine,
        namespace: &str,
        name: &str,
        local: &ImageDetails,
    ) -> Result<Option<Build>, EngineError> {
        if self.catalog().build(name, &local.id).is_none() {
            self.sync(engine).await?;
        }
        let private = names::private(namespace, name);
        if self.view.read(|store| self.catalog().takes_precedence(store, namespace, name, local)) {
            self.add_tag(engine, &local.id, &private, Arrival::Changed).await?;
        }
        let catalog = self.catalog();
        let is_unpublished = |tag: &str| {
            let own = catalog.tags.get(tag).map(|entry| &entry.build);
            own.is_some_and(|own| {
                let current = self.view.read(|store| images::current(store, tag, &own.architecture));
                current.is_none_or(|current| own.supersedes(&current.build))
            })
        };
        if is_unpublished(&private) || is_unpublished(&names::for_all(name)) {
            self.publish_now(engine).await?;
        }
        Ok(catalog.build(&private, &local.id).filter(|build| build.required).cloned())
    }

    /// Release 0.4.0 published every tag of a desktop. Before this node withdraws such a record, the namespaces whose
    /// workloads name the image get it.
    pub(super) async fn carry_over(&self, engine: &dyn Engine) -> Result<(), EngineError> {
        let catalog = self.catalog();
        for (namespace, name) in self.view.read(|store| catalog.to_carry_over(store, &self.node)) {
            let entry = &catalog.tags[&name];
            let private = names::private(&namespace, &name);
            match self.add_tag(engine, &entry.id, &private, Arrival::Copied(entry.build.clone())).await {
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => tracing::warn!(%error, namespace, name, "cannot keep a workload's image"),
                Ok(()) => {}
            }
        }
        Ok(())
    }
}

impl Catalog {
    /// Whether naming `local`, this desktop's image under `name`, changes what the namespace runs.
    fn takes_precedence(&self, store: &Store, namespace: &str, name: &str, local: &ImageDetails) -> bool {
        let own = self.tags.get(name).filter(|own| own.id == local.id && !self.is_shared(name, &own.id));
        let Some((own, tag)) = own.zip(self.resolve(store, namespace, name)) else { return false };
        let here = self.tags.get(&tag).filter(|_| tag != name);
        let current = images::current(store, &tag, &own.build.architecture).map(|current| current.build);
        if here.is_some_and(|here| here.id == own.id) && self.missing(store, &tag, Some(&own.id)).is_none() {
            return false;
        }
        // Only a later load supersedes a user's own build. Any later build supersedes a copy.
        let is_loaded = names::is_for_all(&tag) || here.is_some_and(|here| here.loaded);
        let is_copy = own.fetched.is_some() || is_from_registry(name, local);
        let is_later = |other: &Build| other.version > own.build.version && other.id != own.build.id;
        !((is_loaded || is_copy) && current.as_ref().or(here.map(|here| &here.build)).is_some_and(is_later))
    }

    /// Whether the desktop had a build of `name` that the namespace lacks, when its images were last listed.
    fn has_new_build(&self, store: &Store, namespace: &str, name: &str) -> bool {
        self.tags.get(name).filter(|own| own.build.required).is_some_and(|own| {
            let local = ImageDetails { id: own.id.clone(), ..ImageDetails::default() };
            self.takes_precedence(store, namespace, name, &local)
        })
    }

    /// Namespaces, each with a tag of the desktop that its workloads name and that `node` has published.
    fn to_carry_over(&self, store: &Store, node: &str) -> BTreeSet<(String, String)> {
        let is_desktops = |(tag, build): &(String, Build)| {
            self.tags
                .get(tag)
                .is_some_and(|entry| entry.build.id == build.id && !self.is_shared(tag, &entry.id))
        };
        let tags: BTreeSet<_> =
            images::published_by(store, node).filter(is_desktops).map(|(tag, _)| tag).collect();
        let mut named = BTreeSet::new();
        for resource in WORKLOADS.into_iter().filter(|_| !tags.is_empty()) {
            for (key, object) in store.list(&Resource::fixed(resource), None) {
                let images = names::named_in(&object.decoded()["spec"]);
                named.extend(images.intersection(&tags).map(|name| (key.namespace.clone(), name.clone())));
            }
        }
        named.retain(|(namespace, name)| !self.tags.contains_key(&names::private(namespace, name)));
        named
    }
}
