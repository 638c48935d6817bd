//! A submission's directory in its volume: the parts of its task list, where their inputs are, and its journals.

use crate::core::{Home, Listed, Node};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use gaggle_base::pods::ByteStream;
use gaggle_sched::controller::node::PEER;
use gaggle_sched::state::{Key, Resource, Store, View};
use gaggle_sched::storage::{Extent, Inode, Name, NodeId, Records, pieces_of};
use gaggle_worker::journal::{self, Record};
use gaggle_worker::list::{self, Place};
use gaggle_worker::paths;
use gaggle_workflow::pool::{OUT_OF_REACH, TaskList};
use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub(crate) const NODES: Resource = Resource::fixed("nodes");
const CLAIMS: Resource = Resource::fixed("persistentvolumeclaims");
/// Far above what a client writes. Any user can make a Workflow, and the leader reads its files.
const MAX_PART_BYTES: u64 = 16 << 20;
const MAX_RECORD_BYTES: usize = 8 << 20;
const MAX_KEY_BYTES: usize = 64;
/// A smaller input arrives about as fast as a task starts.
const MIN_LOCATED_BYTES: u64 = 256 << 10;
/// What a task is taken to read of a file in place. Only the source knows its size.
const SERVED_BYTES: u64 = 4 << 20;

/// Streams a range of the file that has these extents.
pub type ReadRange = Arc<dyn Fn(Vec<Extent>, Range<u64>) -> ByteStream + Send + Sync>;

/// Why a file of a submission cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No node that is on has a piece of this file.
    #[error("cannot read {0}: {1}; {OUT_OF_REACH}")]
    Unreadable(String, io::Error),
    /// This file is malformed, or too large.
    #[error("{0} is damaged; repeat the command")]
    Damaged(String),
}

/// Stands for an input across runs.
pub(crate) type InputId = u64;

pub(crate) struct Directory {
    pub view: View,
    read: ReadRange,
    namespace: String,
    claim: String,
    path: String,
    /// How many bytes of each journal have been read, by name.
    offsets: HashMap<String, u64>,
}

/// Of the name of a journal, without its suffix.
pub(crate) fn node_and_round(writer: &str) -> Option<(Node, u32)> {
    let (node, round) = writer.rsplit_once('.')?;
    Some((node.into(), round.parse().ok()?))
}

/// The whole entries at the start of a part of a file of logs, and the bytes up to the end of the last.
fn log_entries(bytes: &[u8]) -> (impl Iterator<Item = &[u8]>, usize) {
    let used = bytes.iter().rposition(|byte| *byte == b'<').map_or(0, |last| last + 1);
    let entries = bytes[..used].split_inclusive(|byte| *byte == b'<');
    (entries.filter_map(|entry| Some(&entry[entry.iter().rposition(|byte| *byte == b'>')?..])), used)
}

impl Directory {
    pub(crate) fn new(view: View, read: ReadRange, namespace: String, list: &TaskList) -> Self {
        let (claim, path) = (list.claim.clone(), list.directory.clone());
        Self { view, read, namespace, claim, path, offsets: HashMap::new() }
    }

    /// Another directory of the same volume, with nothing read yet.
    pub(crate) fn at(&self, path: String) -> Self {
        let list = TaskList { claim: self.claim.clone(), directory: path, ..TaskList::default() };
        Self::new(self.view.clone(), self.read.clone(), self.namespace.clone(), &list)
    }

    /// This one, with nothing read yet.
    pub(crate) fn again(&self) -> Self {
        self.at(self.path.clone())
    }

    /// That of another submission of the same command.
    pub(crate) fn beside(&self, workflow: &str) -> Self {
        self.at(format!("{}/{workflow}", self.path.rsplit_once('/').unwrap_or_default().0))
    }

    fn find(&self, store: &Store, claim: &str, path: &[u8]) -> Option<Inode> {
        let records = Records(store.objects());
        let volume = records.volume_of_claim(&Key::new(CLAIMS, &self.namespace, claim))?;
        let names: Vec<_> =
            path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).map(Name::from).collect();
        records.tree(&volume.handle).resolve(&names).ok()
    }

    fn file(&self, name: &str) -> Option<Inode> {
        self.view.read(|store| self.find(store, &self.claim, format!("{}/{name}", self.path).as_bytes()))
    }

    /// `None` if the file is not there.
    pub(crate) async fn content(&self, name: &str, max_bytes: u64) -> Result<Option<Vec<u8>>, Error> {
        let Some(file) = self.file(name) else { return Ok(None) };
        if file.size() > max_bytes {
            return Err(Error::Damaged(name.into()));
        }
        let bytes = (self.read)(file.extents, 0..u64::MAX).try_concat().await;
        bytes.map(Some).map_err(|error| Error::Unreadable(name.into(), error))
    }

    /// The tasks of a part, each with its input if a node could cache that. `None` if the part is not there yet.
    pub(crate) async fn part(&self, index: u32) -> Result<Option<Vec<(Listed, Option<InputId>)>>, Error> {
        let name = paths::part(index);
        let Some(bytes) = self.content(&name, MAX_PART_BYTES).await? else { return Ok(None) };
        let tasks =
            list::tasks(&bytes).filter(|tasks| tasks.iter().all(|(_, task)| task.key.len() <= MAX_KEY_BYTES));
        let tasks = tasks.ok_or(Error::Damaged(name))?;
        Ok(Some(self.view.read(|store| {
            let nodes = store.list(&NODES, None);
            let nodes =
                nodes.filter_map(|(key, node)| Some((NodeId::of(node.annotation(PEER)?), key.name.into())));
            let nodes = nodes.collect();
            let listed = tasks.into_iter().map(|(offset, task)| {
                let (home, input) = task.reads.and_then(|place| self.locate(store, &place, &nodes)).unzip();
                (Listed { key: task.key, offset, home: home.unwrap_or_default() }, input)
            });
            listed.collect()
        })))
    }

    /// All pieces of a file normally have the holders of its first.
    fn locate(&self, store: &Store, place: &Place, nodes: &HashMap<NodeId, Node>) -> Option<(Home, InputId)> {
        let id =
            BuildHasherDefault::<DefaultHasher>::new().hash_one((&self.namespace, &place.claim, &place.path));
        if place.claim.is_empty() {
            return Some((Home { bytes: SERVED_BYTES, ..Home::default() }, id));
        }
        let file =
            self.find(store, &place.claim, &place.path).filter(|file| file.size() >= MIN_LOCATED_BYTES)?;
        let holders = Records(store.objects()).holders(pieces_of(&file.extents).next()?.0)?;
        let holders = holders.iter().filter_map(|holder| nodes.get(holder).cloned()).collect();
        Some((Home { holders, reader: None, bytes: file.size() }, id))
    }

    /// The names in this directory.
    pub(crate) fn names(&self) -> Vec<String> {
        let names = self.view.read(|store| {
            let records = Records(store.objects());
            let volume = records.volume_of_claim(&Key::new(CLAIMS, &self.namespace, &self.claim))?;
            let directory = self.find(store, &self.claim, self.path.as_bytes())?;
            let entries = records.tree(&volume.handle).entries(directory.ino, b"");
            Some(entries.filter_map(|(name, ..)| Some(str::from_utf8(&name).ok()?.into())).collect())
        });
        names.unwrap_or_default()
    }

    /// The indexes of the parts that are there.
    pub(crate) fn parts(&self) -> BTreeSet<u32> {
        let names = self.at(format!("{}/{}", self.path, paths::LIST)).names();
        names.iter().filter_map(|name| name.parse().ok()).collect()
    }

    /// The name of each journal, without its suffix.
    pub(crate) fn writers(&self) -> Vec<String> {
        self.names().iter().filter_map(|name| Some(name.strip_suffix(paths::JOURNAL)?.into())).collect()
    }

    /// Passes on the records that a journal has gained.
    pub(crate) async fn read_journal(
        &mut self,
        writer: &str,
        mut take: impl FnMut(Record),
    ) -> Result<(), Error> {
        self.scan(format!("{writer}{}", paths::JOURNAL), |bytes| {
            let mut whole = 0;
            for (lines, record) in journal::entries(bytes) {
                whole += lines.len();
                record.into_iter().for_each(&mut take);
            }
            whole
        })
        .await
    }

    /// The log of an attempt, among those that the file has gained. An empty one may be missing.
    pub(crate) async fn read_log(&mut self, writer: &str, key: &str, attempt: u32) -> Result<Vec<u8>, Error> {
        let head = format!(">{key} {attempt}\n");
        let mut log = Vec::new();
        self.scan(format!("{writer}{}", paths::LOGS), |bytes| {
            let (entries, used) = log_entries(bytes);
            let own = entries.filter(|entry| entry.starts_with(head.as_bytes()));
            own.flat_map(journal::logs).for_each(|(.., text)| log = text);
            used
        })
        .await?;
        Ok(log)
    }

    /// The key and the text of each log of a node.
    pub(crate) fn logs(&self, writer: &str) -> impl Stream<Item = Result<(String, Vec<u8>), Error>> + use<> {
        let name = format!("{writer}{}", paths::LOGS);
        let chunks = (self.read)(self.file(&name).map(|file| file.extents).unwrap_or_default(), 0..u64::MAX);
        let mut rest = Vec::new();
        let split = move |chunk: io::Result<Vec<u8>>| {
            rest.extend(chunk.map_err(|error| Error::Unreadable(name.clone(), error))?);
            let (entries, used) = log_entries(&rest);
            let logs =
                Vec::from_iter(entries.flat_map(journal::logs).map(|(key, _, text)| Ok((key.into(), text))));
            rest.drain(..used);
            if rest.len() > MAX_RECORD_BYTES {
                Err(Error::Damaged(name.clone()))
            } else {
                Ok(stream::iter(logs))
            }
        };
        chunks.map(split).try_flatten()
    }

    /// Shows `take` what a file has gained. It returns how many of those bytes it has used.
    async fn scan(&mut self, name: String, mut take: impl FnMut(&[u8]) -> usize) -> Result<(), Error> {
        let Some(file) = self.file(&name) else { return Ok(()) };
        let offset = self.offsets.entry(name.clone()).or_default();
        let mut chunks = (self.read)(file.extents, *offset..u64::MAX);
        let mut rest = Vec::new();
        while let Some(chunk) =
            chunks.try_next().await.map_err(|error| Error::Unreadable(name.clone(), error))?
        {
            rest.extend(chunk);
            let used = take(&rest);
            rest.drain(..used);
            *offset += used as u64;
            if rest.len() > MAX_RECORD_BYTES {
                return Err(Error::Damaged(name));
            }
        }
        Ok(())
    }
}
