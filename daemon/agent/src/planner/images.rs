//! Which image a start needs, and whether this node has it.

use super::action::Action;
use super::backoff::{after, delay};
use super::draft::{Draft, Waiting};
use super::input::Input;
use super::memory::PullState;
use crate::images::is_tracked;
use crate::spec::PullSpec;
use gaggle_sched::images::{self, PINS, Pins, names, pinned_name};
use gaggle_sched::scheduler::familiar;
use k8s_openapi::api::core::v1::Container;
use std::time::Duration;

/// Kubernetes' default: `Always` for `:latest` and untagged names.
pub(crate) fn pull_policy(container: &Container) -> &str {
    match container.image_pull_policy.as_deref() {
        Some(policy) if !policy.is_empty() => policy,
        _ if familiar(container.image.as_deref().unwrap_or_default()).ends_with(":latest") => "Always",
        _ => "IfNotPresent",
    }
}

/// For how long a failed pull is shown as such before it shows as a back-off.
const FAILURE_SHOWN: Duration = Duration::from_secs(3);
/// Poll interval of a pod that waits for the catalog.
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

/// The tag under which this node keeps the pod's image.
fn local_tag(input: &Input, image: &str) -> Result<String, Waiting> {
    let (store, namespace, catalog) = (input.context.store, input.context.namespace(), &input.images.catalog);
    let invalid =
        |why| Waiting::new("InvalidImageName", format!("couldn't parse image name \"{image}\": {why}"));
    if image.is_empty() || image.chars().any(|c| c.is_whitespace() || c.is_control()) {
        return Err(invalid("invalid reference format"));
    }
    let tag = catalog
        .resolve(store, namespace, image)
        .ok_or_else(|| invalid("it names no image of this namespace"))?;
    if names::is_internal(&tag) || catalog.has_source || catalog.is_personal {
        return Ok(tag);
    }
    let id = input.images.find(&tag);
    if id.is_some_and(|id| is_tracked(&tag) && catalog.build(&tag, id).is_none()) {
        // The tag's owner is unknown until the catalog records it.
        return Err(Waiting::new("ContainerCreating", ""));
    }
    // The plain tag is only for public images, and only if the desktop's users do not have that tag.
    let is_public = id.map_or(is_tracked(&tag), |id| catalog.is_shared(&tag, id))
        && PullSpec::of(&input.context, &tag).0.credentials.is_empty()
        && images::current(store, &tag, &catalog.architecture).is_none_or(|current| !current.build.required);
    Ok(if is_public { tag } else { names::private(namespace, &tag) })
}

/// The image name to create the container with. Otherwise the reason for waiting; requests a pull if one is due.
pub(super) fn ready(
    input: &Input,
    container: &Container,
    restart_count: u32,
    draft: &mut Draft,
) -> Result<String, Waiting> {
    let image = container.image.as_deref().unwrap_or_default();
    let namespace = input.context.namespace();
    let found = local_tag(input, image).and_then(|tag| Ok((pinned_build(input, image)?, tag)));
    let (pinned, tag) = found.inspect_err(|_| draft.wake(after(input.now, LISTED_WITHIN)))?;
    let Some(build) = pinned.as_deref().or_else(|| names::digest_of(&tag)) else {
        return fetch(input, container, &tag, restart_count, draft).map(|()| tag);
    };
    if let Some(id) = input.images.find_build(build, |tag| names::is_open_to(tag, namespace)) {
        // The tag could move before the container is created.
        return Ok(id.to_owned());
    }
    // While the build is current, it is fetched under its tag, like any other.
    let missing = input.images.catalog.missing(input.context.store, &tag, input.images.find(&tag));
    let was_fetched = input.memory.pulls.get(&(container.name.clone(), restart_count));
    let by_tag = missing.is_some_and(|current| current.build.id == build)
        && was_fetched.is_none_or(|pull| pull.state != PullState::Done);
    let name = if by_tag || pinned.is_none() {
        tag.clone()
    } else {
        input.images.catalog.private_tag(namespace, &pinned_name(&names::origin(&tag), build))
    };
    fetch(input, container, &name, restart_count, draft)?;
    draft.wake(after(input.now, LISTED_WITHIN));
    Err(Waiting::new("ContainerCreating", ""))
}

/// Succeeds if `image` is present. Otherwise gives the reason for waiting, and requests a pull if one is due.
fn fetch(
    input: &Input,
    container: &Container,
    image: &str,
    restart_count: u32,
    draft: &mut Draft,
) -> Result<(), Waiting> {
    let creating = || Waiting::new("ContainerCreating", "");
    let shown = container.image.as_deref().unwrap_or_default();
    let id = input.images.find(image);
    let present = id.is_some_and(|id| input.images.catalog.foreign(&familiar(image), id).is_none());
    // A restart does not wait for a newer build.
    let current = present
        && (restart_count > 0
            || input.images.catalog.missing(input.context.store, &familiar(image), id).is_none());
    let pull = |draft: &mut Draft| {
        let (request, unusable_secrets) = PullSpec::of(&input.context, image);
        let container = container.name.clone();
        draft.actions.push(Action::Pull { container, restart_count, request, unusable_secrets });
    };
    let follows_source = || input.images.catalog.follows_source(input.context.store, &familiar(image));
    let known = input.memory.pulls.get(&(container.name.clone(), restart_count));
    let Some(known) = known else {
        return match pull_policy(container) {
            "Never" if id.is_none() && input.images.find(shown).is_none() => Err(Waiting::new(
                "ErrImageNeverPull",
                format!("Container image \"{shown}\" is not present with pull policy of Never"),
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
        (PullState::Pending, None) => Err(creating()),
        // The image has arrived by another route.
        (PullState::Failed, _) if current && !is_new && pull_policy(container) != "Always" => Ok(()),
        // A pulled image was removed since, or replaced by one of another architecture.
        (PullState::Done, _) | (PullState::Failed, None) => {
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
                    format!("Back-off pulling image \"{shown}\": ErrImagePull: {}", failure.message),
                )
            })
        }
    }
}
