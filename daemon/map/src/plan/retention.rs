//! What a volume stores, and what may be removed from it.
//!
//! Uploaded files are a cache, and go when room is short. Results go only when a user or a rule selects them. Neither goes
//! while a [`Pin`] names it.

use super::digest::is_digest;
use super::layout::{BATCHES, DONE, RUNS, SURVEYS, TASKS};
use gaggle_base::health::{Fullness, Gauge};
use gaggle_base::listing::{Entry, Kind, unescape};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

/// A cache that has to give way is shrunk to this share of each limit.
const RELIEVED_PERCENT: u64 = 70;
/// The owner of a pin's paths that no single pod needs.
const COMMON: &str = "-";

/// The paths that an unfinished run needs, each with the key of the pod that does. Stored as one line for each.
#[derive(Default)]
pub(crate) struct Pin(Vec<(String, String)>);

impl Pin {
    pub(crate) fn add(&mut self, pod: Option<&str>, directory: &str, name: &str) {
        self.0.push((pod.unwrap_or(COMMON).to_owned(), format!("{directory}/{name}")));
    }

    pub(crate) fn parse(text: &str) -> Self {
        Self(
            text.lines()
                .filter_map(|line| line.split_once(' '))
                .map(|(pod, path)| (pod.into(), path.into()))
                .collect(),
        )
    }

    pub(crate) fn to_text(&self) -> String {
        self.0.iter().map(|(pod, path)| format!("{pod} {path}\n")).collect()
    }

    /// Drops what only these pods have needed. Returns whether there was any.
    pub(crate) fn release(&mut self, ended: &HashSet<String>) -> bool {
        let before = self.0.len();
        self.0.retain(|(pod, _)| !ended.contains(pod));
        self.0.len() < before
    }

    pub(crate) fn into_paths(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(_, path)| path)
    }
}

/// Who has submitted a Workflow, which outlasts that. It is the target of the link `runs/WORKFLOW`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RunRecord {
    pub user: String,
    pub output: String,
    pub recipe: String,
}

/// Bytes and files in a volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Amount {
    /// The sizes of the files.
    pub bytes: u64,
    /// With directories and links.
    pub files: u64,
}

impl std::iter::Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::default(), |sum, one| Self {
            bytes: sum.bytes + one.bytes,
            files: sum.files + one.files,
        })
    }
}

impl Amount {
    /// What should be freed before `upcoming` more bytes are stored. Nothing while no limit is near and no task waits.
    pub(crate) fn excess(fullness: &Fullness, upcoming: u64) -> Self {
        let excess = |gauge: Gauge, upcoming: u64| {
            let gauge = Gauge { used: gauge.used.saturating_add(upcoming), ..gauge };
            if gauge.is_crowded() {
                gauge.used.saturating_sub(gauge.limit / 100 * RELIEVED_PERCENT)
            } else {
                0
            }
        };
        let bytes = fullness.bytes.into_iter().chain(fullness.volume).map(|gauge| excess(gauge, upcoming));
        // Small files run out of records first, and large ones have many pieces each.
        let of_pieces = excess(fullness.pieces, 0) * u64::from(gaggle_sched::storage::PIECE_BYTES);
        let for_task = fullness.bytes.filter(|_| fullness.is_task_waiting).map_or(0, |gauge| gauge.used / 10);
        Self {
            bytes: bytes.chain([of_pieces, for_task]).max().unwrap_or(0),
            files: excess(fullness.files, 0),
        }
    }
}

/// A directory or file that is removed as a whole.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unit {
    pub path: String,
    pub amount: Amount,
    /// When an entry was last added to it, or a journal in it last grew.
    pub time_ns: i64,
    /// The Workflow that made it. A failed task leaves a directory without one.
    pub run: Option<String>,
    /// The path of a result's marker, if it has no seal. Without that, a partly removed result would pass as whole.
    pub unsealed: Option<String>,
}

/// The units `depth` levels below a directory that was listed in full. The first level's names must be hashes if `is_hashed`,
/// which keeps a user's own files out.
pub(crate) fn units(directory: &str, entries: &[Entry], depth: usize, is_hashed: bool) -> Vec<Unit> {
    let mut units: BTreeMap<String, Unit> = BTreeMap::new();
    for entry in entries {
        let names: Vec<_> = entry.path.split_terminator('/').collect();
        if names.len() < depth || is_hashed && !is_digest(names[0]) {
            continue;
        }
        let path = format!("{directory}/{}", names[..depth].join("/"));
        let unit = units.entry(path.clone()).or_insert_with(|| Unit { path, ..Unit::default() });
        unit.amount.files += 1;
        unit.amount.bytes += if entry.kind == Kind::File { entry.size } else { 0 };
        // An uploaded file keeps its own time, and a task may set any.
        if names.len() == depth || directory == BATCHES {
            unit.time_ns = unit.time_ns.max(entry.mtime_ns);
        }
        match (directory, &names[..]) {
            (TASKS, [_, name]) if name.starts_with(DONE) => {
                unit.run = Some(name[DONE.len()..].to_owned());
                unit.unsealed = entry.target.is_none().then(|| format!("{TASKS}/{}", entry.path));
            }
            (BATCHES, [_, name]) if entry.kind == Kind::Directory => unit.run = Some((*name).to_owned()),
            (RUNS, [name]) if record_in(entry).is_some() => unit.run = Some((*name).to_owned()),
            (SURVEYS, [name]) => unit.run = name.strip_suffix(".json").map(str::to_owned),
            _ => {}
        }
    }
    units.into_values().filter(|unit| unit.run.is_some() || is_hashed && depth == 1).collect()
}

/// From a listing of `runs`.
pub(crate) fn run_records(entries: &[Entry]) -> HashMap<String, RunRecord> {
    entries.iter().filter_map(|entry| Some((entry.path.clone(), record_in(entry)?))).collect()
}

fn record_in(entry: &Entry) -> Option<RunRecord> {
    serde_json::from_slice(&unescape(entry.target.as_ref()?)).ok()
}

/// The oldest of the cached units that make up `excess`, or all.
pub(crate) fn to_evict(mut cached: Vec<Unit>, excess: Amount) -> Vec<Unit> {
    cached.sort_by_key(|unit| unit.time_ns);
    let mut freed = Amount::default();
    let is_needed = |unit: &Unit| {
        let is_short = freed.bytes < excess.bytes || freed.files < excess.files;
        freed = [freed, unit.amount].into_iter().sum();
        is_short
    };
    cached.into_iter().take_while(is_needed).collect()
}

/// Which runs are meant. Each part that is set must match.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// The name of their user.
    pub user: Option<String>,
    /// The names of their Workflows.
    pub runs: Vec<String>,
    /// The least time since they last stored something.
    pub older_than: Option<Duration>,
}

/// What one Workflow has stored.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StoredRun {
    /// `None` for what failed tasks have left.
    pub name: Option<String>,
    /// `None` if release 0.3.0 or earlier has submitted it.
    pub user: Option<String>,
    /// Its `--output`.
    pub output: Option<String>,
    /// The seconds since it last stored something.
    pub age_seconds: u64,
    /// Its results, logs and records.
    #[serde(flatten)]
    pub amount: Amount,
    #[serde(skip)]
    pub(crate) units: Vec<Unit>,
}

/// The runs of these units that are selected, the oldest first.
pub(crate) fn select(
    units: Vec<Unit>,
    records: &HashMap<String, RunRecord>,
    selection: &Selection,
    now_ns: i64,
) -> Vec<StoredRun> {
    let age = |unit: &Unit| Duration::from_nanos(now_ns.saturating_sub(unit.time_ns).max(0) as u64);
    let is_old = |age: Duration| selection.older_than.is_none_or(|least| age >= least);
    let mut by_run: BTreeMap<Option<String>, Vec<Unit>> = BTreeMap::new();
    for unit in units.into_iter().filter(|unit| unit.run.is_some() || is_old(age(unit))) {
        by_run.entry(unit.run.clone()).or_default().push(unit);
    }
    let runs = by_run.into_iter().filter_map(|(name, units)| {
        let record = name.as_ref().and_then(|name| records.get(name));
        let age = units.iter().map(age).min().filter(|age| is_old(*age))?;
        let is_named =
            selection.runs.is_empty() || name.as_ref().is_some_and(|name| selection.runs.contains(name));
        let user = record.map(|record| record.user.clone());
        (is_named && (selection.user.is_none() || selection.user == user)).then(|| StoredRun {
            name,
            user,
            output: record.map(|record| record.output.clone()),
            age_seconds: age.as_secs(),
            amount: units.iter().map(|unit| unit.amount).sum(),
            units,
        })
    });
    let mut runs: Vec<_> = runs.collect();
    runs.sort_by_key(|run| std::cmp::Reverse(run.age_seconds));
    runs
}

/// Whether a pin names the unit, or a directory above it.
pub(crate) fn is_pinned(unit: &Unit, pinned: &HashSet<String>) -> bool {
    pinned.contains(&unit.path) || unit.path.rsplit_once('/').is_some_and(|(above, _)| pinned.contains(above))
}

impl StoredRun {
    /// What may be removed of it, in that order. Its record and its survey stay while any result does.
    pub(crate) fn removable(&self, pinned: &HashSet<String>, unfinished: &HashSet<String>) -> Vec<Unit> {
        if self.name.as_ref().is_some_and(|name| unfinished.contains(name)) {
            return Vec::new();
        }
        let is_about_it = |unit: &Unit| unit.path.starts_with(RUNS) || unit.path.starts_with(SURVEYS);
        let is_kept = self.units.iter().any(|unit| is_pinned(unit, pinned));
        let mut units = self.units.clone();
        units.retain(|unit| !(is_pinned(unit, pinned) || is_kept && is_about_it(unit)));
        units.sort_by_key(is_about_it);
        units
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::layout::INPUTS;
    use crate::plan::{digest, entry_of};

    const DAY: i64 = 86_400_000_000_000;

    /// A path that ends in `/` is a directory, and one that ends in `>` a link. Capital letters stand for hashes.
    fn listing(files: &[(&str, i64)]) -> Vec<Entry> {
        let entry = |(path, day): &(&str, i64)| {
            let mut entry = entry_of(hashed(path.trim_end_matches(['/', '>'])), day * DAY, b"text");
            match path.chars().last() {
                Some('/') => entry.kind = Kind::Directory,
                Some('>') => (entry.kind, entry.target) = (Kind::Symlink, Some(r#"{"user": "ann"}"#.into())),
                _ => {}
            }
            entry
        };
        [("/", 0)].iter().chain(files).map(entry).collect()
    }

    fn hashed(path: &str) -> String {
        path.chars()
            .map(|c| if c.is_ascii_uppercase() { digest([c.to_string()]) } else { c.into() })
            .collect()
    }

    fn paths(units: &[Unit]) -> String {
        Vec::from_iter(units.iter().map(|unit| unit.path.as_str())).join(" ")
    }

    #[test]
    fn the_oldest_uploads_go_first_and_a_users_own_files_never() {
        let inputs = listing(&[
            ("A/", 3),
            ("A/f", 0),
            ("B/", 1),
            ("B/f", 9),
            ("C/", 2),
            ("C/f", 0),
            ("own/", 0),
            ("own/f", 0),
        ]);
        let evicted =
            |bytes, files| paths(&to_evict(units(INPUTS, &inputs, 1, true), Amount { bytes, files }));
        assert_eq!(evicted(0, 0), "");
        assert_eq!(evicted(5, 0), hashed("inputs/B inputs/C"));
        assert_eq!(evicted(0, 2), hashed("inputs/B"));
        assert_eq!(evicted(999, 0), hashed("inputs/B inputs/C inputs/A"));
    }

    #[test]
    fn nothing_is_in_excess_below_four_fifths() {
        let files = Gauge { used: 79, limit: 100 };
        let bytes = Some(Gauge { used: 700, limit: 1000 });
        let mut fullness = Fullness { bytes, files, pieces: files, ..Fullness::default() };
        assert_eq!(Amount::excess(&fullness, 99), Amount::default());
        fullness.files.used = 85;
        assert_eq!(Amount::excess(&fullness, 100), Amount { bytes: 100, files: 15 });
    }

    #[test]
    fn a_run_is_selected_as_a_whole_and_keeps_what_is_pinned() {
        let tasks = listing(&[
            ("A/", 1),
            ("A/done-old>", 1),
            ("A/output/", 1),
            ("A/output/f", 99),
            ("B/", 2),
            ("B/done-old", 2),
            ("C/", 1),
            ("C/done-long>", 1),
            ("D/", 9),
            ("D/done-long>", 9),
            ("E/", 1),
            ("F/", 9),
            (".attempts/", 0),
        ]);
        let runs = listing(&[("old>", 1), ("own", 1)]);
        let batches = listing(&[("R/", 1), ("R/parts", 1), ("R/old/", 1), ("R/old/batch-1.journal", 1)]);
        let all =
            [units(TASKS, &tasks, 1, true), units(RUNS, &runs, 1, false), units(BATCHES, &batches, 2, true)]
                .concat();
        let selected = |selection: &Selection| select(all.clone(), &run_records(&runs), selection, 10 * DAY);
        let names = |selection| {
            Vec::from_iter(selected(&selection).into_iter().map(|run| run.name.unwrap_or_default()))
        };
        assert_eq!(names(Selection::default()), ["old", "", "long"]);
        assert_eq!(names(Selection { user: Some("ann".into()), ..Selection::default() }), ["old"]);
        assert_eq!(names(Selection { runs: vec!["long".into()], ..Selection::default() }), ["long"]);

        let old = selected(&Selection { older_than: Some(Duration::from_hours(48)), ..Selection::default() });
        let [failed, old] = &old[..] else { panic!("{old:?}") };
        assert_eq!(paths(&failed.units), hashed("tasks/E"));
        assert_eq!(
            old.units.iter().filter_map(|unit| unit.unsealed.clone()).collect::<String>(),
            hashed("tasks/B/done-old")
        );
        let set = |text: &str| HashSet::from_iter(hashed(text).split(' ').map(str::to_owned));
        let all = old.removable(&set(""), &set(""));
        assert_eq!((all.len(), &*all[3].path), (4, "runs/old"));
        assert_eq!(paths(&old.removable(&set("tasks/A batches/R"), &set(""))), hashed("tasks/B"));
        assert_eq!(paths(&old.removable(&set(""), &set("old"))), "");
    }

    #[test]
    fn a_shared_input_stays_pinned_until_its_last_pod_has_ended() {
        let mut pin = Pin::default();
        [(None, "a"), (Some("1"), "b"), (Some("1"), "c"), (Some("2"), "c")]
            .iter()
            .for_each(|(pod, name)| pin.add(*pod, INPUTS, name));
        let mut pin = Pin::parse(&pin.to_text());
        assert!(pin.release(&["1".into()].into()) && !pin.release(&["1".into()].into()));
        assert_eq!(Vec::from_iter(pin.into_paths()), ["inputs/a", "inputs/c"]);
    }
}
