//! Single files from anywhere, each in the version that it had when it was named.

use super::reading::{Files, attributes_of};
use crate::platform;
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_base::served::{Attributes, Failure, PAGE};
use gaggle_sched::storage::Name;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// A local file or directory, and its place in the volume.
#[derive(Clone, Debug)]
pub struct NamedFile {
    /// Below the volume's root.
    pub path: PathBuf,
    /// The absolute path that its attributes were read at.
    pub source: PathBuf,
    /// See [`super::attributes_of`].
    pub attributes: Attributes,
}

impl NamedFile {
    /// Whether it is a file that is no longer known to be in its version. Blocks.
    pub fn has_changed(&self, host: &OsStr) -> bool {
        !self.attributes.is_directory
            && !attributes_of(host, &self.source).is_ok_and(|now| now.version == self.attributes.version)
    }
}

/// A volume of these files and the directories above them.
pub struct NamedFiles(BTreeMap<PathBuf, (Attributes, Option<PathBuf>)>);

impl NamedFiles {
    /// No file's path may be the directory of another.
    pub fn new(files: Vec<NamedFile>) -> Self {
        let mut tree = BTreeMap::from([(PathBuf::new(), (Attributes::directory(), None))]);
        for NamedFile { path, source, attributes } in files {
            tree.extend(
                path.ancestors().skip(1).map(|directory| (directory.into(), (Attributes::directory(), None))),
            );
            tree.insert(path, (attributes, Some(source)));
        }
        Self(tree)
    }
}

impl Files for NamedFiles {
    fn stat(&self, path: &Path) -> Result<Attributes, Failure> {
        let (attributes, _) = self.0.get(path).ok_or(Failure::NotFound)?;
        Ok(Attributes { is_fixed: true, ..*attributes })
    }

    fn list(&self, path: &Path, after: &[u8]) -> Result<Vec<(Name, Attributes)>, Failure> {
        let below =
            self.0.range(path.join(to_path(after))..).take_while(|(other, _)| other.starts_with(path));
        let entries = below.filter(|(other, _)| other.parent() == Some(path));
        let entries = entries.filter_map(|(other, (attributes, _))| {
            Some((Name::from(to_bytes(other.file_name()?).into_owned()), *attributes))
        });
        Ok(entries.filter(|(name, _)| **name != after).take(PAGE).collect())
    }

    fn open(&self, path: &Path) -> io::Result<(File, PathBuf)> {
        let source =
            self.0.get(path).and_then(|(_, source)| source.clone()).ok_or(io::ErrorKind::NotFound)?;
        Ok((platform::open_without_waiting(&source)?, source))
    }
}
