//! The [content](crate::engine::ImageDetails::content) and the registry digests of current builds, as nodes publish them in
//! the store. Pure.
//!
//! They are extra fields of a build's record. Older nodes ignore the fields, and every write of a build drops them, so they never
//! describe another build. Any node that has the build adds them again.

use super::Catalog;
use gaggle_sched::images::{self, BUILDS};
use gaggle_sched::state::{Expect, Key, Store, Write};

const CONTENT: &str = "content";
const DIGESTS: &str = "digests";
/// Further digests of a build are not published.
const MAX_DIGESTS: usize = 16;

/// The content of a tag's current build, if a node has published it.
pub(super) fn current(store: &Store, tag: &str, architecture: &str) -> Option<String> {
    let record = store.get(&Key::new(BUILDS, "", tag))?;
    record.decoded()[architecture][CONTENT].as_str().map(str::to_owned)
}

/// The published registry digests of a tag's current build.
pub(super) fn digests(store: &Store, tag: &str, architecture: &str) -> Vec<String> {
    let record = store.get(&Key::new(BUILDS, "", tag));
    record
        .and_then(|record| serde_json::from_value(record.decoded()[architecture][DIGESTS].clone()).ok())
        .unwrap_or_default()
}

/// The writes that add what this node knows to the current builds that it has.
pub(super) fn publish(store: &Store, catalog: &Catalog) -> Vec<Write> {
    let writes = catalog.shared().filter_map(|(tag, build)| {
        let entry = catalog.tags.get(tag)?;
        let content = entry.content.as_deref()?;
        let architecture = build.architecture.as_str();
        if images::current(store, tag, architecture)?.build.id != build.id {
            return None;
        }
        let mut known = digests(store, tag, architecture);
        // The containerd store lists every image's id as a digest.
        let new = entry.digests.iter().find(|digest| **digest != entry.id && !known.contains(digest));
        let new = new.filter(|_| known.len() < MAX_DIGESTS);
        if new.is_none() && current(store, tag, architecture).is_some() {
            return None;
        }
        known.extend(new.cloned());
        let key = Key::new(BUILDS, "", tag);
        let record = store.get(&key)?;
        let mut value = record.decoded().into_owned();
        value[architecture][CONTENT] = content.into();
        value[architecture][DIGESTS] = known.into();
        Some(Write::Put { key, value, expect: Expect::Revision(record.revision()), intent: None })
    });
    writes.collect()
}
