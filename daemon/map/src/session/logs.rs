//! `--logs`: the log of each task as a local file.

use super::cache::Cache;
use crate::event::Activity;
use crate::output::aside::Aside;
use crate::output::directory::{Content, Directory, InStore};
use crate::output::receipts::{self, Producer, Receipt, Receipts};
use crate::plan::layout::{LOGS, MAX_LOG_BYTES, REDUCED};
use crate::plan::{History, Mark, Results, entry_of, of_entry};
use crate::report::moves;
use crate::report::names::some;
use crate::run::Run;
use crate::runner::interface::Namespace;
use anyhow::{Result, ensure};
use gaggle_base::listing::{Entry, escape};
use gaggle_base::platform::to_bytes;
use gaggle_client_base::volume::{Progress, download_into, path_of, printable};
use gaggle_worker::journal;
use k8s_openapi::jiff::Timestamp;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};

/// Of a failed task, whose log is only in its pod.
const MAX_POD_LINES: usize = 10_000;

/// Where the logs are, by key.
#[derive(Default)]
struct Places {
    files: Vec<(String, Entry)>,
    /// By submission, with the attempt.
    batches: BTreeMap<String, HashMap<String, u32>>,
    pods: Vec<(String, String)>,
    none: Vec<String>,
}

impl Places {
    fn of(results: &Results<'_>, history: &History) -> Self {
        let mut places = Self::default();
        for key in results.plan.tasks.iter().map(|task| task.key.clone()).chain(results.reduce_key()) {
            let mut in_batch = |name: &String, attempt| {
                _ = places.batches.entry(name.clone()).or_default().insert(key.clone(), attempt)
            };
            if let Some(stored) = results.by_key(&key) {
                match (results.facts(stored).filter(|facts| !facts.has(Mark::NoLog)), &stored.log) {
                    (Some(_), Some(file)) => places.files.push((key, file.clone())),
                    (Some(facts), None) => in_batch(&stored.workflow, facts.attempt),
                    (None, _) => places.none.push(key),
                }
            } else if let Some(state) = history.states.get(&key).filter(|state| !state.was_stopped()) {
                match (&state.batch_of, &state.pod) {
                    (Some(name), _) => in_batch(name, state.attempt),
                    (None, Some(pod)) => places.pods.push((key, pod.clone())),
                    (None, None) => places.none.push(key),
                }
            }
        }
        places
    }
}

pub(super) struct Logs<'a> {
    run: &'a Run<'a>,
    root: &'a Path,
    directory: &'a Directory,
    /// The logs lie beside the results.
    is_output: bool,
    /// Tell the logs of earlier runs from the files of the user.
    receipts: Receipts,
    aside: Aside,
    progress: Progress,
    /// The tasks of whose logs only the end was kept.
    cut: RefCell<Vec<String>>,
}

impl<'a> Logs<'a> {
    pub(super) fn new(run: &'a Run<'a>, root: &'a Path, directory: &'a Directory) -> Result<Self> {
        let is_output = root.canonicalize().ok() == run.spec.output.canonicalize().ok();
        let file = receipts::file_for(run.spec, root)?.map(|file| file.with_extension("logs"));
        let receipts = Receipts::open(file, Producer::default(), &HashSet::new())?;
        let (aside, progress) = (Aside::new(root), run.events.transfer());
        Ok(Self { run, root, directory, is_output, receipts, aside, progress, cut: RefCell::default() })
    }

    pub(super) async fn save(
        self,
        cache: &Cache<'_>,
        history: &RefCell<History>,
        namespace: &dyn Namespace,
    ) -> Result<()> {
        let Run { plan, volume, events, .. } = self.run;
        let Places { files, batches, pods, mut none } =
            Places::of(&cache.results.borrow(), &history.borrow());
        let _shown = events.begin(Activity::Transfer(self.progress.bar.clone()));
        let stored = files.iter().map(|(key, file)| {
            (
                &**key,
                Content::File(InStore(volume.store, volume.task(key).join(path_of(&file.path)), file)),
                file,
            )
        });
        self.download(stored).await?;
        for (name, attempts) in batches {
            self.save_batches(&name, attempts).await?;
        }
        for (key, pod) in pods {
            match namespace.log(&pod, MAX_POD_LINES).await {
                Ok(log) => self.write(vec![(&key, log)]).await?,
                Err(_) => none.push(key),
            }
        }
        moves::report(&self.aside, events);
        events.note(format!("logs in {}: {}", printable(self.root), self.progress.summary()));
        if let Some(names) = some(self.cut.borrow().iter()) {
            events.warn(format!("only the last {} MiB of the log was kept for {names}", MAX_LOG_BYTES >> 20));
        }
        if let Some(names) = some(none.iter().map(|key| plan.describe(key))) {
            events.warn(format!(
                "no log for {names}: they ran on another cluster, with an earlier gaggle, or in a pod that is out of reach"
            ));
        }
        Ok(())
    }

    async fn save_batches(&self, name: &str, mut attempts: HashMap<String, u32>) -> Result<()> {
        let store = self.run.volume.store;
        let directory = self.run.batches.root.join(name);
        for file in store.list(&directory, 1).await?.iter().filter(|file| file.path.ends_with(LOGS)) {
            let bytes = store.read(&directory.join(&file.path), None).await?;
            let wanted =
                journal::logs(&bytes).filter(|(key, attempt, _)| attempts.get(*key) == Some(attempt));
            let logs: HashMap<_, _> = wanted.map(|(key, _, log)| (key, log)).collect();
            logs.keys().for_each(|key| _ = attempts.remove(*key));
            self.write(logs.into_iter().collect()).await?;
        }
        self.write(attempts.keys().map(|key| (&**key, Vec::new())).collect()).await
    }

    async fn write(&self, logs: Vec<(&str, Vec<u8>)>) -> Result<()> {
        let now = Timestamp::now().as_nanosecond().try_into()?;
        let entries: Vec<_> = logs.iter().map(|(_, log)| entry_of(String::new(), now, log)).collect();
        self.download(
            logs.iter().zip(&entries).map(|((key, log), entry)| (*key, Content::Packed(log), entry)),
        )
        .await
    }

    async fn download<'l>(
        &self,
        logs: impl Iterator<Item = (&'l str, Content<'l>, &'l Entry)>,
    ) -> Result<()> {
        let mut copies = Vec::new();
        for (key, content, entry) in logs {
            self.cut
                .borrow_mut()
                .extend((entry.size == MAX_LOG_BYTES as u64).then(|| self.run.plan.describe(key)));
            let path = self.name(key)?;
            let earlier = self.receipts.get(&escape(&to_bytes(&path)));
            self.aside
                .clear(&path, entry, earlier.as_ref().and_then(|receipt| receipt.entries.first()))
                .await?;
            copies.push((content, entry, path));
        }
        self.receipts.put(copies.iter().map(|(_, entry, path)| {
            let receipt =
                Receipt { key: of_entry(entry), entries: vec![(*entry).clone()], ..Receipt::default() };
            (escape(&to_bytes(path)), receipt)
        }));
        download_into(self.root, &copies, &self.progress).await
    }

    fn name(&self, key: &str) -> Result<PathBuf> {
        let mut name = self.run.plan.task(key).map_or(REDUCED.into(), |task| task.item.result.clone());
        name.as_mut_os_string().push(".log");
        let path = self.root.join(&name);
        let is_taken = self.directory.is_input(&path) || self.is_output && self.directory.is_in_use(&name);
        ensure!(
            !is_taken,
            "a log would replace the input or result {}; choose another --logs",
            printable(&path)
        );
        Ok(name)
    }
}
