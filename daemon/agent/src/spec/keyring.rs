//! Registry credentials for an image, matched from the pod's `imagePullSecrets`. (Kubernetes, "Pull an Image from a Private
//! Registry", and "Images" on how such a Secret is read.)

use super::Context;
use crate::engine::Credentials;
use base64::Engine as _;
use base64::alphabet;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use gaggle_sched::images::names;
use k8s_openapi::api::core::v1::Secret;
use regex::Regex;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Further credentials are ignored, since each may cost a registry request.
const CREDENTIALS: usize = 16;
/// The maximum length of a host name.
const HOST_LENGTH: usize = 253;

const DOCKER_HUB: &str = "docker.io";
/// The name under which Docker's own tools keep credentials for it.
const DOCKER_HUB_KEY: &str = "index.docker.io";

/// An image and its credentials. Equal requests share a pull.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PullSpec {
    /// The [tag](names) to keep it under.
    pub(crate) image: String,
    /// Tried in order until one is accepted. With none, the pull is anonymous.
    pub(crate) credentials: Vec<Credentials>,
}

impl PullSpec {
    /// The image's name in the pod and the registry.
    pub(crate) fn origin(&self) -> String {
        names::origin(&self.image)
    }

    /// With the names of those of the pod's Secrets that are missing or cannot be read.
    pub(crate) fn of(context: &Context, image: &str) -> (Self, Vec<String>) {
        let (mut keyring, mut unusable) = (Keyring::default(), Vec::new());
        let named = context.pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
        for name in named.map(|reference| reference.name.as_str()).filter(|name| !name.is_empty()) {
            let secret = context.store.get_as::<Secret>(context.namespace(), name);
            match secret.and_then(|secret| read(&secret)) {
                Some(entries) => keyring.add(entries),
                None => unusable.push(name.to_owned()),
            }
        }
        (Self { image: image.to_owned(), credentials: keyring.fitting(&names::origin(image)) }, unusable)
    }
}

/// What the file of `docker login` holds for one registry.
#[derive(Deserialize)]
struct Entry {
    username: Option<String>,
    password: Option<String>,
    /// `username:password` in base64. It takes precedence if present.
    auth: Option<String>,
}

#[derive(Deserialize)]
struct ConfigJson {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
}

/// The credentials in a Secret by the registries they are for; none if it is of another type. `None`: it cannot be read.
fn read(secret: &Secret) -> Option<Vec<(String, Credentials)>> {
    let data = |key: &str| secret.data.as_ref()?.get(key).map(|bytes| bytes.0.as_slice());
    let entries = match secret.type_.as_deref() {
        Some("kubernetes.io/dockerconfigjson") => {
            serde_json::from_slice::<ConfigJson>(data(".dockerconfigjson")?).ok()?.auths
        }
        Some("kubernetes.io/dockercfg") => serde_json::from_slice(data(".dockercfg")?).ok()?,
        _ => BTreeMap::new(),
    };
    entries.into_iter().map(|(registry, entry)| Some((registry, credentials(entry)?))).collect()
}

fn credentials(entry: Entry) -> Option<Credentials> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
    );
    let Some(auth) = entry.auth.filter(|auth| !auth.is_empty()) else {
        let (username, password) = (entry.username.unwrap_or_default(), entry.password.unwrap_or_default());
        return Some(Credentials { username, password });
    };
    let text = String::from_utf8(LENIENT.decode(auth.trim()).ok()?).ok()?;
    let (username, password) = text.split_once(':')?;
    Some(Credentials { username: username.to_owned(), password: password.to_owned() })
}

/// Credentials by location: a host, with an optional port and path prefix.
#[derive(Default)]
struct Keyring(BTreeMap<String, Vec<Credentials>>);

impl Keyring {
    fn add(&mut self, entries: Vec<(String, Credentials)>) {
        for (registry, credentials) in entries {
            let place = registry.strip_prefix("https://").or_else(|| registry.strip_prefix("http://"));
            let place = place.unwrap_or(&registry);
            let (host, path) = place.split_once('/').unwrap_or((place, ""));
            // The API version prefix is not part of an image's name.
            let path = path.strip_prefix("v1/").or_else(|| path.strip_prefix("v2/")).unwrap_or(path);
            let place = if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") };
            self.0.entry(place).or_default().push(credentials);
        }
    }

    /// All that match an image, longest path first.
    fn fitting(&self, image: &str) -> Vec<Credentials> {
        let (registry, repository) = place_of(image);
        let places = self.0.iter().rev().filter(|(place, _)| fits(place, &registry, &repository));
        let mut fitting: Vec<_> = places.flat_map(|(_, credentials)| credentials).cloned().collect();
        if fitting.is_empty() && registry == DOCKER_HUB {
            fitting = self.0.get(DOCKER_HUB_KEY).cloned().unwrap_or_default();
        }
        fitting.truncate(CREDENTIALS);
        fitting
    }
}

/// The registry that an image's name leads to, and the repository there, without tag and digest.
pub(crate) fn place_of(image: &str) -> (String, String) {
    let name = image.split('@').next().unwrap_or_default();
    let name = match name.rsplit_once(':') {
        Some((name, tag)) if !tag.contains('/') => name,
        _ => name,
    };
    let own = |path: &str| {
        let path = if path.contains('/') { path.to_owned() } else { format!("library/{path}") };
        (DOCKER_HUB.to_owned(), path)
    };
    match name.split_once('/') {
        Some((DOCKER_HUB | DOCKER_HUB_KEY, path)) => own(path),
        Some((host, path)) if is_host(host) => (host.to_owned(), path.to_owned()),
        _ => own(name),
    }
}

/// Whether the first part of an image's name is a host, by Docker's rule: repository names have no capitals.
fn is_host(part: &str) -> bool {
    part.contains(['.', ':']) || part == "localhost" || part.chars().any(char::is_uppercase)
}

/// Whether credentials for `place` are for a repository of this registry. Each part of the host may have wildcards.
fn fits(place: &str, registry: &str, repository: &str) -> bool {
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let parts = |host: &str| -> (Vec<String>, String) {
        let (host, port) = host.rsplit_once(':').unwrap_or((host, ""));
        (host.split('.').map(str::to_owned).collect(), port.to_owned())
    };
    let ((wanted, wanted_port), (given, port)) = (parts(host), parts(registry));
    host.len() <= HOST_LENGTH
        && repository.starts_with(path)
        && (wanted_port, wanted.len()) == (port, given.len())
        && wanted.iter().zip(&given).all(|(wanted, given)| wanted == given || is_like(given, wanted))
}

/// Whether a text matches a glob with `*`, `?` and `[a-z]`.
fn is_like(text: &str, pattern: &str) -> bool {
    let (mut regex, mut in_class) = ("^".to_owned(), false);
    for letter in pattern.chars() {
        match letter {
            '*' if !in_class => regex.push_str(".*"),
            '?' if !in_class => regex.push('.'),
            '[' if !in_class => {
                in_class = true;
                regex.push('[');
            }
            ']' if in_class => {
                in_class = false;
                regex.push(']');
            }
            '^' | '-' if in_class => regex.push(letter),
            other => regex.push_str(&regex::escape(&other.to_string())),
        }
    }
    regex.push('$');
    // An invalid pattern matches nothing.
    Regex::new(&regex).is_ok_and(|regex| regex.is_match(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn secret(type_: &str, key: &str, data: &Value) -> Secret {
        let encoded = base64::engine::general_purpose::STANDARD.encode(data.to_string());
        serde_json::from_value(json!({"metadata": {}, "type": type_, "data": {key: encoded}})).unwrap()
    }

    /// The names of the users by whom an image is pulled, where each registry's user is called after it.
    fn users(registries: &[&str], image: &str) -> Vec<String> {
        let auths: serde_json::Map<_, _> = registries
            .iter()
            .map(|registry| ((*registry).to_owned(), json!({"username": registry, "password": "p"})))
            .collect();
        let mut keyring = Keyring::default();
        let secret = secret("kubernetes.io/dockerconfigjson", ".dockerconfigjson", &json!({"auths": auths}));
        keyring.add(read(&secret).unwrap());
        keyring.fitting(image).into_iter().map(|credentials| credentials.username).collect()
    }

    #[test]
    fn a_registry_is_shown_what_is_meant_for_it_and_nothing_else() {
        let lab = ["lab:5000", "lab:5000/physics", "https://lab:5000/v2/", "lab", "other.io"];
        assert_eq!(
            users(&lab, "lab:5000/physics/skim:1"),
            ["lab:5000/physics", "https://lab:5000/v2/", "lab:5000"]
        );
        assert_eq!(users(&lab, "lab:5000/chemistry/skim@sha256:00").len(), 2);
        assert_eq!(users(&lab, "lab:5001/physics/skim"), Vec::<String>::new());
        assert_eq!(users(&lab, "busybox"), Vec::<String>::new());
        let globs = ["*.lab.io", "*.io", "r?g[0-9].lab.io", "[.lab.io"];
        assert_eq!(users(&globs, "reg7.lab.io/a"), ["r?g[0-9].lab.io", "*.lab.io"]);
        assert_eq!(users(&globs, "a.b.lab.io/a"), Vec::<String>::new(), "a star is one part of a name");
        // As `kubectl create secret docker-registry` and `docker login` call Docker's own.
        let hub = ["https://index.docker.io/v1/"];
        for image in ["busybox", "team/app:2", "docker.io/team/app", "index.docker.io/team/app"] {
            assert_eq!(users(&hub, image), hub, "{image}");
        }
        assert_eq!(users(&["docker.io/team", hub[0]], "team/app"), ["docker.io/team"]);
        assert_eq!(users(&hub, "Team/app"), Vec::<String>::new(), "Docker asks a host of that name");
    }

    #[test]
    fn every_way_to_write_credentials_down_is_read() {
        let auth = |text: &str| json!({"r.io": {"username": "not-me", "auth": text}});
        let read_one = |type_: &str, key: &str, data: Value| {
            let entries = read(&secret(type_, key, &data))?;
            entries.into_iter().next().map(|(_, found)| (found.username, found.password))
        };
        let ann = Some(("ann".to_owned(), "a:b".to_owned()));
        for text in ["YW5uOmE6Yg==", "YW5uOmE6Yg"] {
            assert_eq!(read_one("kubernetes.io/dockercfg", ".dockercfg", auth(text)), ann, "{text}");
            let json = json!({"auths": auth(text), "HttpHeaders": {}});
            assert_eq!(read_one("kubernetes.io/dockerconfigjson", ".dockerconfigjson", json), ann);
        }
        for broken in ["YW5u", "?"] {
            assert!(
                read(&secret("kubernetes.io/dockercfg", ".dockercfg", &auth(broken))).is_none(),
                "{broken}"
            );
        }
        assert_eq!(read(&secret("Opaque", ".dockercfg", &auth("YW5uOmE6Yg=="))).unwrap().len(), 0);
    }

    #[test]
    fn a_name_leads_to_its_registry() {
        for (image, registry, repository) in [
            ("busybox", "docker.io", "library/busybox"),
            ("someone/app:1", "docker.io", "someone/app"),
            ("ghcr.io/a/b", "ghcr.io", "a/b"),
            ("lab:5000/a", "lab:5000", "a"),
            ("localhost/a:2@sha256:1", "localhost", "a"),
            ("Physics/skim:1", "Physics", "skim"),
        ] {
            assert_eq!(place_of(image), (registry.to_owned(), repository.to_owned()), "{image}");
        }
    }
}
