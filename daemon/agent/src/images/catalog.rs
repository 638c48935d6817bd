//! The builds behind this node's tags, and the version that a changed tag gets. Pure.

use super::{check_architecture, contents};
use crate::engine::{Image, ImageDetails, PAUSE_IMAGE};
use gaggle_sched::confinement::Confinement;
use gaggle_sched::environments::{BASE_IMAGE, INSTALLERS_IMAGE};
use gaggle_sched::images::{self, Build, Published, architecture, names};
use gaggle_sched::scheduler::{familiar, repository};
use gaggle_sched::state::Store;
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The oldest of the earlier builds is forgotten beyond this number.
const MAX_EARLIER: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Catalog {
    /// The node's; empty until the engine's images have been listed for the first time.
    pub architecture: String,
    pub tags: BTreeMap<String, Entry>,
    /// The builds that the cluster's tags named before, the latest first. One that returns gets its id back.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub earlier: VecDeque<Earlier>,
    /// The second tags that the agent has given to pinned builds.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub held: BTreeSet<String>,
    #[serde(skip)]
    pub confinement: Confinement,
    /// The other architectures that the node can run.
    #[serde(skip)]
    pub(crate) emulated: BTreeSet<String>,
    /// Whether another Docker engine takes the place of registries, as in a lab.
    #[serde(skip)]
    pub(crate) has_source: bool,
    /// See [`crate::AgentConfig::is_personal`].
    #[serde(skip)]
    pub is_personal: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The image id on this node.
    pub id: String,
    pub build: Build,
    /// When the agent fetched it, unless the tag was a user's before. For an environment, when a pod last named it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetched: Option<Timestamp>,
    /// Its registry digests. Docker's containerd store uses those as ids, and the classic store does not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub digests: Vec<String>,
    /// It came from `gaggle image load` on this node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub loaded: bool,
    /// See [`ImageDetails::content`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<String>,
}

/// A build that a tag no longer names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Earlier {
    tag: String,
    content: String,
    /// [`Build::id`].
    id: String,
}

/// How a tag came to name an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// It did before the node first started.
    Found,
    /// A user changed it with Docker while the daemon was not running.
    ChangedEarlier,
    /// A user changed it with Docker just now.
    Changed,
    /// `gaggle image load`.
    Loaded,
    /// From its registry.
    Pulled,
    /// From its registry, in the hope that this has the required build.
    Substituted,
    /// From a peer.
    Copied(Build),
    /// From a peer, by its digest.
    CopiedUnversioned,
}

/// Whether a name can change its image. Images that each node makes for itself are left out.
pub(crate) fn is_tracked(name: &str) -> bool {
    ![PAUSE_IMAGE, BASE_IMAGE, INSTALLERS_IMAGE].contains(&name)
        && !name.contains("sha256:")
        && !name.contains(":sha256-")
}

impl Catalog {
    /// The build of a tag, unless the tag has moved since it was recorded.
    pub(crate) fn build(&self, tag: &str, id: &str) -> Option<&Build> {
        self.tags.get(tag).filter(|entry| entry.id == id).map(|entry| &entry.build)
    }

    /// Whether the agent made `tag` for the image `id`. The cluster neither uses nor moves any other tag, unless the
    /// engine has no other users, as in a lab.
    pub(crate) fn is_shared(&self, tag: &str, id: &str) -> bool {
        if self.is_personal {
            // Those are the tags of a node that shares the engine.
            return names::origin(tag) == tag;
        }
        // Release 0.4.0 also copied users' builds under their own names.
        let is_public = |entry: &Entry| entry.id == id && entry.fetched.is_some() && !entry.build.required;
        self.has_source
            || names::is_internal(tag)
            || self.held.contains(tag)
            || self.tags.get(tag).is_some_and(is_public)
    }

    /// The cluster's tags, with their builds.
    pub(crate) fn shared(&self) -> impl Iterator<Item = (&str, &Build)> {
        let shared = self.tags.iter().filter(|(tag, entry)| self.is_shared(tag, &entry.id));
        shared.map(|(tag, entry)| (tag.as_str(), &entry.build))
    }

    /// As [`names::resolve`], but it also knows the tags that this node has yet to publish.
    pub(crate) fn resolve(&self, store: &Store, namespace: &str, image: &str) -> Option<String> {
        if self.is_personal {
            return Some(familiar(image));
        }
        let name = names::resolve(store, namespace, image)?;
        if names::is_internal(&name) {
            return Some(name);
        }
        let own = [names::private(namespace, &name), names::for_all(&name)];
        own.into_iter().find(|tag| self.tags.contains_key(tag)).or(Some(name))
    }

    /// The tag for an image that only one namespace may use.
    pub(crate) fn private_tag(&self, namespace: &str, image: &str) -> String {
        if self.is_personal { familiar(image) } else { names::private(namespace, image) }
    }

    /// Whether a tag has appeared or moved since the engine's images were last listed.
    pub(crate) fn has_yet_to_record(&self, tag: &str, id: &str) -> bool {
        !self.architecture.is_empty() && is_tracked(tag) && self.build(tag, id).is_none()
    }

    /// The architecture of the image `id` under `tag`, if this node cannot run it.
    pub(crate) fn foreign(&self, tag: &str, id: &str) -> Option<&str> {
        let built = &self.build(tag, id)?.architecture;
        self.check_runs(built).is_err().then_some(built)
    }

    /// Checks that this node runs images of an architecture, natively or through an emulator.
    pub(crate) fn check_runs(&self, built: &str) -> Result<(), String> {
        if self.emulated.contains(architecture(built)) {
            return Ok(());
        }
        check_architecture(built, &self.architecture)
    }

    /// Whether the image `id` under `tag` is the wanted build or a newer one.
    pub(crate) fn satisfies(&self, tag: &str, id: &str, wanted: &Build) -> bool {
        id == wanted.id || self.build(tag, id).is_some_and(|own| !wanted.supersedes(own))
    }

    /// The current build of a tag, if this node lacks it. `id`: the tag's image here.
    pub(crate) fn missing(&self, store: &Store, tag: &str, id: Option<&str>) -> Option<Published> {
        let current = images::current(store, &source(store, tag, &self.architecture), &self.architecture)?;
        id.is_none_or(|id| !self.satisfies(tag, id, &current.build)).then_some(current)
    }

    /// Whether that engine is asked for a tag before each new pod, because it may have rebuilt it. A build that a user has
    /// put on a node takes precedence.
    pub(crate) fn follows_source(&self, store: &Store, tag: &str) -> bool {
        self.has_source
            && is_tracked(tag)
            && images::current(store, tag, &self.architecture).is_none_or(|current| !current.build.required)
    }

    /// The current builds that this node has under another id, by tag.
    pub(crate) fn equal_builds<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = (String, Build)> + 'a {
        self.tags.iter().filter_map(|(tag, entry)| {
            let current = images::current(store, tag, &entry.build.architecture)?.build;
            let is_equal = current.id != entry.build.id
                && is_current(store, tag, &current, &entry.digests, entry.content.as_deref());
            is_equal.then(|| (tag.clone(), current))
        })
    }

    /// Whether a tag that `accepts` takes has named this build before.
    pub(crate) fn had_build(&self, id: &str, accepts: impl Fn(&str) -> bool) -> bool {
        self.earlier.iter().any(|earlier| earlier.id == id && accepts(&earlier.tag))
    }

    /// The id here of the current build of a tag, under whichever tag this node has it.
    pub(crate) fn find_current(&self, store: &Store, tag: &str) -> Option<&str> {
        let source = source(store, tag, &self.architecture);
        let current = images::current(store, &source, &self.architecture)?.build;
        let is_equal = |entry: &&Entry| {
            entry.build.id == current.id
                || is_current(store, &source, &current, &entry.digests, entry.content.as_deref())
        };
        // A confined node does not reveal which images its owner has.
        let known = self
            .tags
            .iter()
            .filter(|(tag, entry)| !self.confinement.is_confined() || self.is_shared(tag, &entry.id));
        known.map(|(_, entry)| entry).find(is_equal).map(|entry| entry.id.as_str())
    }

    /// Removes a tag. If it was the cluster's, its build becomes one of the earlier ones.
    pub(crate) fn forget(&mut self, tag: &str) {
        let was_shared = self.tags.get(tag).is_some_and(|entry| self.is_shared(tag, &entry.id));
        let entry = self.tags.remove(tag).filter(|_| was_shared);
        let Some(Entry { content: Some(content), build, .. }) = entry else { return };
        self.earlier.retain(|earlier| earlier.tag != tag || earlier.content != content);
        self.earlier.push_front(Earlier { tag: tag.to_owned(), content, id: build.id });
        self.earlier.truncate(MAX_EARLIER);
    }

    /// The id of the build with this content that the tag names here, or named before.
    fn known_id(&self, tag: &str, content: &str) -> Option<&String> {
        let own = self.tags.get(tag).filter(|entry| entry.content.as_deref() == Some(content));
        let earlier = self.earlier.iter().find(|earlier| earlier.tag == tag && earlier.content == content);
        own.map(|entry| &entry.build.id).or(earlier.map(|earlier| &earlier.id))
    }

    /// Records the digests of the engine's images, and adopts the [equal builds](Self::equal_builds).
    pub(crate) fn match_digests(&mut self, store: &Store, images: &[Image]) {
        for entry in self.tags.values_mut() {
            let image = images.iter().find(|image| image.id == entry.id);
            entry.digests = image.map(|image| bare(&image.digests)).unwrap_or_default();
        }
        for (tag, build) in Vec::from_iter(self.equal_builds(store)) {
            self.tags.entry(tag).and_modify(|entry| entry.build = build);
        }
    }

    pub(crate) fn record(
        &mut self,
        store: &Store,
        tag: &str,
        image: &ImageDetails,
        arrival: Arrival,
        now: Timestamp,
    ) {
        let built_for = if image.architecture.is_empty() { &self.architecture } else { &image.architecture };
        let built_for = architecture(built_for);
        let source = source(store, tag, built_for);
        let current = images::current(store, &source, built_for).map(|published| published.build);
        let millis = |time: Timestamp| u64::try_from(time.min(now).as_millisecond()).unwrap_or_default();
        let after = |build: &Build| build.version.saturating_add(1);
        let after_own = self.tags.get(tag).map_or(0, |entry| after(&entry.build));
        // Later than every known build, whatever this node's clock says.
        let newest = millis(now).max(after_own).max(current.as_ref().map_or(0, after));
        let digests = bare(&image.digests);
        let content = image.content.as_deref();
        let equal = current.filter(|current| {
            current.id == image.id || is_current(store, &source, current, &digests, content)
        });
        let known = || self.known_id(tag, content?).or_else(|| self.known_id(&names::origin(tag), content?));
        let known = equal.as_ref().map(|equal| &equal.id).or_else(known);
        let id = known.unwrap_or(&image.id).clone();
        let new = |version, required| Build { id, architecture: built_for.into(), version, required };
        let is_fetch = matches!(
            arrival,
            Arrival::Pulled | Arrival::Substituted | Arrival::Copied(_) | Arrival::CopiedUnversioned
        );
        let loaded = arrival == Arrival::Loaded;
        let build = match (arrival, equal) {
            (Arrival::Copied(build), _) => build,
            (Arrival::Loaded, _) => new(newest, true),
            (_, Some(equal)) => equal,
            (Arrival::Found | Arrival::CopiedUnversioned, _) => new(image.created.map_or(0, millis), false),
            (Arrival::ChangedEarlier, _) => {
                new(image.tagged.map_or(newest, millis).max(after_own), !is_from_registry(tag, image))
            }
            (Arrival::Changed, _) => new(newest, !is_from_registry(tag, image)),
            (Arrival::Pulled, _) if built_for == self.architecture => new(newest, false),
            // No pod asked for an image of another architecture, so it supersedes no build.
            (Arrival::Pulled | Arrival::Substituted, _) => new(0, false),
        };
        let was_users =
            !names::is_internal(tag) && self.tags.get(tag).is_some_and(|entry| entry.fetched.is_none());
        let fetched = (is_fetch && !was_users).then_some(now);
        let entry =
            Entry { id: image.id.clone(), build, fetched, digests, loaded, content: image.content.clone() };
        self.forget(tag);
        self.tags.insert(tag.to_owned(), entry);
    }
}

/// The tag whose record names the build for `tag`. A namespace that has no build of its own takes the public one.
pub(super) fn source(store: &Store, tag: &str, architecture: &str) -> String {
    let public = names::origin(tag);
    // A pod can spell a tag of its namespace whose origin is another namespace's tag.
    let takes_public = names::namespace_of(tag).is_some()
        && !names::is_internal(&public)
        && images::current(store, tag, architecture).is_none();
    if takes_public { public } else { tag.to_owned() }
}

/// Whether an image with these digests and this content is the tag's `current` build.
fn is_current(store: &Store, tag: &str, current: &Build, digests: &[String], content: Option<&str>) -> bool {
    digests.contains(&current.id)
        || content.is_some() && content == contents::current(store, tag, &current.architecture).as_deref()
}

/// Digests without their repositories.
pub(super) fn bare(digests: &[String]) -> Vec<String> {
    digests.iter().filter_map(|digest| Some(digest.split_once('@')?.1.to_owned())).collect()
}

/// Whether the tag's registry is known to have the image. The containerd store lists every image's id as a
/// digest, which says nothing.
pub(super) fn is_from_registry(tag: &str, image: &ImageDetails) -> bool {
    let name = names::origin(tag);
    let repository = repository(&name);
    let mut digests = image.digests.iter().filter_map(|digest| digest.split_once('@'));
    digests.any(|(of, digest)| of == repository && digest != image.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_change_supersedes_the_current_build() {
        let at = |ms| Timestamp::from_millisecond(ms).unwrap();
        let current =
            Build { id: "theirs".into(), architecture: "amd64".into(), version: 500, required: true };
        let mut store = Store::default();
        store.apply(&images::publish(&store, "other", &[("app:1", &current)].into()).into()).unwrap();
        for (arrival, tagged, now, is_up_to_date) in [
            (Arrival::Changed, 100, 100, true),
            (Arrival::Loaded, 100, 100, true),
            (Arrival::Copied(current.clone()), 100, 100, true),
            (Arrival::ChangedEarlier, 600, 900, true),
            (Arrival::ChangedEarlier, 400, 900, false),
            (Arrival::Found, 600, 900, false),
            (Arrival::Substituted, 900, 900, false),
        ] {
            let mut catalog = Catalog { architecture: "amd64".into(), ..Catalog::default() };
            let image = ImageDetails {
                id: "ours".into(),
                created: Some(at(50)),
                tagged: Some(at(tagged)),
                ..Default::default()
            };
            catalog.record(&store, "app:1", &image, arrival.clone(), at(now));
            assert_eq!(
                catalog.missing(&store, "app:1", Some("ours")).is_none(),
                is_up_to_date,
                "{arrival:?}"
            );
        }
    }

    const APP: &str = "gaggle.internal/all/app:1";

    /// Records an image of [`APP`] on a node, publishes it, and returns the id of its build.
    fn arrive(
        store: &mut Store,
        (node, catalog): (&str, &mut Catalog),
        id: &str,
        content: &str,
        arrival: Arrival,
    ) -> String {
        catalog.architecture = "amd64".into();
        let image = ImageDetails { id: id.into(), content: Some(content.into()), ..Default::default() };
        catalog.record(store, APP, &image, arrival, Timestamp::UNIX_EPOCH);
        store.apply(&images::publish(store, node, &catalog.shared().collect()).into()).unwrap();
        store.apply(&contents::publish(store, catalog).into()).unwrap();
        assert_eq!(images::publish(store, node, &catalog.shared().collect()), []);
        assert_eq!(contents::publish(store, catalog), []);
        catalog.tags[APP].build.id.clone()
    }

    #[test]
    fn a_build_keeps_its_first_id_while_its_content_is_the_same() {
        let mut store = Store::default();
        let mut one = Catalog::default();
        let mut two = Catalog::default();
        assert_eq!(arrive(&mut store, ("one", &mut one), "1", "a", Arrival::Changed), "1");
        assert_eq!(arrive(&mut store, ("one", &mut one), "2", "a", Arrival::Changed), "1");
        assert_eq!(arrive(&mut store, ("two", &mut two), "3", "a", Arrival::Pulled), "1");
        assert_eq!(arrive(&mut store, ("two", &mut two), "4", "a", Arrival::Loaded), "1");
        assert_eq!(arrive(&mut store, ("one", &mut one), "5", "b", Arrival::Changed), "5");
        assert!(two.missing(&store, APP, Some("4")).is_some());
        one.forget(APP);
        assert_eq!(arrive(&mut store, ("one", &mut one), "6", "a", Arrival::Changed), "1");
        assert_eq!(two.missing(&store, APP, Some("4")), None);
    }

    #[test]
    fn nodes_that_recorded_one_content_apart_agree_on_the_current_id() {
        let mut store = Store::default();
        let mut apart = Catalog::default();
        arrive(&mut Store::default(), ("apart", &mut apart), "own", "a", Arrival::Found);
        arrive(&mut store, ("one", &mut Catalog::default()), "current", "a", Arrival::Changed);
        apart.match_digests(&store, &[]);
        assert_eq!(apart.tags[APP].build.id, "current");
        assert_eq!(apart.equal_builds(&store).count(), 0);
    }

    #[test]
    fn one_registry_digest_is_one_build_in_both_image_stores() {
        let digests = vec!["lab/app@sha256:manifest".to_owned()];
        let details =
            |id: &str| ImageDetails { id: id.into(), digests: digests.clone(), ..Default::default() };
        let empty = Catalog { architecture: "amd64".into(), ..Catalog::default() };
        let pull = |store: &mut Store, node: &str, id: &str, arrival| {
            let mut catalog = empty.clone();
            catalog.record(store, "lab/app:1", &details(id), arrival, Timestamp::UNIX_EPOCH);
            let own = [("lab/app:1", &catalog.tags["lab/app:1"].build)].into();
            store.apply(&images::publish(store, node, &own).into()).unwrap();
            catalog
        };
        let is_current = |catalog: &Catalog, store: &Store| {
            catalog.tags["lab/app:1"].build == images::current(store, "lab/app:1", "amd64").unwrap().build
        };

        let mut store = Store::default();
        pull(&mut store, "containerd", "sha256:manifest", Arrival::Changed);
        let classic = pull(&mut store, "classic", "sha256:config", Arrival::Substituted);
        assert!(is_current(&classic, &store));

        let mut store = Store::default();
        let mut classic = pull(&mut store, "classic", "sha256:config", Arrival::Pulled);
        let containerd = pull(&mut store, "containerd", "sha256:manifest", Arrival::Pulled);
        assert_eq!(classic.equal_builds(&store).count(), 1);
        let image =
            Image { id: "sha256:config".into(), names: Vec::new(), digests: digests.clone(), bytes: 0 };
        classic.match_digests(&store, &[image]);
        assert!(is_current(&classic, &store) && is_current(&containerd, &store));
        assert_eq!(classic.missing(&store, "lab/app:1", Some("sha256:config")), None);
    }
}
