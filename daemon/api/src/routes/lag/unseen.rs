//! The writes that this node has acknowledged and its replica lacks. They are noted on their way out of the API.

use crate::state::ApiState;
use gaggle_base::documents::{DocumentError, Documents};
use gaggle_sched::state::{
    Adopted, Applied, Heads, Key, Propose, Refused, Revision, Store, Txn, Unavailable, View,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Further objects are not noted, and can be answered with 404.
const MAX_OBJECTS: usize = 20_000;
/// An offline write that a leader has not committed in this time has lost to another one.
const COMMITTED_WITHIN: Duration = Duration::from_secs(120);
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

pub(crate) struct Unseen {
    pub(super) view: View,
    quorum: watch::Receiver<bool>,
    propose: Arc<dyn Propose>,
    documents: Arc<dyn Documents>,
    writes: Arc<Mutex<Writes>>,
}

#[derive(Default)]
struct Writes {
    by_key: BTreeMap<Key, Awaited>,
    is_swept: bool,
}

enum Awaited {
    /// A committed write. Revisions of two Raft groups do not compare.
    Revision { revision: Revision, group: Option<String> },
    /// An object that was created offline.
    Creation { adopted_before: Option<Heads>, deadline: Instant },
}

impl Awaited {
    fn is_over(&self, store: &Store, key: &Key) -> bool {
        match self {
            Self::Revision { revision, group } => {
                let now = store.lineage().map(|lineage| &lineage.group);
                store.revision() >= *revision || group.as_ref().is_some_and(|group| Some(group) != now)
            }
            Self::Creation { adopted_before, deadline } => {
                store.get(key).is_some()
                    || store.adopted(key) != adopted_before.as_ref()
                    || Instant::now() >= *deadline
            }
        }
    }
}

impl Unseen {
    /// Routes the writes of `state` through a new record.
    pub(crate) fn install(state: &mut ApiState) -> Arc<Self> {
        let unseen = Arc::new(Self {
            view: state.view.clone(),
            quorum: state.quorum.clone(),
            propose: state.propose.clone(),
            documents: state.documents.clone(),
            writes: Arc::default(),
        });
        state.propose = unseen.clone();
        state.documents = unseen.clone();
        unseen
    }

    pub(super) fn has_quorum(&self) -> bool {
        *self.quorum.borrow()
    }

    /// Whether the replica lacks a write to one of the wanted keys.
    pub(super) fn any(&self, is_wanted: impl Fn(&Key) -> bool) -> bool {
        let writes = lock(&self.writes);
        let mut wanted = writes.by_key.iter().filter(|(key, _)| is_wanted(key));
        wanted.any(|(key, awaited)| !self.view.read(|store| awaited.is_over(store, key)))
    }

    fn note(&self, key: &Key, awaited: Awaited) {
        if self.view.read(|store| awaited.is_over(store, key)) {
            return;
        }
        let mut writes = lock(&self.writes);
        if writes.by_key.len() >= MAX_OBJECTS {
            tracing::warn!(%key, "too many writes are missing from the local replica; reads may not find this one");
            return;
        }
        writes.by_key.insert(key.clone(), awaited);
        if !std::mem::replace(&mut writes.is_swept, true) {
            tokio::spawn(sweep(self.writes.clone(), self.view.clone(), self.quorum.clone()));
        }
    }
}

/// Forgets the writes that have arrived, so that a later deletion is not taken for lag. Ends when none is left.
async fn sweep(writes: Arc<Mutex<Writes>>, view: View, quorum: watch::Receiver<bool>) {
    loop {
        tokio::time::sleep(SWEEP_PERIOD).await;
        let has_quorum = *quorum.borrow();
        let mut writes = lock(&writes);
        writes.by_key.retain(|key, awaited| {
            if let (Awaited::Creation { deadline, .. }, false) = (&mut *awaited, has_quorum) {
                *deadline = Instant::now() + COMMITTED_WITHIN;
            }
            !view.read(|store| awaited.is_over(store, key))
        });
        if writes.by_key.is_empty() {
            writes.is_swept = false;
            return;
        }
    }
}

fn lock(writes: &Mutex<Writes>) -> MutexGuard<'_, Writes> {
    writes.lock().unwrap_or_else(PoisonError::into_inner)
}

#[async_trait::async_trait]
impl Propose for Unseen {
    async fn propose(&self, txn: Txn) -> Result<Result<Applied, Refused>, Unavailable> {
        let keys: Vec<Key> = txn.writes.iter().map(|write| write.key().clone()).collect();
        let outcome = self.propose.propose(txn).await;
        if let Ok(Ok(Applied { revision })) = outcome
            && self.view.revision() < revision
        {
            let group = self.view.read(|store| store.lineage().map(|lineage| lineage.group.clone()));
            keys.iter().for_each(|key| self.note(key, Awaited::Revision { revision, group: group.clone() }));
        }
        outcome
    }
}

#[async_trait::async_trait]
impl Documents for Unseen {
    async fn prepare(&self, key: &Key, object: Option<&Value>) -> Result<Adopted, DocumentError> {
        self.documents.prepare(key, object).await
    }

    async fn prepare_edit(&self, key: &Key, before: &Value, after: &Value) -> Result<Adopted, DocumentError> {
        self.documents.prepare_edit(key, before, after).await
    }

    async fn prepare_made(&self, key: &Key, object: &Value) -> Result<Adopted, DocumentError> {
        self.documents.prepare_made(key, object).await
    }

    async fn keep(&self, key: &Key, adopted: &Adopted) -> Result<(), DocumentError> {
        let (is_new, adopted_before) = self.view.read(|store| {
            let before = store.adopted(key);
            // The heads are there already if the write was committed and only its answer was lost.
            (store.get(key).is_none() && before != Some(&adopted.heads), before.cloned())
        });
        self.documents.keep(key, adopted).await?;
        if is_new {
            self.note(key, Awaited::Creation { adopted_before, deadline: Instant::now() + COMMITTED_WITHIN });
        }
        Ok(())
    }
}
