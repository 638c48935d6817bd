//! Why a file of a repository cannot be used, or a restore is not exact.

use super::repository::Repository;
use crate::volume::printable;
use std::path::PathBuf;
use std::{fmt, io};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Missing,
    Damaged,
    /// The disk fails to deliver it.
    Unreadable(String),
    /// It may well be intact.
    Refused(String),
}

impl Fault {
    pub(super) fn of(self, key: &str) -> Unusable {
        Unusable { key: key.into(), fault: self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unusable {
    pub key: String,
    pub fault: Fault,
}

impl Unusable {
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.fault, Fault::Refused(_))
    }
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        match &self.fault {
            Fault::Missing => write!(f, "{key} is missing"),
            Fault::Damaged => write!(f, "{key} is damaged"),
            Fault::Unreadable(why) | Fault::Refused(why) => write!(f, "cannot read {key}: {why}"),
        }
    }
}

impl std::error::Error for Unusable {}

/// A bucket's server has stayed away for so long that the command gives up.
#[derive(Debug)]
pub(super) struct Outage(pub io::Error);

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; repeat the command when the server is back", self.0)
    }
}

impl std::error::Error for Outage {}

/// `strangers` are the files in a restore's target that the backup lacks.
pub(crate) fn ensure_unmixed(strangers: &[PathBuf]) -> anyhow::Result<()> {
    let Some(first) = strangers.iter().min() else { return Ok(()) };
    anyhow::bail!(
        "it was filled from another backup, or written to, and is now a mixture: it keeps files that this backup \
         lacks ({}, such as {}); for this backup alone, empty it and repeat the command",
        strangers.len(),
        printable(first)
    )
}

/// Whether an error is one that [`remedy`] answers.
pub(super) fn is_damage(error: &anyhow::Error) -> bool {
    error.downcast_ref::<Unusable>().is_some_and(|file| !file.is_refused())
}

pub(super) fn remedy(repository: &Repository) -> String {
    format!(
        "`gaggle backup {repository} --repair` repairs the damage, as far as a cluster still has the files"
    )
}
