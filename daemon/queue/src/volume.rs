//! A submission's directory in its volume: the parts of its task list, where their inputs are, and its journals.

use crate::core::{Home, Listed, Node};
use futures::TryStreamExt;
use gaggle_base::pods::ByteStream;
use gaggle_sched::controller::node::PEER;
use gaggle_sched::state::{Key, Resource, Store, View};
use gaggle_sched::storage::{Extent, Inode, Name, NodeId, Records, pieces_of};
use gaggle_worker::journal::{self, Record};
use gaggle_worker::list::{self, Place};
use gaggle_worker::paths;
use gaggle_workflow::pool::TaskList;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::ops::Range;
use std::sync::Arc;

pub(crate) const NODES: Resource = Resource::fixed("nodes");
const CLAIMS: Resource = Resource::fixed("persistentvolumeclaims");
/// Far above what a client writes. Any user can make a Workflow, and the leader reads its files.
const MAX_PART_BYTES: u64 = 16 << 20;
const MAX_RECORD_BYTES: usize = 1 << 20;
const MAX_KEY_BYTES: usize = 64;
/// A smaller input arrives about as fast as a task starts.
const MIN_LOCATED_BYTES: u64 = 256 << 10;
/// What a task is taken to read of a file in place. Only the source knows its size.
const SERVED_BYTES: u64 = 4 << 20;

/// Streams a range of the file that has these extents.
pub type ReadRange = Arc<dyn Fn(Vec<Extent>, Range<u64>) -> ByteStream + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot read {0}: {1}; switch on the nodes that store it")]
    Unreadable(String, io::Error),
    #[error("{0} is damaged; repeat the command")]
    Damaged(String),
}

/// Stands for an input across runs.
pub(crate) type InputId = u64;

pub(crate) struct Directory {
    pub view: View,
    pub read: ReadRange,
    pub namespace: String,
    pub list: TaskList,
    /// How many bytes of each journal have been read, by name.
    pub offsets: HashMap<String, u64>,
}

impl Directory {
    fn find(&self, store: &Store, claim: &str, path: &[u8]) -> Option<Inode> {
        let records = Records(store.objects());
        let volume = records.volume_of_claim(&Key::new(CLAIMS, &self.namespace, claim))?;
        let names: Vec<_> =
            path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).map(Name::from).collect();
        records.tree(&volume.handle).resolve(&names).ok()
    }

    fn file(&self, name: &str) -> Option<Inode> {
        self.view.read(|store| {
            self.find(store, &self.list.claim, format!("{}/{name}", self.list.directory).as_bytes())
        })
    }

    /// The tasks of a part, each with its input if a node could cache that. `None` if the part is not there yet.
    pub(crate) async fn part(&self, index: u32) -> Result<Option<Vec<(Listed, Option<InputId>)>>, Error> {
        let name = paths::part(index);
        let Some(file) = self.file(&name) else { return Ok(None) };
        if file.size() > MAX_PART_BYTES {
            return Err(Error::Damaged(name));
        }
        let bytes = (self.read)(file.extents, 0..u64::MAX).try_concat().await;
        let bytes = bytes.map_err(|error| Error::Unreadable(name.clone(), error))?;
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

    /// The node and the round of each journal.
    pub(crate) fn journals(&self) -> Vec<(Node, u32)> {
        let names = self.view.read(|store| {
            let records = Records(store.objects());
            let volume = records.volume_of_claim(&Key::new(CLAIMS, &self.namespace, &self.list.claim))?;
            let directory = self.find(store, &self.list.claim, self.list.directory.as_bytes())?;
            let entries = records.tree(&volume.handle).entries(directory.ino, b"");
            let journals = entries.filter_map(|(name, ..)| {
                let (node, round) =
                    str::from_utf8(&name).ok()?.strip_suffix(paths::JOURNAL)?.rsplit_once('.')?;
                Some((node.into(), round.parse().ok()?))
            });
            Some(journals.collect())
        });
        names.unwrap_or_default()
    }

    /// Passes on the records that a node's journal has gained.
    pub(crate) async fn read_journal(
        &mut self,
        node: &Node,
        round: u32,
        mut take: impl FnMut(Record),
    ) -> Result<(), Error> {
        let name = paths::files_of(node, round) + paths::JOURNAL;
        let Some(file) = self.file(&name) else { return Ok(()) };
        let offset = self.offsets.entry(name.clone()).or_default();
        let mut chunks = (self.read)(file.extents, *offset..u64::MAX);
        let mut rest = Vec::new();
        while let Some(chunk) =
            chunks.try_next().await.map_err(|error| Error::Unreadable(name.clone(), error))?
        {
            rest.extend(chunk);
            let mut whole = 0;
            for (lines, record) in journal::entries(&rest) {
                whole += lines.len();
                record.into_iter().for_each(&mut take);
            }
            rest.drain(..whole);
            *offset += whole as u64;
            if rest.len() > MAX_RECORD_BYTES {
                return Err(Error::Damaged(name));
            }
        }
        Ok(())
    }
}
