//! Each Job's pods by whether a reconciliation has to look at them, kept up to date change by change.
//!
//! Pods that wait for a node and pods whose success has been counted are only summed up. So the cost of a
//! reconciliation follows the pods that run, not the length of the Job.

use super::super::loaded::Loaded;
use super::super::owners::{self, Claimed, controller_of};
use super::super::{deletion, pods, selector};
use super::creation::{self, TRACKING};
use super::failure::{finished_at, restarts};
use super::indexes::Indexes;
use super::tally::is_indexed;
use super::{PODS, selector_of};
use crate::state::{Index, Key, Object, Resource, Store};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Namespace, name and value.
type Label = (String, String, String);

#[derive(Debug, Default)]
pub(super) struct Ledgers {
    /// By the Job's uid.
    jobs: BTreeMap<Arc<str>, Ledger>,
    entries: BTreeMap<Key, (Arc<str>, Entry)>,
    /// Pods without an owner, by each of their labels.
    orphans: BTreeMap<Label, BTreeSet<Key>>,
    orphan_labels: BTreeMap<Key, Vec<Label>>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    open: BTreeSet<Key>,
    /// Active pods without a node. In an Indexed Job, each has an index that no other one of them has.
    pub(crate) queued: BTreeSet<Key>,
    pub(crate) queued_indexes: Indexes,
    /// How many counted successes ended at each time.
    successes: BTreeMap<Option<Time>, usize>,
}

static EMPTY: Ledger = Ledger {
    open: BTreeSet::new(),
    queued: BTreeSet::new(),
    queued_indexes: Indexes::new(),
    successes: BTreeMap::new(),
};

#[derive(Debug)]
enum Entry {
    Open,
    Queued(Option<i32>),
    Succeeded(Option<Time>),
}

impl Ledger {
    pub(crate) fn last_success(&self) -> Option<Time> {
        self.successes.last_key_value()?.0.clone()
    }

    pub(crate) fn load_queued<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = Loaded<Pod>> {
        self.queued.iter().filter_map(|key| Loaded::get(store, key))
    }
}

impl Ledgers {
    pub(super) fn of(&self, job: &Loaded<Job>) -> &Ledger {
        self.jobs.get(job.object.uid()).unwrap_or(&EMPTY)
    }

    /// The Job's pods that its [`Ledger`] does not sum up, with adoptions and releases.
    pub(super) fn claim(&self, store: &Store, job: &Loaded<Job>) -> Claimed<Pod> {
        let (wanted, namespace) = (selector_of(job), &job.key.namespace);
        let owned = self.of(job).open.iter().filter(|key| key.namespace == *namespace);
        let orphans: Vec<Key> = match wanted.iter().flat_map(|it| it.match_labels.iter().flatten()).next() {
            Some((name, value)) => {
                let labelled = self.orphans.get(&(namespace.clone(), name.clone(), value.clone()));
                labelled.into_iter().flatten().cloned().collect()
            }
            None => store.ownerless(&PODS, namespace).collect(),
        };
        owners::claim_among(store, job, wanted.as_deref(), owned, orphans.into_iter())
    }

    fn remove(&mut self, key: &Key) {
        for label in self.orphan_labels.remove(key).unwrap_or_default() {
            if self.orphans.get_mut(&label).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
                self.orphans.remove(&label);
            }
        }
        let Some((uid, entry)) = self.entries.remove(key) else { return };
        let Some(ledger) = self.jobs.get_mut(&uid) else { return };
        match entry {
            Entry::Open => drop(ledger.open.remove(key)),
            Entry::Queued(index) => {
                ledger.queued.remove(key);
                index.into_iter().for_each(|index| ledger.queued_indexes.remove(index));
            }
            Entry::Succeeded(at) => match ledger.successes.get_mut(&at) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(ledger.successes.remove(&at)),
            },
        }
        if ledger.open.is_empty() && ledger.queued.is_empty() && ledger.successes.is_empty() {
            self.jobs.remove(&uid);
        }
    }

    fn add_orphan(&mut self, pod: &Loaded<Pod>) {
        let labels = pod.metadata.labels.iter().flatten();
        let labels = labels.map(|(name, value)| (pod.key.namespace.clone(), name.clone(), value.clone()));
        for label in labels {
            self.orphans.entry(label.clone()).or_default().insert(pod.key.clone());
            self.orphan_labels.entry(pod.key.clone()).or_default().push(label);
        }
    }
}

impl Index for Ledgers {
    const RESOURCE: Resource = PODS;

    fn update(&mut self, store: &Store, key: &Key, object: Option<&Arc<Object>>) {
        self.remove(key);
        let Some(pod) = object.and_then(|object| Loaded::<Pod>::from_object(key.clone(), object)) else {
            return;
        };
        if pod.object.owner_uids().next().is_none() {
            return self.add_orphan(&pod);
        }
        let Some(owner) = controller_of(&pod.metadata).filter(|_| pods::is_of_job(&pod)) else { return };
        let job = Loaded::<Job>::get(store, &Key::of::<Job>(&*key.namespace, &*owner.name));
        let ledger = self.jobs.entry(owner.uid.as_str().into());
        let uid = ledger.key().clone();
        let ledger = ledger.or_default();
        let entry = match job.filter(|job| job.object.uid() == owner.uid) {
            Some(job) => classify(&job, &pod, ledger),
            None => Entry::Open,
        };
        match &entry {
            Entry::Open => drop(ledger.open.insert(key.clone())),
            Entry::Queued(index) => {
                ledger.queued.insert(key.clone());
                index.iter().for_each(|index| ledger.queued_indexes.insert(*index));
            }
            Entry::Succeeded(at) => *ledger.successes.entry(at.clone()).or_default() += 1,
        }
        self.entries.insert(key.clone(), (uid, entry));
    }
}

/// Reads only the Job's selector and completion mode, which never change.
fn classify(job: &Job, pod: &Loaded<Pod>, ledger: &Ledger) -> Entry {
    let labels = pod.metadata.labels.clone().unwrap_or_default();
    if selector_of(job).is_some_and(|wanted| !selector::matches(&wanted, &labels)) {
        return Entry::Open;
    }
    let is_tracked = deletion::has_finalizer(&pod.object, TRACKING);
    if pods::phase(pod) == "Succeeded" && !is_tracked {
        return Entry::Succeeded(finished_at(pod));
    }
    let is_waiting = pods::is_active(pod) && pods::node_of(pod).is_none() && !pods::is_ready(pod);
    if !is_waiting || !is_tracked || restarts(pod) > 0 {
        return Entry::Open;
    }
    match creation::index_of(pod) {
        _ if !job.spec.as_ref().is_some_and(is_indexed) => Entry::Queued(None),
        Some(index) if !ledger.queued_indexes.contains(index) => Entry::Queued(Some(index)),
        _ => Entry::Open,
    }
}
