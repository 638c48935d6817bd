//! A mount's changes on their way to the leader.
//!
//! They are committed in the order in which they entered, and all that wait go into one batch. Whoever sees one change
//! therefore sees all earlier ones, even if their writers did not wait for them.

use super::client::Client;
use super::file::OpenFile;
use super::open::{EarlyStore, OpenFiles, SharedFile};
use super::protocol::Query;
use crate::commit::{BATCH_OPERATIONS, batch_length};
use crate::storage::locked;
use futures::{StreamExt, stream};
use gaggle_sched::storage::{Error, FileOp, Ino, Inode, Name, Operation, Rejection, pieces_of};
use serde_bytes::ByteBuf;
use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

/// How long a change that nobody waits for stays in the outbox, for others to join it.
const LINGER: Duration = Duration::from_millis(100);
/// With more entries than this, `close` waits in any case.
const MAX_BACKLOG: u64 = 2 * BATCH_OPERATIONS as u64;
/// Files whose pieces are stored at once.
const PARALLEL: usize = 8;
/// A pack takes no further file beyond this size.
const PACK_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// Someone waits for the outcome.
    Now,
    Soon,
    /// Only before the next change.
    WithNext,
}

enum Entry {
    /// Of a file whose name is reserved.
    Creation(Arc<SharedFile>, Ino, Name, Inode),
    /// The file's changes, as they are when its turn comes.
    File(Arc<SharedFile>),
    Operation(Operation, oneshot::Sender<Result<(), Rejection>>),
    Barrier,
}

struct Queued {
    position: u64,
    urgency: Urgency,
    entry: Entry,
}

pub(crate) struct Outbox {
    /// With the position of the last entry.
    queue: Mutex<(mpsc::UnboundedSender<Queued>, u64)>,
    entering: Mutex<()>,
    /// The position up to which entries have been committed or have failed.
    done: watch::Receiver<u64>,
}

impl Outbox {
    pub(super) fn start(client: Arc<Client>, files: Arc<OpenFiles>) -> Self {
        let (queue, queued) = mpsc::unbounded_channel();
        let (report, done) = watch::channel(0);
        tokio::spawn(Committer { client, files, done: report }.run(queued));
        Self { queue: Mutex::new((queue, 0)), entering: Mutex::default(), done }
    }

    fn push(&self, entry: Entry, urgency: Urgency) -> u64 {
        let (queue, last) = &mut *locked(&self.queue);
        *last += 1;
        match &entry {
            Entry::Creation(file, ..) => file.created_at.store(*last, SeqCst),
            Entry::File(file) => file.queued_at.store(*last, SeqCst),
            Entry::Operation(..) | Entry::Barrier => {}
        }
        // If the committer has panicked, waiting for the entry fails.
        let _ = queue.send(Queued { position: *last, urgency, entry });
        *last
    }

    fn is_pending(&self, position: u64) -> bool {
        position > *self.done.borrow()
    }

    async fn wait(&self, position: u64) -> Result<(), Error> {
        self.done.clone().wait_for(|done| *done >= position).await.map(drop).map_err(|_| stopped())
    }

    /// Waits for all entries so far.
    pub(super) async fn flush(&self) -> Result<(), Error> {
        let last = locked(&self.queue).1;
        if self.is_pending(last) { self.wait(self.push(Entry::Barrier, Urgency::Now)).await } else { Ok(()) }
    }

    pub(super) async fn run(&self, operation: Operation) -> Result<(), Rejection> {
        let (answer, outcome) = oneshot::channel();
        self.push(Entry::Operation(operation, answer), Urgency::Now);
        outcome.await.map_err(|_| stopped())?
    }

    /// For an operation whose outcome does not matter.
    pub(super) fn post(&self, operation: Operation) {
        self.push(Entry::Operation(operation, oneshot::channel().0), Urgency::Soon);
    }

    pub(super) fn create(&self, file: Arc<SharedFile>, parent: Ino, name: Name, inode: Inode) {
        self.push(Entry::Creation(file, parent, name, inode), Urgency::Soon);
    }

    /// Enters the file's changes, if it has any. Returns their position.
    pub(super) fn enter(&self, file: &Arc<SharedFile>, urgency: Urgency) -> Option<u64> {
        // In one step, or a concurrent `close` could find the changes neither marked nor entered.
        let _entering = locked(&self.entering);
        file.is_changed.swap(false, SeqCst).then(|| self.push(Entry::File(file.clone()), urgency))
    }

    pub(super) async fn commit(&self, file: &Arc<SharedFile>) -> Result<(), Error> {
        match self.enter(file, Urgency::Now) {
            Some(position) => self.wait(position).await?,
            None if self.is_pending(file.created_at.load(SeqCst).max(file.queued_at.load(SeqCst))) => {
                self.flush().await?
            }
            None => {}
        }
        file.state.lock().await.check_intact()
    }

    /// Commits the file in the background.
    pub(super) async fn commit_soon(&self, file: &Arc<SharedFile>) -> Result<(), Error> {
        match self.enter(file, Urgency::Soon) {
            Some(position) => self.wait(position.saturating_sub(MAX_BACKLOG)).await,
            None => Ok(()),
        }
    }

    /// Has the file committed before the next change of the mount.
    pub(super) fn commit_with_next(&self, file: &Arc<SharedFile>) {
        if !self.is_pending(file.queued_at.load(SeqCst)) {
            // It stays changed, so that its release commits it if nothing else does.
            self.push(Entry::File(file.clone()), Urgency::WithNext);
        }
    }

    /// To be called before a file is changed. Its waiting entry would take the change along, ahead of later entries.
    pub(super) async fn make_way(&self, file: &SharedFile) -> Result<(), Error> {
        let position = file.queued_at.load(SeqCst);
        let is_last = position == locked(&self.queue).1;
        if self.is_pending(position) && !is_last { self.flush().await } else { Ok(()) }
    }
}

fn stopped() -> Error {
    Error::Disrupted("the mount has stopped committing; see mounts.log on the pod's node".into())
}

/// An entry whose turn has come.
struct Step {
    queued: Queued,
    /// Held until the file's commit has ended.
    file: Option<OwnedMutexGuard<OpenFile>>,
    /// `None` if there is nothing to commit.
    operation: Result<Option<Operation>, Error>,
    /// Its small pieces, until they are stored.
    pack: Vec<ByteBuf>,
}

impl Step {
    async fn prepare(queued: Queued) -> Self {
        let mut file = None;
        let mut pack = Vec::new();
        let operation = match &queued.entry {
            Entry::Creation(_, parent, name, inode) => Ok(Some(Operation::File(FileOp::Create {
                parent: *parent,
                name: name.clone(),
                inode: inode.clone(),
            }))),
            Entry::File(shared) => {
                let operation = file.insert(shared.state.clone().lock_owned().await).prepare(&mut pack).await;
                let early = locked(&shared.early).take();
                if let Some(EarlyStore { bytes, stored }) = early
                    && pack == [bytes]
                    && matches!(stored.await, Ok(Ok(())))
                {
                    pack.clear();
                }
                operation
            }
            Entry::Operation(operation, _) => Ok(Some(operation.clone())),
            Entry::Barrier => Ok(None),
        };
        Self { queued, file, operation, pack }
    }

    fn operation(&self) -> Option<&Operation> {
        self.operation.as_ref().ok()?.as_ref()
    }
}

struct Committer {
    client: Arc<Client>,
    files: Arc<OpenFiles>,
    done: watch::Sender<u64>,
}

impl Committer {
    async fn run(self, mut queue: mpsc::UnboundedReceiver<Queued>) {
        let mut waiting: VecDeque<Queued> = VecDeque::new();
        let mut due: Option<Instant> = None;
        loop {
            let next = match due {
                Some(due) => timeout_at(due, queue.recv()).await.ok(),
                None => Some(queue.recv().await),
            };
            match next {
                Some(Some(queued)) if queued.urgency != Urgency::Now && waiting.len() < BATCH_OPERATIONS => {
                    due = due.or_else(|| (queued.urgency == Urgency::Soon).then(|| Instant::now() + LINGER));
                    waiting.push_back(queued);
                    continue;
                }
                Some(Some(queued)) => waiting.push_back(queued),
                Some(None) if waiting.is_empty() => return,
                Some(None) | None => {}
            }
            waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()));
            while !waiting.is_empty() {
                self.commit(take_batch(&mut waiting)).await;
            }
            due = None;
        }
    }

    async fn commit(&self, batch: Vec<Queued>) {
        let mut steps: VecDeque<Step> =
            stream::iter(batch).map(Step::prepare).buffered(PARALLEL).collect().await;
        self.store_packs(steps.make_contiguous()).await;
        while let Some(first) = steps.front() {
            let ready = steps.iter().take_while(|step| self.check(step).is_ok());
            let operations: Vec<&Operation> = ready.filter_map(Step::operation).collect();
            if first.operation().is_none() || operations.is_empty() {
                let outcome = self.check(first).map_err(Rejection::from);
                self.finish(&mut steps, outcome);
                continue;
            }
            let count = batch_length(operations.iter().copied());
            let sent = steps.iter().filter_map(|step| Some((step, step.operation()?))).take(count);
            let new = sent
                .filter_map(|(step, operation)| Some(step.file.as_ref()?.new_pieces(operation)))
                .flatten()
                .collect();
            let operations = operations[..count].iter().copied().cloned().collect();
            let outcome = self.client.commit(operations, new).await;
            let mut done = outcome.done;
            while let Some(step) = steps.front().filter(|step| done > 0 || matches!(step.operation, Ok(None)))
            {
                done -= usize::from(step.operation().is_some());
                self.finish(&mut steps, Ok(()));
            }
            match outcome.rejection {
                Some(Rejection::Changed) => self.rebase(&mut steps.make_contiguous()[..1]).await,
                Some(rejection) => self.finish(&mut steps, Err(rejection)),
                None => {}
            }
        }
    }

    /// Whether a step may be sent.
    fn check(&self, step: &Step) -> Result<(), Error> {
        match step.operation.as_ref().map_err(Error::clone)? {
            None
            | Some(
                Operation::File(FileOp::Remove { .. } | FileOp::Confirm)
                | Operation::Lock { .. }
                | Operation::EndLease(_),
            ) => Ok(()),
            Some(_) => self.client.check_unblocked(),
        }
    }

    /// Files of one piece share packs. The small pieces of a larger file go to the nodes of its other pieces.
    async fn store_packs(&self, steps: &mut [Step]) {
        let mut packs: Vec<(Ino, Vec<usize>)> = Vec::new();
        // The index of the pack that is being filled, and its bytes.
        let mut shared: Option<(usize, usize)> = None;
        for (index, step) in steps.iter().enumerate().filter(|(_, step)| !step.pack.is_empty()) {
            let (Entry::File(file), Some(operation)) = (&step.queued.entry, step.operation()) else {
                continue;
            };
            let is_single =
                matches!(operation, Operation::Replace { extents, .. } if pieces_of(extents).count() == 1);
            match &mut shared {
                Some((pack, bytes)) if is_single && *bytes < PACK_BYTES => {
                    packs[*pack].1.push(index);
                    *bytes += step.pack[0].len();
                }
                _ => {
                    shared = if is_single { Some((packs.len(), step.pack[0].len())) } else { shared };
                    packs.push((file.ino, vec![index]));
                }
            }
        }
        for (ino, indexes) in packs {
            let pieces = indexes.iter().flat_map(|index| std::mem::take(&mut steps[*index].pack)).collect();
            if let Err(error) = self.client.ask::<()>(Query::StoreSmall(ino, pieces)).await {
                indexes.into_iter().for_each(|index| steps[index].operation = Err(error.clone()));
            }
        }
    }

    async fn rebase(&self, steps: &mut [Step]) {
        for Step { file, operation, pack, .. } in &mut *steps {
            let Some(file) = file else { continue };
            *operation = match file.rebase().await {
                Ok(()) => file.prepare(pack).await,
                Err(error) => Err(error),
            };
        }
        self.store_packs(steps).await;
    }

    /// Ends the first step.
    fn finish(&self, steps: &mut VecDeque<Step>, outcome: Result<(), Rejection>) {
        let Some(Step { queued, mut file, operation, .. }) = steps.pop_front() else { return };
        match (queued.entry, outcome, &mut file) {
            (Entry::Operation(_, answer), outcome, _) => drop(answer.send(outcome)),
            (Entry::Creation(_, parent, name, _), outcome, _) => {
                locked(&self.files.reserved).remove(&(parent, name));
                match outcome.map_err(Error::from) {
                    Ok(()) => {}
                    Err(error @ (Error::NoSpace(_) | Error::Io(_) | Error::Disrupted(_))) => self.client.block(error),
                    Err(_) => self.client.block(Error::Disrupted(
                        "while the cluster was interrupted, another pod took the name of a file that this pod created".into(),
                    )),
                }
            }
            (_, Ok(()), Some(file)) => {
                operation.into_iter().flatten().for_each(|operation| file.finish(&operation))
            }
            // Another pod has removed or replaced it. As on a local disk, the writer does not notice.
            (_, Err(Rejection::Failed(Error::Stale)), Some(file)) => file.set_links(0),
            (_, Err(rejection), Some(file)) => {
                let error = file.fail(rejection.into());
                if queued.urgency != Urgency::Now {
                    self.client.block(error);
                }
            }
            (_, _, None) => {}
        }
        // Before the file is unlocked, so that its next change finds no entry waiting.
        self.done.send_replace(queued.position);
        drop(file);
    }
}

/// The first entries, in which no file occurs twice.
fn take_batch(waiting: &mut VecDeque<Queued>) -> Vec<Queued> {
    let mut batch = Vec::new();
    let mut seen = HashSet::new();
    let mut previous = None;
    while let Some(queued) = waiting.front_mut().filter(|_| batch.len() < BATCH_OPERATIONS) {
        let ino = if let Entry::File(file) = &queued.entry { Some(file.ino) } else { None };
        match ino {
            Some(_) if ino == previous => queued.entry = Entry::Barrier,
            Some(ino) if !seen.insert(ino) => break,
            _ => {}
        }
        previous = ino;
        batch.extend(waiting.pop_front());
    }
    batch
}
