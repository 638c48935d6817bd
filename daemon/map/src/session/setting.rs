//! What all sessions of one command share.

use super::cache::Cache;
use super::delivery::Deliverer;
use super::leftovers::Leftovers;
use super::other_files::OtherFiles;
use super::pins::Pins;
use super::steps::Session;
use crate::event::Events;
use crate::output::directory::Directory;
use crate::output::receipts::Receipts;
use crate::plan::Plan;
use crate::plan::basis::Scope;
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use crate::spec::Spec;
use crate::store::{Batches, Location, Store, Volume};
use gaggle_client_base::volume::Progress;
use k8s_openapi::ByteString;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A cluster.
#[derive(Clone, Copy)]
pub(crate) struct Backend<'a> {
    pub store: &'a dyn Store,
    pub runner: &'a dyn Runner,
    pub namespace: &'a dyn Namespace,
    /// Set if tasks may start while files are hashed: the bytes that must be left to hash for that.
    pub head_start_bytes: Option<u64>,
}

pub(crate) struct Setting<'a> {
    pub spec: &'a Spec,
    pub backend: Backend<'a>,
    pub directory: Directory,
    pub receipts: Receipts,
    pub scope: Scope,
    pub secrets: BTreeMap<String, ByteString>,
    /// Of the downloads.
    pub progress: Progress,
}

impl Setting<'_> {
    /// Lends `act` a session for this plan.
    pub(crate) async fn with_session<T>(
        &self,
        plan: &Plan,
        events: &Events,
        act: impl AsyncFnOnce(&Session<'_>) -> T,
    ) -> T {
        let Self { spec, directory, receipts, secrets, progress, scope, .. } = self;
        let Backend { store, runner, namespace, .. } = self.backend;
        let volume = Volume { store, root: Location::root(&spec.volume) };
        let run = &Run { spec, plan, events, batches: Batches::new(&volume, &plan.recipe), volume };
        let cache = &Cache::new(run, runner, namespace);
        let pins = &Pins::new(run);
        let session = Session {
            run,
            runner,
            namespace,
            cache,
            pins,
            deliverer: Deliverer { run, cache, directory, receipts, progress },
            leftovers: Leftovers { run, results: &cache.results, directory, receipts, scope },
            other_files: OtherFiles::new(run, cache),
            secrets,
            own: RefCell::default(),
            known: RefCell::default(),
            history: RefCell::default(),
        };
        pins.during(Box::pin(act(&session))).await
    }
}
