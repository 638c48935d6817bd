//! Removing cached files and old results from a shared volume, while runs use it.
//!
//! A remover takes a lock and then reads the pins. A run writes its pin, waits for whoever has that lock, and only then looks at
//! what the volume has. So either the remover sees the pin, or the run sees what is gone.

use crate::cluster::{Lock, names, reason};
use crate::plan::is_digest;
use crate::plan::layout::{BATCHES, INCLUDES, INPUTS, ORIGINS, PIN, PINS, REFERENCES, RUNS, SURVEYS, TASKS};
use crate::plan::retention::{self, Amount, Pin, Selection, StoredRun, Unit};
use anyhow::{Context, Result, bail};
use axum::http::Method;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::health::Fullness;
use gaggle_base::listing::Entry;
use gaggle_client_base::volume::{PARALLEL, Remote, path_of};
use gaggle_client_base::workflow::Client;
use k8s_openapi::jiff::Timestamp;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};
use tokio::time::timeout;

const LOCK: &str = "gaggle-map-prune";
/// Runs wait for the lock, and take it for abandoned after 30 s.
const LOCKED_FOR: Duration = Duration::from_secs(3);
/// A pin without a Workflow counts for this long after it was last written.
pub(crate) const PIN_LIFETIME: Duration = Duration::from_secs(3600);

/// The volume of `gaggle map` in a namespace.
#[derive(Clone, Copy)]
pub struct MapVolume<'a> {
    client: &'a Client,
    name: &'a str,
}

/// What was pruned, or would be.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Pruned {
    /// What goes.
    pub removed: Amount,
    /// What was selected, but stays since an unfinished run needs it.
    pub needed: Amount,
}

/// What must stay.
struct Needs {
    pinned: HashSet<String>,
    /// The names of Workflows.
    unfinished: HashSet<String>,
    /// The paths of the pins that no longer count.
    expired: Vec<String>,
}

pub(crate) fn pin_path(name: &str) -> String {
    format!("{PINS}/{name}{PIN}")
}

fn now_ns() -> i64 {
    Timestamp::now().as_nanosecond() as i64
}

fn total(units: &[Unit]) -> Amount {
    units.iter().map(|unit| unit.amount).sum()
}

impl<'a> MapVolume<'a> {
    /// The claim of this name in the client's namespace.
    pub fn new(client: &'a Client, name: &'a str) -> Self {
        Self { client, name }
    }

    pub(crate) fn at(&self, path: &str) -> Result<Remote<'a>> {
        Ok(Remote::parse(&self.client.connection, &self.client.namespace, self.name.as_ref())?
            .join(path_of(path)))
    }

    pub(crate) async fn fullness(&self) -> Result<Fullness> {
        self.at("")?.fullness().await
    }

    async fn list(&self, directory: &str, depth: u32) -> Result<Vec<Entry>> {
        self.at(directory)?.list_if_present(depth).await
    }

    pub(crate) async fn is_used_by_map(&self) -> Result<bool> {
        Ok(self
            .list(ORIGINS, 1)
            .await?
            .iter()
            .any(|note| note.path.strip_suffix(".json").is_some_and(is_digest)))
    }

    pub(crate) async fn remove(&self, path: &str) -> Result<()> {
        let at = self.at(path)?;
        let removed = at.change(Method::DELETE, at.query().with("recursive", "true")).await;
        if reason(&removed) == Some("NotFound") { Ok(()) } else { removed }
    }

    /// To be called after a pin was written.
    pub(crate) async fn await_removers(&self) -> Result<()> {
        Lock::new(self.client, LOCK).await_release().await
    }

    async fn cached_units(&self) -> Result<Vec<Unit>> {
        let mut units = Vec::new();
        for directory in [INPUTS, REFERENCES, INCLUDES] {
            units.extend(retention::units(directory, &self.list(directory, u32::MAX).await?, 1, true));
        }
        Ok(units)
    }

    /// The uploaded inputs, references and included files.
    pub async fn cached(&self) -> Result<Amount> {
        Ok(total(&self.cached_units().await?))
    }

    /// The selected runs that have something stored, the oldest first.
    pub async fn runs(&self, selection: &Selection) -> Result<Vec<StoredRun>> {
        let runs = self.list(RUNS, 1).await?;
        let mut units = retention::units(RUNS, &runs, 1, false);
        for (directory, depth, is_hashed) in [(TASKS, 1, true), (BATCHES, 2, true), (SURVEYS, 1, false)] {
            units.extend(retention::units(
                directory,
                &self.list(directory, u32::MAX).await?,
                depth,
                is_hashed,
            ));
        }
        // Only with other things of its run is a file in that directory known to be a survey.
        let is_survey = |unit: &Unit| unit.path.starts_with(SURVEYS);
        let known: HashSet<_> =
            units.iter().filter(|unit| !is_survey(unit)).map(|unit| unit.run.clone()).collect();
        units.retain(|unit| known.contains(&unit.run));
        Ok(retention::select(units, &retention::run_records(&runs), selection, now_ns()))
    }

    /// In this order: a run writes its pin, submits its Workflow, and then writes its record.
    async fn needs(&self) -> Result<Needs> {
        let submitted = retention::run_records(&self.list(RUNS, 1).await?);
        let pins = self.list(PINS, 1).await?;
        let pins: HashMap<_, _> =
            pins.iter().filter_map(|pin| Some((pin.path.strip_suffix(PIN)?, pin.mtime_ns))).collect();
        let ended = names::workflows(self.client, self.name).await?;
        let unfinished: HashSet<_> =
            ended.iter().filter(|(_, has_ended)| !**has_ended).map(|(name, _)| name.clone()).collect();
        if let Some(name) = unfinished.iter().find(|name| !pins.contains_key(name.as_str())) {
            bail!(
                "the Workflow {name} is unfinished, and does not say which files it needs, as those of release 0.3.0 do not; \
                 wait for it, or end it with `gaggle workflow terminate {name}`"
            );
        }
        let mut needs = Needs { pinned: HashSet::new(), unfinished, expired: Vec::new() };
        for (name, written_ns) in pins {
            let path = pin_path(name);
            let is_fresh = now_ns().saturating_sub(written_ns) < PIN_LIFETIME.as_nanos() as i64;
            if ended.get(name).copied().unwrap_or(!is_fresh || submitted.contains_key(name)) {
                needs.expired.push(path);
                continue;
            }
            let read = timeout(LOCKED_FOR, self.at(&path)?.read()).await;
            let read = read.context("the nodes that store its pin do not answer").and_then(|read| read);
            if reason(&read) != Some("NotFound") {
                let bytes = read.with_context(|| format!("cannot tell which files {name} needs"))?;
                needs.pinned.extend(Pin::parse(&String::from_utf8_lossy(&bytes)).into_paths());
            }
        }
        Ok(needs)
    }

    /// Removes what `choose` returns, and asks it again in each turn with the lock. It must not return a unit of `gone`.
    async fn remove_chosen(
        &self,
        choose: impl AsyncFn(&Needs, &HashSet<String>) -> Result<Vec<Unit>>,
        progress: &dyn Fn(Amount),
    ) -> Result<Amount> {
        let lock = Lock::new(self.client, LOCK);
        let mut gone = HashSet::new();
        let mut removed = Amount::default();
        loop {
            lock.acquire(|| ()).await?;
            let began = Instant::now();
            let turn = async {
                let needs = self.needs().await?;
                let chosen = choose(&needs, &gone).await?;
                if began.elapsed() > 3 * LOCKED_FOR {
                    bail!(
                        "the cluster answers too slowly to remove files safely; see `gaggle status`, and try again"
                    );
                }
                let deadline = Instant::now() + LOCKED_FOR;
                let expired = needs.expired.iter().map(|path| Unit { path: path.clone(), ..Unit::default() });
                let chosen: Vec<_> = expired.chain(chosen).collect();
                let remove = async |unit: &Unit| {
                    if let Some(marker) = &unit.unsealed {
                        self.remove(marker).await?;
                    }
                    self.remove(&unit.path).await
                };
                let removals = chosen.iter().take_while(|_| Instant::now() < deadline).map(remove);
                let count = stream::iter(removals).buffered(PARALLEL).try_collect::<Vec<()>>().await?.len();
                anyhow::Ok((chosen[..count].to_vec(), count == chosen.len()))
            };
            let turn = turn.await;
            let released = lock.release().await;
            let (units, is_last) = turn?;
            released?;
            removed = [removed, total(&units)].into_iter().sum();
            gone.extend(units.into_iter().map(|unit| unit.path));
            progress(removed);
            if is_last {
                return Ok(removed);
            }
        }
    }

    /// Evicts what the limits call for with `upcoming` more bytes. Returns whether anything was freed.
    pub(crate) async fn evict_excess(&self, fullness: &Fullness, upcoming: u64) -> Result<bool> {
        let freed = self.evict(Amount::excess(fullness, upcoming)).await;
        Ok(freed.context("cannot remove older inputs to make room")? != Amount::default())
    }

    /// Removes the oldest cached files that no unfinished run needs, until `excess` is freed. Returns what was.
    pub(crate) async fn evict(&self, excess: Amount) -> Result<Amount> {
        let cached = if excess == Amount::default() { Vec::new() } else { self.cached_units().await? };
        if cached.is_empty() {
            return Ok(Amount::default());
        }
        let choose = async |needs: &Needs, gone: &HashSet<String>| {
            let free = cached
                .iter()
                .filter(|unit| gone.contains(&unit.path) || !retention::is_pinned(unit, &needs.pinned));
            let mut chosen = retention::to_evict(free.cloned().collect(), excess);
            chosen.retain(|unit| !gone.contains(&unit.path));
            Ok(chosen)
        };
        self.remove_chosen(choose, &|_| ()).await
    }

    /// What [`Self::prune`] would do now.
    pub async fn plan_pruning(&self, runs: &[StoredRun]) -> Result<Pruned> {
        let needs = self.needs().await?;
        let removed = runs.iter().map(|run| total(&run.removable(&needs.pinned, &needs.unfinished))).sum();
        Ok(outcome(runs, removed))
    }

    /// Removes the results of these runs, except those that an unfinished run needs. `progress` gets what is gone so far.
    pub async fn prune(&self, runs: &[StoredRun], progress: &dyn Fn(Amount)) -> Result<Pruned> {
        if runs.is_empty() {
            return Ok(Pruned::default());
        }
        let recipes = self.recipes().await?;
        let choose = async |needs: &Needs, gone: &HashSet<String>| {
            // A task may have run again since the runs were listed. Its directory then has a newer time.
            let tasks = retention::units(TASKS, &self.list(TASKS, 1).await?, 1, true);
            let times: HashMap<_, _> = tasks.iter().map(|unit| (&unit.path, unit.time_ns)).collect();
            let is_unchanged = |unit: &Unit| times.get(&unit.path).is_none_or(|time| *time == unit.time_ns);
            let units = runs.iter().flat_map(|run| run.removable(&needs.pinned, &needs.unfinished));
            Ok(units.filter(|unit| !gone.contains(&unit.path) && is_unchanged(unit)).collect())
        };
        let removed = self.remove_chosen(choose, progress).await?;

        let choose = async |needs: &Needs, _: &HashSet<String>| {
            let left = self.recipes().await?;
            let batches = retention::units(BATCHES, &self.list(BATCHES, 2).await?, 2, true);
            let unused = recipes
                .difference(&left)
                .map(|recipe| Unit { path: format!("{BATCHES}/{recipe}"), ..Unit::default() });
            let is_empty = |recipe: &Unit| batches.iter().all(|unit| !unit.path.starts_with(&recipe.path));
            Ok(unused.filter(|recipe| is_empty(recipe) && !needs.pinned.contains(&recipe.path)).collect())
        };
        self.remove_chosen(choose, &|_| ()).await?;
        Ok(outcome(runs, removed))
    }

    /// Of the runs that have a record.
    async fn recipes(&self) -> Result<HashSet<String>> {
        let records = retention::run_records(&self.list(RUNS, 1).await?).into_values();
        Ok(records.map(|record| record.recipe).filter(|recipe| is_digest(recipe)).collect())
    }
}

fn outcome(runs: &[StoredRun], removed: Amount) -> Pruned {
    let all: Amount = runs.iter().map(|run| run.amount).sum();
    Pruned { removed, needed: Amount { bytes: all.bytes - removed.bytes, files: all.files - removed.files } }
}
