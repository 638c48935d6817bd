//! What a pod will read from shared volumes, and which nodes hold it.

use super::cluster::Machine;
use crate::claims;
use crate::state::Key;
use crate::storage::{
    ARTIFACTS, Error, Hash, Inode, Name, NodeId, ROOT, Records, TASK_ANNOTATION, Tree, artifact_file,
    pieces_of,
};
use k8s_openapi::api::core::v1::{Pod, VolumeMount};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// An annotation of a pod: the files that it will read, one a line, as its containers see them. `$$` stands for `$`, and
/// `\0NNN` for the byte with that octal value. URLs are skipped.
pub const READS: &str = "gaggle.dev/reads";
/// An annotation of a pod, with the value `true`: it gets no node until the files of [`READS`] exist.
pub const AWAIT_READS: &str = "gaggle.dev/await-reads";
/// How the scheduler's message ends while a pod waits for that.
pub const NOT_THERE_YET: &str = "does not exist yet";
/// How every message about an input begins.
pub(super) const ITS_INPUT: &str = "its input";

/// A pod is unlikely to read all of a directory with more entries than this.
const MAX_ENTRIES: usize = 32;
/// Pieces that stand for a file. All its pieces normally have the same holders.
const MAX_SAMPLES: usize = 8;

/// What a pod is taken to read of a served file. Only the source knows its size.
const SERVED_BYTES: u64 = 4 << 20;

/// Why a pod cannot start on any node.
pub(super) enum Blocked {
    Absent(String),
    Unreadable(String),
}

/// A piece, and the bytes of its file that it stands for.
pub(super) struct Sample {
    pub(crate) hash: Hash,
    pub(crate) bytes: u64,
    pub(crate) holders: Vec<NodeId>,
}

impl Sample {
    /// No node holds a served file, but one that has run its task has the parts that were read in its cache. Each run of
    /// `gaggle map` has a claim of its own, so the file is known by its path in the container.
    fn served(namespace: &str, path: &str) -> Self {
        let mut hash = Hash([0; 32]);
        let short = BuildHasherDefault::<DefaultHasher>::new().hash_one((namespace, path));
        hash.0[..8].copy_from_slice(&short.to_le_bytes());
        Self { hash, bytes: SERVED_BYTES, holders: Vec::new() }
    }
}

#[derive(Default)]
pub(super) struct Inputs {
    pub(crate) samples: Vec<Sample>,
    /// Lines of [`READS`] that lie in no shared or served volume.
    pub(crate) unshared: Vec<String>,
}

/// What a pod does about a file of which no running node has a copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnreadable {
    /// It may never read it.
    Start,
    /// Unless no node could bring it back.
    WaitForNodes,
    Wait,
}

/// The part of a workflow pod's task that matters here.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Task {
    inputs: Vec<Artifact>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Artifact {
    name: String,
    blob: Option<String>,
    optional: bool,
}

struct Reader<'a> {
    records: Records<'a>,
    pod: &'a Pod,
    machines: &'a [Machine],
    inputs: Inputs,
}

impl Inputs {
    pub(super) fn of(records: Records, pod: &Pod, machines: &[Machine]) -> Result<Self, Blocked> {
        let mut reader = Reader { records, pod, machines, inputs: Self::default() };
        match (reader.annotation(READS), reader.annotation(AWAIT_READS)) {
            (Some(lines), Some("true")) => reader.add_listed(lines, true)?,
            (Some(lines), None | Some("false")) => reader.add_listed(lines, false)?,
            (None, None | Some("false")) => reader.add_sub_paths()?,
            (_, Some(_)) => {
                return Err(Blocked::Unreadable(format!(
                    "{ITS_INPUT} cannot be awaited: set {AWAIT_READS} to \"true\" or \"false\", and name the files in {READS}"
                )));
            }
        }
        reader.add_artifacts()?;
        Ok(reader.inputs)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.samples.iter().map(|sample| sample.bytes).sum()
    }
}

impl<'a> Reader<'a> {
    fn annotation(&self, name: &str) -> Option<&'a str> {
        self.pod.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    fn mounts(&self) -> impl Iterator<Item = &'a VolumeMount> + use<'a> {
        let specs = self.pod.spec.iter();
        let containers =
            specs.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        containers.flat_map(|container| container.volume_mounts.iter().flatten())
    }

    fn claim(&self, mount: &VolumeMount) -> Option<Key> {
        let volume = claims::pod_volumes(self.pod).find(|volume| volume.name == mount.name)?;
        claims::resolved_key(self.records, self.pod, volume)
    }

    /// The handle of the shared volume behind a mount.
    fn handle(&self, mount: &VolumeMount) -> Option<String> {
        Some(self.records.volume_of_claim(&self.claim(mount)?)?.handle)
    }

    fn add_listed(&mut self, lines: &str, awaits: bool) -> Result<(), Blocked> {
        for line in
            lines.lines().filter(|line| line.starts_with('/') || !(line.is_empty() || line.contains("://")))
        {
            let path = names(&unescape(line));
            let below = |mount: &'a VolumeMount| {
                Some((mount, path.strip_prefix(&names(mount.mount_path.as_bytes())[..])?))
            };
            let innermost = self.mounts().filter_map(below).min_by_key(|(_, rest)| rest.len());
            let Some((handle, (mount, rest))) =
                innermost.and_then(|(mount, _)| self.handle(mount)).zip(innermost)
            else {
                let claim = innermost.and_then(|(mount, _)| self.claim(mount));
                match claim.filter(|claim| self.records.served_handle(claim).is_some()) {
                    Some(claim) => self.inputs.samples.push(Sample::served(&claim.namespace, line)),
                    None => self.inputs.unshared.push(line.to_owned()),
                }
                continue;
            };
            let tree = self.records.tree(&handle);
            match tree.resolve(&[&sub_path(mount), rest].concat()) {
                Ok(inode) => self.add(
                    tree,
                    &inode,
                    line,
                    if awaits { IfUnreadable::Wait } else { IfUnreadable::WaitForNodes },
                )?,
                Err(Error::NotFound) if awaits => {
                    return Err(Blocked::Absent(format!("{ITS_INPUT} {line} {NOT_THERE_YET}")));
                }
                Err(_) => {}
            }
        }
        Ok(())
    }

    fn add_sub_paths(&mut self) -> Result<(), Blocked> {
        for mount in self.mounts().filter(|mount| !sub_path(mount).is_empty()) {
            let Some(handle) = self.handle(mount) else { continue };
            let tree = self.records.tree(&handle);
            if let Ok(inode) = tree.resolve(&sub_path(mount)) {
                let need =
                    if inode.is_directory() { IfUnreadable::Start } else { IfUnreadable::WaitForNodes };
                self.add(tree, &inode, &mount.mount_path, need)?;
            }
        }
        Ok(())
    }

    fn add_artifacts(&mut self) -> Result<(), Blocked> {
        let task: Task = self
            .annotation(TASK_ANNOTATION)
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        let namespace = self.pod.metadata.namespace.as_deref().unwrap_or_default();
        let tree = self.records.tree(ARTIFACTS);
        for Artifact { name, blob, optional } in task.inputs {
            if let Some(Ok(inode)) =
                blob.map(|blob| tree.lookup(ROOT, artifact_file(namespace, &blob).as_bytes()))
            {
                let need = if optional { IfUnreadable::Start } else { IfUnreadable::WaitForNodes };
                self.add(tree, &inode, &format!("artifact {name}"), need)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, tree: Tree, top: &Inode, name: &str, need: IfUnreadable) -> Result<(), Blocked> {
        for file in files_in(tree, top) {
            let pieces: Vec<(Hash, u32)> = pieces_of(&file.extents).collect();
            for group in pieces.chunks(pieces.len().div_ceil(MAX_SAMPLES).max(1)) {
                let (hash, _) = group[0];
                let holders = self.records.holders(hash).unwrap_or_default();
                self.check_readable(&holders, name, need)?;
                let bytes = group.iter().map(|(_, size)| u64::from(*size)).sum();
                self.inputs.samples.push(Sample { hash, bytes, holders });
            }
        }
        Ok(())
    }

    fn check_readable(&self, holders: &[NodeId], name: &str, need: IfUnreadable) -> Result<(), Blocked> {
        let nodes =
            || self.machines.iter().filter(|machine| machine.id.is_some_and(|id| holders.contains(&id)));
        if need == IfUnreadable::Start || nodes().any(|machine| machine.is_on) {
            return Ok(());
        }
        let off: BTreeSet<&str> = nodes().map(|machine| machine.name.as_str()).collect();
        let why = match Vec::from_iter(off).join(" or ") {
            none if none.is_empty() && need == IfUnreadable::WaitForNodes => return Ok(()),
            none if none.is_empty() => "has no copy in the cluster: upload it again".to_owned(),
            off => format!("is on nodes that are off: switch on {off}"),
        };
        Err(Blocked::Unreadable(format!("{ITS_INPUT} {name} {why}")))
    }
}

/// A file, or all that is below a directory. Nothing if that is too much.
fn files_in(tree: Tree, top: &Inode) -> Vec<Inode> {
    let mut found = vec![top.clone()];
    let mut index = 0;
    while let Some(inode) = found.get(index) {
        if inode.is_directory() {
            let inos: Vec<_> =
                tree.entries(inode.ino, b"").take(MAX_ENTRIES + 1).map(|(_, ino, _)| ino).collect();
            if found.len() + inos.len() > MAX_ENTRIES + 1 {
                return Vec::new();
            }
            found.extend(inos.into_iter().flat_map(|ino| tree.inode(ino)));
        }
        index += 1;
    }
    found
}

fn names(path: &[u8]) -> Vec<Name> {
    path.split(|byte| *byte == b'/').filter(|name| !matches!(*name, b"" | b".")).map(Name::from).collect()
}

fn sub_path(mount: &VolumeMount) -> Vec<Name> {
    names(mount.sub_path.as_deref().unwrap_or_default().as_bytes())
}

/// The bytes that text with the escapes of [`READS`] stands for.
pub fn unescape(text: &str) -> Vec<u8> {
    let mut rest = text.as_bytes();
    let mut bytes = Vec::new();
    loop {
        let (byte, length) = match *rest {
            [] => return bytes,
            [b'$', b'$', ..] => (b'$', 2),
            [b'\\', b'0', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ..] => {
                ((high & 7) << 6 | (middle & 7) << 3 | low & 7, 5)
            }
            [byte, ..] => (byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}
