//! Which result each file of an output directory is, what it was made from, and where.
//!
//! The receipts of a directory are a file of JSON lines in the user's cache. Runs append to it, and a result's last receipt
//! counts. Each has the hashes of its files, which tell an unchanged download from a file of the user's.

use super::aside::Download;
use super::notes::real_path;
use crate::plan::basis::{Basis, REDUCE_NAME, name_of};
use crate::plan::layout::REDUCED;
use crate::plan::{Identity, Results, Stored, Task, cache_name, file_of, files};
use crate::run::Run;
use crate::spec::Spec;
use anyhow::{Context, Result};
use gaggle_base::files::{Flush, replace};
use gaggle_base::listing::Entry;
use gaggle_client_base::platform;
use gaggle_client_base::volume::{path_of, printable};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// Receipts in one line, which bounds the memory for reading them.
const PER_LINE: usize = 1000;

/// Where results are computed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producer {
    /// The same for all gaggle clusters. On Kubernetes it is the claim's UID.
    pub cluster: String,
    pub image: Identity,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Receipt {
    /// See [`Plan::portable_key`](crate::plan::Plan::portable_key). Empty if the files may not stand in for the stored result.
    pub key: String,
    pub workflow: String,
    /// As in [`Stored`](crate::plan::Stored).
    pub entries: Vec<Entry>,
    /// Missing in older receipts, until [`origins`](super::origins) has completed them.
    pub basis: Option<Basis>,
    /// It is stored once for each line.
    #[serde(skip)]
    pub producer: Rc<Producer>,
}

impl Receipt {
    /// Its files, if it is the receipt of this name.
    pub(crate) fn download(&self, name: &str) -> Download {
        let name = path_of(if name == REDUCE_NAME { REDUCED } else { name });
        self.entries.iter().map(|entry| (file_of(&name, entry), entry.clone())).collect()
    }

    fn equals(&self, other: &Self) -> bool {
        (&self.key, &self.workflow, &self.basis, &self.producer)
            == (&other.key, &other.workflow, &other.basis, &other.producer)
    }
}

/// One line of the file.
#[derive(Serialize, Deserialize)]
struct Line<P, R> {
    producer: P,
    /// By the [name](crate::plan::basis::name_of) of the result.
    receipts: R,
}

pub(crate) struct Receipts {
    /// `None` if the user has no cache directory.
    path: Option<PathBuf>,
    /// This run's.
    pub producer: Rc<Producer>,
    by_name: RefCell<BTreeMap<String, Rc<Receipt>>>,
}

/// Where the receipts of a directory are.
pub(crate) fn file_for(spec: &Spec, directory: &Path) -> Result<Option<PathBuf>> {
    let name = cache_name(&real_path(directory)?);
    Ok(spec.host.cache.as_ref().map(|cache| cache.join("receipts").join(name)))
}

impl Receipts {
    /// The results whose names are `void` stop standing in for stored ones.
    pub(crate) fn open(
        path: Option<PathBuf>,
        mut producer: Producer,
        void: &HashSet<String>,
    ) -> Result<Self> {
        let (mut by_name, count) = path.as_deref().map(latest).unwrap_or_default();
        let mut is_voided = false;
        for (name, receipt) in &mut by_name {
            // The node that knew a digest may be off now.
            producer.image.add_digests_from(&receipt.producer.image);
            is_voided |= void.contains(name) && !std::mem::take(&mut Rc::make_mut(receipt).key).is_empty();
        }
        let is_bloated = count > 2 * by_name.len();
        let receipts = Self { path, producer: producer.into(), by_name: by_name.into() };
        if (is_voided || is_bloated)
            && let Err(error) = receipts.rewrite()
            && is_voided
        {
            let path = receipts.path.unwrap_or_default();
            return Err(error).with_context(|| format!("cannot update {}; delete it", printable(&path)));
        }
        Ok(receipts)
    }

    pub(crate) fn get(&self, name: &str) -> Option<Rc<Receipt>> {
        self.by_name.borrow().get(name).cloned()
    }

    pub(crate) fn all(&self) -> Vec<(String, Rc<Receipt>)> {
        self.by_name.borrow().iter().map(|(name, receipt)| (name.clone(), receipt.clone())).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_name.borrow().is_empty()
    }

    /// Whether another cluster has computed this result.
    pub(crate) fn is_foreign(&self, receipt: &Receipt) -> bool {
        receipt.producer.cluster != self.producer.cluster
    }

    pub(crate) fn has_foreign(&self) -> bool {
        self.by_name.borrow().values().any(|receipt| self.is_foreign(receipt))
    }

    /// The receipt of a task's result, or with `None` of the reduce step's, and its name.
    pub(crate) fn issue(
        &self,
        Run { spec, plan, .. }: &Run<'_>,
        results: &Results<'_>,
        task: Option<&Task>,
        stored: &Stored,
    ) -> (String, Receipt) {
        let name = name_of(task.map(|task| &task.item));
        let basis = match task {
            Some(task) => Basis::of_task(&spec.program, plan, task),
            None => {
                let parts = results.deliveries().into_iter();
                let parts =
                    parts.map(|(task, it)| [name_of(task.map(|task| &task.item)), it.workflow.clone()]);
                Basis::of_reduce(plan.command.reduce.as_deref().unwrap_or_default(), parts.collect())
            }
        };
        let adopted = self.get(&name).filter(|_| stored.local.is_some());
        let receipt = Receipt {
            key: results.portable_key(task).unwrap_or_default(),
            workflow: stored.workflow.clone(),
            entries: files(task, stored).map(|(entry, _)| entry.clone()).collect(),
            basis: Some(basis),
            producer: adopted.map_or(self.producer.clone(), |earlier| earlier.producer.clone()),
        };
        (name, receipt)
    }

    /// Errors are ignored: without its receipt, a later run takes a file for the user's, and so keeps it.
    pub(crate) fn put(&self, receipts: impl IntoIterator<Item = (String, Receipt)>) {
        let new =
            receipts.into_iter().filter(|(name, new)| self.get(name).is_none_or(|old| !old.equals(new)));
        let new: Vec<_> = new.map(|(name, receipt)| (name, Rc::new(receipt))).collect();
        if let Some(path) = self.path.as_ref().filter(|_| !new.is_empty()) {
            _ = append(path, &new);
        }
        self.by_name.borrow_mut().extend(new);
    }

    /// Errors are ignored: the files of these receipts are gone.
    pub(crate) fn remove(&self, names: &[String]) {
        names.iter().for_each(|name| _ = self.by_name.borrow_mut().remove(name));
        if !names.is_empty() {
            _ = self.rewrite();
        }
    }

    fn rewrite(&self) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let mut bytes = Vec::new();
        write(&mut bytes, &self.all())?;
        replace(path, &bytes, Flush::Nothing)?;
        give_to_invoker(path)
    }
}

/// The last receipt of each name in a file, and how many it has in all.
pub(super) fn latest(path: &Path) -> (BTreeMap<String, Rc<Receipt>>, usize) {
    let (mut by_name, mut count) = (BTreeMap::new(), 0);
    for line in read(path) {
        let producer = Rc::new(line.producer);
        count += line.receipts.len();
        let receipts = line.receipts.into_iter();
        by_name
            .extend(receipts.map(|(name, it)| (name, Rc::new(Receipt { producer: producer.clone(), ..it }))));
    }
    (by_name, count)
}

/// Skips lines that were cut off.
fn read(path: &Path) -> impl Iterator<Item = Line<Producer, BTreeMap<String, Receipt>>> {
    let lines =
        File::open(path).into_iter().flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    lines.filter_map(|line| serde_json::from_slice(&line).ok())
}

/// The line break comes first, and so ends what a killed writer has left.
fn write(to: &mut impl Write, receipts: &[(String, Rc<Receipt>)]) -> io::Result<()> {
    let groups = receipts.chunk_by(|(_, a), (_, b)| a.producer == b.producer);
    for group in groups.flat_map(|group| group.chunks(PER_LINE)) {
        let receipts: BTreeMap<_, _> = group.iter().map(|(name, receipt)| (name, &**receipt)).collect();
        let mut line = vec![b'\n'];
        serde_json::to_writer(&mut line, &Line { producer: &*group[0].1.producer, receipts })?;
        to.write_all(&line)?;
    }
    Ok(())
}

pub(super) fn append(path: &Path, receipts: &[(String, Rc<Receipt>)]) -> io::Result<()> {
    platform::create_dir_all(path.parent().unwrap_or(path))?;
    write(&mut File::options().create(true).append(true).open(path)?, receipts)?;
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
        let receipts = open(path, cluster, &[]);
        let producer = receipts.producer.clone();
        let receipt =
            Receipt { key: "key".into(), workflow: workflow.into(), producer, ..Receipt::default() };
        receipts.put(names.iter().map(|name| (name.to_string(), receipt.clone())));
    }

    fn foreign(receipts: Receipts) -> String {
        let all = receipts.all().into_iter().filter(|(_, it)| receipts.is_foreign(it) && !it.key.is_empty());
        all.map(|(name, receipt)| format!("{name}:{}", receipt.workflow)).collect::<Vec<_>>().join(" ")
    }

    fn count(path: &Path) -> usize {
        latest(path).1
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
        assert!(open(path, "third", &[]).get("a").is_some(), "a void receipt still identifies its files");
    }

    #[test]
    fn repeated_runs_do_not_grow_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("receipts");
        (0..3).for_each(|_| add(path, "here", &["a"], "same"));
        assert_eq!(count(path), 1);
        (0..20).for_each(|run| add(path, "here", &["a"], &run.to_string()));
        assert!(count(path) <= 3);
    }
}
