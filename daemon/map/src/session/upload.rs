//! The upload of what a submission needs and the volume lacks.

use super::pace::Pace;
use super::pins::Pins;
use super::room::LONG_UPLOAD;
use crate::event::{Activity, Event};
use crate::manifest::{builds, reduce, script, worker};
use crate::plan::layout::{INCLUDES, INPUTS, LIST, REFERENCES, UNPACK};
use crate::plan::window::Portion;
use crate::plan::{Placed, Plan, Provider, Task, Work, digest};
use crate::run::Run;
use crate::store::{Deferred, Location, Tree, Trees, Volume};
use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_client_base::volume::{PARALLEL, Progress, printable, walk};
use gaggle_worker::paths;
use indicatif::ProgressBar;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// The speed of an upload is known after this.
const MEASURED_AFTER: Duration = Duration::from_secs(15);
const LONG: Duration = Duration::from_secs(120);

/// A file that a pod waits for, and that is written once some inputs are there.
struct Signal<'a> {
    at: Location,
    /// The indexes of the inputs that no earlier signal has followed.
    inputs: Range<usize>,
    /// Those of its inputs that one has.
    shared: Vec<usize>,
    /// Set for a part of the task list. The marker of a directory is empty.
    tasks: Option<Vec<&'a Task>>,
}

/// The inputs of a submission, each once.
#[derive(Default)]
struct Inputs<'a> {
    trees: Vec<Tree>,
    signals: Vec<Signal<'a>>,
    /// For each pod, without their sizes.
    portions: Vec<Portion>,
    /// The sizes of those that travel in the list.
    packed: Vec<u64>,
    /// The index of each path.
    seen: HashMap<PathBuf, usize>,
}

impl<'a> Inputs<'a> {
    async fn of(run: &Run<'a>, work: &Work<'a>) -> Result<Self> {
        let Run { plan, volume: Volume { store, root }, .. } = run;
        let mut inputs = Self::default();
        let top = &root.join(INPUTS);
        if work.pods.have_journals() {
            let dir = run.batches.root.join(&work.name);
            let present: HashSet<_> =
                store.list(&dir, 2).await?.into_iter().map(|entry| entry.path).collect();
            let named = (0..).zip(work.pods()).map(|(index, (pod, tasks))| (paths::part(index), pod, tasks));
            for (name, pod, tasks) in named.filter(|(name, ..)| !present.contains(name)) {
                inputs.packed.extend(tasks.iter().filter_map(|task| Some(plan.packed_input(task)?.1.size)));
                let unpacked = tasks.iter().filter(|task| plan.packed_input(task).is_none());
                let places = || unpacked.clone().flat_map(|task| plan.uploads(task));
                let shared = places().filter_map(|placed| inputs.seen.get(&placed.path).copied()).collect();
                let added = inputs.add(pod, top, places())?;
                inputs.signals.push(Signal { at: dir.join(name), inputs: added, shared, tasks: Some(tasks) });
            }
            return Ok(inputs);
        }
        for task in work.groups.iter().flatten() {
            let added = inputs.add(task.key.clone(), top, plan.uploads(task))?;
            let markers: BTreeSet<_> = plan.uploads(task).filter_map(|placed| placed.marker()).collect();
            let markers = markers.into_iter().filter(|_| work.awaits_inputs && !added.is_empty());
            inputs.signals.extend(markers.map(|path| Signal {
                at: top.join(path),
                inputs: added.clone(),
                shared: Vec::new(),
                tasks: None,
            }));
        }
        Ok(inputs)
    }

    /// Returns the indexes of those that are new.
    fn add<'p>(
        &mut self,
        pod: String,
        top: &Location,
        places: impl Iterator<Item = Placed<'p>>,
    ) -> Result<Range<usize>> {
        let first = self.trees.len();
        for placed in places {
            if *self.seen.entry(placed.path.clone()).or_insert(self.trees.len()) == self.trees.len() {
                self.trees.push(tree(top, &placed)?);
            }
        }
        self.portions.push(Portion { pod, inputs: first..self.trees.len(), bytes: 0 });
        Ok(first..self.trees.len())
    }
}

fn tree(top: &Location, placed: &Placed<'_>) -> Result<Tree> {
    Ok((top.join(&placed.path), placed.input.tree.clone().map_or_else(|| walk(placed.source), Ok)?))
}

/// The rest of an upload, which may go on while tasks run.
pub(crate) struct Upload<'a> {
    run: &'a Run<'a>,
    deferred: Deferred<'a>,
    signals: Vec<Signal<'a>>,
    pub progress: Rc<Progress>,
    pub pace: Rc<Pace<'a>>,
    has_files: bool,
}

impl<'a> Upload<'a> {
    /// Uploads all except the signals, and the inputs that the store defers.
    pub(crate) async fn begin(run: &'a Run<'a>, pins: &'a Pins<'a>, work: &Work<'a>) -> Result<Self> {
        let Run { plan, volume: Volume { store, root }, .. } = run;
        let Inputs { trees: inputs, signals, mut portions, packed, .. } = Inputs::of(run, work).await?;
        let includes = plan.files.working_directories(work.reduce.is_some());
        let includes = includes.map(|(hash, files)| (root.join(INCLUDES).join(hash), files));
        let results = work.reduce.iter().flat_map(|reduce| reduce.elsewhere.values());
        let results = results.filter(|stored| stored.packed.is_none());
        let results =
            results.filter_map(|stored| Some((root.join(stored.as_input()), stored.local.clone()?)));
        let mut others: Vec<_> =
            includes.clone().map(|(top, files)| (top, files.clone())).chain(results).collect();
        for placed in plan.uploaded_references() {
            others.push(tree(&root.join(REFERENCES), &placed)?);
        }
        check_unchanged(plan, inputs.iter().chain(&others))?;
        let has_files =
            inputs.iter().chain(&others).any(|(_, files)| !files.is_empty()) || !packed.is_empty();
        let progress = Rc::new(run.events.transfer());
        progress.bar.inc_length(packed.iter().sum());
        let _shown = run.events.begin(Activity::Transfer(progress.bar.clone()));
        let size = |(_, files): &Tree| {
            files.iter().filter(|it| it.metadata.is_file()).map(|it| it.metadata.len()).sum()
        };
        let sizes: Vec<u64> = inputs.iter().map(size).collect();
        let pace = Rc::new(Pace::new(run, pins, &work.name));
        let upload = store.upload(Trees { inputs, others }, progress.clone(), pace.clone());
        let deferred = advising(run, &progress.bar, upload).await?;
        for Portion { inputs, bytes, .. } in &mut portions {
            *bytes = inputs
                .clone()
                .filter(|index| deferred.0.binary_search(index).is_ok())
                .map(|index| sizes[index])
                .sum();
        }
        pace.set_portions(portions);
        for (top, _) in includes {
            for (name, target) in script::reference_links(plan) {
                store.link(&top.join(name), &target).await?;
            }
        }
        if work.provider == Provider::Client {
            send_worker(run).await?;
        }
        if let Some(reduce) = &work.reduce {
            let dir = root.join(INPUTS).join(&reduce.list);
            store.write(&dir.join(LIST), reduce::result_patterns(reduce).into()).await?;
            if reduce.packed().next().is_some() {
                store.write(&dir.join(UNPACK), reduce::unpacking(reduce)).await?;
            }
        }
        let signals =
            stream::iter(signals).map(|signal| unless_given(run, signal, &deferred.0)).buffered(PARALLEL);
        let mut signals: Vec<_> = signals.try_collect::<Vec<_>>().await?.into_iter().flatten().collect();
        // The parts whose inputs are stored come first. Their tasks may have to make room for the others.
        for signal in signals.iter_mut().filter(|signal| signal.tasks.is_some()) {
            let mut all = signal.inputs.clone().chain(signal.shared.iter().copied());
            if all.all(|index| deferred.0.binary_search(&index).is_err()) {
                signal.inputs = 0..0;
            }
        }
        signals.sort_by_key(|signal| signal.inputs.end);
        Ok(Self { run, deferred, signals, progress, pace, has_files })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.deferred.0.is_empty() && self.signals.is_empty()
    }

    /// As [`Self::send`], while no task is followed.
    pub(crate) async fn finish(self) -> Result<()> {
        let _shown = self.run.events.begin(Activity::Transfer(self.progress.bar.clone()));
        self.send().await
    }

    pub(crate) async fn send(self) -> Result<()> {
        advising(self.run, &self.progress.bar.clone(), self.send_rest()).await
    }

    async fn send_rest(self) -> Result<()> {
        let Self { run, deferred: (owners, mut sent), progress, pace, .. } = self;
        let Run { spec, plan, events, volume, .. } = run;
        let mut unsent = BTreeSet::from_iter(0..owners.len());
        // Returns once the inputs before this index are stored.
        let mut send_until = async |end: usize| {
            while unsent.first().is_some_and(|first| owners[*first] < end)
                && let Some(index) = sent.try_next().await?
            {
                unsent.remove(&index);
                pace.stored.set(unsent.first().map_or(usize::MAX, |first| owners[*first]));
            }
            anyhow::Ok(())
        };
        // The inputs of the next signals keep the link busy meanwhile.
        for Signal { at, inputs, tasks, .. } in self.signals {
            send_until(inputs.end).await?;
            let Some(tasks) = tasks else {
                volume.store.write(&at, Vec::new()).await?;
                continue;
            };
            let tasks = tasks.into_iter().map(|task| Ok((task, read_packed(plan, task)?)));
            let tasks = tasks.collect::<Result<Vec<_>>>()?;
            if volume.store.list(&at, 0).await?.is_empty() {
                // Another command may have written the part with other tasks, and leases name offsets in that one.
                volume.store.write(&at, worker::part(spec, plan, &tasks)).await?;
            }
            for content in tasks.into_iter().filter_map(|(_, content)| content) {
                progress.bar.inc(content.len() as u64);
                progress.copied(content.len() as u64);
            }
        }
        send_until(usize::MAX).await?;
        let summary = progress.summary();
        if self.has_files {
            events.note(format!("upload: {summary}"));
        }
        Ok(())
    }
}

/// Leaves alone what pods may be copying.
async fn send_worker(run: &Run<'_>) -> Result<()> {
    let Volume { store, root } = &run.volume;
    let inputs = root.join(INPUTS);
    let is_lost = !store.unreadable(&inputs, &[&builds::HASH]).await?.is_empty();
    for build in builds::available() {
        let at = inputs.join(&*builds::HASH).join(build.machine);
        if is_lost || store.list(&at, 0).await?.is_empty() {
            store.write(&at, build.program.into()).await?;
        }
    }
    Ok(())
}

/// Sends again what these tasks read, where only nodes have it that are off. Their reads then go on.
pub(super) async fn resend<'a>(run: &Run<'a>, tasks: &[&Task], pace: Rc<Pace<'a>>) -> Result<()> {
    let Run { plan, events, volume: Volume { store, root }, .. } = run;
    let lost_in = async |directory: &str, hashes: Vec<&str>| {
        let paths = store.unreadable(&root.join(directory), &hashes).await?;
        anyhow::Ok(HashSet::<String>::from_iter(
            paths.iter().filter_map(|path| Some(path.split('/').next()?.into())),
        ))
    };
    let mut others = Vec::new();
    let inputs = Vec::from_iter(tasks.iter().flat_map(|task| plan.uploads(task)));
    for (directory, places) in [(INPUTS, inputs), (REFERENCES, plan.uploaded_references().collect())] {
        let lost = lost_in(directory, places.iter().map(|placed| placed.hash.as_str()).collect()).await?;
        for placed in places.iter().filter(|placed| lost.contains(&placed.hash)) {
            others.push(tree(&root.join(directory), placed)?);
        }
    }
    let includes = plan.files.working_directories(true);
    let lost = lost_in(INCLUDES, includes.clone().map(|(hash, _)| hash.as_str()).collect()).await?;
    let includes = includes.filter(|(hash, _)| lost.contains(hash));
    others.extend(includes.map(|(hash, files)| (root.join(INCLUDES).join(hash), files.clone())));
    if others.is_empty() {
        return Ok(());
    }
    check_unchanged(plan, others.iter())?;
    let progress = Rc::new(events.transfer());
    drop(store.upload(Trees { inputs: Vec::new(), others }, progress.clone(), pace).await?);
    events.note(format!("upload of what only nodes have that are off: {}", progress.summary()));
    Ok(())
}

fn check_unchanged<'t>(plan: &Plan, trees: impl Iterator<Item = &'t Tree>) -> Result<()> {
    match trees.flat_map(|(_, files)| files).find(|file| has_changed(plan, &file.source)) {
        Some(file) => bail!("{} changed while it was read; repeat the command", printable(&file.source)),
        None => Ok(()),
    }
}

/// `None` for a marker that is there and true. One whose directory lacks a file is removed. `deferred` has the index of each
/// input that does, in order.
async fn unless_given<'a>(
    run: &Run<'_>,
    signal: Signal<'a>,
    deferred: &[usize],
) -> Result<Option<Signal<'a>>> {
    let store = run.volume.store;
    if signal.tasks.is_some() || store.list(&signal.at, 0).await?.is_empty() {
        return Ok(Some(signal));
    }
    let next = deferred.get(deferred.partition_point(|index| *index < signal.inputs.start));
    match next.is_some_and(|index| signal.inputs.contains(index)) {
        true => store.remove(&signal.at).await.map(|()| Some(signal)),
        false => Ok(None),
    }
}

/// Names `--in-place` if the upload is going to be long.
async fn advising<T>(run: &Run<'_>, bar: &ProgressBar, upload: impl Future<Output = T>) -> T {
    let advice = async {
        if run.volume.store.can_serve() && !run.spec.sources.in_place {
            // The bar's own estimate jumps at every stall.
            let is_long = || {
                let left = bar.length().unwrap_or(0).saturating_sub(bar.position());
                bar.elapsed().as_secs_f64() * left as f64 > LONG.as_secs_f64() * bar.position() as f64
            };
            while bar.elapsed() < MEASURED_AFTER || !is_long() {
                tokio::time::sleep(MEASURED_AFTER).await;
            }
            run.events.send(Event::Hint(LONG_UPLOAD));
        }
        std::future::pending::<Infallible>().await
    };
    tokio::select! {
        biased;
        ended = upload => ended,
        never = advice => match never {},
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
