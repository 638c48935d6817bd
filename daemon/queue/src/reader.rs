//! Tells people about the tasks of a Workflow. Any node can, since it reads only the store and the volume.

use crate::board::{Board, task_directory};
use crate::run::locked;
use crate::volume::{Directory, Error, ReadRange};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use gaggle_sched::state::{Key, View};
use gaggle_worker::journal::{End, Record};
use gaggle_worker::settings::MAX_LOG_BYTES;
use gaggle_worker::{paths, roster};
use gaggle_workflow::overview::{Overview, Selection};
use gaggle_workflow::pool::{Pool, Running};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// Far above what a client writes. Any user can make a Workflow.
const MAX_ROSTER_BYTES: u64 = 64 << 20;
/// People ask again and again, and then only what the journals have gained is read.
const MAX_KEPT: usize = 8;
const KEPT_FOR: Duration = Duration::from_secs(60);

/// What has been read of a submission. `None` until its roster has been.
type Read = Option<(Board, Directory)>;
/// By [round](Pool::round), the oldest first.
type Kept = VecDeque<((String, u32), Arc<AsyncMutex<Read>>)>;

/// Each method returns `None` if the Workflow has no pool, or that has no such task.
#[derive(Clone)]
pub struct Reader {
    view: View,
    read: ReadRange,
    kept: Arc<Mutex<Kept>>,
}

impl Reader {
    /// It reads nothing until it is asked.
    pub fn new(view: View, read: ReadRange) -> Self {
        Self { view, read, kept: Arc::default() }
    }

    /// It reads no file.
    pub fn running(&self, workflow: &Key) -> Option<Vec<Running>> {
        let pool = self.view.read(|store| Pool::at_any_time(store, workflow))?;
        Some(if pool.is_finished { Vec::new() } else { pool.demand.running })
    }

    /// A journal that is out of reach gives a warning.
    pub async fn overview(&self, workflow: &Key, selection: &Selection) -> Result<Option<Overview>, Error> {
        let Some((pool, read, problem)) = self.catch_up(workflow).await? else { return Ok(None) };
        let running = Some(&pool.demand.running[..]).filter(|_| !pool.is_finished);
        let warning = problem.map(|error| error.to_string());
        Ok(read.as_ref().map(|(board, _)| Overview { warning, ..board.overview(running, selection) }))
    }

    /// Of the last attempt that has ended.
    pub async fn log(&self, workflow: &Key, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let Some((mut directory, ending)) = self.locate(workflow, key).await? else { return Ok(None) };
        let ending = match ending {
            Some(ending) => Some(ending),
            None => success(&mut directory, key)
                .await?
                .map(|(writer, record)| (writer, record.facts.map_or(0, |facts| facts.attempt))),
        };
        if let Some((writer, attempt)) = ending {
            return directory.read_log(&writer, key, attempt).await.map(Some);
        }
        // The result is from a pod of its own.
        let own = directory.at(task_directory(key));
        let Some(name) = own.names().into_iter().find(|name| name.starts_with(paths::LOG)) else {
            return Ok(None);
        };
        own.content(&name, MAX_LOG_BYTES as u64).await
    }

    /// The lines of all attempts that have ended in this Workflow, each after its task's name, as in the log of a worker.
    pub async fn logs(
        &self,
        workflow: &Key,
    ) -> Result<Option<impl Stream<Item = Result<Vec<u8>, Error>> + use<>>, Error> {
        let Some((_, read, _)) = self.catch_up(workflow).await? else { return Ok(None) };
        let Some((board, directory)) = &*read else { return Ok(None) };
        let titles = board.titles();
        let name_lines = move |(key, text): (String, Vec<u8>)| {
            let title = titles.get(&key).unwrap_or(&key).as_bytes();
            let lines = text.split_inclusive(|byte| *byte == b'\n');
            lines
                .flat_map(|line| [title, b": ", line.strip_suffix(b"\n").unwrap_or(line), b"\n"])
                .flatten()
                .copied()
                .collect()
        };
        let directory = directory.again();
        let logs = stream::iter(directory.writers()).flat_map(move |writer| directory.logs(&writer));
        Ok(Some(logs.map_ok(name_lines)))
    }

    /// The content of a result that is in a journal.
    pub async fn packed(&self, workflow: &Key, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let Some((mut directory, _)) = self.locate(workflow, key).await? else { return Ok(None) };
        Ok(match success(&mut directory, key).await? {
            Some((_, Record { end: End::Packed { content, .. }, .. })) => Some(content),
            _ => None,
        })
    }

    /// The directory of the submission in which a task has ended. If that is the Workflow's own, also the journal and the attempt.
    async fn locate(
        &self,
        workflow: &Key,
        key: &str,
    ) -> Result<Option<(Directory, Option<(String, u32)>)>, Error> {
        let Some((_, read, _)) = self.catch_up(workflow).await? else { return Ok(None) };
        Ok(read.as_ref().and_then(|(board, directory)| match board.task(key)? {
            (_, Some(ending)) => Some((directory.again(), Some((ending.writer.to_string(), ending.attempt)))),
            (member, None) => Some((directory.beside(member.earlier.as_ref()?.workflow.as_ref()?), None)),
        }))
    }

    /// The pool is read first, so the journals of one that has finished are whole.
    async fn catch_up(
        &self,
        workflow: &Key,
    ) -> Result<Option<(Pool, OwnedMutexGuard<Read>, Option<Error>)>, Error> {
        let Some(pool) = self.view.read(|store| Pool::at_any_time(store, workflow)) else { return Ok(None) };
        let Ok(list) = &pool.list else { return Ok(None) };
        let mut read = self.keep(&pool.round).lock_owned().await;
        let (board, directory) = match &mut *read {
            Some(read) => read,
            None => {
                let directory =
                    Directory::new(self.view.clone(), self.read.clone(), workflow.namespace.clone(), list);
                let Some(file) = directory.content(paths::ROSTER, MAX_ROSTER_BYTES).await? else {
                    return Ok(None);
                };
                let members = roster::read(&file).ok_or_else(|| Error::Damaged(paths::ROSTER.into()))?;
                read.insert((Board::new(list.clone(), pool.round.1, members), directory))
            }
        };
        let mut problem = None;
        for writer in directory.writers().into_iter().map(Arc::<str>::from) {
            problem =
                directory.read_journal(&writer, |record| board.note(&writer, record)).await.err().or(problem);
        }
        Ok(Some((pool, read, problem)))
    }

    fn keep(&self, round: &(String, u32)) -> Arc<AsyncMutex<Read>> {
        let mut kept = locked(&self.kept);
        if let Some((_, read)) = kept.iter().find(|(own, _)| own == round) {
            return read.clone();
        }
        if kept.len() == MAX_KEPT {
            kept.pop_front();
        }
        let read = Arc::<AsyncMutex<Read>>::default();
        kept.push_back((round.clone(), read.clone()));
        let (all, round) = (self.kept.clone(), round.clone());
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            locked(&all).retain(|(own, _)| *own != round);
        });
        read
    }
}

/// The first record in which a task has succeeded, and its journal.
async fn success(directory: &mut Directory, key: &str) -> Result<Option<(String, Record)>, Error> {
    for writer in directory.writers() {
        let mut found = None;
        let take = |record: Record| {
            if record.key == key && !matches!(record.end, End::Failed(_)) {
                found.get_or_insert(record);
            }
        };
        directory.read_journal(&writer, take).await?;
        if let Some(record) = found {
            return Ok(Some((writer, record)));
        }
    }
    Ok(None)
}
