//! Removing images that the agent fetched, when Docker's disk is short, and environments that are no longer used. Images
//! that users built, pulled or loaded stay.

use super::Builds;
use super::holds::held_build;
use super::remove::remove_tag;
use crate::engine::Engine;
use crate::monitor::Tracked;
use crate::spec::all_containers;
use gaggle_sched::controller::is_finished;
use gaggle_sched::environments;
use gaggle_sched::images::names;
use gaggle_sched::scheduler::familiar;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use std::collections::BTreeSet;

/// How long an environment outlasts the last pod that names it.
const ENVIRONMENTS_LAST: SignedDuration = SignedDuration::from_hours(14 * 24);

impl Builds {
    /// Removes the environments that no pod of the cluster has named for [`ENVIRONMENTS_LAST`].
    pub(crate) async fn expire(&self, engine: &dyn Engine, now: Timestamp) {
        if !self.catalog().tags.keys().any(|tag| environments::is_saved(tag)) {
            return;
        }
        let named = self.named_environments(|_| true);
        let expired = self.edit(|catalog| {
            let mut expired = Vec::new();
            for (tag, entry) in catalog.tags.iter_mut().filter(|(tag, _)| environments::is_saved(tag)) {
                let used = entry.fetched.filter(|_| !named.contains(tag)).unwrap_or(now);
                entry.fetched = Some(used);
                expired.extend((now.duration_since(used) > ENVIRONMENTS_LAST).then(|| tag.clone()));
            }
            expired
        });
        for tag in expired.await {
            match engine.remove_image(&tag).await {
                Ok(()) => tracing::info!(tag, "removed an unused environment"),
                Err(error) => tracing::warn!(%error, tag, "cannot remove an unused environment"),
            }
        }
    }

    /// Removes unused images, the longest fetched first, while `is_short`. Returns whether it removed any.
    pub(crate) async fn collect(
        &self,
        engine: &dyn Engine,
        pods: &[Tracked],
        is_short: impl Fn() -> bool,
    ) -> bool {
        let specs = pods.iter().filter(|pod| !pod.is_finished).flat_map(|pod| &pod.pod.spec);
        let mut used: BTreeSet<String> =
            specs.flat_map(all_containers).filter_map(|it| it.image.as_deref().map(familiar)).collect();
        // No registry has them, and this may be the only copy.
        used.extend(self.named_environments(|pod| !is_finished(pod)));
        let pinned = self.pinned();
        let mut removed = self.release(engine, |name, _| !pinned.contains(&held_build(name))).await;
        // A user may have moved a tag since the last look.
        if self.sync(engine).await.is_err() {
            return false;
        }
        let catalog = self.catalog();
        let unused = catalog
            .tags
            .iter()
            .filter(|(tag, entry)| !used.contains(&names::origin(tag)) && !self.is_source(tag, &entry.build));
        let mut fetched: Vec<_> = unused.filter_map(|(tag, entry)| Some((entry.fetched?, tag))).collect();
        fetched.sort();
        for (_, tag) in fetched {
            // Docker refuses while any container has it, the owner's included.
            if is_short() && remove_tag(engine, tag).await.is_ok() {
                tracing::info!(tag, "removed an unused image to free the disk");
                removed = true;
            }
        }
        removed
    }
}
