//! The rules of file operations. Each operation checks everything before its first edit.

use super::record::{digest, entry_key, links_key};
use super::{
    Attributes, Draft, Error, Extent, FileOp, Hash, INLINE_BYTES, Ino, Inode, Kind, MAX_EXTENTS,
    MAX_NAME_BYTES, Name, NodeId, ROOT, Tree, pieces_of,
};
use std::collections::{HashMap, HashSet};

fn check_name(name: &[u8]) -> Result<(), Error> {
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::NameTooLong);
    }
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
        return Err(Error::Invalid(format!("{:?} is not a valid file name", String::from_utf8_lossy(name))));
    }
    Ok(())
}

pub(super) struct Edit<'a> {
    pub draft: &'a mut Draft,
    pub volume: &'a str,
    pub placed: &'a HashMap<Hash, &'a [NodeId]>,
    pub now_ns: i64,
}

impl Edit<'_> {
    pub(super) fn tree(&self) -> Tree<'_> {
        self.draft.records().tree(self.volume)
    }

    pub(super) fn apply(&mut self, op: &FileOp) -> Result<(), Error> {
        match op {
            FileOp::Create { parent, name, inode } => {
                self.check_free(*parent, name)?;
                if self.tree().inode(inode.ino).is_ok() {
                    return Err(Error::Exists);
                }
                self.admit(1, &[], &inode.extents)?;
                self.create(*parent, name, inode.clone())
            }
            FileOp::Install { path, inode } => self.install(path, inode),
            FileOp::Remove { parent, name, directory } => {
                let inode = self.tree().lookup(*parent, name)?;
                self.check_removable(&inode, *directory)?;
                self.draft.unlink(self.volume, *parent, name, &inode);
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

    /// Checks that a directory can take a new name. It makes no edit.
    pub(super) fn check_free(&mut self, parent: Ino, name: &[u8]) -> Result<(), Error> {
        check_name(name)?;
        match self.tree().find(parent, name)? {
            Some(_) => Err(Error::Exists),
            None => self.admit(1, &[], &[]),
        }
    }

    /// Gives an inode another name.
    pub(super) fn link(&mut self, ino: Ino, parent: Ino, name: &[u8]) -> Result<(), Error> {
        let inode = self.tree().inode(ino)?;
        if inode.is_directory() {
            return Err(Error::IsDirectory);
        }
        self.check_free(parent, name)?;
        let links = self.tree().links(ino) + 1;
        self.draft.put(links_key(self.volume, ino), &links);
        self.draft.put(entry_key(self.volume, parent, name), &(ino, inode.kind));
        // A merge finds the new name by this version.
        self.draft.put_inode(self.volume, &Inode { version: self.draft.version, ..inode });
        self.touch(parent).map(drop)
    }

    /// The last check of an operation that adds `files` inodes and replaces content. Records the new pieces.
    fn admit(&mut self, files: usize, old: &[Extent], new: &[Extent]) -> Result<(), Error> {
        let size = |extents: &[Extent]| extents.iter().map(Extent::size).sum::<u64>();
        self.tree().room(size(new).saturating_sub(size(old)))?;
        if new.len() > MAX_EXTENTS {
            return Err(Error::TooLarge);
        }
        let records = self.draft.records();
        if files > 0 {
            records.check_files(self.volume, files)?;
        }
        let placed = self.placed;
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
        if !unrecorded.is_empty() {
            records.check_pieces(self.volume, unrecorded.len())?;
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
        inode.inherit(&directory);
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
                let parent = self.tree().resolve(parents)?.ino;
                let freed = if self.tree().links(old.ino) == 1 { &old.extents[..] } else { &[] };
                self.admit(0, freed, &inode.extents)?;
                self.draft.unlink(self.volume, parent, name, old);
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
                self.draft.unlink(self.volume, to.0, &to.1, &target);
            }
            None => {}
        }
        self.draft.delete(entry_key(self.volume, from.0, &from.1));
        self.draft.put(entry_key(self.volume, to.0, &to.1), &(inode.ino, inode.kind));
        self.draft.put_inode(self.volume, &Inode { parent: to.0, version: self.draft.version, ..inode });
        self.touch(from.0)?;
        self.touch(to.0).map(drop)
    }

    pub(super) fn update(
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
