//! Which image a start needs, and whether this desktop has it.

use super::backoff::{after, delay};
use super::{Action, Draft, Input, PullState, Waiting};
use crate::engine::Image;
use crate::images::{Access, Catalog, digest_alias, is_tracked};
use crate::spec::ImageWish;
use gaggle_sched::images::{self, NO_BUILD, PINS, Pins, pinned_name};
use gaggle_sched::scheduler::familiar;
use k8s_openapi::api::core::v1::Container;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The images on this desktop.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageIndex {
    /// Content ids, by every name that the image answers to.
    ids: BTreeMap<String, String>,
    /// What a registry has them as (`nginx@sha256:...`), by content id.
    digests: BTreeMap<String, String>,
    pub(crate) catalog: Arc<Catalog>,
}

impl ImageIndex {
    pub fn new(images: &[Image]) -> Self {
        let named = |image: &Image| {
            let names = image.names.iter().chain(&image.digests).map(|name| familiar(name));
            names.chain([image.id.clone()]).map(|name| (name, image.id.clone())).collect::<Vec<_>>()
        };
        let digest = |image: &Image| Some((image.id.clone(), image.digests.iter().min()?.clone()));
        Self {
            ids: images.iter().flat_map(named).collect(),
            digests: images.iter().filter_map(digest).collect(),
            catalog: Arc::default(),
        }
    }

    /// The content id of an image as a pod names it.
    pub fn find(&self, image: &str) -> Option<&str> {
        self.ids.get(&self.alias(image).unwrap_or_else(|| familiar(image))).map(String::as_str)
    }

    /// The name to create containers with, if the engine does not know the image by its digest.
    fn alias(&self, image: &str) -> Option<String> {
        let name = familiar(image);
        digest_alias(&name).filter(|_| !self.ids.contains_key(&name))
    }

    /// The id here of one build of an image. It differs from the build's own between Docker's two image stores.
    fn find_build(&self, image: &str, build: &str) -> Option<&str> {
        let tagged = self
            .find(image)
            .filter(|id| self.catalog.build(&familiar(image), id).is_some_and(|own| own.id == build));
        let by_id = || self.find(build).filter(|_| build.starts_with("sha256:"));
        tagged.or_else(by_id).or_else(|| self.find(&pinned_name(image, build)))
    }

    /// An image as statuses name it, by its content id: what it can be pulled as, if a registry has it. (Kubernetes on
    /// Docker, `cri-dockerd`.)
    pub fn told(&self, id: &str) -> String {
        match self.digests.get(id) {
            Some(digest) => format!("docker-pullable://{digest}"),
            None => format!("docker://{id}"),
        }
    }

    /// Every name, sorted, without content ids.
    pub fn names(&self) -> Vec<String> {
        self.ids.keys().filter(|name| !name.starts_with("sha256:")).cloned().collect()
    }

    /// The [names](Self::names) that the cluster may know of. Whoever knows an image's digest can run it.
    pub(crate) fn shared_names(&self) -> Vec<String> {
        let mut names = self.names();
        if self.catalog.confinement.is_confined() {
            names.retain(|name| !name.contains('@') && self.access(name) != Access::Private);
        }
        names
    }

    /// A name that no image has here is free for the cluster's use.
    fn access(&self, image: &str) -> Access {
        self.find(image).map_or(Access::Full, |id| self.catalog.access(&familiar(image), id))
    }
}

/// Kubernetes' default: `Always` for `:latest` and untagged names.
pub fn pull_policy(container: &Container) -> &str {
    match container.image_pull_policy.as_deref() {
        Some(policy) if !policy.is_empty() => policy,
        _ if familiar(container.image.as_deref().unwrap_or_default()).ends_with(":latest") => "Always",
        _ => "IfNotPresent",
    }
}

/// For how long a failed pull is shown as such before it shows as a back-off.
const FAILURE_SHOWN: Duration = Duration::from_secs(3);
/// How soon a pod that waits for the catalog looks at the images again.
const LISTED_WITHIN: Duration = Duration::from_secs(1);

/// The build of `image` that the pod has pinned for this node's architecture.
fn pinned_build(input: &Input, image: &str) -> Result<Option<String>, Waiting> {
    let annotations = input.context.pod.metadata.annotations.as_ref();
    let Some(text) = annotations.and_then(|all| all.get(PINS)).filter(|_| is_tracked(image)) else {
        return Ok(None);
    };
    let mut pins: Pins = serde_json::from_str(text).map_err(|error| {
        Waiting::new(
            "InvalidImageName",
            format!("the annotation {PINS} must map images to architectures to ids: {error}"),
        )
    })?;
    let architecture = &input.images.catalog.architecture;
    if architecture.is_empty() {
        // The engine's images are being listed for the first time.
        return Err(Waiting::new("ContainerCreating", ""));
    }
    Ok(pins.get_mut(image).and_then(|builds| builds.remove(architecture)))
}

/// The build to run for a tag that is the owner's on a confined node. It is run by its id, so that the tag stays as it is.
fn build_beside_owners(input: &Input, image: &str) -> Result<Option<String>, Waiting> {
    let catalog = &input.images.catalog;
    let access = input.images.access(image);
    let Some(id) = input.images.find(image).filter(|_| access != Access::Full) else { return Ok(None) };
    let tag = familiar(image);
    if catalog.build(&tag, id).is_none() {
        // It is about to be recorded.
        return Err(Waiting::new("ContainerCreating", ""));
    }
    let foreign = catalog.foreign(&tag, id).filter(|_| access == Access::Lent);
    if access == Access::Lent && foreign.is_none() {
        let newer = catalog.missing(input.context.store, &tag, Some(id));
        return Ok(Some(newer.map_or_else(|| id.to_owned(), |newer| newer.build.id)));
    }
    let current = images::current(input.context.store, &tag, &catalog.architecture).ok_or_else(|| {
        if let Some(built) = foreign {
            let message = format!("{NO_BUILD} ({}): its owner's image is built for {built}", catalog.architecture);
            return Waiting::new("ErrImagePull", message);
        }
        let message = format!(
            "the node is confined, and its image \"{image}\" is its owner's. Pull or load the image on another node, or \
             have the owner share it with `docker save {image} | sudo gaggle image load -`"
        );
        Waiting::new("ImageNotShared", message)
    })?;
    Ok(Some(current.build.id))
}

/// The name to create the container with, if its image is there for this start; else why not, and a pull if one is due.
pub fn ready(
    input: &Input,
    container: &Container,
    restart_count: u32,
    draft: &mut Draft,
) -> Result<String, Waiting> {
    let image = container.image.as_deref().unwrap_or_default();
    let build = match pinned_build(input, image) {
        Ok(None) => build_beside_owners(input, image),
        pinned => pinned,
    };
    let Some(build) = build.inspect_err(|_| draft.wake(after(input.now, LISTED_WITHIN)))? else {
        fetch(input, container, image, restart_count, draft)?;
        return Ok(input.images.alias(image).unwrap_or_else(|| image.to_owned()));
    };
    if let Some(id) = input.images.find_build(image, &build) {
        // The tag could move before the container is created.
        return Ok(id.to_owned());
    }
    // While the build is current, it is fetched under its tag, like any other.
    let tag = familiar(image);
    let current = images::current(input.context.store, &tag, &input.images.catalog.architecture);
    let was_fetched = input.memory.pulls.get(&(container.name.clone(), restart_count));
    let by_tag = current.is_some_and(|current| current.build.id == build)
        && input.images.access(image) == Access::Full
        && input.images.catalog.missing(input.context.store, &tag, input.images.find(image)).is_some()
        && was_fetched.is_none_or(|pull| pull.state != PullState::Done);
    let name = if by_tag { image.to_owned() } else { pinned_name(image, &build) };
    fetch(input, container, &name, restart_count, draft)?;
    draft.wake(after(input.now, LISTED_WITHIN));
    Err(Waiting::new("ContainerCreating", ""))
}

/// Whether `image` is there; else why not, and a pull if one is due.
fn fetch(
    input: &Input,
    container: &Container,
    image: &str,
    restart_count: u32,
    draft: &mut Draft,
) -> Result<(), Waiting> {
    let creating = || Waiting::new("ContainerCreating", "");
    if image.is_empty() || image.chars().any(|c| c.is_whitespace() || c.is_control()) {
        let message = format!("couldn't parse image name \"{image}\": invalid reference format");
        return Err(Waiting::new("InvalidImageName", message));
    }
    let id = input.images.find(image);
    let present = id.is_some_and(|id| input.images.catalog.foreign(&familiar(image), id).is_none());
    // A restart does not wait for a newer build.
    let current = present
        && (restart_count > 0
            || input.images.catalog.missing(input.context.store, &familiar(image), id).is_none());
    let pull = |draft: &mut Draft| {
        let (wish, unusable_secrets) = ImageWish::of(&input.context, image);
        let container = container.name.clone();
        draft.actions.push(Action::Pull { container, restart_count, wish, unusable_secrets });
    };
    let follows_source = || input.images.catalog.follows_source(input.context.store, &familiar(image));
    let known = input.memory.pulls.get(&(container.name.clone(), restart_count));
    let Some(known) = known else {
        return match pull_policy(container) {
            "Never" if id.is_none() => Err(Waiting::new(
                "ErrImageNeverPull",
                format!("Container image \"{image}\" is not present with pull policy of Never"),
            )),
            "Never" if current => Ok(()),
            "IfNotPresent" if current && (restart_count > 0 || !follows_source()) => Ok(()),
            _ => {
                pull(draft);
                Err(creating())
            }
        };
    };
    // The engine lists a new image before the catalog has its architecture.
    let is_new = id.is_some_and(|id| input.images.catalog.has_yet_to_record(&familiar(image), id));
    if is_new && known.state == PullState::Failed {
        draft.wake(after(input.now, LISTED_WITHIN));
    }
    match (known.state, &known.failure) {
        (PullState::Done, _) if present => Ok(()),
        // It was removed since, or replaced by an image of another architecture.
        (PullState::Done, _) => {
            pull(draft);
            Err(creating())
        }
        (PullState::Pending, None) => Err(creating()),
        // Somebody else has put it there.
        (PullState::Failed, _) if current && !is_new && pull_policy(container) != "Always" => Ok(()),
        (PullState::Failed, None) => {
            pull(draft);
            Err(creating())
        }
        (state, Some(failure)) => {
            let retry_at = after(failure.at, delay(known.failures));
            let shown_until = after(failure.at, FAILURE_SHOWN);
            if state == PullState::Failed {
                if input.now < retry_at {
                    draft.wake(if input.now < shown_until { shown_until } else { retry_at });
                } else {
                    pull(draft);
                }
            }
            Err(if input.now < shown_until {
                Waiting::new("ErrImagePull", failure.message.clone())
            } else {
                Waiting::new(
                    "ImagePullBackOff",
                    format!("Back-off pulling image \"{image}\": ErrImagePull: {}", failure.message),
                )
            })
        }
    }
}
