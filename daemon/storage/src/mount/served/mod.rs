//! The read-only mount of a served volume.
//!
//! Each version of a file is an inode of its own, so neither an open file nor the kernel's cache mixes two. Paths are
//! known only here: the daemon and the source may restart at any time.
//!
//! On the source's machine the kernel reads a task's large files itself, with FUSE passthrough. Such a file is checked for
//! changes whenever it is closed, and at the task's end, since a memory mapping outlasts the close.

mod file;
mod fuse;
mod local;

pub(super) use fuse::mount;

use super::client::Client;
use super::protocol::{Notice, Query};
use crate::served::Ask;
use crate::storage::locked;
use fuser::BackingId;
use futures::future::BoxFuture;
use gaggle_base::served::{Answer, Failure, Request};
use gaggle_sched::storage::{Error, Ino};
use local::LocalFile;
use serde_bytes::ByteBuf;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const FIRST_RETRY_AFTER: Duration = Duration::from_millis(50);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Longer than a source waits for a file that has just been written.
const REPORT_AFTER: Duration = Duration::from_secs(5);
const REPORT_EVERY: Duration = Duration::from_secs(60);

/// Keeps the pod's shared volumes from committing anything more.
pub(super) type Block = Box<dyn Fn(Error) -> BoxFuture<'static, ()> + Send + Sync>;

/// A file in passthrough mode.
struct Passed {
    path: ByteBuf,
    local: LocalFile,
    backing: BackingId,
}

pub(super) struct Volume {
    pub client: Arc<Client>,
    /// Set for a task. A server or a notebook goes on after a read error.
    block: Option<Block>,
    reported: Mutex<Option<Instant>>,
    passed: Mutex<HashMap<Ino, Passed>>,
}

impl Volume {
    pub(super) fn new(client: Client, block: Option<Block>) -> Arc<Self> {
        Arc::new(Self { client: client.into(), block, reported: Mutex::default(), passed: Mutex::default() })
    }

    /// At the pod's end: fails if one of its reads has, or if a file has changed that the kernel has read for it.
    pub(crate) fn check_intact(&self) -> Result<(), Error> {
        if let Some(file) = locked(&self.passed).values().find(|file| file.local.has_changed()) {
            self.client.fail(Error::Invalid(unreadable(&file.path, &Failure::Changed)));
        }
        self.client.check_intact()
    }

    /// To be called before a program gets an error for a read. It may take that for the end of the file and succeed,
    /// so a task must fail, and must leave no result behind.
    async fn fail(&self, path: &[u8], failure: &Failure) {
        let Some(block) = &self.block else { return };
        let why = unreadable(path, failure);
        if self.client.check_intact().is_ok() {
            self.client.notify(Notice::ReadFailed(why.clone()));
        }
        self.client.fail(Error::Invalid(why.clone()));
        block(Error::Io(why)).await;
    }

    fn report(&self, request: &Request, why: &str) {
        let mut reported = locked(&self.reported);
        if reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY) {
            *reported = Some(Instant::now());
            // A directory on the way to a file may have a name that means nothing to the user.
            let name = name_of(match request {
                Request::Read { path, .. } | Request::Send { path, .. } => path,
                _ => &[],
            });
            self.client.notify(Notice::Unavailable(format!("cannot read {name} yet: {why}")));
        }
    }
}

fn unreadable(path: &[u8], failure: &Failure) -> String {
    format!("cannot read {}: {failure}", name_of(path))
}

fn name_of(path: &[u8]) -> String {
    match path.rsplit(|byte| *byte == b'/').next().filter(|name| !name.is_empty()) {
        Some(name) => format!("{:?}", String::from_utf8_lossy(name)),
        None => "a served volume".into(),
    }
}

impl Ask for Volume {
    /// Waits while the source is unavailable, until the pod has ended.
    async fn ask(&self, request: Request) -> Answer {
        let began = Instant::now();
        let mut pause = FIRST_RETRY_AFTER;
        loop {
            let why = match self.client.ask(Query::Served(request.clone())).await {
                Ok(Err(Failure::Unavailable(why))) => why,
                Ok(answer) => return answer,
                Err(error) => return Err(Failure::Unavailable(error.to_string())),
            };
            if began.elapsed() >= REPORT_AFTER {
                self.report(&request, &why);
            }
            tokio::time::sleep(pause).await;
            pause = RETRY_AFTER.min(2 * pause);
        }
    }
}
