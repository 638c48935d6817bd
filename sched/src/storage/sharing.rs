//! Volumes that their namespace lets others read. A reader names one as a claim that its own namespace lacks:
//! `OWNER.NAME`, or only `NAME` for a volume of `default`.

use super::Records;
use crate::admission::unprivileged::PRIVATE_LABEL;
use crate::claims::CLAIMS;
use crate::state::{Key, Resource};

/// An annotation of a claim: namespaces, [`EVERYBODY`] or [`LOGINS`], separated by commas.
pub const SHARED_WITH: &str = "gaggle.dev/shared-with";
/// All namespaces.
pub const EVERYBODY: &str = "*";
/// The namespaces that `gaggle kubeconfig` has made, and so no workshop account.
pub const LOGINS: &str = "@logins";
/// The namespace whose volumes keep their names for readers.
pub const COMMON_NAMESPACE: &str = "default";

/// What other namespaces call a claim.
pub fn shared_name(namespace: &str, name: &str) -> String {
    if namespace == COMMON_NAMESPACE { name.to_owned() } else { format!("{namespace}.{name}") }
}

impl Records<'_> {
    /// The claim of another namespace that `key` stands for. `None` if `key` exists itself.
    pub fn shared_claim(self, key: &Key) -> Option<Key> {
        if self.0.get(key).is_some() {
            return None;
        }
        let owners = [Some((COMMON_NAMESPACE, key.name.as_str())), key.name.split_once('.')];
        let mut claims =
            owners.into_iter().flatten().map(|(namespace, name)| Key::new(CLAIMS, namespace, name));
        claims.find(|claim| self.is_shared_with(claim, &key.namespace))
    }

    /// The claims of other namespaces that this one may read.
    pub fn claims_shared_with(self, namespace: &str) -> Vec<Key> {
        let others = self.0.of(&CLAIMS, None).filter(|(key, _)| key.namespace != namespace);
        let others = others.map(|(key, _)| Key::new(CLAIMS, key.namespace, key.name));
        others.filter(|claim| self.is_shared_with(claim, namespace)).collect()
    }

    fn is_shared_with(self, key: &Key, reader: &str) -> bool {
        let claim = self.0.get(key).filter(|claim| !claim.is_terminating());
        let Some(readers) = claim.and_then(|claim| claim.annotation(SHARED_WITH)) else { return false };
        let namespace = self.0.get(&Key::new(Resource::fixed("namespaces"), "", reader));
        let is_login = namespace.is_some_and(|namespace| namespace.label(PRIVATE_LABEL) == Some("true"));
        readers
            .split(',')
            .map(str::trim)
            .any(|name| name == reader || name == EVERYBODY || (name == LOGINS && is_login))
            && (self.volume_of_claim(key).is_some() || self.served_handle(key).is_some())
    }
}
