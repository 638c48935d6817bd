//! What pods have used on this node, by day and owner. It is kept on this node's disk alone, one JSON file per UTC day.

pub use gaggle_base::totals::{Owner, Total};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

const KEPT: SignedDuration = SignedDuration::from_hours(400 * 24);
/// The owners in one day's file or in one answer. Further ones count toward their namespace only.
const MAX_OWNERS: usize = 10_000;

/// A filter for usage totals. A field that is `None` excludes nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TotalsQuery {
    /// Counts only the pods of this namespace.
    pub namespace: Option<String>,
    /// The uid of a Job or Workflow.
    pub owner: Option<String>,
    /// Counts from the start of this UTC day.
    pub since: Option<Timestamp>,
}

type Totals = BTreeMap<Owner, Total>;

pub(crate) struct Ledger {
    dir: PathBuf,
    unsaved: Mutex<Totals>,
    /// Held while a file changes.
    files: Mutex<()>,
}

impl Ledger {
    pub(crate) fn new(dir: PathBuf) -> Self {
        Self { dir, unsaved: Mutex::default(), files: Mutex::default() }
    }

    pub(super) fn add(&self, owner: Owner, total: Total) {
        add(&mut self.unsaved.lock().unwrap_or_else(PoisonError::into_inner), owner, &total);
    }

    /// Blocks. What cannot be written now stays in memory.
    pub(crate) fn save(&self) {
        let _files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let unsaved = std::mem::take(&mut *self.unsaved.lock().unwrap_or_else(PoisonError::into_inner));
        if !unsaved.is_empty()
            && let Err(error) = self.append(&unsaved, Timestamp::now())
        {
            tracing::info!(%error, dir = %self.dir.display(), "cannot save the usage totals; will retry");
            unsaved.into_iter().for_each(|(owner, total)| self.add(owner, total));
        }
    }

    fn append(&self, more: &Totals, now: Timestamp) -> io::Result<()> {
        let file = self.file(now);
        if !file.exists() {
            std::fs::create_dir_all(&self.dir)?;
            self.days().filter(|day| *day < self.file(now - KEPT)).try_for_each(std::fs::remove_file)?;
        }
        let mut totals: Totals = read(&file).into_iter().collect();
        more.iter().for_each(|(owner, total)| add(&mut totals, owner.clone(), total));
        let mut part = std::fs::File::create(file.with_extension("part"))?;
        io::Write::write_all(&mut part, &serde_json::to_vec(&Vec::from_iter(totals))?)?;
        part.sync_data()?;
        std::fs::rename(file.with_extension("part"), file)
    }

    /// Blocks.
    pub(crate) fn totals(&self, query: &TotalsQuery) -> Vec<(Owner, Total)> {
        let _files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        let unsaved = self.unsaved.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let first = query.since.map(|since| self.file(since));
        let days = self.days().filter(|day| first.as_ref().is_none_or(|first| day >= first));
        let mut totals = Totals::new();
        for (owner, total) in days.flat_map(|day| read(&day)).chain(unsaved) {
            if query.namespace.as_ref().is_none_or(|namespace| *namespace == owner.namespace)
                && query.owner.as_ref().is_none_or(|uid| *uid == owner.uid)
            {
                add(&mut totals, owner, &total);
            }
        }
        totals.into_iter().collect()
    }

    fn file(&self, time: Timestamp) -> PathBuf {
        self.dir.join(format!("{}.json", time.strftime("%F")))
    }

    fn days(&self) -> impl Iterator<Item = PathBuf> + use<> {
        let files = std::fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.path());
        files.filter(|file| file.extension().is_some_and(|extension| extension == "json"))
    }
}

fn add(totals: &mut Totals, mut owner: Owner, total: &Total) {
    if totals.len() >= MAX_OWNERS && !totals.contains_key(&owner) {
        owner = Owner { namespace: owner.namespace, ..Owner::default() };
    }
    totals.entry(owner).or_default().add(total);
}

/// A damaged file is set aside, and counts as empty.
fn read(file: &Path) -> Vec<(Owner, Total)> {
    let Ok(bytes) = std::fs::read(file) else { return Vec::new() };
    serde_json::from_slice(&bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, file = %file.display(), "a day's usage totals are damaged and were set aside");
        _ = std::fs::rename(file, file.with_extension("damaged"));
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_add_up_over_days_and_restarts_and_old_days_go() {
        let dir = tempfile::tempdir().unwrap();
        let owner = |namespace: &str| Owner { namespace: namespace.into(), ..Owner::default() };
        let used = |seconds, peak_bytes| Total { core_seconds: seconds, peak_bytes, ..Total::default() };
        let (ledger, now) = (Ledger::new(dir.path().join("usage")), Timestamp::now());
        let days_ago = |days: i64| now - SignedDuration::from_hours(24 * days);
        for (days, seconds) in [(500, 1000.0), (2, 100.0)] {
            ledger.append(&[(owner("a"), used(seconds, 9))].into(), days_ago(days)).unwrap();
        }
        ledger.add(owner("a"), used(10.0, 5));
        ledger.add(owner("b"), used(7.0, 1));
        ledger.save();
        let ledger = Ledger::new(dir.path().join("usage"));
        ledger.add(owner("a"), used(1.0, 3));
        let query = |since| TotalsQuery { namespace: Some("a".into()), owner: None, since };
        assert_eq!(ledger.totals(&query(None)), [(owner("a"), used(111.0, 9))]);
        assert_eq!(ledger.totals(&query(Some(days_ago(1)))), [(owner("a"), used(11.0, 5))]);
    }
}
