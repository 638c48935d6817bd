//! Which result each file of an output directory is, and where it was computed.
//!
//! The receipts of a directory are a file of JSON lines in the user's cache. Runs append to it, and a result's last receipt
//! counts. Each has the hashes of its files, so one that is outdated only fails to match.

use crate::plan::{Identity, digest};
use anyhow::{Context, Result};
use gaggle_base::files::{self, Flush};
use gaggle_base::listing::Entry;
use gaggle_client_base::platform;
use gaggle_client_base::volume::printable;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

/// Receipts in one line, which bounds the memory for writing them.
const PER_LINE: usize = 1000;

/// Where results are computed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producer {
    /// The same for all gaggle clusters. On Kubernetes it is the claim's UID.
    pub cluster: String,
    pub image: Identity,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// See [`Plan::portable_key`](crate::plan::Plan::portable_key).
    pub key: String,
    pub workflow: String,
    /// As in [`Stored`](crate::plan::Stored).
    pub entries: Vec<Entry>,
}

/// One line of the file.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub producer: Producer,
    /// By the escaped name of the result, which is empty for the reduce step.
    pub receipts: BTreeMap<String, Receipt>,
}

pub(crate) struct Receipts {
    /// `None` if the user has no cache directory.
    path: Option<PathBuf>,
    pub producer: Producer,
    /// The fingerprints of this producer's receipts in the file.
    recorded: HashSet<String>,
    /// The names that had a receipt before this run.
    names: Vec<String>,
    /// Those of other clusters.
    pub foreign: RefCell<Vec<Group>>,
    /// Those of this cluster and image, by name. They count where the stored result was pruned.
    pub own: BTreeMap<String, Receipt>,
}

impl Receipts {
    /// Removes the receipts whose names are `void`.
    pub(crate) fn open(
        path: Option<PathBuf>,
        mut producer: Producer,
        void: &HashSet<String>,
    ) -> Result<Self> {
        let mut groups = path.as_deref().map(read).unwrap_or_default();
        let is_voided = groups.iter().flat_map(|group| group.receipts.keys()).any(|name| void.contains(name));
        let before = count(&groups);
        keep_latest(&mut groups, void);
        if let Some(path) = &path
            && (is_voided || before > 2 * count(&groups))
            && let Err(error) = replace(path, &groups)
            && is_voided
        {
            return Err(error).with_context(|| format!("cannot update {}; delete it", printable(path)));
        }
        // The node that knew a digest may be off now.
        groups.iter().for_each(|group| producer.image.add_digests_from(&group.producer.image));
        let own = groups.iter().filter(|group| group.producer == producer).flat_map(|group| &group.receipts);
        let recorded = own.map(|(name, receipt)| fingerprint(name, receipt)).collect();
        let names = groups.iter().flat_map(|group| group.receipts.keys().cloned()).collect();
        let own = groups.extract_if(.., |group| group.producer.cluster == producer.cluster);
        let own = own.filter(|group| producer.image.is_same(&group.producer.image));
        let own = own.flat_map(|group| group.receipts).collect();
        Ok(Self { path, producer, recorded, names, own, foreign: groups.into() })
    }

    /// The receipts of tasks that have none of these names.
    pub(crate) fn except(&self, names: &HashSet<String>) -> BTreeMap<String, Receipt> {
        let is_other = |name: &String| !name.is_empty() && !names.contains(name);
        let groups = self.path.as_deref().filter(|_| self.names.iter().any(is_other)).map(read);
        groups
            .into_iter()
            .flatten()
            .flat_map(|group| group.receipts)
            .filter(|(name, _)| is_other(name))
            .collect()
    }

    /// Without a receipt, another cluster only warns of an unknown file and runs its task, so errors are ignored.
    pub(crate) fn add(&self, receipts: impl Iterator<Item = (String, Receipt)>) {
        let Some(path) = &self.path else { return };
        let mut new = receipts.filter(|(name, receipt)| !self.recorded.contains(&fingerprint(name, receipt)));
        loop {
            let group =
                Group { producer: self.producer.clone(), receipts: new.by_ref().take(PER_LINE).collect() };
            if group.receipts.is_empty() || append(path, group).is_err() {
                return;
            }
        }
    }
}

fn fingerprint(name: &str, receipt: &Receipt) -> String {
    digest([name, &receipt.key, &receipt.workflow])
}

fn count(groups: &[Group]) -> usize {
    groups.iter().map(|group| group.receipts.len()).sum()
}

fn keep_latest(groups: &mut Vec<Group>, void: &HashSet<String>) {
    let mut seen = HashSet::new();
    for group in groups.iter_mut().rev() {
        group.receipts.retain(|name, _| !void.contains(name) && seen.insert(name.clone()));
    }
    groups.retain(|group| !group.receipts.is_empty());
}

/// Skips lines that were cut off.
fn read(path: &Path) -> Vec<Group> {
    let Ok(file) = File::open(path) else { return Vec::new() };
    let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
    lines.filter_map(|line| serde_json::from_slice(&line).ok()).collect()
}

/// The line break comes first, and so ends what a killed writer has left.
fn lines(groups: &[Group]) -> io::Result<Vec<u8>> {
    let mut lines = Vec::new();
    for group in groups {
        lines.push(b'\n');
        serde_json::to_writer(&mut lines, group)?;
    }
    Ok(lines)
}

fn append(path: &Path, group: Group) -> io::Result<()> {
    platform::create_dir_all(path.parent().unwrap_or(path))?;
    File::options().create(true).append(true).open(path)?.write_all(&lines(&[group])?)?;
    give_to_invoker(path)
}

fn replace(path: &Path, groups: &[Group]) -> io::Result<()> {
    files::replace(path, &lines(groups)?, Flush::Nothing)?;
    give_to_invoker(path)
}

pub(crate) fn give_to_invoker(path: &Path) -> io::Result<()> {
    platform::give_to_invoker(path.parent().unwrap_or(path), path.file_name().map(Path::new))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path, cluster: &str, void: &[&str]) -> Receipts {
        let producer = Producer { cluster: cluster.into(), image: Identity::of_digest("sha256:1") };
        Receipts::open(Some(path.into()), producer, &void.iter().map(|name| name.to_string()).collect())
            .unwrap()
    }

    fn add(path: &Path, cluster: &str, names: &[&str], workflow: &str) {
        let receipt = Receipt { key: "key".into(), workflow: workflow.into(), entries: Vec::new() };
        open(path, cluster, &[]).add(names.iter().map(|name| (name.to_string(), receipt.clone())));
    }

    fn foreign(receipts: Receipts) -> String {
        let all = receipts.foreign.take().into_iter().flat_map(|group| group.receipts);
        all.map(|(name, receipt)| format!("{name}:{}", receipt.workflow)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_last_receipt_counts_and_only_on_other_clusters() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("cache/receipts");
        add(path, "here", &["a", "b", "c"], "one");
        File::options().append(true).open(path).unwrap().write_all(b"\n{\"producer\": {\"clu").unwrap();
        add(path, "there", &["b"], "two");
        assert_eq!(foreign(open(path, "there", &[])), "a:one c:one");
        assert_eq!(foreign(open(path, "here", &[])), "b:two");
        assert_eq!(foreign(open(path, "third", &["a", "b"])), "c:one");
        assert_eq!(foreign(open(path, "third", &[])), "c:one", "void receipts stay void");
    }

    #[test]
    fn repeated_runs_do_not_grow_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("receipts");
        (0..3).for_each(|_| add(path, "here", &["a"], "same"));
        assert_eq!(count(&read(path)), 1);
        (0..20).for_each(|run| add(path, "here", &["a"], &run.to_string()));
        assert!(count(&read(path)) <= 3);
    }
}
