//! Whether two clusters run the same image. gaggle knows an image by its id, and Kubernetes by its registry digest.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

const DOCKER_WITHIN: Duration = Duration::from_secs(10);

/// Each build that a task may have run, with the digests that it is known to have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity(BTreeMap<String, BTreeSet<String>>);

impl Identity {
    pub fn of_digest(digest: &str) -> Self {
        Self::of_builds([digest])
    }

    pub fn of_builds<'a>(ids: impl IntoIterator<Item = &'a str>) -> Self {
        Self(ids.into_iter().map(|id| (id.to_owned(), BTreeSet::from([id.to_owned()]))).collect())
    }

    /// Takes what `other` knows of the same builds.
    pub fn add_digests_from(&mut self, other: &Self) {
        for (id, digests) in &mut self.0 {
            digests.extend(other.0.get(id).into_iter().flatten().cloned());
        }
    }

    /// A build gets its digest when it is pushed, which may be after its run. So this computer's Docker is asked, if it has one.
    pub async fn add_local_digests(&mut self) {
        for (id, digests) in &mut self.0 {
            digests.extend(local_digests(id).await.unwrap_or_default());
        }
    }

    /// Builds for several architectures are one image only if each has the digest.
    pub fn is_same(&self, other: &Self) -> bool {
        let shares = |digests: &BTreeSet<_>| other.0.values().all(|theirs| !theirs.is_disjoint(digests));
        !self.0.is_empty() && !other.0.is_empty() && self.0.values().all(shares)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.keys().map(|id| format!("{id:.19}"))).join(" and "))
    }
}

async fn local_digests(id: &str) -> Option<Vec<String>> {
    let mut docker = Command::new("docker");
    docker.args(["image", "inspect", "--format", "{{json .RepoDigests}}", "--", id]);
    let output = timeout(DOCKER_WITHIN, docker.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let references: Vec<String> = serde_json::from_slice(&output.ok()?.ok()?.stdout).ok()?;
    Some(references.iter().filter_map(|reference| Some(reference.split_once('@')?.1.to_owned())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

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
