//! Synchronization between the documents and the committed state, in both directions.
//!
//! Committed writes carry their document change, which [`apply_forever`] applies to this node's documents. Offline writes exist
//! only in documents; on the leader, [`adopt_forever`] finds documents that are ahead of the committed state and proposes them,
//! in order, as ordinary writes. What is committed, and how, is decided in [`super::adoption`].

use super::adoption::{
    Ahead, CARRIED_BYTES, RUNNER_SPEAKS_WITHIN, Retirement, Said, adoption, adopts, agree, beginning,
    conflict_notes, differing, doc_key, may_run_already, noted, object_key, outlives, retirement,
};
use gaggle_base::documents::{DocumentError, Documents, Trouble, request_of};
use gaggle_common::panics::contain_async;
use gaggle_gossip::intent::{Beyond, Change, Heads, Intent, IntentError, Keeper, PrepareError};
use gaggle_sched::controller::{Note, notes};
use gaggle_sched::scheduler::Lead;
use gaggle_sched::state::{Adopted, Expect, Expired, Key, Object, Propose, Revision, Seen, View, Write};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a write waits for its document to catch up with the object it changes.
const CATCH_UP: Duration = Duration::from_secs(3);
/// The same for an edit that can be made on a copy that is behind.
const CATCH_UP_BRIEFLY: Duration = Duration::from_millis(300);
/// How long committed changes are batched before they go into their documents, unless a request waits for one. Each batch costs
/// an fsync, which delays the log's.
const GATHER: Duration = Duration::from_millis(250);
/// How often documents of deleted objects are compacted.
const COMPACT_EVERY: Duration = Duration::from_secs(3600);
/// Changed documents are checked for uncommitted edits after this, so that a burst is seen whole.
const SETTLE: Duration = Duration::from_millis(300);
/// Documents compared with the state while writers are locked out.
const AT_ONCE: usize = 1000;
/// The pause for writers between such batches.
const LET_WRITE: Duration = Duration::from_millis(1);
/// How often the leader looks for documents of objects that controllers deleted.
const TOMBSTONE_EVERY: Duration = Duration::from_secs(10);

/// The API's access to the documents.
pub(crate) struct OfflineDocuments {
    intent: Intent,
    keeper: Keeper,
    view: View,
    /// The cluster has quorum, so offline writes are being committed.
    quorum: watch::Receiver<bool>,
    hurry: Arc<Notify>,
}

impl OfflineDocuments {
    /// `hurry` is notified when a request waits for a committed change: see [`apply_forever`].
    pub(crate) fn new(
        intent: Intent,
        keeper: Keeper,
        view: View,
        quorum: watch::Receiver<bool>,
        hurry: Arc<Notify>,
    ) -> Self {
        Self { intent, keeper, view, quorum, hurry }
    }

    /// Waits until the document contains the object's last committed change and, with quorum, the object reflects the whole
    /// document. The store refuses a change that is prepared sooner, and the API retries it.
    async fn caught_up(&self, key: &Key, doc: &str, patience: Duration) {
        let (mut changed, mut revisions) = (self.intent.changed(), self.view.subscribe());
        let wait = async {
            loop {
                changed.mark_unchanged();
                revisions.mark_unchanged();
                let adopted = self.view.read(|store| store.adopted(key).cloned());
                // Errors are reported when the change is prepared.
                let covers = match &adopted {
                    Some(adopted) => self.intent.covers(doc, adopted).await.unwrap_or(true),
                    None => true,
                };
                if agree(covers, *self.quorum.borrow(), &said(&self.intent, doc), adopted.as_ref()) {
                    return;
                }
                self.hurry.notify_one();
                tokio::select! {
                    result = changed.changed() => if result.is_err() { return },
                    result = revisions.changed() => if result.is_err() { return },
                }
            }
        };
        if tokio::time::timeout(patience, wait).await.is_err() {
            // Usual just after a restart or a partition. The API repeats a change that is refused for this.
            tracing::debug!(%key, "the document and the object differ; a change may be refused");
        }
    }
}

fn said(intent: &Intent, doc: &str) -> Said {
    Said { tombstoned: intent.is_tombstoned(doc), deleted: intent.is_deleted(doc), heads: intent.heads(doc) }
}

fn adopted(change: Change) -> Adopted {
    Adopted { change: change.bytes, heads: change.heads, base: change.base }
}

/// Includes the whole error chain, since the cause says what to do.
fn document_error(key: &Key, error: IntentError) -> DocumentError {
    let kind = match &error {
        IntentError::Prepare { source: PrepareError::Behind, .. } => Trouble::Behind,
        error if error.is_disk() => Trouble::Disk,
        _ => Trouble::Other,
    };
    DocumentError { key: key.clone(), why: format!("{:#}", anyhow::Error::from(error)), kind }
}

#[async_trait::async_trait]
impl Documents for OfflineDocuments {
    async fn prepare(&self, key: &Key, object: Option<&Value>) -> Result<Adopted, DocumentError> {
        let doc = doc_key(key);
        self.caught_up(key, &doc, CATCH_UP).await;
        let noted = self.view.read(|store| noted(store, key));
        match self.intent.prepare_on(&doc, object, noted.as_ref()).await {
            Ok(change) => Ok(adopted(change)),
            // An object that no client wrote, such as a built-in namespace, has no document to delete.
            Err(IntentError::Prepare { source: PrepareError::Missing, .. }) => {
                Ok(Adopted { change: Vec::new(), heads: Vec::new(), base: None })
            }
            Err(error) => Err(document_error(key, error)),
        }
    }

    async fn prepare_edit(&self, key: &Key, before: &Value, after: &Value) -> Result<Adopted, DocumentError> {
        let doc = doc_key(key);
        let prepare = async || {
            let noted = self.view.read(|store| noted(store, key));
            self.intent.prepare_edit(&doc, before, after, noted.as_ref()).await
        };
        // The document must contain the latest commits, or the edit would contradict them.
        self.caught_up(key, &doc, CATCH_UP_BRIEFLY).await;
        let mut prepared = prepare().await;
        if matches!(prepared, Err(IntentError::Prepare { source: PrepareError::Behind, .. })) {
            self.caught_up(key, &doc, CATCH_UP).await;
            prepared = prepare().await;
        }
        prepared.map(adopted).map_err(|error| document_error(key, error))
    }

    async fn prepare_made(&self, key: &Key, object: &Value) -> Result<Adopted, DocumentError> {
        let doc = doc_key(key);
        self.caught_up(key, &doc, CATCH_UP).await;
        let noted = self.view.read(|store| noted(store, key));
        let prepared = self.intent.prepare_made(&doc, object, noted.as_ref()).await;
        prepared.map(adopted).map_err(|error| document_error(key, error))
    }

    async fn keep(&self, key: &Key, adopted: &Adopted) -> Result<(), DocumentError> {
        let kept = self.keeper.keep(&doc_key(key), &adopted.change).await;
        kept.map(|_| ()).map_err(|error| document_error(key, error))
    }
}

/// Applies the changes of committed writes to this node's documents, until the view ends. `hurry` flushes the current batch at
/// once.
pub(crate) async fn apply_forever(view: View, intent: Intent, hurry: Arc<Notify>) {
    let mut revisions = view.subscribe();
    // From the oldest change that is still known: after a crash some may be committed and in no document yet.
    let mut seen = Seen { revision: Revision::default(), ..view.seen() };
    loop {
        match view.changes_after(seen) {
            Ok(changes) => {
                let batch: Vec<(String, Vec<u8>)> = changes
                    .iter()
                    .filter_map(|change| Some((doc_key(&change.key), change.intent.as_ref()?.change.clone())))
                    .filter(|(_, change)| !change.is_empty())
                    .collect();
                if !batch.is_empty() {
                    keep_batch(&intent, batch).await;
                }
                if let Some(last) = changes.last() {
                    seen.revision = last.revision;
                }
            }
            // The history is too short, or is another group's. Anti-entropy delivers the missed changes.
            Err(Expired { oldest }) => {
                seen = view.seen_until(oldest);
                continue;
            }
        }
        if revisions.changed().await.is_err() {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(GATHER) => {}
            () = hurry.notified() => {}
        }
    }
}

async fn keep_batch(intent: &Intent, batch: Vec<(String, Vec<u8>)>) {
    let failed = match intent.apply_many(batch).await {
        Ok(outcomes) => outcomes.into_iter().find_map(Result::err),
        Err(error) => Some(error),
    };
    if let Some(error) = failed {
        tracing::error!(%error, "failed to store a committed change; will fetch it from peers");
    }
}

/// Compacts the documents of deleted objects every hour.
pub(crate) async fn compact_forever(intent: Intent) {
    let mut hours = tokio::time::interval(COMPACT_EVERY);
    loop {
        hours.tick().await;
        let now_ms = gaggle_base::now().0.as_millisecond();
        match intent.compact(u64::try_from(now_ms).unwrap_or_default()).await {
            Ok(0) => {}
            Ok(forgotten) => tracing::debug!(forgotten, "compacted the documents of deleted objects"),
            Err(error) => tracing::warn!(%error, "failed to compact the documents of deleted objects"),
        }
    }
}

/// Commits the writes that were stored without quorum, while this node leads. Unknown pods wait while `paused` is true: they may have finished elsewhere.
pub(crate) async fn adopt_forever(
    view: View,
    intent: Intent,
    propose: Arc<dyn Propose>,
    mut lead: watch::Receiver<Option<Lead>>,
    paused: watch::Receiver<bool>,
) {
    let mut changed = intent.changed();
    let mut strangers: BTreeMap<Key, Instant> = BTreeMap::new();
    let (mut look, mut led) = (Look::default(), None);
    let mut tombstoned: Option<Instant> = None;
    loop {
        let leads = match lead.wait_for(Option::is_some).await {
            Ok(lead) => lead.clone(),
            Err(_) => return,
        };
        // A new leader has checked no documents yet.
        if led != leads {
            (look, led) = (Look::default(), leads);
        }
        changed.mark_unchanged();
        tokio::time::sleep(SETTLE).await;
        // A node that no longer leads, or is about to merge, commits no offline writes.
        if lead.borrow().is_none() {
            continue;
        }
        let mut again = false;
        // Checking many deleted objects takes a while.
        let many = view.read(|store| store.gone_but_adopted(None).nth(AT_ONCE).is_some());
        if !many || tombstoned.is_none_or(|last| last.elapsed() >= TOMBSTONE_EVERY) {
            write_tombstone(&view, &intent, &*propose).await;
            tombstoned = Some(Instant::now());
        }
        let ahead = look.ahead(&view, &intent).await;
        strangers.retain(|key, _| ahead.iter().any(|one| object_key(&one.doc).as_ref() == Some(key)));
        let mut next_look = TOMBSTONE_EVERY;
        for found in ahead {
            if lead.borrow().is_none() {
                again = true;
                break;
            }
            let Some(key) = object_key(&found.doc) else { continue };
            if view.read(|store| may_run_already(store, &key)) {
                let seen = strangers.entry(key.clone()).or_insert_with(Instant::now);
                if seen.elapsed() >= RUNNER_SPEAKS_WITHIN && *paused.borrow() && found.adopted.is_none() {
                    *seen = Instant::now();
                }
                let left = RUNNER_SPEAKS_WITHIN.saturating_sub(seen.elapsed());
                if !left.is_zero() {
                    next_look = next_look.min(left);
                    continue;
                }
            }
            match contain_async(&key.name, adopt_one(&view, &intent, &*propose, &key, &found)).await {
                Ok(is_due) => again |= is_due,
                Err(panic) => {
                    tell(&view, &*propose, vec![Note::panicked(&key, "offline-writes", &panic)]).await
                }
            }
        }
        if again {
            continue;
        }
        tokio::select! {
            result = changed.changed() => if result.is_err() { return },
            result = lead.changed() => if result.is_err() { return },
            () = tokio::time::sleep(next_look) => {}
        }
    }
}

/// The documents that hold writes which this node's replica lacks.
pub(crate) async fn uncommitted(view: &View, intent: &Intent) -> BTreeSet<String> {
    let ahead = Look::default().ahead(view, intent).await;
    // An object that came and went without quorum leaves nothing to commit.
    let is_void = |found: &Ahead| found.adopted.is_none() && intent.is_deleted(&found.doc);
    ahead.into_iter().filter(|found| !is_void(found)).map(|found| found.doc).collect()
}

/// Commits the offline writes to one object. Returns whether to look again at once.
async fn adopt_one(view: &View, intent: &Intent, propose: &dyn Propose, key: &Key, found: &Ahead) -> bool {
    let doc = &found.doc;
    let object = match intent.value(doc).await {
        Ok(object) => object,
        Err(error) => {
            tracing::error!(%key, %error, "a document cannot be read");
            return false;
        }
    };
    if let Some(there) = view.read(|store| outlives(store, key, object.as_ref(), found)) {
        return begin_anew(intent, propose, key, &there, found).await;
    }
    let since = found.adopted.clone().unwrap_or_default();
    let conflicts = intent.conflicts(doc, &since).await.unwrap_or_default();
    // The commit carries the document changes. Otherwise a node could wait for them forever if both this node and the one that
    // stored the edit are lost.
    let change = intent.changes_beyond(doc, &since, CARRIED_BYTES).await.ok().flatten();
    let (change, now) = (change.unwrap_or_default(), gaggle_base::now());
    let Some(txn) = view.read(|store| adoption(store, key, object, found, change, &now)) else {
        return false;
    };
    // A recreated object replaces the old one as soon as that is gone.
    let mut again = !txn.writes.iter().any(adopts);
    match propose.propose(txn).await {
        Ok(Ok(applied)) => {
            tracing::info!(%key, revision = %applied.revision, "committed an offline write");
            tell(view, propose, conflict_notes(key, &conflicts)).await;
        }
        // Another write came first, or the group is busy: the document is still ahead.
        Ok(Err(refused)) => {
            again = true;
            tracing::debug!(%refused, "an offline write was refused");
        }
        Err(error) => {
            again = true;
            tracing::debug!(%error, "failed to commit an offline write");
        }
    }
    again
}

/// Gives an existing object a new document. Returns whether to retry at once.
async fn begin_anew(
    intent: &Intent,
    propose: &dyn Propose,
    key: &Key,
    there: &Object,
    found: &Ahead,
) -> bool {
    let request = request_of(there.value());
    let change = match intent.prepare(&found.doc, Some(&request)).await {
        Ok(change) => adopted(change),
        Err(error) => {
            tracing::error!(%key, %error, "failed to recreate an object's document");
            return false;
        }
    };
    match propose.propose(beginning(key, there, found, change)).await {
        Ok(Ok(_)) => {
            tracing::info!(%key, "keeping a committed object: the tombstone belongs to another object of that name");
            false
        }
        // Another write came first, or the group is busy.
        Ok(Err(_)) | Err(_) => true,
    }
}

/// Ends the document of an object that a controller deleted (an owner's dependent, a namespace's content). Otherwise the next
/// group to commit the document would recreate the object.
async fn write_tombstone(view: &View, intent: &Intent, propose: &dyn Propose) {
    let mut after = None;
    loop {
        let gone = view
            .read(|store| store.gone_but_adopted(after.as_ref()).take(AT_ONCE).cloned().collect::<Vec<_>>());
        let left = gone.len() / AT_ONCE;
        after = gone.last().cloned();
        if !write_tombstones(view, intent, propose, gone).await || left == 0 {
            return;
        }
        let_write(left).await;
    }
}

/// Returns whether more remain to be checked.
async fn write_tombstones(view: &View, intent: &Intent, propose: &dyn Propose, gone: Vec<Key>) -> bool {
    for key in gone {
        let doc = doc_key(&key);
        let adopted = view.read(|store| store.adopted(&key).cloned());
        let ended = match retirement(&said(intent, &doc), adopted.as_ref()) {
            Some(Retirement::Forget) => Some(Adopted { change: Vec::new(), heads: Vec::new(), base: None }),
            Some(Retirement::End) => {
                let change = intent.prepare(&doc, None).await.ok();
                change.map(|change| Adopted { change: change.bytes, heads: change.heads, base: change.base })
            }
            None => None,
        };
        let Some(ended) = ended else { continue };
        let write = Write::Delete { key: key.clone(), expect: Expect::Absent, intent: Some(ended) };
        match propose.propose(write.into()).await {
            Ok(Ok(_)) => tracing::debug!(%key, "wrote a tombstone for a deleted object"),
            Ok(Err(refused)) => tracing::debug!(%refused, "the object was recreated"),
            Err(error) => {
                tracing::debug!(%error, "postponed writing tombstones for deleted objects");
                return false;
            }
        }
    }
    true
}

/// Pauses for other writers, if there is more to do.
async fn let_write(left: usize) {
    if left > 0 {
        tokio::time::sleep(LET_WRITE).await;
    }
}

async fn tell(view: &View, propose: &dyn Propose, notes: Vec<Note>) {
    if notes.is_empty() {
        return;
    }
    let events = view.read(|store| notes::record(store, &notes, &gaggle_base::now(), "leader"));
    for event in events {
        if !matches!(propose.propose(event).await, Ok(Ok(_))) {
            tracing::debug!("failed to store an Event about conflicting edits");
        }
    }
}

/// The progress of the leader's scan of the documents.
#[derive(Default)]
struct Look {
    /// See [`Intent::digest_since`]; `None` if a full scan is due.
    mark: Option<u64>,
    /// The documents that were ahead at the last scan.
    ahead: BTreeSet<String>,
    /// The time of the last full scan.
    whole: Option<Instant>,
}

impl Look {
    /// The documents with uncommitted changes, among those that changed since the last scan or were ahead then. Periodically, all
    /// are scanned.
    async fn ahead(&mut self, view: &View, intent: &Intent) -> Vec<Ahead> {
        if self.whole.is_none_or(|whole| whole.elapsed() >= TOMBSTONE_EVERY) {
            *self = Self { whole: Some(Instant::now()), ..Self::default() };
        }
        let (digest, mark) = intent.digest_since(self.mark);
        self.mark = Some(mark);
        // A changed document's current heads come with the digest.
        let mut digest: BTreeMap<String, Heads> = digest.into_iter().collect();
        for doc in std::mem::take(&mut self.ahead) {
            if let Some(heads) = intent.heads(&doc) {
                digest.insert(doc, heads);
            }
        }
        let mut candidates = Vec::new();
        let mut digest = digest.into_iter();
        while digest.len() > 0 {
            let some = digest.by_ref().take(AT_ONCE);
            candidates.extend(view.read(|store| differing(store, some).collect::<Vec<_>>()));
            let_write(digest.len()).await;
        }
        let mut ahead = Vec::new();
        for (doc, adopted) in candidates {
            // Use the heads from the moment it contained the committed change: older ones would undo that change.
            let beyond = match &adopted {
                Some(adopted) => intent.beyond(&doc, adopted).await.unwrap_or_default(),
                None => intent.heads(&doc).map(|heads| Beyond { heads, anew: false }),
            };
            ahead.extend(Ahead::of(doc, adopted, beyond));
        }
        self.ahead = ahead.iter().map(|found| found.doc.clone()).collect();
        ahead
    }
}
