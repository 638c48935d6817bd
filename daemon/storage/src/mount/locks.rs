//! A mount's side of file locks.
//!
//! Every change of a lock is committed behind all that the pod has written. After taking a lock, the mount reloads its
//! open files. The next holder therefore sees what the last one wrote.

use super::databases::{Databases, guard};
use super::outbox::Urgency;
use super::protocol::{Notice, Query, Source};
use super::volume::Volume;
use crate::storage::{blocking, locked};
use fuser::{INodeNo, Notifier};
use gaggle_sched::storage::{Error, Ino, Lock, LockFamily, LockMode, LockTable, Operation, Rejection};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, Once, OnceLock};
use std::time::{Duration, Instant};

/// How often a lock that another process of this pod holds is tried.
const RETRY_LOCAL_AFTER: Duration = Duration::from_millis(10);

/// How long a write to a database waits for other pods to close it. They may be waiting for this pod too.
const AWAIT_READERS: Duration = Duration::from_secs(3);
const RETRY_GUARD_AFTER: Duration = Duration::from_millis(100);

/// An owner's locks of one family on one file.
type Holder = (Ino, LockFamily, u64);

pub(super) enum Attempt {
    Done,
    /// A process of this pod holds a conflicting lock.
    HeldHere,
    HeldElsewhere,
    /// Another pod writes to the database.
    Guarded,
}

pub(crate) struct Locks {
    volume: Arc<Volume>,
    /// The locks of this mount. Held throughout a change, which keeps changes in the order of their requests.
    held: tokio::sync::Mutex<HashMap<Ino, LockTable>>,
    /// Those who hold or are taking a lock, each with the handle that it used last.
    holders: Mutex<HashMap<Holder, u64>>,
    pub databases: Mutex<Databases>,
    /// The modes of this mount's guards, by index. Changed only while `held` is locked.
    guards: Mutex<HashMap<Ino, LockMode>>,
    pub kernel: OnceLock<Notifier>,
    database_warning: Once,
}

impl Locks {
    pub(super) fn new(volume: Arc<Volume>) -> Self {
        Self {
            volume,
            held: tokio::sync::Mutex::default(),
            holders: Mutex::default(),
            databases: Mutex::default(),
            guards: Mutex::default(),
            kernel: OnceLock::new(),
            database_warning: Once::new(),
        }
    }

    /// A lock that prevents this one.
    pub(super) async fn conflict(&self, ino: Ino, lock: Lock) -> Result<Option<Lock>, Error> {
        if let Some(local) = self.held.lock().await.get(&ino).and_then(|table| table.conflict(&lock)) {
            return Ok(Some(local));
        }
        let other: Option<Lock> = self.volume.client.ask(Query::Conflict(ino, lock)).await?;
        // The process id means nothing on this node.
        Ok(other.map(|other| Lock { pid: 0, ..other }))
    }

    /// Takes, changes or releases a lock, without waiting for other holders.
    pub(super) async fn attempt(&self, ino: Ino, handle: u64, lock: Lock) -> Result<Attempt, Error> {
        let holder = (ino, lock.family, lock.owner);
        // Also before waiting, so that a process that is killed meanwhile releases what it then gets.
        locked(&self.holders).insert(holder, handle);
        let mut held = self.held.lock().await;
        locked(&self.holders).insert(holder, handle);
        let table = held.entry(ino).or_default();
        let needs_guard = lock.family == LockFamily::Posix
            && lock.mode != LockMode::Unlocked
            && !locked(&self.guards).contains_key(&ino)
            && locked(&self.databases).is_index(ino);
        let is_guarded = if needs_guard { self.set_guard(ino, LockMode::Shared).await } else { Ok(true) };
        let mut attempt = match is_guarded {
            Ok(true) => self.change(ino, table, lock).await,
            Ok(false) => {
                self.warn_of_database(ino);
                Ok(Attempt::Guarded)
            }
            Err(error) => Err(error),
        };
        // As on Linux, or two who convert their shared locks would wait for each other.
        if lock.family == LockFamily::Flock
            && matches!(attempt, Ok(Attempt::HeldHere | Attempt::HeldElsewhere))
        {
            attempt = self.change(ino, table, Lock { mode: LockMode::Unlocked, ..lock }).await.and(attempt);
        }
        if !table.has_owner_of(&lock) {
            locked(&self.holders).remove(&holder);
        }
        if table.is_empty() && locked(&self.guards).contains_key(&ino) {
            attempt = self.set_guard(ino, LockMode::Unlocked).await.and(attempt);
        }
        held.retain(|_, table| !table.is_empty());
        drop(held);
        if lock.mode != LockMode::Unlocked && matches!(attempt, Ok(Attempt::Done)) {
            self.reload_open_files().await?;
        }
        attempt
    }

    async fn change(&self, ino: Ino, table: &mut LockTable, lock: Lock) -> Result<Attempt, Error> {
        if table.conflict(&lock).is_some() {
            return Ok(Attempt::HeldHere);
        } else if lock.mode == LockMode::Unlocked && !table.has_owner_of(&lock) {
            return Ok(Attempt::Done);
        }
        self.volume.enter_all(Urgency::Soon);
        match self.volume.outbox.run(Operation::Lock { ino, lock }).await {
            Err(Rejection::Locked) => return Ok(Attempt::HeldElsewhere),
            changed => changed?,
        }
        table.set(lock);
        Ok(Attempt::Done)
    }

    /// Returns whether no other pod's guard prevents it.
    async fn set_guard(&self, index: Ino, mode: LockMode) -> Result<bool, Error> {
        let lock = guard(self.volume.client.id, mode);
        match self.volume.outbox.run(Operation::Lock { ino: index, lock }).await {
            Err(Rejection::Locked) => return Ok(false),
            Ok(()) => {}
            Err(rejection) => return Err(rejection.into()),
        }
        let mut guards = locked(&self.guards);
        _ = if mode == LockMode::Unlocked { guards.remove(&index) } else { guards.insert(index, mode) };
        Ok(true)
    }

    fn warn_of_database(&self, index: Ino) {
        self.database_warning.call_once(|| self.volume.client.notify(Notice::DatabaseInUse(index)));
    }

    /// Fails if the file is the log of a database that this pod and another have open.
    pub(super) async fn check_write(&self, ino: Ino) -> Result<(), Error> {
        let Some(index) = locked(&self.databases).index_of(ino) else { return Ok(()) };
        let is_shared = || locked(&self.guards).get(&index) == Some(&LockMode::Shared);
        let began = Instant::now();
        while is_shared() {
            let held = self.held.lock().await;
            if !is_shared() || self.set_guard(index, LockMode::Exclusive).await? {
                break;
            }
            drop(held);
            if began.elapsed() > AWAIT_READERS {
                self.warn_of_database(index);
                return Err(Error::Io("another pod has the database open".into()));
            }
            tokio::time::sleep(RETRY_GUARD_AFTER).await;
        }
        Ok(())
    }

    /// Returns when another attempt is worthwhile. The future may be dropped.
    pub(super) async fn wait(&self, ino: Ino, lock: Lock, after: Attempt) -> Result<(), Error> {
        if matches!(after, Attempt::HeldHere) {
            tokio::time::sleep(RETRY_LOCAL_AFTER).await;
        }
        let lock = if matches!(after, Attempt::Guarded) { guard(lock.mount, LockMode::Shared) } else { lock };
        self.volume.client.ask(Query::AwaitUnlock(ino, lock)).await
    }

    async fn reload_open_files(&self) -> Result<(), Error> {
        for file in self.volume.files.all() {
            let mut state = file.state.lock().await;
            match state.refresh(Source::Replica).await {
                // It is being opened, which will fail.
                Err(Error::Stale) => continue,
                refreshed => refreshed?,
            }
            let is_outdated = state.take_foreign_content();
            // The kernel may have to write pages of this file first.
            drop(state);
            if let Some(kernel) = self.kernel.get().filter(|_| is_outdated).cloned() {
                blocking(move || kernel.inval_inode(INodeNo(file.ino), 0, 0)).await?;
            }
        }
        Ok(())
    }

    /// A process has closed a descriptor of the file.
    pub(super) async fn release_of_process(&self, ino: Ino, owner: u64) -> Result<(), Error> {
        self.release(|holder, _| *holder == (ino, LockFamily::Posix, owner)).await
    }

    /// The last descriptor of an open file has been closed.
    pub(super) async fn release_of_handle(&self, handle: u64) -> Result<(), Error> {
        self.release(|_, used| used == handle).await
    }

    async fn release(&self, is_meant: impl Fn(&Holder, u64) -> bool) -> Result<(), Error> {
        let mut holders = locked(&self.holders).clone();
        holders.retain(|holder, handle| is_meant(holder, *handle));
        for ((ino, family, owner), handle) in holders {
            let mount = self.volume.client.id;
            let all =
                Lock { mount, owner, pid: 0, family, mode: LockMode::Unlocked, start: 0, end: u64::MAX };
            self.attempt(ino, handle, all).await?;
        }
        Ok(())
    }
}
