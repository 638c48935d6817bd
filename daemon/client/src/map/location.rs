//! A path in a volume: a shared volume on gaggle, or a claim on another Kubernetes cluster.

use super::digest::of_entry;
use super::kubernetes::ClaimPath;
use crate::connection::RequestError;
use crate::volume::{Remote, Source};
use anyhow::Result;
use axum::http::Method;
use gaggle_base::listing::Entry;
use std::fmt;
use std::io::Write;
use std::path::Path;

#[derive(Clone)]
pub enum Location<'a> {
    Shared(Remote<'a>),
    Claim(ClaimPath<'a>),
}

impl Location<'_> {
    pub fn join(&self, relative: impl AsRef<Path>) -> Self {
        match self {
            Self::Shared(path) => Self::Shared(path.join(relative)),
            Self::Claim(path) => Self::Claim(path.join(relative.as_ref())),
        }
    }

    /// The entry at this path, then those up to `depth` levels below it, parents first. Empty if the path does not
    /// exist. Hashes and link targets may be missing until [`Self::complete`].
    pub async fn list(&self, depth: u32) -> Result<Vec<Entry>> {
        match self {
            Self::Shared(path) => path.list_if_present(depth).await,
            Self::Claim(path) => path.list(depth).await,
        }
    }

    /// Adds hashes and link targets to entries that were listed at this path.
    pub async fn complete(&self, entries: &mut [Entry]) -> Result<()> {
        match self {
            Self::Shared(_) => Ok(()),
            Self::Claim(path) => path.complete(entries).await,
        }
    }

    /// For each entry that was listed at this path, a hash that changes when its content does.
    pub async fn versions(&self, entries: &[Entry]) -> Result<Vec<String>> {
        match self {
            Self::Shared(_) => Ok(entries.iter().map(of_entry).collect()),
            Self::Claim(path) => path.versions(entries).await,
        }
    }

    pub async fn read(&self) -> Result<Vec<u8>> {
        match self {
            Self::Shared(path) => path.read().await,
            Self::Claim(path) => path.read(0, None).await,
        }
    }

    pub async fn read_part(&self, offset: u64, length: u64) -> Result<Vec<u8>> {
        match self {
            Self::Shared(path) => path.read_part(offset, length).await,
            Self::Claim(path) => path.read(offset, Some(length)).await,
        }
    }

    /// `entry` is this file's, and is complete.
    pub async fn download(&self, entry: &Entry, to: &mut impl Write) -> Result<()> {
        match self {
            Self::Shared(path) => path.copy_to(to).await,
            Self::Claim(path) => path.download(entry, to).await,
        }
    }

    /// Replaces the file in one step.
    pub async fn write(&self, content: Vec<u8>) -> Result<()> {
        match self {
            Self::Shared(path) => path.write(content).await,
            Self::Claim(path) => path.write(&content).await,
        }
    }

    /// Replaces the file by a symbolic link.
    pub async fn link(&self, target: &str) -> Result<()> {
        match self {
            Self::Shared(path) => path.change(Method::PUT, path.query().with("target", target)).await,
            Self::Claim(path) => path.link(target.as_bytes()).await,
        }
    }

    /// Removes whatever is at this path.
    pub async fn remove(&self) -> Result<()> {
        match self {
            Self::Shared(path) => {
                match path.change(Method::DELETE, path.query().with("recursive", "true")).await {
                    Err(error) if error.downcast_ref().is_some_and(RequestError::is_not_found) => Ok(()),
                    removed => removed,
                }
            }
            Self::Claim(path) => path.remove().await,
        }
    }
}

impl fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shared(path) => path.fmt(f),
            Self::Claim(path) => path.fmt(f),
        }
    }
}
