//! The build of the image that a run uses, and whether two clusters run the same one. gaggle knows an image by its id, and
//! Kubernetes by its registry digest.

use super::trial::{Finding, Findings};
use crate::spec::Program;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct Image {
    /// Stands for the image in keys. Empty while no node has it.
    #[serde(skip)]
    pub id: String,
    /// Ids by architecture. Empty for a name with a digest.
    pub builds: BTreeMap<String, String>,
    /// The architectures whose builds came from the registry, with a digest that is known.
    #[serde(default)]
    pub pulled: BTreeSet<String>,
    /// `None` if no node that has the image answers.
    pub entrypoint: Option<Vec<String>>,
    /// For comparing it with the image on another cluster.
    #[serde(default, rename = "digests")]
    pub identity: Identity,
    #[serde(skip)]
    pub environment: Option<Environment>,
    #[serde(skip)]
    pub findings: Findings,
}

/// An image that holds the packages of `--packages`.
#[derive(Clone, Debug)]
pub(crate) struct Environment {
    pub name: String,
    /// The [`Image::id`] of its base.
    pub base: String,
    /// The digest of its lock.
    pub lock: String,
}

impl Image {
    /// What pods call it.
    pub(crate) fn name<'a>(&'a self, program: &'a Program) -> &'a String {
        self.environment.as_ref().map_or(&program.image, |environment| &environment.name)
    }

    /// Whether a node that answers has it.
    pub(crate) fn is_reachable(&self) -> bool {
        !self.builds.is_empty() && self.entrypoint.is_some()
    }

    /// Whether a registry has given this digest to the build for an architecture.
    pub(crate) fn has_digest(&self, architecture: &str, digest: &str) -> bool {
        let digests = self.builds.get(architecture).and_then(|id| self.identity.0.get(id));
        digests.is_some_and(|digests| digests.contains(digest))
    }

    /// The id of an architecture's build, if that is its only digest. Docker's containerd store shows the user's own
    /// builds so, as well as pulled ones.
    pub(crate) fn unproven_build(&self, architecture: &str) -> Option<&String> {
        self.builds
            .get(architecture)
            .filter(|id| self.identity.0.get(*id).into_iter().flatten().all(|digest| digest == *id))
    }

    /// Its entrypoint, if it has one that the user has not asked for.
    pub(crate) fn unnamed_entrypoint(&self, program: &Program) -> Option<&[String]> {
        self.entrypoint
            .as_deref()
            .filter(|words| !program.keep_entrypoint && !program.command.starts_with(words))
    }

    /// The words before the command.
    pub(crate) fn words_before(&self, program: &Program) -> Vec<String> {
        let sets_up = self.unnamed_entrypoint(program).is_some() && self.findings.has(Finding::RunsCommand);
        self.entrypoint.clone().filter(|_| sets_up || program.keep_entrypoint).unwrap_or_default()
    }
}

/// What to do about an error that says that the image is not for its node's architecture.
pub(crate) fn architecture_advice(error: &str) -> Option<&'static str> {
    let signs = ["/sh: exec format error", "no match for platform", "no image found in"];
    signs.iter().any(|sign| error.contains(sign)).then_some(
        "The image is not built for that node's architecture. Choose the right nodes, as with --on kubernetes.io/arch=amd64",
    )
}

/// Each build that a task may have run, with the digests that it is known to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Identity(pub BTreeMap<String, BTreeSet<String>>);

impl Identity {
    pub(crate) fn of_digest(digest: &str) -> Self {
        Self::of_builds([digest])
    }

    pub(crate) fn of_builds<'a>(ids: impl IntoIterator<Item = &'a str>) -> Self {
        Self(ids.into_iter().map(|id| (id.to_owned(), BTreeSet::from([id.to_owned()]))).collect())
    }

    /// Takes what `other` knows of the same builds.
    pub(crate) fn add_digests_from(&mut self, other: &Self) {
        for (id, digests) in &mut self.0 {
            digests.extend(other.0.get(id).into_iter().flatten().cloned());
        }
    }

    /// Builds for several architectures are one image only if each has the digest.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let shares = |digests: &BTreeSet<_>| other.0.values().all(|theirs| !theirs.is_disjoint(digests));
        !self.0.is_empty() && !other.0.is_empty() && self.0.values().all(shares)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.keys().map(|id| format!("{id:.19}"))).join(" and "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_digest_that_is_the_id_does_not_prove_a_pull() {
        let unproven = |digests: Value| {
            let image = json!({"builds": {"amd64": "id"}, "digests": {"id": digests}});
            serde_json::from_value::<Image>(image).unwrap().unproven_build("amd64").is_some()
        };
        assert!(unproven(json!(["id"])) && !unproven(json!(["id", "manifest"])));
    }

    #[test]
    fn every_build_must_have_the_digest() {
        let is_same = |digests: Value| {
            let mut builds = Identity::of_builds(["amd", "arm"]);
            builds.add_digests_from(&serde_json::from_value(digests).unwrap());
            let pulled = Identity::of_digest("index");
            assert_eq!(builds.is_same(&pulled), pulled.is_same(&builds));
            builds.is_same(&pulled)
        };
        assert!(is_same(json!({"amd": ["index"], "arm": ["mirror", "index"]})));
        assert!(!is_same(json!({"amd": ["index"], "arm": ["other"]})));
        assert!(!is_same(json!({"amd": ["index"], "older": ["index"]})));
        assert!(Identity::of_digest("id").is_same(&Identity::of_builds(["id"])));
        assert!(!Identity::default().is_same(&Identity::default()));
    }
}
