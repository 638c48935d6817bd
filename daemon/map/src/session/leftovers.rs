//! What earlier runs and the user have left in the output directory. Before a run, a file that its results would replace
//! is refused. After it, results that are no longer right move aside.

use crate::event::Events;
use crate::inputs::{hashing, includes};
use crate::output::aside::local_copy;
use crate::output::clashes;
use crate::output::directory::Directory;
use crate::output::missing;
use crate::output::receipts::{Receipt, Receipts};
use crate::plan::basis::{self, Basis, Earlier, Place, REDUCE_NAME, Scope, Seen, name_of};
use crate::plan::{Results, Task, VolumeFile, files};
use crate::report::names::some;
use crate::run::Run;
use crate::spec::{Mode, Spec};
use crate::store::Location;
use anyhow::{Result, bail};
use gaggle_base::listing::Kind;
use gaggle_client_base::failure::Usage;
use gaggle_client_base::volume::{path_of, printable};
use std::cell::{LazyCell, RefCell};
use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

pub(crate) struct Leftovers<'a> {
    pub run: &'a Run<'a>,
    pub results: &'a RefCell<Results<'a>>,
    pub directory: &'a Directory,
    pub receipts: &'a Receipts,
    pub scope: &'a Scope,
}

/// What has become of an input since a task read it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// Also if it cannot be checked.
    Same,
    Changed,
    Gone,
}

impl Leftovers<'_> {
    /// Refuses the run if it would replace a file that gaggle has not downloaded, or the result of another input. Then it
    /// marks the results that the command supersedes, so that an interrupted run does not forget them.
    pub(crate) async fn check(&self) -> Result<()> {
        let Self { run: Run { spec, plan, .. }, receipts, scope, .. } = *self;
        let all = receipts.all();
        let earlier = all.iter().filter(|(name, _)| name != REDUCE_NAME).filter_map(|(name, receipt)| {
            Some(Earlier { name, basis: receipt.basis.as_ref()?, image: &receipt.producer.image })
        });
        let own = Basis::of_command(&spec.program, plan);
        let superseded = scope.superseded(&own, &receipts.producer.image, &earlier.collect::<Vec<_>>());
        let owners = LazyCell::new(|| {
            let paths = all
                .iter()
                .flat_map(|(name, it)| it.download(name).into_keys().map(move |path| (path, (name, it))));
            paths.collect::<HashMap<_, _>>()
        });
        let mut in_the_way = BTreeSet::new();
        let mut refused = Vec::new();
        for task in plan.tasks.iter().map(Some).chain(plan.command.reduce.is_some().then_some(None)) {
            let item = task.map(|task| &task.item);
            let stored = self.results.borrow().of_step(task).cloned();
            let known: HashMap<_, _> =
                stored.iter().flat_map(|it| files(task, it)).map(|(entry, path)| (path, entry)).collect();
            let wanted = match stored {
                Some(_) => known
                    .iter()
                    .filter(|(_, it)| it.kind != Kind::Directory)
                    .map(|(path, _)| path.clone())
                    .collect(),
                None => clashes::expected(&plan.command, item),
            };
            let mut is_recognised = false;
            for path in clashes::obstacles(&spec.output, receipts, item, &wanted) {
                let full = spec.output.join(&path);
                let Some((name, receipt)) = owners.get(&path) else {
                    let (entry, file) = (known.get(&path).copied().cloned(), full.clone());
                    match tokio::task::spawn_blocking(move || local_copy(&entry?, file)).await? {
                        Some(_) => is_recognised = true,
                        None => refused.push(format!("{} (not a known result)", printable(&full))),
                    }
                    continue;
                };
                let basis = receipt.basis.clone().unwrap_or_default();
                if task.is_some_and(|task| task.content == basis.content) && **name == name_of(item) {
                    continue;
                }
                match basis.inputs.first() {
                    Some(input)
                        if !scope.has_place(&input.place)
                            && self.fate(receipt, input).await != Fate::Gone =>
                    {
                        refused.push(format!("{} (the result of {})", printable(&full), input.place));
                    }
                    _ => _ = in_the_way.insert((*name).clone()),
                }
            }
            if let Some(stored) =
                stored.as_ref().filter(|_| is_recognised && receipts.get(&name_of(item)).is_none())
            {
                let (name, receipt) = receipts.issue(self.run, &self.results.borrow(), task, stored);
                receipts.put([(name, Receipt { key: String::new(), ..receipt })]);
            }
        }
        if let Some(names) = some(refused.iter()) {
            bail!(Usage(format!(
                "the results would replace {names}; move or delete such files, or choose another --output. To fill one \
                 directory from several, name all inputs in one run, or pass --relative-to"
            )));
        }
        receipts.put(superseded.into_iter().filter_map(|name| {
            let mut receipt = Receipt::clone(&*receipts.get(name)?);
            receipt.basis.as_mut()?.is_superseded = true;
            Some((name.to_owned(), receipt))
        }));
        if spec.policy.mode == Mode::Detach {
            return Ok(());
        }
        self.directory.retire(receipts, &Vec::from_iter(in_the_way)).await
    }

    /// Moves aside every earlier result that this run has not delivered, except those of other inputs that are still right.
    /// Returns how many of these stay.
    pub(crate) async fn sweep(&self) -> Result<usize> {
        let Self { run: Run { spec, plan, .. }, receipts, scope, .. } = *self;
        let has_result = |task: &Task| (name_of(Some(&task.item)), self.results.borrow().of(task).is_some());
        let tasks: HashMap<_, _> = plan.tasks.iter().map(has_result).collect();
        let (mut outdated, mut parts, mut others) = (Vec::new(), Vec::new(), 0);
        for (name, receipt) in receipts.all().into_iter().filter(|(name, _)| name != REDUCE_NAME) {
            let stays = match tasks.get(&name) {
                Some(has_result) => *has_result,
                None if spec.policy.prune && !scope.has_name(&name) => false,
                None => self.is_still_right(&name, &receipt).await,
            };
            others += usize::from(stays && !scope.has_name(&name));
            match stays {
                true => parts.push([name, receipt.workflow.clone()]),
                false => outdated.push(name),
            }
        }
        // An earlier reduced result stays only beside exactly the results that it has combined.
        let has_reduced = self.results.borrow().reduced().is_some()
            || plan.command.reduce.is_none()
                && receipts.get(REDUCE_NAME).and_then(|it| it.basis.clone()).is_some_and(|earlier| {
                    let now = Basis::of_reduce(spec.program.reduce.as_deref().unwrap_or_default(), parts);
                    earlier.content == now.content
                        && (spec.program.reduce.is_none() || earlier.line == now.line)
                });
        outdated.extend((!has_reduced && receipts.get(REDUCE_NAME).is_some()).then(|| REDUCE_NAME.into()));
        self.directory.retire(receipts, &outdated).await?;
        if outdated.last().is_some_and(|name| name == REDUCE_NAME) {
            missing::remove(&spec.output)?;
        }
        Ok(others)
    }

    async fn is_still_right(&self, name: &str, receipt: &Receipt) -> bool {
        let basis = receipt.basis.clone().unwrap_or_default();
        let is_there = |path: &Path| self.run.spec.output.join(path).symlink_metadata().is_ok();
        if basis.is_superseded || !receipt.download(name).keys().any(|path| is_there(path)) {
            return false;
        }
        for input in &basis.inputs {
            if self.fate(receipt, input).await != Fate::Same {
                return false;
            }
        }
        true
    }

    async fn fate(&self, receipt: &Receipt, seen: &Seen) -> Fate {
        let Run { spec, volume, .. } = self.run;
        let (name, path) = match &seen.place {
            Place::Local(path) => return fate_of_local(spec, &path_of(path), seen).await,
            Place::Volume { name, path } if !self.receipts.is_foreign(receipt) && self.can_read(name) => {
                (name, path)
            }
            _ => return Fate::Same,
        };
        let file = VolumeFile {
            volume: name.clone(),
            path: path_of(path),
            content: seen.version.clone().unwrap_or_default(),
        };
        if !volume.has_changed(&file).await.unwrap_or(false) {
            return Fate::Same;
        }
        let listed = volume.store.list(&Location::root(name).join(&file.path), 0).await;
        if listed.is_ok_and(|entries| entries.is_empty()) { Fate::Gone } else { Fate::Changed }
    }

    /// On Kubernetes, only the claims of the run's own inputs are mounted.
    fn can_read(&self, name: &str) -> bool {
        let Run { plan, volume, .. } = self.run;
        let mut inputs = plan.tasks.iter().flat_map(|task| task.item.inputs());
        volume.store.map_volume().is_some()
            || inputs.any(|input| input.in_volume().is_some_and(|file| file.volume == name))
    }
}

async fn fate_of_local(spec: &Spec, path: &Path, seen: &Seen) -> Fate {
    let file = match fs::metadata(path) {
        Ok(file) => file,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Fate::Gone;
        }
        Err(_) => return Fate::Same,
    };
    let now = match file.is_dir() {
        true => {
            includes::tree(spec, path, &Events(Arc::new(drop))).ok().map(|tree| basis::stamp_of_tree(&tree))
        }
        false => Some(basis::stamp(file.len(), file.modified().ok())),
    };
    if seen.version.is_none() || seen.version == now {
        return Fate::Same;
    }
    let (path, cache, before) = (path.to_owned(), spec.host.cache.clone(), seen.hash.clone());
    let is_same = move || {
        before
            .is_some_and(|hash| hashing::version(&path, cache.as_deref()).is_ok_and(|it| it.content == hash))
    };
    if tokio::task::spawn_blocking(is_same).await.unwrap_or(false) { Fate::Same } else { Fate::Changed }
}
