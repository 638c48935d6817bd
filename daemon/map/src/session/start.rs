//! From a description to a finished run, and what happens on Ctrl-C.

use super::cache::Cache;
use super::delivery::Deliverer;
use super::steps::Session;
use crate::event::Events;
use crate::inputs::files::Volumes;
use crate::inputs::{grid, hashing::Hasher, includes, secrets};
use crate::output::directory::Directory;
use crate::output::moving;
use crate::output::receipts::{Producer, Receipts};
use crate::plan::{Command, Image, Item, Plan, cache_name};
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use crate::spec::{Mode, Spec};
use crate::store::{Batches, Location, Store, Volume};
use anyhow::Result;
use gaggle_client_base::failure::{Killed, Signal};
use gaggle_client_base::volume::Local;
use k8s_openapi::ByteString;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// What the user has named, checked as far as that needs no change to the cluster.
pub(crate) struct Gathered<'a> {
    pub spec: &'a Spec,
    pub events: &'a Events,
    command: Command,
    items: Vec<Item>,
    included: Vec<Local>,
    directory: Directory,
    secrets: BTreeMap<String, ByteString>,
}

/// A cluster.
#[derive(Clone, Copy)]
pub(crate) struct Backend<'a> {
    pub store: &'a dyn Store,
    pub runner: &'a dyn Runner,
    pub namespace: &'a dyn Namespace,
}

impl<'a> Gathered<'a> {
    pub(crate) async fn read(spec: &'a Spec, volumes: Volumes<'_>, events: &'a Events) -> Result<Self> {
        let (command, items) = grid::gather(spec, volumes, events).await?;
        let directory = Directory::new(&spec.output, &items)?;
        let secrets = secrets::read(spec, &directory)?;
        Ok(Self { spec, events, command, items, included: includes::list(spec, events)?, directory, secrets })
    }

    /// Hashes the files on a thread of its own, which the process does not wait for after Ctrl-C.
    pub(crate) async fn plan(&mut self, image: Image) -> Result<Plan> {
        let items = std::mem::take(&mut self.items);
        let included = std::mem::take(&mut self.included);
        let Spec { host, sources, .. } = self.spec;
        let in_place = sources.in_place.then(|| host.name.clone());
        let hasher = Hasher { cache: host.cache.clone(), events: self.events.clone(), in_place };
        let (sender, hashed) = tokio::sync::oneshot::channel();
        std::thread::spawn(move || drop(sender.send(hasher.hash(items, included))));
        Ok(Plan::new(&self.spec.program, self.command.clone(), image, hashed.await??))
    }

    /// `interrupt` returns at each Ctrl-C.
    pub(crate) async fn run(self, backend: Backend<'_>, mut interrupt: impl AsyncFnMut()) -> Result<()> {
        let ended = Box::pin(self.open_and_run(backend, &mut interrupt)).await;
        ended.and(allow(&mut interrupt, backend.runner.close()).await)
    }

    async fn open_and_run(mut self, backend: Backend<'_>, interrupt: &mut impl AsyncFnMut()) -> Result<()> {
        let Self { spec, events, .. } = self;
        let Backend { store, runner, namespace } = backend;
        self.directory.create()?;
        let (image, cluster) = allow(interrupt, runner.open()).await?;
        let producer = Producer { cluster, image: image.identity.clone() };
        let plan = &allow(interrupt, self.plan(image)).await?;
        let volume = Volume { store, root: Location::root(&spec.volume) };
        let run = &Run { spec, plan, events, batches: Batches::new(&volume, &plan.recipe), volume };
        let cache = &Cache::new(run, runner);
        let forced = plan.tasks.iter().filter(|_| spec.policy.force).map(|task| moving::name(Some(task)));
        let name = cache_name(&spec.output.canonicalize()?);
        let file = spec.host.cache.as_ref().map(|cache| cache.join("receipts").join(name));
        let receipts = Receipts::open(file, producer, &forced.collect())?;
        let progress = events.transfer();
        let session = Session {
            run,
            runner,
            namespace,
            cache,
            deliverer: Deliverer { run, cache, directory: self.directory, receipts, progress },
            secrets: self.secrets,
            own: RefCell::default(),
            known: RefCell::default(),
            history: RefCell::default(),
        };
        let ended = allow(interrupt, session.run()).await;
        if ended.as_ref().is_err_and(anyhow::Error::is::<Killed>) {
            allow(interrupt, session.stop()).await?;
            events.note("interrupted; finished tasks are kept, so repeat the command to continue");
            if spec.policy.mode != Mode::Detach {
                events.note("downloading the finished results; Ctrl-C again skips that");
                allow(interrupt, session.deliverer.download_rest()).await?;
            }
        }
        ended
    }
}

/// Ctrl-C drops the work, and fails with [`Killed`].
async fn allow<T>(interrupt: &mut impl AsyncFnMut(), work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        () = interrupt() => Err(Killed(Signal::Interrupt).into()),
        ended = work => ended,
    }
}
