//! Erasure of deleted and replaced Secrets from the data directory.

mod committed;
mod documents;

pub(super) use committed::Eraser;
pub(crate) use documents::{restate_forever, rewrite_forever};

use std::time::Duration;

/// How long erasure waits. It rewrites whole files, so Secrets that end together share one pass; and readers of the
/// history have passed the change by then.
const DELAY: Duration = Duration::from_secs(20);
/// The shortest time between two looks for ended Secrets.
const LOOK_EVERY: Duration = Duration::from_secs(1);

fn is_secret(doc: &str) -> bool {
    doc.starts_with("secrets/")
}
