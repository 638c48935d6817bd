//! Carrying files over from a replica whose Raft group yielded or whose last commits were lost.
//!
//! Trees merge by path. Version vectors tell a file that one side has never seen from one that it has since changed
//! or removed. A change wins over a removal. Each name of a file with hard links is carried over as a file of its own.

use super::record::{clock_key, digest};
use super::snapshots::snapshot_key;
use super::{
    Clock, Draft, Error, Ino, Inode, Kind, Name, ROOT, Records, VolumeSnapshot, Walk, fingerprint, pieces_of,
};
use crate::state::{Store, Txn};
use std::collections::HashSet;

/// Where both sides changed a path, the merged version goes below a top-level directory with this prefix.
pub const CONFLICTS_PREFIX: &str = ".merged-";

/// The next transaction that brings files of `old` into `current`; none once all are there.
pub(crate) fn merge(old: &Store, current: &Store) -> Vec<Txn> {
    let (source, target) = (Records(old.objects()), Records(current.objects()));
    let (old_clock, clock) = (source.clock(), target.clock());
    if clock.contains_all(&old_clock) {
        return Vec::new();
    }
    let group = old.lineage().map_or("", |lineage| &lineage.group);
    let mut merge = Merge { draft: Draft::new(current), source, old_clock: &old_clock, group };
    merge.draft.usage_shard = "merged";
    for handle in source.handles() {
        let volume = destination(source, target, handle);
        merge.carry_tree(handle, &volume, &clock);
        let present = target.snapshots(&volume);
        for snapshot in source.snapshots(handle) {
            if !clock.contains(snapshot.version) && present.iter().all(|other| other.id != snapshot.id) {
                merge.carry_snapshot(handle, &volume, snapshot);
            }
        }
    }
    merge.carry_removals();
    if !merge.draft.is_full() {
        for version in old_clock.versions().filter(|version| !clock.contains(*version)) {
            merge.draft.put(clock_key(version.writer), &version);
        }
    }
    merge.draft.finish().into_iter().collect()
}

/// The same volume, or the one that the other side provisioned for a claim of the same name.
fn destination(source: Records, target: Records, handle: &str) -> String {
    let claim = source.volume(handle).and_then(|volume| volume.claim);
    let claim =
        claim.filter(|claim| source.volume_of_claim(claim).is_some_and(|bound| bound.handle == handle));
    let volume = target.volume(handle).or_else(|| target.volume_of_claim(&claim?));
    volume.map_or_else(|| handle.to_owned(), |volume| volume.handle)
}

/// What stays the same when a merge gives a file another path or inode number.
fn identity(inode: &Inode) -> (u64, u64, u64) {
    (inode.version.writer, inode.version.number, fingerprint(&inode.extents))
}

struct Merge<'a> {
    draft: Draft,
    source: Records<'a>,
    old_clock: &'a Clock,
    group: &'a str,
}

impl Merge<'_> {
    /// Carries over the files that `seen` lacks, until the draft is full.
    fn carry_tree(&mut self, from: &str, volume: &str, seen: &Clock) {
        // The depth of the outermost new or moved directory above the current file.
        let mut new_from = None;
        for (path, inode) in Walk::new(self.source.0.clone(), from, ROOT, usize::MAX) {
            if self.draft.is_full() {
                return;
            }
            new_from = new_from.filter(|depth| *depth < path.len());
            if new_from.is_some() || !seen.contains(inode.version) {
                new_from.get_or_insert(path.len());
                self.carry(from, volume, &path, &inode);
            }
        }
    }

    /// Removes what the old replica has removed, until the draft is full. That is after all its files have come, so
    /// that a renamed file always has a name.
    fn carry_removals(&mut self) {
        if self.draft.is_full() {
            return;
        }
        let volumes: Vec<_> = self.source.volumes().map(|volume| volume.handle).collect();
        let missed: Vec<_> = volumes
            .iter()
            .flat_map(|volume| self.missed(volume).into_iter().map(move |it| (volume, it)))
            .collect();
        if missed.is_empty() {
            return;
        }
        // An earlier merge may have put a file elsewhere on each side.
        let walk = |volume: &String| Walk::new(self.source.0.clone(), volume, ROOT, usize::MAX);
        let held: HashSet<_> = volumes.iter().flat_map(walk).map(|(_, inode)| identity(&inode)).collect();
        for (volume, (path, inode)) in missed.into_iter().rev() {
            if self.draft.is_full() {
                return;
            }
            let tree = self.draft.records().tree(volume);
            let stays = match inode.is_directory() {
                true => tree.entries(inode.ino, b"").next().is_some(),
                false => held.contains(&identity(&inode)),
            };
            if !stays
                && let Some((name, parents)) = path.split_last()
                && let Ok(parent) = tree.resolve(parents)
            {
                self.draft.unlink(volume, parent.ino, name, &inode);
            }
        }
    }

    /// What the old replica has seen at its present path, and no longer has there. Parents come first.
    fn missed(&self, volume: &str) -> Vec<(Vec<Name>, Inode)> {
        // The depth of the outermost entry, at or above the current one, that the old replica has not seen.
        let mut new_from = None;
        let is_missed = |(path, inode): &(Vec<Name>, Inode)| {
            new_from = new_from.filter(|depth| *depth < path.len());
            if !self.old_clock.contains(inode.version) {
                new_from.get_or_insert(path.len());
            }
            new_from.is_none()
                && matches!(
                    self.source.tree(volume).resolve(path),
                    Err(Error::NotFound | Error::NotDirectory)
                )
        };
        Walk::new(self.draft.records().0.clone(), volume, ROOT, usize::MAX).filter(is_missed).collect()
    }

    fn carry_snapshot(&mut self, from: &str, volume: &str, mut snapshot: VolumeSnapshot) {
        self.carry_tree(&snapshot.tree(from), &snapshot.tree(volume), &Clock::default());
        if self.draft.is_full() {
            return;
        }
        if let Ok(root) = self.source.tree(&snapshot.tree(from)).inode(ROOT) {
            self.draft.put_inode(&snapshot.tree(volume), &root);
        }
        while self.draft.records().snapshot(volume, &snapshot.name).is_some() {
            snapshot.name.push_str("-merged");
        }
        self.draft.put(snapshot_key(volume, &snapshot.name), &snapshot);
    }

    fn carry(&mut self, from: &str, volume: &str, path: &[Name], inode: &Inode) {
        let mut placed = self.place(from, volume, ROOT, path, inode);
        let mut attempt = 0;
        while placed.is_err() {
            attempt += 1;
            let suffix = if attempt == 1 { String::new() } else { format!("-{attempt}") };
            let name = format!("{CONFLICTS_PREFIX}{}{suffix}", self.group);
            let like = Inode::new(digest(name.as_bytes()) >> 1, Kind::Directory, 0o777, inode.mtime_ns);
            let top = self.directory(volume, ROOT, name.as_bytes(), like);
            placed = top.and_then(|top| self.place(from, volume, top, path, inode));
        }
    }

    /// Puts an inode at a path below `parent`, unless something that the old replica has not seen is in the way.
    fn place(
        &mut self,
        from: &str,
        volume: &str,
        mut parent: Ino,
        path: &[Name],
        inode: &Inode,
    ) -> Result<(), Error> {
        let Some((name, parents)) = path.split_last() else { return Ok(()) };
        let mut original = ROOT;
        for name in parents {
            let like = self.source.tree(from).lookup(original, name)?;
            original = like.ino;
            parent = self.directory(volume, parent, name, like)?;
        }
        let present = self.draft.records().tree(volume).lookup(parent, name).ok();
        let is_equal = |other: &Inode| other.kind == inode.kind && other.extents == inode.extents;
        let is_older = |other: &Inode| {
            !other.is_directory() && other.version != inode.version && self.old_clock.contains(other.version)
        };
        match present {
            Some(present) if is_older(&present) => self.draft.unlink(volume, parent, name, &present),
            Some(present) if is_equal(&present) => return Ok(()),
            Some(_) => return Err(Error::Exists),
            None => {}
        }
        for (hash, _) in pieces_of(&inode.extents) {
            self.draft.add_holders(hash, &self.source.holders(hash).unwrap_or_default());
        }
        let ino = self.draft.free_ino(volume, inode.ino);
        self.draft.link(volume, name, &Inode { ino, parent, ..inode.clone() });
        Ok(())
    }

    /// Finds a directory, or creates it with the attributes of `like`.
    fn directory(&mut self, volume: &str, parent: Ino, name: &[u8], like: Inode) -> Result<Ino, Error> {
        match self.draft.records().tree(volume).lookup(parent, name) {
            Ok(present) if present.is_directory() => Ok(present.ino),
            Ok(_) => Err(Error::Exists),
            Err(_) => {
                let ino = self.draft.free_ino(volume, like.ino);
                self.draft.link(volume, name, &Inode { ino, parent, ..like });
                Ok(ino)
            }
        }
    }
}
