//! A scan of all metadata: the pieces in use, and the garbage.

use super::record::{
    ENTRIES, INODES, LINKS, LOCKS, PIECES, SESSIONS, SNAPSHOTS, USAGE, decode, digest, encode, piece_key,
    scope, snapshot_of,
};
use super::tree::unreadable;
use super::{ARTIFACTS, Error, Hash, Inode, LOGS, Name, NodeId, ROOT, Records, pieces_of};
use crate::state::{Expect, Key, Resource, Revision, Write};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The name of a container's log in the [`LOGS`] volume.
pub fn log_name(pod_uid: &str, container: &str) -> Name {
    Name::from(format!("{pod_uid}_{container}"))
}

/// The rendezvous hash that orders the nodes for a piece. Lower comes first.
pub fn rank(hash: Hash, node: NodeId) -> u64 {
    digest(&[&hash.0[..], &node.0.to_be_bytes()].concat())
}

/// Something that a survey found to be unused, and that can be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Garbage {
    /// A record that nothing refers to, at its present revision.
    Record(Key, Revision),
    /// The log of a pod that has been deleted.
    Log(Name),
    /// An artifact that no workflow lists.
    Artifact(Name),
}

/// The pieces that files refer to, with their sizes, by volume.
pub struct Survey(pub BTreeMap<String, HashMap<Hash, u32>>);

impl Survey {
    /// Fails if an inode cannot be read: its pieces must not be taken for garbage.
    pub fn of(records: Records) -> Result<Self, Error> {
        let mut volumes = BTreeMap::new();
        for handle in records.handles() {
            let mut pieces = HashMap::new();
            for (_, object) in records.0.slots_of(&INODES, Some(&scope(handle))) {
                pieces.extend(pieces_of(&decode::<Inode>(&object).ok_or_else(unreadable)?.extents));
            }
            volumes.insert(handle.to_owned(), pieces);
        }
        Ok(Self(volumes))
    }

    /// The pieces that any volume refers to.
    pub fn pieces(&self) -> HashSet<Hash> {
        self.0.values().flat_map(HashMap::keys).copied().collect()
    }

    /// The records, logs and artifacts that nothing uses. `records` must be those that were surveyed.
    pub fn garbage(&self, records: Records) -> Vec<Garbage> {
        let handles = records.volumes().map(|volume| volume.handle);
        let handles = handles.chain(records.deleted_volumes().into_iter().map(|deleted| deleted.handle));
        // The IDs of the listed snapshots, by the key namespace of each volume that is kept.
        let volumes: HashMap<String, HashSet<String>> = handles
            .chain([LOGS, ARTIFACTS].map(String::from))
            .map(|handle| {
                let ids = records.snapshots(&handle).into_iter().map(|snapshot| format!("{:x}", snapshot.id));
                (scope(&handle), ids.collect())
            })
            .collect();
        let used = self.pieces();
        let resources = [ENTRIES, INODES, LINKS, USAGE, SNAPSHOTS];
        let files = resources.into_iter().flat_map(|resource| records.0.slots_of(&resource, None));
        let files = files.filter(|(key, _)| match volumes.get(key.namespace) {
            Some(ids) => snapshot_of(key.name).is_some_and(|id| !ids.contains(id)),
            None => true,
        });
        let locks =
            records.0.slots_of(&LOCKS, None).filter(|(_, object)| records.has_only_ended_locks(object));
        let pieces = records.0.slots_of(&PIECES, None);
        let pieces =
            pieces.filter(|(key, _)| Hash::from_hex(key.name).is_some_and(|hash| !used.contains(&hash)));
        let pods = records.pod_uids();
        let sessions =
            records.0.slots_of(&SESSIONS, None).filter(|(key, _)| is_of_no_pod(&pods, key.name, '/'));
        let unused = files.chain(pieces).chain(sessions).chain(locks);
        unused
            .map(|(key, object)| Garbage::Record(key.key(), object.revision()))
            .chain(records.leftovers())
            .collect()
    }
}

/// `name` is a pod's UID, the mark, and the rest.
fn is_of_no_pod(pods: &HashSet<&str>, name: &str, mark: char) -> bool {
    name.rsplit_once(mark).is_some_and(|(uid, _)| !pods.contains(uid))
}

impl<'a> Records<'a> {
    fn pod_uids(self) -> HashSet<&'a str> {
        self.0.of(&Resource::fixed("pods"), None).map(|(_, pod)| pod.uid()).collect()
    }

    /// The garbage that is a [file](Garbage::file).
    pub fn leftovers(self) -> impl Iterator<Item = Garbage> + use<'a> {
        let pods = self.pod_uids();
        let logs = self.tree(LOGS).entries(ROOT, b"").map(|(name, ..)| name);
        let logs = logs.filter(move |name| is_of_no_pod(&pods, &String::from_utf8_lossy(name), '_'));
        logs.map(Garbage::Log).chain(unused_artifacts(self))
    }

    /// The write that takes a node out of the record of an unused piece, if that names it. It fails if a file has gained the piece.
    pub fn withdrawal(self, hash: Hash, node: NodeId) -> Option<Write> {
        let key = piece_key(hash);
        let expect = Expect::Revision(self.0.slot(&key)?.revision());
        let mut holders = self.holders(hash).filter(|holders| holders.contains(&node))?;
        holders.retain(|holder| *holder != node);
        Some(match holders.is_empty() {
            true => Write::delete(key, expect),
            false => Write::put(key, encode(&holders), expect),
        })
    }
}

impl Garbage {
    /// The volume and the name of a log or an artifact.
    pub fn file(&self) -> Option<(&'static str, &Name)> {
        match self {
            Self::Record(..) => None,
            Self::Log(name) => Some((LOGS, name)),
            Self::Artifact(name) => Some((ARTIFACTS, name)),
        }
    }

    /// Whether it can go without a grace period: no commit in flight depends on it, or that commit then fails.
    pub fn is_dispensable(&self) -> bool {
        match self {
            Self::Record(key, _) => key.resource == PIECES,
            Self::Log(_) => true,
            Self::Artifact(_) => false,
        }
    }
}

/// What the files that refer to a piece need of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The first piece of one such file. The pieces of a file are kept on the same nodes.
    pub first: Hash,
    /// The most copies that their volumes ask for; zero if those have all been deleted.
    pub copies: usize,
    /// The modification time of the newest.
    pub mtime_ns: i64,
}

impl Demand {
    /// For all pieces in use. Fails like [`Survey::of`].
    pub fn of(records: Records) -> Result<HashMap<Hash, Self>, Error> {
        let mut demands: HashMap<Hash, Self> = HashMap::new();
        for handle in records.handles() {
            let copies = records.volume(handle).map_or(0, |volume| records.copies(&volume));
            for (_, object) in records.0.slots_of(&INODES, Some(&scope(handle))) {
                let Inode { extents, mtime_ns, .. } = decode(&object).ok_or_else(unreadable)?;
                let mut first = None;
                for (hash, _) in pieces_of(&extents) {
                    let first = *first.get_or_insert(hash);
                    let demand = demands.entry(hash).or_insert(Self { first, copies, mtime_ns });
                    demand.copies = demand.copies.max(copies);
                    demand.mtime_ns = demand.mtime_ns.max(mtime_ns);
                }
            }
        }
        Ok(demands)
    }
}

/// The workflow engine lists the artifacts that it needs in its node records.
fn unused_artifacts(records: Records) -> Vec<Garbage> {
    let nodes = records.0.of(&Resource::fixed("workflownodes.gaggle.dev"), None);
    let mut unused: BTreeSet<_> = records.tree(ARTIFACTS).entries(ROOT, b"").map(|(name, ..)| name).collect();
    for (_, node) in nodes {
        if unused.is_empty() {
            break;
        }
        for name in node.decoded()["artifactFiles"].as_array().into_iter().flatten() {
            unused.remove(serde_bytes::Bytes::new(name.as_str().unwrap_or_default().as_bytes()));
        }
    }
    unused.into_iter().map(Garbage::Artifact).collect()
}
