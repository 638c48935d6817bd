//! The volume of `gaggle map`:
//!
//! | Path | Contents |
//! |---|---|
//! | `inputs/HASH/PATH` | An input file; or for the reduce step, its list or a result from another cluster |
//! | `includes/HASH/` | A working directory |
//! | `tasks/KEY/output/` | What a task wrote |
//! | `tasks/KEY/done-WORKFLOW` | Its container's last act, if the command succeeded |
//! | `batches/RECIPE/WORKFLOW/` | The [scripts and journals](super::batch) of batches |
//! | `origins/HASH.json` | Which input each result in one local directory is from |
//! | `partial/`, `tasks/.attempts/` | Unfinished uploads and outputs, in a Kubernetes claim |
//!
//! Once its pod is known to have succeeded, a result is sealed: `done-WORKFLOW` becomes a link to the hash of the output.

use super::batch::script::{for_unpacking, packed_input};
use super::batch::store::{Batches, Pending};
use super::digest::{digest, of_entry};
use super::inputs::{Input, Source};
use super::kubernetes::{ClaimPath, Helper};
use super::location::Location;
use super::plan::{Plan, Reduce, Task};
use super::preflight::require_quorum;
use super::workflow::result_patterns;
use crate::connection::{JSON, RequestError};
use crate::volume::{
    Local, PARALLEL, Progress, Remote, Sources, Upload, claims, list_uploads, printable, send_all, walk,
};
use anyhow::{Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Entry, Kind, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::workflow::Client;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};

pub const INPUTS: &str = "inputs";
pub const INCLUDES: &str = "includes";
pub const TASKS: &str = "tasks";
pub const OUTPUT: &str = "output";
pub const DONE: &str = "done-";
pub const LIST: &str = "results.txt";
pub const UNPACK: &str = "unpack.sh";
pub const BATCHES: &str = "batches";
const ORIGINS: &str = "origins";
/// A limit, not a reservation.
const SIZE: &str = "1Ti";

pub struct Store<'a>(Location<'a>);

/// What a task left whose command has succeeded.
#[derive(Clone, Default)]
pub struct Stored {
    pub key: String,
    pub workflow: String,
    /// With paths below its output directory, parents first.
    pub entries: Vec<Entry>,
    /// The content of its only file, if that is small and has no copy in the volume, as in a batch's journal.
    pub packed: Option<Vec<u8>>,
    /// Set if it is from another cluster, and only in the output directory: its files there, unless it is packed.
    pub local: Option<Vec<Local>>,
    seal: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Seal {
    Missing,
    Intact,
    /// The output was changed afterwards.
    Broken,
}

impl Stored {
    pub fn new(key: String, workflow: String, entries: Vec<Entry>) -> Self {
        Self { key, workflow, entries, ..Self::default() }
    }

    pub fn from_journal(task: &Task, workflow: &str, mtime_ns: i64, suffix: &str, content: Vec<u8>) -> Self {
        let size = content.len() as u64;
        let entry = Entry {
            path: escape(&to_bytes(&task.name)) + suffix,
            kind: Kind::File,
            size,
            mode: 0o644,
            mtime_ns,
            target: None,
            parts: vec![(size, Some(blake3::hash(&content).to_string()))],
        };
        Self { packed: Some(content), ..Self::new(task.key.clone(), workflow.into(), vec![entry]) }
    }

    /// Where in the volume a local result is uploaded to.
    pub fn as_input(&self) -> String {
        format!("{INPUTS}/{}/{OUTPUT}", self.hash())
    }

    /// `entry` is at `path` in the task's directory.
    fn add(&mut self, path: &str, entry: &Entry) {
        if let Some((OUTPUT, path)) = path.split_once('/') {
            self.entries.push(Entry { path: path.into(), ..entry.clone() });
        } else if let Some(workflow) = path.strip_prefix(DONE) {
            self.workflow = workflow.into();
            self.seal = entry.target.clone();
        }
    }

    fn is_done(&self) -> bool {
        !self.workflow.is_empty() && (!self.entries.is_empty() || self.seal.is_some())
    }

    fn hash(&self) -> String {
        let mut files: Vec<_> =
            self.entries.iter().map(|entry| [entry.path.clone(), of_entry(entry)]).collect();
        files.sort();
        digest(files.concat())
    }

    pub fn seal(&self) -> Seal {
        match &self.seal {
            None => Seal::Missing,
            Some(hash) if *hash == self.hash() => Seal::Intact,
            Some(_) => Seal::Broken,
        }
    }
}

impl<'a> Store<'a> {
    pub async fn open(client: &'a Client, volume: &str) -> Result<Self> {
        let connection = &client.connection;
        let namespace = &client.namespace;
        let root = Remote::parse(connection, namespace, volume.as_ref())?;
        match connection.get(&format!("{}/{volume}", claims::collection(namespace)), JSON).await {
            Ok(claim) => ensure!(
                claim["metadata"]["deletionTimestamp"].is_null(),
                "the volume {volume} is being deleted; delete the workflows that use it, or pass another --volume"
            ),
            Err(error) if error.is_not_found() => {
                require_quorum(client).await?;
                match claims::create(connection, namespace, volume, SIZE, &claims::Options::default()).await {
                    Err(error) if error.downcast_ref().map(RequestError::reason) == Some("AlreadyExists") => {
                    }
                    created => crate::workflow::say(created?)?,
                }
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Self(Location::Shared(root)))
    }

    /// The helper must have started.
    pub fn in_claim(helper: &'a Helper<'a>) -> Self {
        Self(Location::Claim(ClaimPath::root(helper, helper.volume())))
    }

    /// Whether it is a shared volume of gaggle.
    pub fn is_shared(&self) -> bool {
        matches!(self.0, Location::Shared(_))
    }

    pub fn output(&self, key: &str) -> Location<'a> {
        self.0.join(TASKS).join(key).join(OUTPUT)
    }

    pub fn batches(&self, plan: &Plan) -> Batches<'a> {
        Batches::new(self.0.join(BATCHES).join(&plan.recipe))
    }

    pub fn origins(&self, hash: &str) -> Location<'a> {
        self.0.join(ORIGINS).join(format!("{hash}.json"))
    }

    /// The results whose keys are wanted.
    pub async fn list(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Stored>> {
        let dir = self.0.join(TASKS);
        let mut entries = dir.list(u32::MAX).await?;
        let paths = entries.iter().filter_map(|entry| entry.path.split_once('/'));
        let marked = paths.filter(|(key, path)| path.starts_with(DONE) && is_wanted(key));
        let marked: HashSet<_> = marked.map(|(key, _)| key.to_owned()).collect();
        entries.retain(|entry| entry.path.split_once('/').is_some_and(|(key, _)| marked.contains(key)));
        dir.complete(&mut entries).await?;
        let mut tasks = HashMap::<String, Stored>::new();
        for entry in entries {
            if let Some((key, path)) = entry.path.split_once('/') {
                tasks
                    .entry(key.into())
                    .or_insert_with(|| Stored { key: key.into(), ..Stored::default() })
                    .add(path, &entry);
            }
        }
        Ok(tasks.into_values().filter(Stored::is_done).collect())
    }

    pub async fn get(&self, key: &str) -> Result<Option<Stored>> {
        let mut stored = Stored { key: key.into(), ..Stored::default() };
        let dir = self.0.join(TASKS).join(key);
        let mut entries = dir.list(u32::MAX).await?;
        dir.complete(&mut entries).await?;
        for entry in entries {
            stored.add(&entry.path, &entry);
        }
        Ok(stored.is_done().then_some(stored))
    }

    pub async fn seal(&self, stored: &Stored) -> Result<()> {
        let marker = self.0.join(TASKS).join(&stored.key).join(format!("{DONE}{}", stored.workflow));
        marker.link(&stored.hash()).await
    }

    pub async fn discard(&self, key: &str) -> Result<()> {
        self.0.join(TASKS).join(key).remove().await
    }

    /// Uploads what the tasks need and the volume lacks, except new inputs to a shared volume.
    pub async fn begin_upload(
        &self,
        plan: &Plan,
        tasks: &[&Task],
        reduce: Option<&Reduce>,
    ) -> Result<NewInputs<'a>> {
        let mut inputs = Vec::new();
        let mut seen = HashSet::new();
        for task in tasks {
            if let Some(input) = &task.item.input
                && let Source::File(path) = &input.source
                && let target = input_path(plan, task, input)
                && seen.insert(target.clone())
            {
                inputs.push((target, walk(path)?));
            }
        }
        let includes = plan.includes.iter();
        let includes =
            includes.map(|includes| (Path::new(INCLUDES).join(&includes.hash), includes.files.clone()));
        let results = reduce.iter().flat_map(|reduce| reduce.elsewhere.values());
        let results = results
            .filter(|stored| stored.packed.is_none())
            .filter_map(|stored| Some((stored.as_input().into(), stored.local.clone()?)));
        // No pod waits for these.
        let others: Vec<_> = includes.chain(results).collect();
        let mut files = inputs.iter().chain(&others).flat_map(|(_, files)| files);
        if let Some(file) = files.find(|file| plan.hashed.has_changed(&file.source)) {
            bail!("{} changed while it was read; repeat the command", printable(&file.source));
        }
        let has_files = !inputs.is_empty() || !others.is_empty();
        let progress = Progress::new(0);
        let mut uploads = Vec::new();
        match &self.0 {
            Location::Shared(root) => {
                let below_root = |trees: Vec<_>| {
                    Vec::from_iter(trees.into_iter().map(|(top, files)| (root.join(top), files)))
                };
                let mut first = list_uploads(&below_root(inputs), Sources::Listed).await?;
                uploads.extend(first.extract_if(.., |upload| upload.is_new()));
                first.extend(list_uploads(&below_root(others), Sources::Listed).await?);
                progress.bar.inc_length(first.iter().chain(&uploads).map(Upload::bytes).sum());
                send_all(&first, &progress).await?;
            }
            Location::Claim(root) => root.upload(&[others, inputs].concat(), &progress).await?,
        }
        if let Some(reduce) = reduce {
            let dir = self.0.join(INPUTS).join(&reduce.list);
            dir.join(LIST).write(result_patterns(reduce).into()).await?;
            if reduce.packed().next().is_some() {
                dir.join(UNPACK).write(for_unpacking(reduce.packed())).await?;
            }
        }
        Ok(NewInputs { has_files, uploads, scripts: Vec::new(), progress })
    }

    /// As [`Self::begin_upload`], for batches.
    pub async fn begin_batch_upload(&self, plan: &Plan, scripts: Vec<Pending<'a>>) -> Result<NewInputs<'a>> {
        let tasks = scripts.iter().flat_map(|script| script.tasks.iter().copied());
        let tasks: Vec<_> = tasks.filter(|task| packed_input(plan, task).is_none()).collect();
        let rest = self.begin_upload(plan, &tasks, None).await?;
        let packed: Vec<_> = scripts.iter().flat_map(Pending::packed_sizes).collect();
        rest.progress.bar.inc_length(packed.iter().sum());
        Ok(NewInputs { has_files: rest.has_files || !packed.is_empty(), scripts, ..rest })
    }
}

/// The rest of an upload, which may go on while tasks run.
pub struct NewInputs<'a> {
    /// In the order of the tasks.
    uploads: Vec<Upload<'a>>,
    scripts: Vec<Pending<'a>>,
    pub progress: Progress,
    has_files: bool,
}

impl NewInputs<'_> {
    pub fn is_empty(&self) -> bool {
        self.uploads.is_empty() && self.scripts.is_empty()
    }

    pub async fn send(&self) -> Result<()> {
        let uploads = stream::iter(self.uploads.iter().enumerate());
        let sends = uploads.map(async |(index, upload)| upload.send(&self.progress).await.map(|()| index));
        let mut sent = sends.buffer_unordered(PARALLEL);
        let mut unsent = BTreeSet::from_iter(0..self.uploads.len());
        let mut needed = 0;
        // A batch's script follows all its inputs. Those of the next batches keep the link busy meanwhile.
        for script in &self.scripts {
            let sources = script.tasks.iter().filter_map(|task| match &task.item.input.as_ref()?.source {
                Source::File(path) => Some(path.as_path()),
                _ => None,
            });
            let sources: HashSet<_> = sources.collect();
            needed +=
                self.uploads[needed..].iter().take_while(|upload| sources.contains(upload.source())).count();
            while unsent.first().is_some_and(|first| *first < needed)
                && let Some(index) = sent.try_next().await?
            {
                unsent.remove(&index);
            }
            script.upload().await?;
            for size in script.packed_sizes() {
                self.progress.bar.inc(size);
                self.progress.copied(size);
            }
        }
        while sent.try_next().await?.is_some() {}
        self.progress.bar.finish_and_clear();
        if self.has_files {
            eprintln!("upload: {}", self.progress.summary());
        }
        Ok(())
    }
}

/// Where in the volume a task's local input is uploaded to.
pub fn input_path(plan: &Plan, task: &Task, input: &Input) -> PathBuf {
    Path::new(INPUTS).join(&task.content).join(plan.command.path_inside(&input.relative))
}
