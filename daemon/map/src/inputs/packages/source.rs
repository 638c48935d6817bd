//! A package that comes from elsewhere than an index, as uv and pixi describe it.

use super::requirements::LOCAL;
use anyhow::{Result, ensure};
use serde::Deserialize;

#[derive(Clone, Deserialize)]
pub(super) struct Source {
    git: Option<String>,
    #[serde(alias = "tag", alias = "branch")]
    rev: Option<String>,
    url: Option<String>,
    subdirectory: Option<String>,
    pub path: Option<String>,
    #[serde(default)]
    workspace: bool,
}

impl Source {
    /// The same at a commit that a lock has chosen.
    pub(super) fn at(&self, commit: Option<&str>) -> Self {
        Self { rev: commit.map(Into::into).or_else(|| self.rev.clone()), ..self.clone() }
    }

    /// What follows `NAME @` in a requirement. `None` for a package of an index.
    pub(super) fn address(&self) -> Result<Option<String>> {
        ensure!(self.path.is_none() && !self.workspace, LOCAL);
        let rev = self.rev.as_ref().map(|rev| format!("@{rev}")).unwrap_or_default();
        let git = self.git.as_ref().map(|url| format!("git+{}{rev}", url.trim_start_matches("git+")));
        let inner =
            self.subdirectory.as_ref().map(|path| format!("#subdirectory={path}")).unwrap_or_default();
        Ok(git.or_else(|| self.url.clone()).map(|address| address + &inner))
    }
}

/// `extras` are separated by commas.
pub(super) fn with_extras(name: &str, extras: &str) -> String {
    if extras.is_empty() { name.into() } else { format!("{name}[{extras}]") }
}
