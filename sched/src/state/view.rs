//! The shared handle on a node's store: many readers, one writer, and a bell that rings at every revision.

use super::{Change, Expired, Key, Revision, Store};
use std::sync::{Arc, Mutex, PoisonError, RwLock, TryLockError};
use tokio::sync::watch;

/// How far a reader of changes has come. Revisions of two groups may overlap, so a revision alone does not say it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// See [`Store::generation`].
    pub generation: u64,
    /// The revision up to which it has read.
    pub revision: Revision,
}

/// Which state of one object a view shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shown {
    /// Whose order the view holds; revisions of two groups do not compare.
    pub group: Option<String>,
    /// `None`: there is no such object.
    pub(crate) revision: Option<Revision>,
}

impl Shown {
    fn of(store: &Store, key: &Key) -> Self {
        let group = store.lineage().map(|lineage| lineage.group.clone());
        Self { group, revision: store.get(key).map(|object| object.revision()) }
    }

    fn is_of(&self, store: &Store, key: &Key) -> bool {
        let group = store.lineage().map(|lineage| lineage.group.as_str());
        group == self.group.as_deref() && store.get(key).map(|object| object.revision()) == self.revision
    }
}

/// A node's copy of the scheduling state. Cheap to clone. Reads are short and never await.
#[derive(Clone)]
pub struct View {
    store: Arc<RwLock<Store>>,
    revision: Arc<watch::Sender<Revision>>,
    awaited: watch::Sender<Revision>,
    /// Who takes this lock has the store's already.
    notifiers: Arc<Mutex<Notifiers>>,
}

/// Of single objects; see [`View::subscribe_to`].
type Notifiers = Vec<(Key, watch::Sender<Shown>)>;

impl Default for View {
    fn default() -> Self {
        Self::new(Store::default())
    }
}

impl View {
    pub(crate) fn new(store: Store) -> Self {
        let revision = watch::Sender::new(store.revision());
        Self {
            store: Arc::new(RwLock::new(store)),
            revision: Arc::new(revision),
            awaited: watch::Sender::default(),
            notifiers: Arc::default(),
        }
    }

    /// Runs `read` under the read lock, which blocks the writer meanwhile.
    pub fn read<R>(&self, read: impl FnOnce(&Store) -> R) -> R {
        read(&self.store.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// As [`View::read`], for a thread that must not wait: `None` while a writer holds or awaits the lock.
    pub fn try_read<R>(&self, read: impl FnOnce(&Store) -> R) -> Option<R> {
        match self.store.try_read() {
            Ok(store) => Some(read(&store)),
            Err(TryLockError::Poisoned(poisoned)) => Some(read(&poisoned.into_inner())),
            Err(TryLockError::WouldBlock) => None,
        }
    }

    /// Changes the store and wakes whoever waits for a revision. For the state machine and the follower only.
    pub fn write<R>(&self, write: impl FnOnce(&mut Store) -> R) -> R {
        self.write_locked(&mut self.store.write().unwrap_or_else(PoisonError::into_inner), write)
    }

    /// As [`View::write`], for a thread that must not wait: gives `write` back while the lock is held.
    pub(crate) fn try_write<R, F: FnOnce(&mut Store) -> R>(&self, write: F) -> Result<R, F> {
        match self.store.try_write() {
            Ok(mut store) => Ok(self.write_locked(&mut store, write)),
            Err(TryLockError::Poisoned(poisoned)) => Ok(self.write_locked(&mut poisoned.into_inner(), write)),
            Err(TryLockError::WouldBlock) => Err(write),
        }
    }

    fn write_locked<R>(&self, store: &mut Store, write: impl FnOnce(&mut Store) -> R) -> R {
        let generation = store.generation();
        let result = write(store);
        let (revision, replaced) = (store.revision(), store.generation() != generation);
        // With the store still locked: who has read a change reads its revision too, and of two writers the later
        // one is heard last.
        self.revision.send_if_modified(|last| std::mem::replace(last, revision) != revision || replaced);
        for (key, notifier) in &*self.notifiers.lock().unwrap_or_else(PoisonError::into_inner) {
            notifier.send_if_modified(|last| {
                let changed = !last.is_of(store, key);
                if changed {
                    *last = Shown::of(store, key);
                }
                changed
            });
        }
        result
    }

    /// The latest announced revision. It does not take the store's lock.
    pub fn revision(&self) -> Revision {
        *self.revision.borrow()
    }

    /// See [`Store::generation`]: a watch ends (and lists again) when this changes.
    pub(crate) fn generation(&self) -> u64 {
        self.read(Store::generation)
    }

    /// A receiver that is woken when the revision changes.
    pub fn subscribe(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// A receiver that is woken when this one object changes, or the view turns to another group: for who would else look
    /// at thousands of revisions in a second that do not concern it. Every write looks at each object that was ever named
    /// here, so these are to be few.
    pub fn subscribe_to(&self, key: &Key) -> watch::Receiver<Shown> {
        let store = self.store.read().unwrap_or_else(PoisonError::into_inner);
        let mut notifiers = self.notifiers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, notifier)) = notifiers.iter().find(|(known, _)| known == key) {
            return notifier.subscribe();
        }
        let (notifier, shown) = watch::channel(Shown::of(&store, key));
        notifiers.push((key.clone(), notifier));
        shown
    }

    /// Asks the voter that this view follows not to hold back the changes up to `revision`.
    pub fn ask_for(&self, revision: Revision) {
        if revision > self.revision() {
            self.awaited.send_replace(revision);
        }
    }

    /// The latest revision of [`View::ask_for`].
    pub(crate) fn awaited(&self) -> watch::Receiver<Revision> {
        self.awaited.subscribe()
    }

    /// Asks for `revision`, and waits until the view has reached it.
    pub async fn reached(&self, revision: Revision) {
        self.ask_for(revision);
        // The sender lives in `self`, so waiting cannot fail.
        let _ = self.subscribe().wait_for(|now| *now >= revision).await;
    }

    /// Where a reader stands that has seen everything so far.
    pub fn seen(&self) -> Seen {
        self.read(Store::seen)
    }

    /// Where a reader stands that has seen everything up to `revision`, which it got from this view just now.
    pub fn seen_until(&self, revision: Revision) -> Seen {
        Seen { generation: self.generation(), revision }
    }

    /// The changes after what was seen, oldest first, or `Expired` when history no longer reaches back to it, or the
    /// view has turned to another group since.
    ///
    /// # Errors
    /// The reader has to begin anew.
    pub fn changes_after(&self, seen: Seen) -> Result<Vec<Arc<Change>>, Expired> {
        self.read(|store| store.changes_since(seen))
    }
}
