//! The directories of the nodes, and the NFS exports, that the administrator has allowed everybody to mount.

use super::Refusal;
use crate::claims;
use crate::state::{Key, Store};
use k8s_openapi::api::core::v1::{NFSVolumeSource, Namespace, Pod, Volume};
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// An annotation of the namespace `kube-system`: one [`Mount`] a line.
pub const ALLOWED_MOUNTS: &str = "gaggle.dev/allowed-mounts";
/// The list while that annotation is absent.
const DEFAULT: &str = "/cvmfs";
const WRITABLE: &str = ":rw";

/// A directory or an export, written as `[SERVER:]/PATH[:rw]`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mount {
    /// `None` for a directory of the nodes.
    server: Option<String>,
    /// The names from the root on.
    path: Vec<String>,
    /// Whether it has the suffix `:rw`; otherwise it is read-only.
    pub is_writable: bool,
}

/// A path that no list can allow.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot mount {0:?}: write an absolute path without \"..\" or control characters, or SERVER:/PATH for NFS"
)]
pub struct MountError(String);

impl Mount {
    fn new(server: Option<&str>, path: &str, is_writable: bool) -> Result<Self, MountError> {
        let names: Vec<_> =
            path.split('/').filter(|name| !matches!(*name, "" | ".")).map(Into::into).collect();
        let is_valid = path.starts_with('/')
            && names.iter().all(|name| name != "..")
            && !path.ends_with(WRITABLE)
            && !server.is_some_and(|server| server.is_empty() || server.contains('/'))
            && !path.chars().chain(server.unwrap_or_default().chars()).any(char::is_control);
        let mount = Self { server: server.map(Into::into), path: names, is_writable };
        if is_valid { Ok(mount) } else { Err(MountError(path.into())) }
    }

    /// Whether both name the same directory or export.
    fn is_same_source(&self, other: &Self) -> bool {
        self.server == other.server && self.path == other.path
    }

    /// An export allows only itself: the server could follow a link below it to any other.
    fn covers(&self, wanted: &Self) -> bool {
        let is_inside =
            self.server.is_none() && wanted.server.is_none() && wanted.path.starts_with(&self.path);
        (is_inside || self.is_same_source(wanted)) && (self.is_writable || !wanted.is_writable)
    }

    pub(super) fn action(&self) -> String {
        let source = Self { is_writable: false, ..self.clone() };
        let kind = if self.server.is_some() { "the NFS export" } else { "the nodes' directory" };
        format!("{} {kind} {source}", if self.is_writable { "write to" } else { "mount" })
    }
}

impl FromStr for Mount {
    type Err = MountError;

    fn from_str(text: &str) -> Result<Self, MountError> {
        let source = text.strip_suffix(WRITABLE).unwrap_or(text);
        let is_writable = source.len() < text.len();
        match source.find(":/").filter(|_| !source.starts_with('/')) {
            Some(colon) => Self::new(Some(&source[..colon]), &source[colon + 1..], is_writable),
            None => Self::new(None, source, is_writable),
        }
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(server) = &self.server {
            write!(f, "{server}:")?;
        }
        write!(f, "/{}{}", self.path.join("/"), if self.is_writable { WRITABLE } else { "" })
    }
}

/// The administrator's list. It displays as the value of [`ALLOWED_MOUNTS`].
#[derive(Debug, PartialEq, Eq)]
pub struct AllowedMounts(BTreeSet<Mount>);

impl AllowedMounts {
    /// A line that is no [`Mount`] allows nothing.
    pub fn from_annotation(value: Option<&str>) -> Self {
        Self(value.unwrap_or(DEFAULT).lines().filter_map(|line| line.parse().ok()).collect())
    }

    /// The cluster's list.
    pub(crate) fn of(store: &Store) -> Self {
        let namespace = store.get(&Key::of::<Namespace>("", "kube-system"));
        Self::from_annotation(namespace.and_then(|namespace| namespace.annotation(ALLOWED_MOUNTS)))
    }

    /// Replaces an entry for the same source.
    pub fn insert(&mut self, mount: Mount) {
        self.remove(&mount);
        self.0.insert(mount);
    }

    /// Returns whether the list had an entry for that source.
    pub fn remove(&mut self, mount: &Mount) -> bool {
        self.0.extract_if(.., |entry| entry.is_same_source(mount)).count() > 0
    }

    /// The outermost entry that allows a mount. Below it, users may be able to make links.
    pub fn covering(&self, wanted: &Mount) -> Option<&Mount> {
        self.0.iter().find(|entry| entry.covers(wanted))
    }
}

impl fmt::Display for AllowedMounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|mount| writeln!(f, "{mount}"))
    }
}

/// A directory of the node, as a path that must stay inside an allowed one.
#[derive(Debug, PartialEq, Eq)]
pub struct HostDirectory {
    /// As the administrator named it.
    pub root: String,
    /// Relative, and possibly empty.
    pub below: String,
}

/// Checks a volume against the list. `None` for one that is no directory of the node, or not bound yet.
pub fn host_directory(store: &Store, pod: &Pod, volume: &Volume) -> Result<Option<HostDirectory>, Refusal> {
    let claim = claims::claim_of(store, pod, volume).ok().flatten();
    let bound = claim.and_then(|claim| claims::bound_volume(store, &claim));
    let bound = bound.as_ref().and_then(|bound| bound.spec.as_ref());
    let is_writable = !claims::is_read_only(pod, volume);
    let export = |nfs: &NFSVolumeSource| {
        Mount::new(Some(&nfs.server), &nfs.path, is_writable && nfs.read_only != Some(true))
    };
    let directory = |path: &String| Mount::new(None, path, is_writable);
    // In the order in which the agent looks at the sources.
    let wanted = (volume.host_path.as_ref().map(|source| directory(&source.path)))
        .or_else(|| volume.nfs.as_ref().map(export))
        .or_else(|| bound?.nfs.as_ref().map(export))
        .or_else(|| Some(directory(&bound?.host_path.as_ref()?.path)))
        .or_else(|| Some(directory(&bound?.local.as_ref()?.path)));
    let Some(wanted) = wanted.transpose().map_err(Refusal::InvalidMount)? else { return Ok(None) };
    let allowed = AllowedMounts::of(store);
    let Some(root) = allowed.covering(&wanted) else { return Err(Refusal::Mount(wanted)) };
    Ok(wanted.server.is_none().then(|| HostDirectory {
        root: format!("/{}", root.path.join("/")),
        below: wanted.path[root.path.len()..].join("/"),
    }))
}
