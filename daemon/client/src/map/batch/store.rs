//! The files of batches in the volume, below `batches/RECIPE/WORKFLOW`.

use super::journal::Record;
use super::{key, script};
use crate::map::MapArgs;
use crate::map::location::Location;
use crate::map::plan::{Plan, Task};
use anyhow::{Context, Result};
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

/// The keys of the tasks, a line for each batch.
const KEYS: &str = "keys";
pub const SCRIPT: &str = ".sh";
pub const JOURNAL: &str = ".journal";

/// The keys of each batch of a workflow.
pub type Members = Vec<Vec<String>>;

/// The batches of all runs with one [recipe](Plan::recipe).
pub struct Batches<'a> {
    root: Location<'a>,
    /// How many bytes of each journal have been read.
    read: RefCell<HashMap<String, u64>>,
}

/// A record and where it is from.
pub struct Found {
    pub workflow: String,
    pub mtime_ns: i64,
    pub record: Record,
}

/// A script that has yet to be uploaded. Its pod may start as soon as it is there.
pub struct Pending<'a> {
    pub tasks: Vec<&'a Task>,
    target: Location<'a>,
    args: &'a MapArgs,
    plan: &'a Plan,
}

impl Pending<'_> {
    /// The sizes of the inputs that it holds.
    pub fn packed_sizes(&self) -> impl Iterator<Item = u64> {
        self.tasks.iter().filter_map(|task| self.plan.hashed.size(script::packed_input(self.plan, task)?))
    }

    pub async fn upload(&self) -> Result<()> {
        self.target.write(script::for_batch(self.args, self.plan, &self.tasks)?).await
    }
}

impl<'a> Batches<'a> {
    pub fn new(root: Location<'a>) -> Self {
        Self { root, read: RefCell::default() }
    }

    /// A file beside a workflow's scripts.
    pub fn file(&self, workflow: &str, name: &str) -> Location<'a> {
        self.root.join(workflow).join(name)
    }

    pub async fn write_members(&self, workflow: &str, members: &Members) -> Result<()> {
        let lines: String = members.iter().map(|keys| keys.join(" ") + "\n").collect();
        self.file(workflow, KEYS).write(lines.into()).await
    }

    pub async fn members(&self, workflow: &str) -> Result<Members> {
        let bytes = self.file(workflow, KEYS).read().await;
        let text = String::from_utf8(bytes.with_context(|| format!("cannot read the tasks of {workflow}"))?)?;
        Ok(text.lines().map(|line| line.split(' ').map(str::to_owned).collect()).collect())
    }

    /// The scripts that the volume lacks, with those of their tasks that are in the plan.
    pub async fn pending(
        &self,
        args: &'a MapArgs,
        plan: &'a Plan,
        workflow: &str,
        members: &Members,
    ) -> Result<Vec<Pending<'a>>> {
        let dir = self.root.join(workflow);
        let present: HashSet<_> = dir.list(1).await?.into_iter().map(|entry| entry.path).collect();
        let named = members.iter().enumerate().map(|(index, keys)| (key(index) + SCRIPT, keys));
        let pending = named.filter(|(name, _)| !present.contains(name)).map(|(name, keys)| Pending {
            tasks: keys.iter().filter_map(|key| plan.task(key)).collect(),
            target: dir.join(name),
            args,
            plan,
        });
        Ok(pending.collect())
    }

    /// Passes on the records that were added since the last call.
    pub async fn read_new(&self, mut take: impl FnMut(Found)) -> Result<()> {
        for entry in self.root.list(2).await? {
            let Some((workflow, _)) = entry.path.split_once('/').filter(|(_, name)| name.ends_with(JOURNAL))
            else {
                continue;
            };
            let offset =
                self.read.borrow().get(&entry.path).copied().filter(|read| *read <= entry.size).unwrap_or(0);
            if offset == entry.size {
                continue;
            }
            let bytes = self.root.join(&entry.path).read_part(offset, entry.size - offset).await?;
            let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
            for record in bytes[..whole].split(|byte| *byte == b'\n').filter_map(Record::parse) {
                take(Found { workflow: workflow.into(), mtime_ns: entry.mtime_ns, record });
            }
            self.read.borrow_mut().insert(entry.path.clone(), offset + whole as u64);
        }
        Ok(())
    }

    /// Takes the records of these keys out of all journals.
    pub async fn discard(&self, keys: &HashSet<&str>) -> Result<()> {
        for entry in self.root.list(2).await?.iter().filter(|entry| entry.path.ends_with(JOURNAL)) {
            let journal = self.root.join(&entry.path);
            let before = journal.read().await?;
            let is_kept = |line: &&[u8]| {
                Record::parse(line.trim_ascii_end()).is_none_or(|record| !keys.contains(record.key.as_str()))
            };
            let after =
                before.split_inclusive(|byte| *byte == b'\n').filter(is_kept).collect::<Vec<_>>().concat();
            if after.len() < before.len() {
                self.read.borrow_mut().remove(&entry.path);
                journal.write(after).await?;
            }
        }
        Ok(())
    }
}
