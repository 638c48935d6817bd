//! Copies in place of bind mounts. A process can replace or move a copy, but not a mount point.
//!
//! A mount stays if it is large, or if it hides a directory or a link of the image.

use super::Docker;
use crate::engine::{ContainerSpec, Engine, EngineError, Mount};
use crate::files::tree::{self, Entry};
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::{ContainerArchiveInfoOptions, UploadToContainerOptions};
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tar::{EntryType, Header};
use tokio_util::io::ReaderStream;

/// The limit on bytes copied into one container.
const MAX_BYTES: u64 = 256 << 20;
/// The overhead counted per entry.
const ENTRY_BYTES: u64 = 16 << 10;
const CHUNK_BYTES: usize = 64 << 10;
/// The bits of Go's file mode that a regular file lacks.
const TYPE_BITS: u32 = 0x8f28_0000;

struct Copy {
    source: PathBuf,
    target: PathBuf,
}

/// What an image has at a path.
#[derive(Clone, Copy, PartialEq)]
enum Found {
    Nothing,
    File,
    Other,
}

impl Docker {
    /// Creates a container with copies in place of the mounts at `targets`, as far as that is possible.
    pub(super) async fn create_with_copies(
        &self,
        spec: &ContainerSpec,
        targets: &[String],
        body: ContainerCreateBody,
    ) -> Result<String, EngineError> {
        if targets.is_empty() {
            return self.create_from(&spec.name, body).await;
        }
        let wanted = spec.mounts.iter().filter_map(|mount| match mount {
            Mount::Bind { source, target, .. } if targets.contains(target) => {
                Some(Copy { source: source.into(), target: target.into() })
            }
            _ => None,
        });
        let wanted = wanted.collect();
        let mut copies = tokio::task::spawn_blocking(|| within_limit(wanted)).await.map_err(failed)?;
        let owner = self.ids(spec).await?;
        loop {
            let mut body = body.clone();
            if let Some(mounts) = &mut body.host_config.get_or_insert_default().mounts {
                mounts.retain(|mount| {
                    copies.iter().all(|copy| copy.target.to_str() != mount.target.as_deref())
                });
            }
            let id = self.create_from(&spec.name, body).await?;
            let filled = self.fill(&id, &mut copies, owner).await;
            if filled == Ok(true) {
                return Ok(id);
            }
            self.remove(&id).await?;
            filled?;
        }
    }

    /// Makes the copies. If the image has something in the way of some, removes those from the list and returns false.
    async fn fill(&self, id: &str, copies: &mut Vec<Copy>, owner: (u64, u64)) -> Result<bool, EngineError> {
        let mut image = BTreeMap::from([(PathBuf::from("/"), Found::Other)]);
        for copy in copies.iter() {
            let mut found = Found::Other;
            for path in Vec::from_iter(copy.target.ancestors()).into_iter().rev() {
                found = match image.get(path) {
                    Some(known) => *known,
                    None if found == Found::Nothing => found,
                    None => self.look_at(id, path).await?,
                };
                image.insert(path.to_owned(), found);
            }
        }
        if copies.extract_if(.., |copy| image[&copy.target] == Found::Other).count() > 0 {
            return Ok(false);
        }
        if !copies.is_empty() {
            image.retain(|path, found| {
                *found == Found::Nothing && copies.iter().all(|copy| copy.target != *path)
            });
            self.upload(id, image.into_keys().collect(), std::mem::take(copies), owner).await?;
        }
        Ok(true)
    }

    async fn look_at(&self, id: &str, path: &Path) -> Result<Found, EngineError> {
        let options = ContainerArchiveInfoOptions { path: path.to_string_lossy().into_owned() };
        match self.client.get_container_archive_info(id, Some(options)).await.map_err(self.error_of()) {
            Ok(found) if found.file_mode & TYPE_BITS == 0 => Ok(Found::File),
            Err(EngineError::NotFound(_)) => Ok(Found::Nothing),
            Err(error) if error.is_unreachable() => Err(error),
            _ => Ok(Found::Other),
        }
    }

    async fn upload(
        &self,
        id: &str,
        parents: Vec<PathBuf>,
        copies: Vec<Copy>,
        owner: (u64, u64),
    ) -> Result<(), EngineError> {
        let (reader, writer) = io::pipe().map_err(failed)?;
        let packed = tokio::task::spawn_blocking(move || {
            pack(BufWriter::with_capacity(CHUNK_BYTES, writer), &parents, &copies, owner)
        });
        let reader = tokio::fs::File::from_std(OwnedFd::from(reader).into());
        let archive = bollard::body_try_stream(ReaderStream::with_capacity(reader, CHUNK_BYTES));
        let options = UploadToContainerOptions { path: "/".to_owned(), ..Default::default() };
        self.client.upload_to_container(id, Some(options), archive).await.map_err(self.error_of())?;
        packed.await.map_err(failed)?.map_err(failed)
    }
}

fn failed(error: impl std::fmt::Display) -> EngineError {
    EngineError::Refused(format!("cannot copy files into the container: {error}"))
}

/// Those that can be read and that fit [`MAX_BYTES`] together.
fn within_limit(mut copies: Vec<Copy>) -> Vec<Copy> {
    let mut left = MAX_BYTES;
    copies.retain(|copy| {
        let mut rest = left;
        let measured = tree::walk(&copy.source, &copy.target, |_, entry| {
            let size = if let Entry::File { content, .. } = entry { content.limit() } else { 0 };
            rest = rest.checked_sub(size.saturating_add(ENTRY_BYTES)).ok_or(io::ErrorKind::FileTooLarge)?;
            Ok(())
        });
        measured.map(|()| left = rest).is_ok()
    });
    copies
}

/// Writes an archive of new directories and of the copies, all owned by `owner`.
fn pack(to: impl Write, parents: &[PathBuf], copies: &[Copy], (user, group): (u64, u64)) -> io::Result<()> {
    let mut archive = tar::Builder::new(to);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut add = |path: &Path, entry: Entry| {
        let path = path.strip_prefix("/").unwrap_or(path);
        let (kind, mode, size) = match &entry {
            Entry::Directory { mode } => (EntryType::Directory, *mode, 0),
            Entry::File { mode, content } => (EntryType::Regular, *mode, content.limit()),
            Entry::Link(_) => (EntryType::Symlink, 0o777, 0),
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(size);
        header.set_uid(user);
        header.set_gid(group);
        header.set_mtime(now);
        match entry {
            Entry::Directory { .. } => archive.append_data(&mut header, path, io::empty()),
            Entry::File { content, .. } => archive.append_data(&mut header, path, content),
            Entry::Link(target) => archive.append_link(&mut header, path, target),
        }
    };
    parents.iter().try_for_each(|parent| add(parent, Entry::Directory { mode: 0o755 }))?;
    copies.iter().try_for_each(|copy| tree::walk(&copy.source, &copy.target, &mut add))?;
    archive.into_inner()?.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_exceeds_the_limit_stays_a_mount() {
        let dir = tempfile::tempdir().unwrap();
        let copies =
            [("first", MAX_BYTES / 2), ("second", MAX_BYTES / 2), ("small", 1)].map(|(name, size)| {
                std::fs::File::create(dir.path().join(name)).unwrap().set_len(size).unwrap();
                Copy { source: dir.path().join(name), target: name.into() }
            });
        let kept: Vec<_> = within_limit(copies.into()).into_iter().map(|copy| copy.target).collect();
        assert_eq!(kept, ["first", "small"].map(PathBuf::from));
    }
}
