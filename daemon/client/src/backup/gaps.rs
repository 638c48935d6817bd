//! Data that a backup lacks as a whole, although nobody excluded it. Pure.

use super::objects::BACKUP_FILES;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Gap<'a> {
    /// The files of a claim that is not a shared volume.
    Claim { namespace: &'a str, name: &'a str },
    /// The files of a PersistentVolume without a claim.
    Volume(&'a str),
    /// The objects of a kind that the user may not list.
    Kind(&'a str),
    /// These Secrets, which had no key.
    Secrets(String),
}

impl fmt::Display for Gap<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim { namespace, name } => {
                write!(f, "the files of the claim {namespace}/{name}, which is not a shared volume")
            }
            Self::Volume(name) => write!(f, "the files of the volume {name}, which has no claim"),
            Self::Kind(kind) => write!(f, "the objects of the kind {kind}, which its user may not list"),
            Self::Secrets(names) => write!(f, "the Secrets {names}, since others may be able to read it"),
        }
    }
}

impl Gap<'_> {
    /// What makes the next backup complete.
    pub(crate) fn remedy_for_backup(&self) -> String {
        match self {
            Self::Claim { namespace, name } => format!(
                "dump its data into a shared volume, and exclude the claim with \
                 `kubectl annotate -n {namespace} pvc {name} {BACKUP_FILES}=false`"
            ),
            Self::Volume(name) => format!(
                "bind a claim to it, or exclude it with `kubectl annotate pv {name} {BACKUP_FILES}=false`"
            ),
            Self::Kind(_) => "ask an administrator for a role that may list them".into(),
            Self::Secrets(_) => "add `--key-file FILE` to encrypt them; it creates the file".into(),
        }
    }

    pub(crate) fn remedy_for_restore(&self) -> &'static str {
        match self {
            Self::Claim { .. } => "unless its storage outlived the cluster, load its data from a dump",
            Self::Volume(_) | Self::Kind(_) | Self::Secrets(_) => {
                "another backup may have them, which --list shows"
            }
        }
    }
}
