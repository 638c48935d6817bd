//! The Docker tags under which the cluster keeps images, and which of them a pod's image name means. Pure.
//!
//! | Tag | Holds | Usable by |
//! |---|---|---|
//! | `gaggle.internal/ns/NAMESPACE/NAME` | What was named, loaded or pulled with credentials there | That namespace |
//! | `gaggle.internal/all/NAME` | What the administrator has loaded | All |
//! | `NAME`, if the agent made the tag | What a registry gives to anybody | All |
//!
//! Every other tag belongs to the desktop's users.

use super::record;
use crate::scheduler::familiar;
use crate::state::Store;
use serde_json::Value;
use std::collections::BTreeSet;

const INTERNAL: &str = "gaggle.internal/";
const PAUSE: &str = "gaggle.dev/pause:";
const PRIVATE: &str = "gaggle.internal/ns/";
const FOR_ALL: &str = "gaggle.internal/all/";
/// Replaces the colon before a registry's port, which a repository's path cannot hold.
const PORT: &str = "__";
/// The repository of an image that is named by its ID alone.
const BY_ID: &str = "image-id@";

/// The tag of a namespace's own image.
pub fn private(namespace: &str, image: &str) -> String {
    format!("{PRIVATE}{namespace}/{}", as_path(image))
}

/// The tag of an image that the administrator has loaded.
pub fn for_all(image: &str) -> String {
    format!("{FOR_ALL}{}", as_path(image))
}

fn as_path(image: &str) -> String {
    let name = familiar(image);
    match name.split_once('/') {
        Some((host, path)) => format!("{}/{path}", host.to_lowercase().replace(':', PORT)),
        None if name.starts_with("sha256:") => format!("{BY_ID}{name}"),
        None => name,
    }
}

/// What users and registries call the image of a tag. It undoes [`private`] and [`for_all`].
pub fn origin(tag: &str) -> String {
    let in_namespace = || Some(tag.strip_prefix(PRIVATE)?.split_once('/')?.1);
    let Some(name) = tag.strip_prefix(FOR_ALL).or_else(in_namespace) else { return tag.to_owned() };
    let with_port = name.split_once('/').and_then(|(registry, path)| {
        let (host, port) = registry.rsplit_once(PORT)?;
        port.parse::<u16>().is_ok().then(|| format!("{host}:{port}/{path}"))
    });
    with_port.unwrap_or_else(|| name.strip_prefix(BY_ID).unwrap_or(name).to_owned())
}

/// Whether only gaggle makes such a tag.
pub fn is_internal(tag: &str) -> bool {
    tag.starts_with(INTERNAL) || tag.starts_with(PAUSE)
}

/// Whether [`for_all`] made the tag.
pub fn is_for_all(tag: &str) -> bool {
    tag.starts_with(FOR_ALL)
}

/// The only namespace that may use a tag, if there is one.
pub fn namespace_of(tag: &str) -> Option<&str> {
    tag.strip_prefix(PRIVATE)
        .or_else(|| tag.strip_prefix(crate::environments::SAVED_PREFIX))?
        .split(['/', ':'])
        .next()
}

/// Whether a namespace may use a tag of the cluster.
pub fn is_open_to(tag: &str, namespace: &str) -> bool {
    namespace_of(tag).is_none_or(|own| own == namespace)
}

/// The digest or ID by which an image is named, if it is.
pub fn digest_of(image: &str) -> Option<&str> {
    Some(image.split_once('@').map_or(image, |(_, digest)| digest)).filter(|it| it.starts_with("sha256:"))
}

/// The tag that an image name means in a namespace: its own build, else the administrator's, else a registry's. `None` for
/// another namespace's tag, and for a name that would become a different one each time it is normalized.
pub fn resolve(store: &Store, namespace: &str, image: &str) -> Option<String> {
    let name = familiar(image);
    if familiar(&name) != name || !is_open_to(&name, namespace) {
        return None;
    }
    if is_internal(&name) {
        return Some(name);
    }
    let own = private(namespace, &name);
    let loaded = for_all(&name);
    let is_loaded = record(store, &loaded).is_some();
    Some(match record(store, &own) {
        _ if digest_of(&name).is_some() => own,
        Some(builds) if !is_loaded || builds.values().any(|published| published.build.required) => own,
        _ if is_loaded => loaded,
        _ => name,
    })
}

/// The images that an object of any kind names: its fields `image`, and the values of parameters and variables with
/// `image` in their name.
pub fn named_in(object: &Value) -> BTreeSet<String> {
    match object {
        Value::Array(items) => items.iter().flat_map(named_in).collect(),
        Value::Object(fields) => {
            let is_parameter =
                object["name"].as_str().is_some_and(|name| name.to_lowercase().contains("image"));
            let keys: &[&str] = if is_parameter { &["image", "value", "default"] } else { &["image"] };
            let own = keys.iter().filter_map(|key| fields.get(*key)?.as_str());
            let own =
                own.filter(|name| !name.is_empty() && name.chars().all(is_name_character)).map(familiar);
            own.chain(fields.values().flat_map(named_in)).collect()
        }
        _ => BTreeSet::new(),
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-/:@".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::images::{Build, publish};
    use serde_json::json;

    #[test]
    fn a_tag_keeps_its_namespace_and_its_origin() {
        for name in
            ["app:1", "team/app:1", "lab:5000/a/app:2", "a__b/app:1", "lab:1/app@sha256:00", "sha256:00"]
        {
            let own = private("ann", name);
            assert_eq!([origin(&own), origin(&for_all(name)), origin(name)], [name; 3]);
            assert_eq!((namespace_of(&own), namespace_of(&for_all(name))), (Some("ann"), None));
            assert_eq!(familiar(&own), own);
            assert!(!own.rsplit_once('/').unwrap().0.contains(':'), "{own}");
        }
    }

    #[test]
    fn a_name_means_the_namespaces_build_then_the_administrators_then_a_registrys() {
        let mut store = Store::default();
        let mut after = |tag: &str, required| {
            let build = Build { id: tag.into(), architecture: "amd64".into(), version: 1, required };
            store.apply(&publish(&store, tag, &[(tag, &build)].into()).into()).unwrap();
            ["ann", "ben", "eve"].map(|namespace| resolve(&store, namespace, "app").unwrap())
        };
        let [anns, bens] = ["ann", "ben"].map(|namespace| private(namespace, "app"));
        let loaded = for_all("app");
        assert_eq!(after(&anns, true), [&anns, "app:latest", "app:latest"]);
        assert_eq!(after(&bens, false), [&anns, &bens, "app:latest"]);
        assert_eq!(after(&loaded, true), [&*anns, &loaded, &loaded]);
    }

    #[test]
    fn no_spelling_leads_to_another_namespaces_tag() {
        let store = Store::default();
        for tag in [private("ann", "app:1"), crate::environments::image_name("ann", "1")] {
            assert_eq!(resolve(&store, "ann", &tag).as_ref(), Some(&tag));
            for prefix in ["", "docker.io/", "docker.io/library/", "docker.io/docker.io/"] {
                assert_eq!(resolve(&store, "an", &format!("{prefix}{tag}")), None, "{prefix}");
            }
        }
    }

    #[test]
    fn images_are_found_in_containers_and_parameters() {
        let workflow = json!({
            "arguments": {"parameters": [{"name": "workerImage", "value": "b:2"}, {"name": "size", "value": "c"}]},
            "templates": [{"container": {"image": "a"}}, {"script": {"image": "{{workflow.parameters.workerImage}}"}}],
        });
        assert_eq!(Vec::from_iter(named_in(&workflow)), ["a:latest", "b:2"]);
    }
}
