//! From a description to a finished run, and what happens on Ctrl-C.

use super::head_start::{Earlier, HeadStart};
use super::preview::{self, Known};
use super::rescue::Stranded;
use super::room;
use super::setting::{Backend, Setting};
use super::steps::{INTERRUPTED, Session};
use crate::event::Events;
use crate::inputs::files::{Finder, Volumes};
use crate::inputs::hashing::{self, Common, Hasher, Hashing, Sizes};
use crate::inputs::{grid, includes, named, references, secrets, subset};
use crate::output::directory::Directory;
use crate::output::lock::Lock;
use crate::output::receipts::{self, Producer, Receipts};
use crate::output::relocated;
use crate::plan::basis::{Scope, name_of};
use crate::plan::{Command, Image, Item, Plan};
use crate::report::moves;
use crate::spec::{Mode, Spec};
use anyhow::Result;
use futures::FutureExt;
use gaggle_client_base::failure::{Killed, Signal, Usage};
use k8s_openapi::ByteString;
use std::collections::{BTreeMap, HashSet};
use std::mem::take;

/// What the user has named, checked as far as that needs no change to the cluster.
pub(crate) struct Gathered<'a> {
    pub spec: &'a Spec,
    pub events: &'a Events,
    pub hasher: Hasher,
    command: Command,
    items: Vec<Item>,
    scope: Scope,
    common: Common,
    directory: Directory,
    pub secrets: BTreeMap<String, ByteString>,
    /// Of the local inputs and references that are uploaded.
    sizes: Sizes,
}

impl<'a> Gathered<'a> {
    pub(crate) async fn read(spec: &'a Spec, volumes: Volumes<'_>, events: &'a Events) -> Result<Self> {
        let (mut command, mut items, references) = grid::gather(Finder { spec, volumes, events }).await?;
        let mut directory = Directory::new(&spec.output, &items, &references)?;
        let scope = Scope::new(&items);
        let named =
            named::find(spec, ".".as_ref(), (&items, &references)).map_err(|why| Usage(why.to_string()))?;
        subset::narrow(&spec.sources, &mut command, &mut items, events)?;
        let secrets = secrets::read(spec, &directory)?;
        let mut included = includes::list(spec, named.of_tasks.iter().chain(&named.of_reduce), events)?;
        references::make_room(&references, &mut included, events)?;
        directory.protect(&included);
        let sizes = hashing::sizes(spec, &items, &references);
        Ok(Self {
            spec,
            events,
            hasher: hashing::on_all_cores,
            command,
            items,
            scope,
            common: Common { included, only_for_reduce: named.of_reduce, references },
            directory,
            secrets,
            sizes,
        })
    }

    async fn start_hashing(&mut self) -> Result<Hashing> {
        Hashing::start(self.spec, &self.items, take(&mut self.common), self.hasher, self.events).await
    }

    /// The plan alone, without a run.
    pub(crate) async fn plan(&mut self, image: Image) -> Result<Plan> {
        let files = self.start_hashing().await?.finish(self.events).await?;
        Ok(Plan::new(&self.spec.program, self.command.clone(), image, (take(&mut self.items), files)))
    }

    /// `cluster` is what receipts call it.
    pub(crate) async fn preview(
        mut self,
        backend: Backend<'_>,
        (image, cluster): (Image, String),
        known: Known,
    ) -> Result<()> {
        let producer = Producer { cluster, image: image.identity.clone() };
        let plan = self.plan(image).await?;
        let Self { spec, events, scope, directory, secrets, .. } = self;
        let file = if spec.output.is_dir() { receipts::file_for(spec, &spec.output)? } else { None };
        let receipts = Receipts::open(file, producer, &HashSet::new())?;
        let setting =
            Setting { spec, backend, directory, receipts, scope, secrets, progress: events.transfer() };
        setting.with_session(&plan, events, async |session| preview::print(session, known).await).await
    }

    /// `interrupt` returns at each Ctrl-C.
    pub(crate) async fn run(self, backend: Backend<'_>, mut interrupt: impl AsyncFnMut()) -> Result<()> {
        let events = self.events;
        let said = allow(&mut interrupt, room::warn(backend.store, &[], events).map(Ok)).await?;
        let ended = Box::pin(self.open_and_run(backend, &mut interrupt)).await;
        // A task that runs into a limit sees only ENOSPC.
        if ended.as_ref().is_err_and(|error| !error.is::<Killed>()) {
            allow(&mut interrupt, room::warn(backend.store, &said, events).map(Ok)).await?;
        }
        ended.and(allow(&mut interrupt, backend.runner.close()).await)
    }

    async fn open_and_run(mut self, backend: Backend<'_>, interrupt: &mut impl AsyncFnMut()) -> Result<()> {
        let Self { spec, events, sizes, .. } = self;
        self.directory.create(spec)?;
        let file = receipts::file_for(spec, &spec.output)?;
        let _lock = match spec.policy.mode {
            Mode::Detach => None,
            _ => Some(allow(interrupt, Lock::take(&spec.output, file.as_deref(), events).map(Ok)).await?),
        };
        file.iter().for_each(|file| relocated::copy_receipts(&spec.output, file));
        allow(interrupt, room::check(spec, backend.store, sizes, events)).await?;
        let (image, cluster) = allow(interrupt, backend.runner.open()).await?;
        let mut hashing = allow(interrupt, self.start_hashing()).await?;
        let Self { command, items, scope, directory, secrets, .. } = self;
        let producer = Producer { cluster, image: image.identity.clone() };
        let forced = items.iter().filter(|_| spec.policy.force).map(|item| name_of(Some(item)));
        let receipts = Receipts::open(file, producer, &forced.collect())?;
        let setting =
            &Setting { spec, backend, directory, receipts, scope, secrets, progress: events.transfer() };
        let ended = async {
            let head_start = HeadStart {
                setting,
                events,
                command: &command,
                image: &image,
                items: &items,
                bytes: sizes.all,
            };
            let mut earlier = head_start.run(&mut hashing, interrupt).await?;
            let files = allow(interrupt, hashing.finish(events)).await?;
            let mut plan = Plan::new(&spec.program, command, image, (items, files));
            loop {
                let finished = setting.with_session(&plan, events, async |session| {
                    session.history.replace(earlier.history);
                    session.cache.results.borrow_mut().outdated = earlier.outdated;
                    (finish(session, interrupt).await, Earlier::take_from(session))
                });
                match finished.await {
                    (Err(error), left) if error.is::<Stranded>() => earlier = left,
                    (ended, _) => return ended,
                }
                events.note("running what is left without the nodes that are off");
                plan.image = allow(interrupt, backend.runner.restore(&plan.image)).await?;
            }
        };
        let ended = ended.await;
        // A run that reaches its summary has reported them.
        moves::report(&setting.directory.aside, events);
        ended
    }
}

async fn finish(session: &Session<'_>, interrupt: &mut impl AsyncFnMut()) -> Result<()> {
    let events = session.run.events;
    let ended = allow(interrupt, session.run()).await;
    if ended.as_ref().is_err_and(anyhow::Error::is::<Killed>) {
        allow(interrupt, session.stop()).await?;
        events.note(INTERRUPTED);
        if session.run.spec.policy.mode != Mode::Detach {
            events.note("downloading the finished results; Ctrl-C again skips that");
            allow(interrupt, session.deliverer.download_rest()).await?;
        }
    }
    ended
}

/// Ctrl-C drops the work, and fails with [`Killed`].
async fn allow<T>(interrupt: &mut impl AsyncFnMut(), work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        () = interrupt() => Err(Killed(Signal::Interrupt).into()),
        ended = work => ended,
    }
}
