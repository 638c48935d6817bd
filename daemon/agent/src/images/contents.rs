//! The [content](crate::engine::ImageDetails::content) of current builds, as nodes publish it in the store. Pure.
//!
//! It is an extra field of a build's record. Older nodes ignore the field, and every write of a build drops it, so it never
//! describes another build. Any node that has the build adds it again.

use super::Catalog;
use gaggle_sched::images::{self, BUILDS};
use gaggle_sched::state::{Expect, Key, Store, Write};

const FIELD: &str = "content";

/// The content of a tag's current build, if a node has published it.
pub(super) fn current(store: &Store, tag: &str, architecture: &str) -> Option<String> {
    let record = store.get(&Key::new(BUILDS, "", tag))?;
    record.decoded()[architecture][FIELD].as_str().map(str::to_owned)
}

/// The writes that add the content to the current builds that this node has.
pub(super) fn publish(store: &Store, catalog: &Catalog) -> Vec<Write> {
    let writes = catalog.shared().filter_map(|(tag, build)| {
        let content = catalog.tags.get(tag)?.content.as_deref()?;
        let architecture = build.architecture.as_str();
        if images::current(store, tag, architecture)?.build.id != build.id
            || current(store, tag, architecture).is_some()
        {
            return None;
        }
        let key = Key::new(BUILDS, "", tag);
        let record = store.get(&key)?;
        let mut value = record.decoded().into_owned();
        value[architecture][FIELD] = content.into();
        Some(Write::Put { key, value, expect: Expect::Revision(record.revision()), intent: None })
    });
    writes.collect()
}
