//! Uploads and removals.

use super::{Parameters, Place};
use crate::files::{Destination, Part};
use crate::reclaim::Hold;
use crate::storage::{new_ino, now_ns};
use axum::body::{BodyDataStream, HttpBody};
use futures::StreamExt;
use gaggle_base::listing::{parse_path, unescape};
use gaggle_sched::storage::{
    Attributes, Error, Extent, FileOp, Inode, Kind, MAX_FILE_BYTES, Operation, PIECE_BYTES, ROOT, Records,
    Rejection,
};
use std::io;
use tokio_util::io::StreamReader;

fn parse_parts(text: &str) -> Result<Vec<Part>, Error> {
    let part = |word: &str| {
        let zeros = word.strip_prefix('z');
        let size = zeros.unwrap_or(word).parse().ok().filter(|size| (1..=PIECE_BYTES).contains(size));
        let size =
            size.ok_or_else(|| Error::Invalid(format!("{word:?} is not a size from 1 to {PIECE_BYTES}")))?;
        Ok(if zeros.is_some() { Part::Zeros(size) } else { Part::Bytes(size) })
    };
    text.split(',').map(part).collect()
}

impl Place<'_> {
    pub(super) async fn put(&self, parameters: &Parameters, body: &mut BodyDataStream) -> Result<(), Error> {
        // Only a client that restores owners also means the set-ID and sticky bits.
        let mode = parameters.mode.map(|mode| mode & if parameters.uid.is_some() { 0o7777 } else { 0o777 });
        let attributes =
            Attributes { mode, uid: parameters.uid, gid: parameters.gid, mtime_ns: parameters.mtime_ns };
        if parameters.attributes {
            let op = FileOp::SetAttributes { ino: self.inode()?.ino, attributes };
            return self.storage.commit_new(&self.tree, op).await;
        } else if let Some(existing) = &parameters.link {
            return self.link(existing).await;
        }
        let parts = parameters.parts.as_deref().map(parse_parts).transpose()?.unwrap_or_default();
        let mut _hold = None;
        let (kind, mode, extents) = match (&parameters.target, parameters.directory) {
            (Some(target), _) => (Kind::Symlink, 0o777, vec![Extent::Inline(unescape(target).into())]),
            (None, true) => (Kind::Directory, 0o777, Vec::new()),
            (None, false) => {
                let (extents, hold) = self.upload(body, &parts).await?;
                _hold = Some(hold);
                (Kind::File, 0o644, extents)
            }
        };
        let mut inode = Inode { extents, ..Inode::new(new_ino(), kind, mode, now_ns()) };
        attributes.apply_to(&mut inode);
        self.storage.commit_new(&self.tree, FileOp::Install { path: self.path.clone(), inode }).await
    }

    /// Replaces any other file at this path.
    async fn link(&self, existing: &str) -> Result<(), Error> {
        let existing = parse_path(existing)?;
        let (name, parents) = self.path.split_last().ok_or(Error::IsDirectory)?;
        let operations = self.storage.read(|records| {
            let tree = records.tree(&self.tree);
            let ino = tree.resolve(&existing)?.ino;
            let parent = tree.resolve(parents)?.ino;
            let remove = Operation::File(FileOp::Remove { parent, name: name.clone(), directory: false });
            let link = Operation::Link { ino, parent, name: name.clone() };
            Ok::<_, Error>(match tree.lookup(parent, name) {
                Ok(present) if present.ino == ino => Vec::new(),
                Ok(_) => vec![remove, link],
                Err(_) => vec![link],
            })
        })?;
        let outcome = self.storage.commit_all(&self.tree, None, &operations, &[]).await;
        outcome.rejection.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// Refuses what cannot fit before it reads the body, and as soon as a body of unknown size grows too large.
    async fn upload(&self, body: &mut BodyDataStream, parts: &[Part]) -> Result<(Vec<Extent>, Hold), Error> {
        let replaced = match self.inode() {
            Ok(old) if old.is_directory() => return Err(Error::IsDirectory),
            Err(Error::NotFound) => 0,
            old => old?.size(),
        };
        let fits = |size: u64| match size {
            ..=MAX_FILE_BYTES => {
                self.storage.read(|records| records.tree(&self.tree).room(size.saturating_sub(replaced)))
            }
            _ => Err(Error::TooLarge),
        };
        let (mut received, (_, free)) = (0, fits(HttpBody::size_hint(body).lower())?);
        let chunks = body.map(|chunk| {
            let chunk = chunk.map_err(|error| {
                io::Error::other(Error::Invalid(format!("the upload broke off: {error}")))
            })?;
            received += chunk.len() as u64;
            if received > free + replaced {
                fits(received).map_err(io::Error::other)?;
            }
            io::Result::Ok(chunk)
        });
        self.storage.store_content(&self.tree, StreamReader::new(chunks), Destination::Anywhere, parts).await
    }

    pub(super) async fn remove(&self, parameters: &Parameters) -> Result<(), Error> {
        let state = self.storage.snapshot();
        let tree = Records(&state).tree(&self.tree);
        let top = tree.resolve(&self.path)?;
        if top.is_directory() && !parameters.recursive {
            return Err(Error::Invalid(
                "it is a directory; pass --recursive to remove it with its files".into(),
            ));
        }
        let operations = match self.path.split_last() {
            Some((name, parents)) => tree.removal(tree.resolve(parents)?.ino, name.clone(), top.kind),
            None => {
                tree.entries(ROOT, b"").flat_map(|(name, _, kind)| tree.removal(ROOT, name, kind)).collect()
            }
        };
        let mut rest = &operations[..];
        loop {
            let outcome = self.storage.commit_all(&self.tree, None, rest, &[]).await;
            match outcome.rejection {
                None => return Ok(()),
                Some(Rejection::Failed(Error::NotFound | Error::Stale)) => rest = &rest[outcome.done + 1..],
                Some(rejection) => return Err(rejection.into()),
            }
        }
    }
}
