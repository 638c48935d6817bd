//! Which kinds are served now: those of the table, and those that the definitions in the view add to them.

use super::argo;
use super::{Kind, TABLE, extensions, find, version, vertical};
use crate::blocking::blocking;
use crate::definition::{self, DEFINITIONS};
use gaggle_sched::state::{Object, Resource, Revision, Store, View};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Tells one state of the definitions from another: how many there are, and the last change of one. (A definition that goes
/// lowers the number, and one that comes has a higher revision than all before.)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    generation: u64,
    count: usize,
    newest: Revision,
}

/// The kinds of one state of the definitions.
pub struct Catalogue {
    mark: Mark,
    defined: Vec<Arc<Kind>>,
    /// By definition, so that a change of one costs the others nothing.
    made: BTreeMap<String, (Revision, Vec<Arc<Kind>>)>,
    documents: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Catalogue {
    /// The cache for the OpenAPI documents of the defined kinds. The API server owns their type.
    pub fn documents(&self) -> &OnceLock<Box<dyn Any + Send + Sync>> {
        &self.documents
    }

    /// Every kind, in the order in which discovery lists them.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Kind>> {
        TABLE.iter().chain(&self.defined)
    }

    /// The kinds of CRDs, and Argo's.
    pub fn defined(&self) -> impl Iterator<Item = &Arc<Kind>> {
        self.defined.iter()
    }

    fn find_defined(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        let mut defined = self.defined.iter();
        defined.find(|kind| kind.group == group && kind.version == version && kind.plural == plural)
    }

    fn new(mark: Mark, mut objects: Vec<(String, Arc<Object>)>, before: Option<&Self>) -> Self {
        if objects.len() > DEFINITIONS {
            tracing::warn!(count = objects.len(), DEFINITIONS, "there are more definitions than are served");
            objects.sort_by_key(|(name, object)| {
                (crate::value::text(object.value(), "/metadata/creationTimestamp").to_owned(), name.clone())
            });
            objects.truncate(DEFINITIONS);
        }
        let made = objects.into_iter().map(|(name, object)| {
            // Revisions of another group may be the same ones.
            let before = before.filter(|before| before.mark.generation == mark.generation);
            let known = before.and_then(|before| before.made.get(&name));
            let kinds = match known.filter(|(revision, _)| *revision == object.revision()) {
                Some((_, kinds)) => kinds.clone(),
                None => definition::kinds_of(object.value()).into_iter().map(Arc::new).collect(),
            };
            (name, (object.revision(), kinds))
        });
        let made: BTreeMap<String, (Revision, Vec<Arc<Kind>>)> = made.collect();
        let mut defined: Vec<Arc<Kind>> = made.values().flat_map(|(_, kinds)| kinds).cloned().collect();
        defined.retain(|kind| !argo::is_built_in(kind) && !vertical::is_built_in(kind));
        defined.extend(argo::KINDS.iter().chain(vertical::KINDS.iter()).cloned());
        defined
            .sort_by(|a, b| a.group.cmp(&b.group).then_with(|| version::by_priority(&a.version, &b.version)));
        Self { mark, defined, made, documents: OnceLock::new() }
    }
}

fn definitions(store: &Store) -> impl Iterator<Item = (String, &Arc<Object>)> {
    let resource = Resource::new(extensions::GROUP, "customresourcedefinitions");
    store.list(&resource, None).map(|(key, object)| (key.name, object))
}

fn mark(store: &Store) -> Mark {
    let start = Mark { generation: store.generation(), count: 0, newest: Revision::default() };
    definitions(store).fold(start, |mark, (_, object)| Mark {
        count: mark.count + 1,
        newest: mark.newest.max(object.revision()),
        ..mark
    })
}

/// The way to the catalogue of now. Cheap to clone.
#[derive(Clone)]
pub struct Kinds {
    view: View,
    last: Arc<Mutex<Option<Arc<Catalogue>>>>,
    /// Held while definitions are read, which may take seconds: who comes meanwhile finds them read.
    reading: Arc<Mutex<()>>,
}

impl Kinds {
    /// Serves the built-in kinds, and those that the CRDs in `view` define.
    pub fn new(view: View) -> Self {
        Self { view, last: Arc::default(), reading: Arc::default() }
    }

    /// A kind that is served now. Those of the table are found without waiting for anybody who reads a definition.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<Arc<Kind>> {
        let known = find(group, version, plural);
        known.cloned().or_else(|| self.now().find_defined(group, version, plural).cloned())
    }

    /// The catalogue of what the view holds now.
    pub fn now(&self) -> Arc<Catalogue> {
        self.known().unwrap_or_else(|| blocking(|| self.read()))
    }

    fn last(&self) -> MutexGuard<'_, Option<Arc<Catalogue>>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last catalogue, if no definition has changed since.
    fn known(&self) -> Option<Arc<Catalogue>> {
        let last = self.last().clone()?;
        (self.view.read(mark) == last.mark).then_some(last)
    }

    fn read(&self) -> Arc<Catalogue> {
        let _reading = self.reading.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = self.known() {
            return known;
        }
        // Read without the store's lock, which writers wait for.
        let (mark, objects) = self.view.read(|store| {
            let all = definitions(store).map(|(name, object)| (name, object.clone()));
            (mark(store), all.collect())
        });
        let before = self.last().clone();
        let catalogue = Arc::new(Catalogue::new(mark, objects, before.as_deref()));
        *self.last() = Some(catalogue.clone());
        catalogue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn while_definitions_are_read_nobody_else_is_held_up() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let kinds = Kinds::new(View::default());
        let reading = kinds.reading.lock().unwrap();
        let (waiting, (done, others)) = (kinds.clone(), mpsc::channel());
        let waiting = runtime.spawn(async move { waiting.now().defined().count() });
        runtime.spawn(async move { done.send(()) });
        others.recv_timeout(Duration::from_secs(60)).expect("the only thread waits");
        assert!(!waiting.is_finished());
        drop(reading);
        assert_eq!(runtime.block_on(waiting).unwrap(), argo::KINDS.len() + vertical::KINDS.len());
    }
}
