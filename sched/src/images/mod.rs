//! The current build of each image tag, as nodes publish it in the store. Pure.
//!
//! Without a registry nothing else says which of two images with one tag is newer. Each node keeps its own
//! builds on disk and publishes any that is newer than the record, so lost records are simply written again.

pub mod names;

use crate::controller::loaded::{edit_object, set, unset};
use crate::controller::node::{is_guest, is_guest_named, is_ready};
use crate::state::{Expect, Index, Key, Object, Resource, Store, Write};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Hidden objects, one per tag.
pub const BUILDS: Resource = Resource::fixed("imagebuilds");

/// An annotation of a pod: [`Pins`] as JSON. Its containers run these builds, even after their tags have moved on.
pub const PINS: &str = "gaggle.dev/image-builds";

/// [`Build::id`] by architecture, for each image as the pod's containers name it.
pub type Pins = BTreeMap<String, BTreeMap<String, String>>;

/// The [`PINS`] annotation of each unfinished pod.
#[derive(Default)]
pub struct Pinned(BTreeMap<Key, String>);

impl Pinned {
    /// The distinct pins. The agent's planner reports those that do not parse.
    pub fn pins(&self) -> impl Iterator<Item = Pins> {
        BTreeSet::from_iter(self.0.values()).into_iter().filter_map(|text| serde_json::from_str(text).ok())
    }
}

impl Index for Pinned {
    const RESOURCE: Resource = Resource::fixed("pods");

    fn update(&mut self, _: &Store, key: &Key, pod: Option<&Arc<Object>>) {
        self.0.remove(key);
        let text = pod.filter(|pod| !pod.is_finished()).and_then(|pod| pod.annotation(PINS));
        self.0.extend(text.map(|text| (key.clone(), text.to_owned())));
    }
}

/// An annotation of a Node: the images of which it has recently found no build for its architecture, separated by spaces.
pub(crate) const UNUSABLE: &str = "gaggle.dev/unusable-images";

/// Begins the message of a container that waits for such an image.
pub const NO_BUILD: &str = "found no build for this node's architecture";

/// The name of one build of an image, in the form of a digest.
pub fn pinned_name(image: &str, id: &str) -> String {
    crate::scheduler::familiar(&format!("{image}@{id}"))
}

/// One image that a tag has named. Copies on other nodes keep the same `Build`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The image id on the node where it first appeared. Docker's two image stores compute different ids.
    pub id: String,
    /// See [`architecture`].
    pub architecture: String,
    /// Orders the builds of a tag: milliseconds since 1970, raised above the previous build's if needed.
    pub version: u64,
    /// A user built, tagged or loaded it, so no other build may run in its place.
    pub required: bool,
}

impl Build {
    /// Whether this is a different image than `other`, and either newer or for another architecture.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.id != other.id && (self.version > other.version || self.architecture != other.architecture)
    }
}

/// A build as it is published in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// The image that the tag names.
    pub build: Build,
    /// A node that has the build.
    pub node: String,
}

/// The current builds of one tag, by architecture.
type Record = BTreeMap<String, Published>;

/// The family of an architecture, however `uname` or an image spells it. Nodes run images of their family.
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" | "386" | "i386" | "i686" => "amd64",
        "aarch64" | "arm" | "armv7l" => "arm64",
        other => other,
    }
}

pub(crate) fn record(store: &Store, tag: &str) -> Option<Arc<Record>> {
    store.get(&Key::new(BUILDS, "", tag))?.typed()
}

/// The build that new pods run on nodes of an architecture.
pub fn current(store: &Store, tag: &str, architecture: &str) -> Option<Published> {
    record(store, tag)?.get(architecture).cloned()
}

/// The current builds that a node has published, by tag.
pub fn published_by<'a>(store: &'a Store, node: &'a str) -> impl Iterator<Item = (String, Build)> + 'a {
    store.list(&BUILDS, None).filter_map(move |(key, record)| {
        let record = record.typed::<Record>()?;
        Some((key.name, record.values().find(|published| published.node == node)?.build.clone()))
    })
}

/// The writes that publish a node's newer builds, and withdraw those that it no longer has.
pub fn publish(store: &Store, node: &str, own: &BTreeMap<&str, &Build>) -> Vec<Write> {
    let recorded = store.list(&BUILDS, None).map(|(key, _)| key.name);
    let tags: BTreeSet<String> = recorded.chain(own.keys().map(|tag| (*tag).to_owned())).collect();
    let writes = tags.into_iter().filter_map(|tag| {
        let before = record(store, &tag).unwrap_or_default();
        let mut after = Record::clone(&before);
        after.retain(|_, published| published.node != node);
        // A host's copy takes the place of a guest's.
        let replaces = |build: &Build, other: &Published| {
            build.version > other.build.version
                || (*build == other.build
                    && is_guest_named(store, &other.node)
                    && !is_guest_named(store, node))
        };
        if let Some(&build) = own.get(tag.as_str())
            && after.get(&build.architecture).is_none_or(|other| replaces(build, other))
        {
            after.insert(
                build.architecture.clone(),
                Published { build: build.clone(), node: node.to_owned() },
            );
        }
        let key = Key::new(BUILDS, "", tag);
        let expect = store.get(&key).map_or(Expect::Absent, |object| Expect::Revision(object.revision()));
        (after != *before).then(|| match after.is_empty() {
            true => Write::delete(key, expect),
            false => Write::put(key, serde_json::json!(after), expect),
        })
    });
    writes.collect()
}

/// Whether the cluster has builds of a tag, but none for this architecture.
pub fn is_only_for_others(store: &Store, tag: &str, architecture: &str) -> bool {
    record(store, tag).is_some_and(|record| !record.contains_key(architecture))
}

pub(crate) fn unusable(node: &Node) -> BTreeSet<String> {
    let text = node.metadata.annotations.as_ref().and_then(|all| all.get(UNUSABLE));
    text.iter().flat_map(|text| text.split(' ')).map(str::to_owned).collect()
}

/// The write that lists the images of which a node has found no build for its architecture, unless its Node lists them.
pub fn publish_unusable(store: &Store, node: &str, images: &[&str]) -> Option<Write> {
    let key = Key::of::<Node>("", node);
    let object = store.get(&key)?;
    let text = (!images.is_empty()).then(|| images.join(" "));
    let at = ["metadata", "annotations", UNUSABLE];
    (object.annotation(UNUSABLE) != text.as_deref()).then(|| {
        edit_object(&key, object, |value| match text {
            Some(text) => set(value, &at, text.into()),
            None => unset(value, &at),
        })
    })
}

/// The tags that a node should copy: a user built them on a guest, and a pod names them. The first ready host of each
/// architecture does this.
pub fn to_copy_from_guests(store: &Store, node: &str) -> BTreeSet<String> {
    let is_due = |published: &Published| {
        published.build.required
            && is_guest_named(store, &published.node)
            && first_host(store, &published.build.architecture).is_some_and(|host| host == node)
    };
    let records =
        store.list(&BUILDS, None).filter_map(|(key, record)| Some((key.name, record.typed::<Record>()?)));
    let due: BTreeSet<_> =
        records.filter(|(_, record)| record.values().any(is_due)).map(|(tag, _)| tag).collect();
    if due.is_empty() {
        return due;
    }
    let mut named = BTreeSet::new();
    for pod in store.list(&Resource::fixed("pods"), None).filter_map(|(_, pod)| pod.typed::<Pod>()) {
        let containers = pod
            .spec
            .iter()
            .flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let images =
            containers.filter_map(|container| names::resolve(store, namespace, container.image.as_deref()?));
        named.extend(images.filter(|image| due.contains(image)));
    }
    named
}

fn first_host(store: &Store, family: &str) -> Option<String> {
    let fits = |object: &Object| {
        !is_guest(object)
            && object.label("kubernetes.io/arch").map(architecture) == Some(family)
            && object.typed::<Node>().is_some_and(|node| is_ready(&node))
    };
    store.list(&Resource::fixed("nodes"), None).find(|(_, object)| fits(object)).map(|(key, _)| key.name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::harness::World;
    use crate::controller::node::GUEST_LABEL;
    use crate::state::Tracked;
    use serde_json::json;

    #[test]
    fn the_pins_of_unfinished_pods_are_read_without_leaving_pods_decoded() {
        let mut world = World::new(1);
        let pins = json!({"app:1": {"amd64": "1"}});
        let pods =
            [("a", pins.to_string()), ("b", pins.to_string()), ("c", "{".into())].map(|(name, text)| {
                let spec = json!({"containers": [{"name": "a", "image": "app:1"}]});
                world.create::<Pod>(
                    "default",
                    name,
                    json!({"metadata": {"annotations": {PINS: text}}, "spec": spec}),
                )
            });
        let mut pinned = Tracked::<Pinned>::default();
        let mut read = |store: &Store| json!(Vec::from_iter(pinned.current(store).pins()));
        world.store.drop_caches();
        assert_eq!(read(&world.store), json!([pins]));
        assert_eq!(world.store.cached_objects(), 0);

        for (pod, left) in pods.iter().zip([json!([pins]), json!([])]) {
            world.edit(pod, |pod| pod["status"]["phase"] = "Succeeded".into());
            assert_eq!(read(&world.store), left);
        }
    }

    #[test]
    fn one_host_copies_a_guests_build_once_a_pod_names_it() {
        let mut world = World::with_nodes(1, 3);
        world.reports.get_mut("desk-0").unwrap().labels.insert(GUEST_LABEL.into(), "true".into());
        world.reconcile_nodes();
        let build = Build { id: "1".into(), architecture: "amd64".into(), version: 1, required: true };
        let own = [("app:1", &build)].into();
        let copiers = |world: &World| {
            ["desk-0", "desk-1", "desk-2"].map(|node| to_copy_from_guests(&world.store, node).len())
        };
        world.txn(publish(&world.store, "desk-0", &own).into());
        assert_eq!(copiers(&world), [0, 0, 0]);
        world.create::<Pod>(
            "default",
            "a",
            serde_json::json!({"spec": {"containers": [{"name": "a", "image": "app:1"}]}}),
        );
        assert_eq!(copiers(&world), [0, 1, 0]);
        world.txn(publish(&world.store, "desk-1", &own).into());
        assert_eq!((copiers(&world), publish(&world.store, "desk-0", &own)), ([0, 0, 0], vec![]));
    }

    #[test]
    fn the_newest_build_of_each_architecture_is_current_until_it_is_removed() {
        let mut store = Store::default();
        let mut holder_after = |node: &str, has: Option<(u64, &str)>| {
            let build = has.map(|(version, architecture)| Build {
                id: version.to_string(),
                architecture: architecture.into(),
                version,
                required: true,
            });
            let own = build.iter().map(|build| ("app:1", build)).collect();
            store.apply(&publish(&store, node, &own).into()).unwrap();
            assert_eq!(publish(&store, node, &own), []);
            current(&store, "app:1", "amd64").map(|published| published.node).unwrap_or_default()
        };
        assert_eq!(holder_after("a", Some((1, "amd64"))), "a");
        assert_eq!(holder_after("b", Some((2, "amd64"))), "b");
        assert_eq!(holder_after("a", Some((1, "amd64"))), "b");
        assert_eq!(holder_after("a", Some((2, "amd64"))), "b");
        assert_eq!(holder_after("c", Some((3, "arm64"))), "b");
        assert_eq!(holder_after("b", None), "");
        holder_after("c", None);
        assert_eq!(store.count(&BUILDS), 0);
    }
}
