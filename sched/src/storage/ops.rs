//! The rules of file operations. Each operation checks everything before its first edit.

use super::record::{SESSIONS, clock_key, digest, piece_key};
use super::{
    Attributes, Draft, Error, Extent, FileOp, Hash, INLINE_BYTES, Ino, Inode, Kind, MAX_EXTENTS, MAX_FILES,
    MAX_NAME_BYTES, MAX_PIECES, Name, NodeId, ROOT, Request, Session, Tree, pieces_of,
};
use crate::state::Key;
use std::collections::{HashMap, HashSet};

const SET_GROUP_ID: u16 = 0o2000;

impl Draft {
    pub fn apply(&mut self, request: &Request) -> Result<(), Error> {
        match request {
            Request::Files { volume, session, op, placed, now_ns } => {
                if let Some(session) = session
                    && self.is_repeat(session)?
                {
                    return Ok(());
                }
                Edit { draft: self, volume, placed, now_ns: *now_ns }.apply(op)?;
                if let Some(session) = session {
                    self.put(session_key(session), &session.number);
                }
            }
            Request::Holders { hash, add, remove, keep } => {
                let mut holders = self.records().holders(*hash).ok_or(Error::NotFound)?;
                holders.retain(|holder| !add.contains(holder));
                holders.extend(add);
                if holders.iter().filter(|holder| !remove.contains(holder)).count() >= *keep {
                    holders.retain(|holder| !remove.contains(holder));
                }
                self.put(piece_key(*hash), &holders);
            }
        }
        // Every transaction compares and sets this record, which serializes those of successive leaders.
        let version = self.version;
        self.put(clock_key(version.writer), &version);
        self.version.number += 1;
        Ok(())
    }

    fn is_repeat(&self, session: &Session) -> Result<bool, Error> {
        let last: u64 = self.records().get(&session_key(session)).unwrap_or(0);
        if last >= session.number {
            return Ok(true);
        }
        let pod = self.records().0.get(&session.pod).filter(|pod| pod.uid() == session.pod_uid);
        if pod.is_none_or(|pod| matches!(pod.phase(), "Succeeded" | "Failed")) {
            return Err(Error::Disrupted("the cluster no longer runs this pod here".into()));
        }
        if last < session.after {
            return Err(Error::Disrupted("the cluster recovered without some of this pod's writes".into()));
        }
        Ok(false)
    }
}

fn session_key(session: &Session) -> Key {
    Key::new(SESSIONS, "", format!("{}/{:x}", session.pod_uid, session.mount))
}

fn check_name(name: &[u8]) -> Result<(), Error> {
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::NameTooLong);
    }
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
        return Err(Error::Invalid(format!("{:?} is not a valid file name", String::from_utf8_lossy(name))));
    }
    Ok(())
}

struct Edit<'a> {
    draft: &'a mut Draft,
    volume: &'a str,
    placed: &'a [(Hash, Vec<NodeId>)],
    now_ns: i64,
}

impl Edit<'_> {
    fn tree(&self) -> Tree<'_> {
        self.draft.records().tree(self.volume)
    }

    fn apply(&mut self, op: &FileOp) -> Result<(), Error> {
        match op {
            FileOp::Create { parent, name, inode } => {
                check_name(name)?;
                if self.tree().find(*parent, name)?.is_some() || self.tree().inode(inode.ino).is_ok() {
                    return Err(Error::Exists);
                }
                self.admit(1, &[], &inode.extents)?;
                self.create(*parent, name, inode.clone())
            }
            FileOp::Install { path, inode } => self.install(path, inode),
            FileOp::Remove { parent, name, directory } => {
                let inode = self.tree().lookup(*parent, name)?;
                self.check_removable(&inode, *directory)?;
                self.draft.unlink(self.volume, name, &inode);
                self.touch(*parent).map(drop)
            }
            FileOp::Rename { from, to, replace } => self.rename(from, to, *replace),
            FileOp::SetAttributes { ino, attributes } => self.update(*ino, attributes, |_| ()),
            FileOp::SetContent { ino, extents, attributes } => {
                self.update(*ino, attributes, |content| content.clone_from(extents))
            }
            FileOp::Append { ino, extents, attributes } => {
                self.update(*ino, attributes, |content| extents.iter().for_each(|new| append(content, new)))
            }
            FileOp::Join { ino, index, old, extents } => {
                self.update(*ino, &Attributes::default(), |content| {
                    let range = *index..index.saturating_add(old.len());
                    if content.get(range.clone()) == Some(old) {
                        content.splice(range, extents.iter().cloned());
                    }
                })
            }
            FileOp::Confirm => Ok(()),
        }
    }

    /// The last check of an operation that adds `files` inodes and replaces content. Records the new pieces.
    fn admit(&mut self, files: usize, old: &[Extent], new: &[Extent]) -> Result<(), Error> {
        let size = |extents: &[Extent]| extents.iter().map(Extent::size).sum::<u64>();
        self.tree().room(size(new).saturating_sub(size(old)))?;
        if new.len() > MAX_EXTENTS {
            return Err(Error::TooLarge);
        }
        let records = self.draft.records();
        if files > 0 && records.file_count() + files > MAX_FILES {
            return Err(Error::NoSpace(format!(
                "the cluster holds its limit of {MAX_FILES} files; remove files or pack them into archives"
            )));
        }
        let placed: HashMap<Hash, &[NodeId]> =
            self.placed.iter().map(|(hash, nodes)| (*hash, &nodes[..])).collect();
        let kept: HashSet<Hash> = pieces_of(old).map(|(hash, _)| hash).collect();
        let hashes = pieces_of(new).map(|(hash, _)| hash);
        let added: Vec<Hash> =
            hashes.filter(|hash| !kept.contains(hash) || placed.contains_key(hash)).collect();
        let unrecorded: Vec<&Hash> = added.iter().filter(|hash| records.holders(**hash).is_none()).collect();
        if unrecorded.iter().any(|hash| !placed.contains_key(hash)) {
            return Err(Error::Io(
                "the file was replaced while it was open, and its old content is gone".into(),
            ));
        }
        if !unrecorded.is_empty() && records.piece_count() + unrecorded.len() > MAX_PIECES {
            return Err(Error::NoSpace(format!(
                "the cluster holds its limit of {MAX_PIECES} pieces; remove files"
            )));
        }
        for hash in added {
            self.draft.add_holders(hash, placed.get(&hash).copied().unwrap_or_default());
        }
        Ok(())
    }

    /// Sets a directory's modification time.
    fn touch(&mut self, ino: Ino) -> Result<Inode, Error> {
        let directory = Inode { mtime_ns: self.now_ns, ..self.tree().directory(ino)? };
        self.draft.put_inode(self.volume, &directory);
        Ok(directory)
    }

    fn create(&mut self, parent: Ino, name: &[u8], inode: Inode) -> Result<(), Error> {
        let directory = self.touch(parent)?;
        let mut inode = Inode { parent, version: self.draft.version, ..inode };
        if directory.mode & SET_GROUP_ID != 0 {
            inode.gid = directory.gid;
            inode.mode |= if inode.is_directory() { SET_GROUP_ID } else { 0 };
        }
        self.draft.link(self.volume, name, &inode);
        Ok(())
    }

    fn install(&mut self, path: &[Name], inode: &Inode) -> Result<(), Error> {
        path.iter().try_for_each(|name| check_name(name))?;
        let old = match self.tree().resolve(path) {
            Ok(old) if old.is_directory() && inode.is_directory() => return Ok(()),
            Ok(old) if old.is_directory() => return Err(Error::IsDirectory),
            Ok(_) if inode.is_directory() => return Err(Error::NotDirectory),
            Ok(old) => Some(old),
            Err(Error::NotFound) => None,
            Err(error) => return Err(error),
        };
        let (name, parents) = path.split_last().ok_or(Error::IsDirectory)?;
        match &old {
            Some(old) => {
                self.admit(0, &old.extents, &inode.extents)?;
                self.draft.unlink(self.volume, name, old);
            }
            None => self.admit(path.len(), &[], &inode.extents)?,
        }
        let mut parent = ROOT;
        for name in parents {
            parent = match self.tree().find(parent, name)? {
                Some(directory) => directory.ino,
                None => {
                    let ino = self.draft.free_ino(self.volume, digest(&inode.ino.to_be_bytes()) >> 1);
                    self.create(parent, name, Inode::new(ino, Kind::Directory, 0o777, self.now_ns))?;
                    ino
                }
            };
        }
        self.create(parent, name, Inode { ino: self.draft.free_ino(self.volume, inode.ino), ..inode.clone() })
    }

    fn check_removable(&self, inode: &Inode, as_directory: bool) -> Result<(), Error> {
        match (inode.is_directory(), as_directory) {
            (true, false) => Err(Error::IsDirectory),
            (false, true) => Err(Error::NotDirectory),
            (true, true) if self.tree().entries(inode.ino, b"").next().is_some() => Err(Error::NotEmpty),
            _ => Ok(()),
        }
    }

    fn rename(&mut self, from: &(Ino, Name), to: &(Ino, Name), replace: bool) -> Result<(), Error> {
        check_name(&to.1)?;
        let inode = self.tree().lookup(from.0, &from.1)?;
        let target = self.tree().find(to.0, &to.1)?;
        let mut ancestor = to.0;
        while ancestor != ROOT {
            if ancestor == inode.ino {
                return Err(Error::Invalid("a directory cannot be moved into itself".into()));
            }
            ancestor = self.tree().inode(ancestor)?.parent;
        }
        match target {
            Some(_) if !replace => return Err(Error::Exists),
            Some(target) if target.ino == inode.ino => return Ok(()),
            Some(target) => {
                self.check_removable(&target, inode.is_directory())?;
                self.draft.unlink(self.volume, &to.1, &target);
            }
            None => {}
        }
        self.draft.unlink(self.volume, &from.1, &inode);
        self.draft.link(self.volume, &to.1, &Inode { parent: to.0, version: self.draft.version, ..inode });
        self.touch(from.0)?;
        self.touch(to.0).map(drop)
    }

    fn update(
        &mut self,
        ino: Ino,
        attributes: &Attributes,
        edit: impl FnOnce(&mut Vec<Extent>),
    ) -> Result<(), Error> {
        let old = self.tree().inode(ino)?;
        let mut new = old.clone();
        attributes.apply_to(&mut new);
        edit(&mut new.extents);
        if old.kind != Kind::File && new.extents != old.extents {
            return Err(Error::Invalid("only regular files have content".into()));
        }
        self.admit(0, &old.extents, &new.extents)?;
        if !new.is_directory() {
            new.version = self.draft.version;
        }
        self.draft.put_inode(self.volume, &new);
        if new.size() != old.size() {
            self.draft.count(self.volume, new.size() as i64 - old.size() as i64, 0);
        }
        Ok(())
    }
}

fn append(content: &mut Vec<Extent>, extent: &Extent) {
    match (content.last_mut(), extent) {
        (Some(Extent::Inline(last)), Extent::Inline(new)) if last.len() + new.len() <= INLINE_BYTES => {
            last.extend_from_slice(new);
        }
        _ => content.push(extent.clone()),
    }
}
