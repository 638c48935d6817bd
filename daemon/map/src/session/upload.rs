//! The upload of what a submission needs and the volume lacks.

use crate::event::Activity;
use crate::manifest::{batch, script};
use crate::plan::layout::{INCLUDES, INPUTS, LIST, SCRIPT, UNPACK, batch_key};
use crate::plan::{Plan, Pods, Task, Work, digest};
use crate::run::Run;
use crate::store::{Deferred, Location, Trees, Volume};
use anyhow::{Context, Result, bail, ensure};
use futures::TryStreamExt;
use gaggle_client_base::volume::{Progress, printable, walk};
use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::Path;
use std::rc::Rc;

/// The rest of an upload, which may go on while tasks run.
pub(crate) struct Upload<'a> {
    run: &'a Run<'a>,
    deferred: Deferred<'a>,
    /// A batch's pod may start as soon as its script is there.
    scripts: Vec<(Location, Vec<&'a Task>)>,
    pub progress: Rc<Progress>,
    has_files: bool,
}

impl<'a> Upload<'a> {
    /// Uploads all except the scripts of batches, and the inputs that the store defers.
    pub(crate) async fn begin(run: &'a Run<'a>, work: &Work<'a>) -> Result<Self> {
        let Run { plan, volume: Volume { store, root }, .. } = run;
        let mut scripts = Vec::new();
        let mut tasks = work.groups.concat();
        let mut packed = Vec::new();
        if work.pods == Pods::Batches {
            let dir = run.batches.root.join(&work.name);
            let present: HashSet<_> =
                store.list(&dir, 1).await?.into_iter().map(|entry| entry.path).collect();
            let named =
                work.groups.iter().enumerate().map(|(index, tasks)| (batch_key(index) + SCRIPT, tasks));
            let missing = named.filter(|(name, _)| !present.contains(name));
            scripts.extend(missing.map(|(name, tasks)| (dir.join(name), tasks.clone())));
            tasks = scripts.iter().flat_map(|(_, tasks)| tasks).copied().collect();
            packed.extend(tasks.iter().filter_map(|task| Some(plan.packed_input(task)?.1.size)));
            tasks.retain(|task| plan.packed_input(task).is_none());
        }
        let mut seen = HashSet::new();
        let inputs =
            tasks.iter().filter_map(|task| plan.upload_of(task)).filter(|(_, to)| seen.insert(to.clone()));
        let inputs = inputs.map(|(path, to)| Ok((root.join(to), walk(path)?))).collect::<Result<Vec<_>>>()?;
        let includes =
            plan.files.includes.iter().map(|(hash, files)| (root.join(INCLUDES).join(hash), files.clone()));
        let results = work.reduce.iter().flat_map(|reduce| reduce.elsewhere.values());
        let results = results.filter(|stored| stored.packed.is_none());
        let results =
            results.filter_map(|stored| Some((root.join(stored.as_input()), stored.local.clone()?)));
        let others: Vec<_> = includes.chain(results).collect();
        let mut files = inputs.iter().chain(&others).flat_map(|(_, files)| files);
        if let Some(file) = files.find(|file| has_changed(plan, &file.source)) {
            bail!("{} changed while it was read; repeat the command", printable(&file.source));
        }
        let has_files = !inputs.is_empty() || !others.is_empty() || !packed.is_empty();
        let progress = Rc::new(run.events.transfer());
        progress.bar.inc_length(packed.iter().sum());
        let _shown = run.events.begin(Activity::Transfer(progress.bar.clone()));
        let deferred = store.upload(Trees { inputs, others }, progress.clone()).await?;
        if let Some(reduce) = &work.reduce {
            let dir = root.join(INPUTS).join(&reduce.list);
            store.write(&dir.join(LIST), script::result_patterns(reduce).into()).await?;
            if reduce.packed().next().is_some() {
                store.write(&dir.join(UNPACK), batch::unpacking(reduce)).await?;
            }
        }
        Ok(Self { run, deferred, scripts, progress, has_files })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deferred.0.is_empty() && self.scripts.is_empty()
    }

    /// As [`Self::send`], while no task is followed.
    pub(crate) async fn finish(self) -> Result<()> {
        let _shown = self.run.events.begin(Activity::Transfer(self.progress.bar.clone()));
        self.send().await
    }

    pub(crate) async fn send(self) -> Result<()> {
        let Self { run, deferred: (sources, mut sent), progress, .. } = self;
        let Run { spec, plan, events, volume, .. } = run;
        let mut unsent = BTreeSet::from_iter(0..sources.len());
        let mut needed = 0;
        // A batch's script follows all its inputs. Those of the next batches keep the link busy meanwhile.
        for (at, tasks) in self.scripts {
            let own: HashSet<_> = tasks.iter().filter_map(|task| Some(plan.upload_of(task)?.0)).collect();
            needed += sources[needed..].iter().take_while(|source| own.contains(source.as_path())).count();
            while unsent.first().is_some_and(|first| *first < needed)
                && let Some(index) = sent.try_next().await?
            {
                unsent.remove(&index);
            }
            let tasks = tasks.into_iter().map(|task| Ok((task, read_packed(plan, task)?)));
            let tasks = tasks.collect::<Result<Vec<_>>>()?;
            volume.store.write(&at, batch::script(spec, plan, &tasks)).await?;
            for content in tasks.into_iter().filter_map(|(_, content)| content) {
                progress.bar.inc(content.len() as u64);
                progress.copied(content.len() as u64);
            }
        }
        while sent.try_next().await?.is_some() {}
        let summary = progress.summary();
        if self.has_files {
            events.note(format!("upload: {summary}"));
        }
        Ok(())
    }
}

fn has_changed(plan: &Plan, path: &Path) -> bool {
    let now = || fs::metadata(path).and_then(|file| Ok((file.len(), file.modified()?))).ok();
    plan.files.versions.get(path).is_some_and(|then| now() != Some((then.size, then.modified)))
}

/// The content that was hashed.
fn read_packed(plan: &Plan, task: &Task) -> Result<Option<Vec<u8>>> {
    let Some((path, version)) = plan.packed_input(task) else { return Ok(None) };
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", printable(path)))?;
    let is_same = version.content == digest([blake3::hash(&bytes).as_bytes()]);
    ensure!(is_same, "{} changed while it was read; repeat the command", printable(path));
    Ok(Some(bytes))
}
