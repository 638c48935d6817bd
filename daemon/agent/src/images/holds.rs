//! Second tags that keep pinned builds when their own tags move.
//!
//! The containerd store deletes an image as soon as BuildKit moves its last tag. The classic store keeps it, but only under its
//! local id, which may not be the build's. In both cases a pinned build gets the tag that a copy of a superseded build has.

use super::remove::remove_tag;
use super::{Builds, digest_alias};
use crate::engine::{Engine, EngineError};
use gaggle_sched::environments;
use gaggle_sched::images::pinned_name;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a hold outlasts the last pod that pins its build. A run has no pod while it uploads, or between two stages.
pub(super) const HOLD_FOR: Duration = Duration::from_secs(600);

/// When each held tag was last needed. The catalog has the same tags, for the next start of the daemon.
pub(super) type Holds = BTreeMap<String, Instant>;

/// The second tag of a build.
pub(super) fn hold_name(tag: &str, build: &str) -> Option<String> {
    digest_alias(&pinned_name(tag, build))
}

/// The build that a second tag keeps.
pub(super) fn held_build(name: &str) -> String {
    name.rsplit(':').next().unwrap_or_default().replacen('-', ":", 1)
}

impl Builds {
    /// Adds or renews the second tags of the `wanted` builds that this node has.
    pub(super) async fn hold(&self, engine: &dyn Engine, wanted: &BTreeSet<String>) {
        if wanted.is_empty() {
            return;
        }
        let mut holds = self.holds.lock().await;
        let renewed = holds.iter_mut().filter(|(name, _)| wanted.contains(&held_build(name)));
        renewed.for_each(|(_, at)| *at = Instant::now());
        let catalog = self.catalog();
        // An environment's tag never moves.
        for (tag, build) in catalog.shared().filter(|(tag, _)| !environments::is_saved(tag)) {
            let id = &catalog.tags[tag].id;
            let name = hold_name(tag, &build.id)
                .filter(|name| wanted.contains(&build.id) && !holds.contains_key(name));
            let Some(name) = name.filter(|_| engine.has_containerd_store() || *id != build.id) else {
                continue;
            };
            // Recorded first, so that no crash leaves a tag behind.
            self.edit(|catalog| catalog.held.insert(name.clone())).await;
            match engine.tag_image(id, &name).await {
                Ok(()) => _ = holds.insert(name, Instant::now()),
                Err(error) => {
                    tracing::warn!(%error, tag, "cannot give a pinned build its second tag; will retry");
                    self.edit(|catalog| catalog.held.remove(&name)).await;
                }
            }
        }
    }

    /// Removes the second tags that `is_due` accepts, given their names and for how long they have not been needed. Returns
    /// whether it removed any.
    pub(super) async fn release(&self, engine: &dyn Engine, is_due: impl Fn(&str, Duration) -> bool) -> bool {
        let mut holds = self.holds.lock().await;
        let before = holds.len();
        let due = holds.iter().filter(|(name, at)| is_due(name, at.elapsed()));
        for name in Vec::from_iter(due.map(|(name, _)| name.clone())) {
            match remove_tag(engine, &name).await {
                Ok(()) | Err(EngineError::NotFound(_)) => {
                    holds.remove(&name);
                    self.edit(|catalog| catalog.held.remove(&name)).await;
                }
                // Docker refuses while a container, also a finished one, has the image.
                Err(error) => {
                    tracing::debug!(%error, name, "cannot remove the second tag of a build; will retry");
                    holds.insert(name, Instant::now());
                }
            }
        }
        holds.len() < before
    }
}
