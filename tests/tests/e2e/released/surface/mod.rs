//! The commands, flags, routes and JSON keys of the latest release, compared with those of this build.
//!
//! A snapshot in `tests/fixtures` lists what the release's own program showed. Additions pass, and removals fail.

pub(super) mod api;
mod commands;

use super::latest::RELEASE;
use anyhow::{Context, Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

/// What each subject offers: a command its flags, a route its methods, an answer its keys.
#[derive(Default)]
pub(super) struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    /// Items contain no white space.
    fn add(&mut self, subject: &str, items: impl IntoIterator<Item = impl Into<String>>) {
        self.0.entry(subject.into()).or_default().extend(items.into_iter().map(Into::into));
    }

    fn path(name: &str) -> String {
        format!("{}/fixtures/{RELEASE}-{name}.txt", env!("CARGO_MANIFEST_DIR"))
    }

    /// Writes a snapshot, with one line for each subject.
    pub(super) fn save(&self, name: &str) -> Result<()> {
        let empty = Vec::from_iter(self.0.keys().filter(|subject| self.0[*subject].is_empty()));
        ensure!(empty.is_empty(), "nothing was found for {empty:?}");
        let mut text = String::new();
        for (subject, items) in &self.0 {
            writeln!(text, "{subject}: {}", Vec::from_iter(items.iter().map(String::as_str)).join(" "))?;
        }
        Ok(std::fs::write(Self::path(name), text)?)
    }

    /// Fails with all that the snapshot has and this surface lacks.
    pub(super) fn includes_snapshot(&self, name: &str) -> Result<()> {
        let path = Self::path(name);
        let snapshot = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
        let missing = self.missing(&snapshot)?;
        ensure!(
            missing.is_empty(),
            "programs written for {RELEASE} need these; restore them, if only as aliases:\n{}",
            missing.join("\n")
        );
        Ok(())
    }

    fn missing(&self, snapshot: &str) -> Result<Vec<String>> {
        ensure!(!snapshot.is_empty(), "the snapshot is empty");
        let mut missing = Vec::new();
        for line in snapshot.lines() {
            let (subject, items) =
                line.rsplit_once(": ").with_context(|| format!("invalid line {line:?}"))?;
            let offered = self.0.get(subject);
            let lost = items.split(' ').filter(|item| offered.is_none_or(|offered| !offered.contains(*item)));
            missing.extend(lost.map(|item| format!("{subject}: {item}")));
        }
        Ok(missing)
    }
}

#[test]
fn additions_pass_and_removals_fail() -> Result<()> {
    let mut surface = Surface::default();
    surface.add("gaggle up", ["--cpu", "--new"]);
    surface.add("gaggle new", ["--help"]);
    assert_eq!(surface.missing("gaggle up: --cpu\n")?, [""; 0]);
    assert_eq!(
        surface.missing("gaggle up: --cpu --old\ngaggle old: --help\n")?,
        ["gaggle up: --old", "gaggle old: --help"]
    );
    Ok(())
}
