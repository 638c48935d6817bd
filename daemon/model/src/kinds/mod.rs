//! Kinds of objects: everything that is particular to one.
//!
//! Handlers never name a kind; what differs stands here as data and small functions. Kinds come from two places: the
//! table, one entry each in the files below, and people's CustomResourceDefinitions ([`definition`]). What is served now
//! is the [`Catalogue`] of both. To serve another kind of Kubernetes', add an entry to the table.

mod access;
mod admission;
mod apps;
pub mod argo;
mod autoscaling;
mod batch;
mod catalogue;
pub mod certificates;
mod core;
mod extensions;
mod field;
mod flow;
mod kind;
mod network;
mod policy;
mod storage;
mod strategy;
pub(crate) mod version;
pub(crate) mod vertical;

pub use catalogue::{Catalogue, Kinds};
pub use field::Field;
pub(crate) use field::Selectable;
pub use kind::{Kind, Names};
pub use strategy::{Propagation, Strategy};

use super::schema::{Describe, describe};
use super::table::Column;
use super::validate::{self, Problems};
use k8s_openapi::schemars::JsonSchema;
use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope, Resource};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::{Arc, LazyLock};

/// The API group of resource metrics, which are served but not stored.
pub const METRICS_GROUP: &str = "metrics.k8s.io";

/// A part of an object with a path of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as Kubernetes' subresources")]
pub enum Subresource {
    Status,
    Approval,
    Scale,
    Log,
    Eviction,
    Binding,
    Finalize,
    Exec,
    Attach,
    PortForward,
    Proxy,
    EphemeralContainers,
    Token,
}

impl Subresource {
    /// The segment that follows the object's name in a URL.
    pub fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Approval => "approval",
            Self::Scale => "scale",
            Self::Log => "log",
            Self::Eviction => "eviction",
            Self::Binding => "binding",
            Self::Finalize => "finalize",
            Self::Exec => "exec",
            Self::Attach => "attach",
            Self::PortForward => "portforward",
            Self::Proxy => "proxy",
            Self::EphemeralContainers => "ephemeralcontainers",
            Self::Token => "token",
        }
    }
}

/// Whether a kind's objects are in namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "mirrors Kubernetes' ResourceScope")]
pub enum Scope {
    Namespaced,
    Cluster,
}

/// Whether what clients write of a kind is intent, kept on every desktop, or exists in the ordered state alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeping {
    /// Also stored as desired state, so it can be written without quorum.
    Intent,
    /// Only in the committed state, so writes need quorum.
    Committed,
}

/// One kind of Kubernetes' own, as the table has it.
pub(crate) struct Entry {
    /// Empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub scope: Scope,
    pub keeping: Keeping,
    pub strategy: Strategy,
    pub subresources: &'static [Subresource],
    /// What field selectors may name beside name and namespace.
    pub fields: &'static [Selectable],
    pub columns: &'static [Column],
    /// Fills what a new object starts with (status, generated parts); its metadata is complete by then.
    pub begin: fn(&mut Value),
    /// Fills fields that were left out, as Kubernetes does when it reads an object.
    pub default: fn(&mut Value),
    pub validate: fn(&Value, &mut Problems),
    /// What an update may not change: the new object and the stored one.
    pub validate_update: fn(&Value, &Value, &mut Problems),
    /// How names of this kind are written.
    pub name: fn(&str) -> Result<(), String>,
    /// The schema of the Kubernetes type.
    pub schema: Describe,
    /// Decodes into the Kubernetes type and back: fields that the type does not have are gone afterwards.
    pub decode: fn(&Value) -> Result<Value, String>,
}

/// The scope that `k8s-openapi` gives a type.
pub(crate) trait TypeScope {
    const SCOPE: Scope;
}

impl TypeScope for NamespaceResourceScope {
    const SCOPE: Scope = Scope::Namespaced;
}

impl TypeScope for ClusterResourceScope {
    const SCOPE: Scope = Scope::Cluster;
}

impl Entry {
    /// The entry of a type with its table, and no defaults, checks or subresources.
    const fn of<T>(columns: &'static [Column]) -> Self
    where
        T: Resource<Scope: TypeScope> + JsonSchema + Serialize + DeserializeOwned,
    {
        Self {
            group: T::GROUP,
            version: T::VERSION,
            kind: T::KIND,
            plural: T::URL_PATH_SEGMENT,
            short_names: &[],
            categories: &[],
            scope: <T::Scope as TypeScope>::SCOPE,
            keeping: Keeping::Intent,
            strategy: Strategy::USUAL,
            subresources: &[],
            fields: &[],
            columns,
            begin: |_| {},
            default: |_| {},
            validate: |_, _| {},
            validate_update: |_, _, _| {},
            name: validate::subdomain,
            schema: describe::<T>,
            decode: decode_as::<T>,
        }
    }
}

/// Another version or group in which objects are served that are kept as an entry of the table has them.
pub(crate) struct Twin {
    /// In this form; but its cells are of what is kept.
    pub entry: Entry,
    /// The group in which they are kept, under the same plural.
    pub kept_in: &'static str,
    /// This form of what is kept.
    pub shown: fn(Value) -> Value,
    /// What is kept of this form.
    pub stored: fn(Value) -> Value,
    /// What is asked of an object only when it is made.
    pub validate_new: fn(&Value, &mut Problems),
}

/// The `apiVersion`: `group/version`, or the version alone for the core group.
pub fn group_version(group: &str, version: &str) -> String {
    match group {
        "" => version.to_owned(),
        group => format!("{group}/{version}"),
    }
}

static TABLE: LazyLock<Vec<Arc<Kind>>> = LazyLock::new(|| {
    let entries = core::KINDS
        .iter()
        .chain(apps::KINDS)
        .chain(autoscaling::KINDS)
        .chain(batch::KINDS)
        .chain(certificates::KINDS)
        .chain(network::KINDS)
        .chain(policy::KINDS)
        .chain(access::KINDS)
        .chain(storage::KINDS)
        .chain(admission::KINDS)
        .chain(extensions::KINDS)
        .chain(flow::KINDS);
    // Each after what keeps its objects, which discovery lists first.
    let with_twins = entries.flat_map(|entry| {
        let twins = autoscaling::TWINS.iter().chain(core::TWINS);
        let is_of = |twin: &&Twin| (twin.kept_in, twin.entry.plural) == (entry.group, entry.plural);
        std::iter::once(Kind::of_entry(entry)).chain(twins.filter(is_of).map(Kind::of_twin))
    });
    with_twins.map(Arc::new).collect()
});

/// Every kind of the table, in the order in which discovery lists them.
pub fn all() -> impl Iterator<Item = &'static Arc<Kind>> {
    TABLE.iter()
}

/// A kind of the table.
pub fn find(group: &str, version: &str, plural: &str) -> Option<&'static Arc<Kind>> {
    all().find(|kind| kind.group == group && kind.version == version && kind.plural == plural)
}

/// The group-versions of kinds, each once, in discovery's order.
pub fn group_versions<'a>(kinds: impl Iterator<Item = &'a Arc<Kind>>) -> Vec<(&'a str, &'a str)> {
    let mut found = Vec::new();
    for kind in kinds {
        let of_kind = (kind.group.as_str(), kind.version.as_str());
        if !found.contains(&of_kind) {
            found.push(of_kind);
        }
    }
    found
}

fn decode_as<T: Serialize + DeserializeOwned>(value: &Value) -> Result<Value, String> {
    let typed = T::deserialize(value).map_err(|error| error.to_string())?;
    serde_json::to_value(typed).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gaggle_sched::controller::OF_CLUSTER;
    use std::collections::BTreeSet;

    #[test]
    fn the_garbage_collector_knows_the_kinds_that_have_no_namespace() {
        let cluster = all().filter(|kind| kind.scope == Scope::Cluster);
        let served: BTreeSet<(&str, &str)> =
            cluster.map(|kind| (kind.group.as_str(), kind.kind.as_str())).collect();
        assert_eq!(OF_CLUSTER.iter().copied().collect::<BTreeSet<_>>(), served);
    }
}
