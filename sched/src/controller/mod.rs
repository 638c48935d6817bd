//! Controllers: each a pure function from (store, key, now) to a plan.
//!
//! No async, no clock, no randomness in here: time is an argument, and names and uids are derived from what the
//! store holds, so that the same input gives the same plan. A controller may keep a [`crate::state::Tracked`] index,
//! so each instance serves one store.

mod access;
mod allocation;
pub(crate) mod apiserver;
mod apiservice;
mod bounds;
mod creation;
mod cronjob;
mod daemonset;
pub mod definition;
pub mod deletion;
mod deployment;
pub mod disruption;
mod events;
mod extension;
mod garbage;
mod history;
pub mod identity;
pub(crate) mod instant;
pub(crate) mod job;
pub(crate) mod loaded;
pub mod names;
pub mod namespace;
pub mod node;
pub mod notes;
pub(crate) mod owners;
pub(crate) mod pods;
mod priority;
mod quota;
mod replicaset;
pub mod schedule;
pub mod selector;
pub(crate) mod serviceaccount;
mod statefulset;
pub mod token;
mod volume;

#[cfg(test)]
pub(crate) mod harness;

pub use access::AccessController;
pub use garbage::scope::OF_CLUSTER;
pub use job::unlist_disrupted;
pub use pods::{DISRUPTION_TARGET, is_batch, is_finished, qos_class, says_ready};
pub use replicaset::DELETION_COST;

use crate::state::{Change, Key, Store, Txn, Write};
use gaggle_common::panics::{Panic, contain};
use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// A change of the object brings an earlier try.
const RETRY_AFTER_PANIC: Duration = Duration::from_secs(60);

/// What a controller wants to happen, and why.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Proposed in order; a refused one (somebody was faster) is not an error: the key is reconciled again.
    pub writes: Vec<Txn>,
    /// Proposed side by side when those have happened, for none of them rests on another; and what to tell of each.
    pub apart: Vec<(Txn, Option<Note>)>,
    /// What users should be able to read in `kubectl describe`.
    pub events: Vec<Note>,
    /// When to look again although nothing changed.
    pub requeue_after: Option<Duration>,
}

impl Plan {
    /// The plan that `make` returns. If it panics, an Event on `about` and a later try.
    pub(crate) fn contained(about: &Key, source: &'static str, make: impl FnOnce() -> Self) -> Self {
        contain(&about.name, make).unwrap_or_else(|panic| Self {
            events: vec![Note::panicked(about, source, &panic)],
            requeue_after: Some(RETRY_AFTER_PANIC),
            ..Self::default()
        })
    }

    /// Adds a transaction of its own for `write`.
    pub fn write(&mut self, write: Write) {
        self.writes.push(write.into());
    }

    /// Adds one transaction per write.
    pub(crate) fn write_each(&mut self, writes: impl IntoIterator<Item = Write>) {
        self.writes.extend(writes.into_iter().map(Txn::from));
    }

    /// Adds a transaction of its own for `write`, on which nothing else in the plan rests, and what to tell when it has
    /// happened.
    pub fn write_apart(&mut self, write: Write, note: impl Into<Option<Note>>) {
        self.apart.push((write.into(), note.into()));
    }

    /// Adds one transaction that happens as a whole; none if there is nothing in it.
    pub fn transaction(&mut self, writes: Vec<Write>) {
        if !writes.is_empty() {
            self.writes.push(Txn::from(writes));
        }
    }

    /// Asks to be called again after `wait` at the latest.
    pub fn requeue(&mut self, wait: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(wait, |earlier| earlier.min(wait)));
    }

    /// Adds what another plan wants.
    pub(crate) fn merge(&mut self, other: Plan) {
        self.writes.extend(other.writes);
        self.apart.extend(other.apart);
        self.events.extend(other.events);
        if let Some(wait) = other.requeue_after {
            self.requeue(wait);
        }
    }
}

/// An event about an object, before it is counted and stored as a Kubernetes Event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The Event's `involvedObject`.
    pub about: Key,
    /// The Event's `type`.
    pub kind: NoteKind,
    /// One CamelCase word, as Kubernetes' own controllers use it: `SuccessfulCreate`.
    pub reason: String,
    /// The text that users read.
    pub message: String,
    /// Which controller says so: `deployment-controller`.
    pub source: &'static str,
}

impl Note {
    /// The reason of [`Note::panicked`].
    pub const INTERNAL_ERROR: &str = "InternalError";

    /// A warning that `source` panicked while it handled the object.
    pub fn panicked(about: &Key, source: &'static str, panic: &Panic) -> Self {
        let message = format!("{source} panicked, which is a bug in gaggle: {panic}");
        Self::warning(about, source, Self::INTERNAL_ERROR, message)
    }

    /// An Event of type `Normal`.
    pub fn normal(about: &Key, source: &'static str, reason: &str, message: impl Into<String>) -> Self {
        let (about, kind) = (about.clone(), NoteKind::Normal);
        Self { about, kind, reason: reason.to_owned(), message: message.into(), source }
    }

    /// An Event of type `Warning`.
    pub fn warning(about: &Key, source: &'static str, reason: &str, message: impl Into<String>) -> Self {
        let (about, kind) = (about.clone(), NoteKind::Warning);
        Self { about, kind, reason: reason.to_owned(), message: message.into(), source }
    }
}

/// The `type` of an Event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "Kubernetes' Event types, name for name")]
pub enum NoteKind {
    Normal,
    Warning,
}

/// One controller: which keys a change concerns, and what a key needs.
pub trait Controller: Send + Sync {
    /// As events name it: `job-controller`.
    fn name(&self) -> &'static str;

    /// The keys to reconcile because of a change (of any kind).
    fn concerned(&self, store: &Store, change: &Change) -> Vec<Key>;

    /// Every key to reconcile when a leader begins.
    fn all(&self, store: &Store) -> Vec<Key>;

    /// The plan that brings `key` toward its desired state. Its object may no longer exist.
    fn reconcile(&self, store: &Store, key: &Key, now: &Time) -> Plan;

    /// How long changes wait after `plan` before they have its key reconciled again. For a key that is costly to reconcile
    /// however little has changed. The plan's own timers and retries do not wait.
    fn cooldown(&self, _store: &Store, _key: &Key, _plan: &Plan) -> Duration {
        Duration::ZERO
    }
}

/// What controllers are told that no store says.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The certificate of the cluster's authority, which every namespace is told; empty: none is.
    pub authority_pem: Arc<str>,
    /// Signs tokens for Secrets that are to hold one; `None`: none does.
    pub signer: Option<Arc<dyn token::SignTokens>>,
}

/// Every controller that a leader runs. (What becomes of nodes comes from membership, not from the store: see
/// [`node`].)
pub fn controllers(settings: &Settings) -> Vec<Box<dyn Controller>> {
    vec![
        Box::new(namespace::NamespaceController),
        Box::new(access::AccessController),
        Box::new(serviceaccount::ServiceAccountController { authority_pem: settings.authority_pem.clone() }),
        Box::new(extension::ExtensionController { authority_pem: settings.authority_pem.clone() }),
        Box::new(token::TokenController {
            signer: settings.signer.clone(),
            authority_pem: settings.authority_pem.clone(),
        }),
        Box::new(definition::DefinitionController),
        Box::new(apiservice::ApiServiceController),
        Box::new(apiserver::ApiServerController),
        Box::new(allocation::AllocationController),
        Box::new(deployment::DeploymentController),
        Box::new(replicaset::ReplicaController::<ReplicaSet>(PhantomData)),
        Box::new(replicaset::ReplicaController::<ReplicationController>(PhantomData)),
        Box::new(statefulset::StatefulSetController),
        Box::new(daemonset::DaemonSetController),
        Box::new(job::JobController::default()),
        Box::new(cronjob::CronJobController),
        Box::new(quota::QuotaController),
        Box::new(priority::PriorityClassController),
        Box::new(node::TaintEvictionController),
        Box::new(disruption::DisruptionController),
        Box::new(garbage::GarbageCollector),
        Box::new(garbage::finished::FinishedPodCollector::default()),
        Box::new(events::EventCollector),
        Box::new(volume::StorageClassController),
        Box::new(volume::ClaimBinder),
        Box::new(volume::VolumeReclaimer),
        Box::new(volume::EphemeralVolumeController),
    ]
}
