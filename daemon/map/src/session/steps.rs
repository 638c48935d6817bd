//! The steps of a run: attach to earlier submissions, submit what is left, download and report.

use super::cache::Cache;
use super::delivery::Deliverer;
use super::in_place::Supplier;
use super::leftovers::Leftovers;
use super::logs::Logs;
use super::other_files::OtherFiles;
use super::pace::Pace;
use super::pins::Pins;
use super::rescue::{Rescuer, Stranded};
use super::supervisor::Supervisor;
use super::upload::Upload;
use crate::cluster::{reason, unique_name};
use crate::event::{Activity, Event};
use crate::manifest::{worker, workflow};
use crate::output::{moving, notes, origins};
use crate::plan::sizing::Sizer;
use crate::plan::{History, Kind, Lifecycle, Pods, Provider, Submission, Task, Work, decide};
use crate::report::record::Record;
use crate::report::summary::{self, Summary};
use crate::report::{moves, outdated};
use crate::run::Run;
use crate::runner::interface::{Namespace, Runner};
use crate::runner::tally::Tally;
use crate::runner::tracker::{Followed, Tracker};
use crate::spec::Mode;
use anyhow::{Result, ensure};
use futures::{TryFutureExt, future};
use gaggle_client_base::failure::Usage;
use gaggle_worker::paths::JOB_LIST;
use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::ops::ControlFlow;
use tokio_util::sync::CancellationToken;

/// From this many tasks on, `--batch` is mentioned before they run on Kubernetes.
const MANY_TASKS: usize = 1000;
const NEEDS_COMMAND: &str = "on this cluster the command carries out --max-fails and --memory auto, so it must keep running; \
                             leave out --detach";
pub(crate) const INTERRUPTED: &str =
    "interrupted; finished tasks are kept, so repeat the command to continue";

pub(crate) struct Session<'a> {
    pub run: &'a Run<'a>,
    pub runner: &'a dyn Runner,
    pub namespace: &'a dyn Namespace,
    pub cache: &'a Cache<'a>,
    pub pins: &'a Pins<'a>,
    pub deliverer: Deliverer<'a>,
    pub leftovers: Leftovers<'a>,
    pub other_files: OtherFiles<'a>,
    pub secrets: &'a BTreeMap<String, ByteString>,
    /// The unfinished submission that this process has made, or is about to.
    pub own: RefCell<Option<String>>,
    /// The related submissions whose results have been taken into account.
    pub known: RefCell<HashSet<String>>,
    pub history: RefCell<History>,
}

impl<'a> Session<'a> {
    pub(crate) async fn run(&self) -> Result<()> {
        let Run { spec, events, .. } = self.run;
        self.begin().await?;
        self.history.borrow_mut().resume(&self.cache.results.borrow());
        let flow = if spec.resources.sizes_memory { self.run_sized().await } else { self.run_tasks().await };
        let is_submitted = flow?.is_break();
        if spec.policy.mode == Mode::Detach {
            if !is_submitted {
                events.output("all is done; repeat the command without --detach to download the results");
            }
            self.other_files.warn().await;
            return Ok(());
        }
        let downloaded = self.deliverer.download_rest().await;
        self.cache.note_outdated().await?;
        self.other_files.warn().await;
        let downloaded = future::ready(downloaded).and_then(|()| self.after_download()).await;
        moves::report(&self.deliverer.directory.aside, events);
        let summary =
            Summary { spec, events, results: &self.cache.results.borrow(), history: &self.history.borrow() };
        downloaded.and(summary.report())
    }

    async fn after_download(&self) -> Result<()> {
        let Run { spec, events, .. } = self.run;
        let directory = self.deliverer.directory;
        let others = self.leftovers.sweep().await?;
        moves::report_others(others, &spec.output, events);
        let logs = match &spec.logs {
            Some(root) => {
                async {
                    Logs::new(self.run, root, directory)?
                        .save(self.cache, &self.history, self.namespace)
                        .await
                }
                .await
            }
            None => Ok(()),
        };
        self.deliverer.repair().await?;
        if let Some(path) = &spec.report {
            directory.check_report(path)?;
            let record = Record::new(spec, &self.cache.results.borrow(), &self.history.borrow());
            record.write(path, events).await?;
        }
        logs
    }

    /// Finds what is up to date.
    pub(crate) async fn begin(&self) -> Result<()> {
        self.pins.hold_results(None).await?;
        self.cache.refresh().await?;
        moving::adopt(self.run, &self.cache.results, self.deliverer.receipts).await?;
        self.hold_reduced().await?;
        self.other_files.note_finished();
        let before = origins::read(self.run).await?;
        origins::restore_receipts(self.run, &before, self.deliverer.receipts).await?;
        self.leftovers.check().await?;
        origins::write(self.run, &before).await?;
        outdated::explain(self.run, &self.cache.results, &before).await
    }

    /// Its key is known only once the results are, so it is looked up again after it is pinned.
    async fn hold_reduced(&self) -> Result<()> {
        let reduced = self.cache.results.borrow().reduced().cloned();
        let Some(reduced) =
            reduced.filter(|it| it.local.is_none() && self.run.volume.store.map_volume().is_some())
        else {
            return Ok(());
        };
        self.pins.hold_results(Some(&reduced.key)).await?;
        if self.run.volume.get(&reduced.key).await?.is_none() {
            self.cache.results.borrow_mut().remove(&reduced.key);
        }
        Ok(())
    }

    /// Breaks if it has left a submission running, which only `--detach` does.
    pub(crate) async fn run_tasks(&self) -> Result<ControlFlow<()>> {
        if self.attach().await?.is_break() { Ok(ControlFlow::Break(())) } else { self.submit_missing().await }
    }

    /// As [`Self::run_tasks`], with `--memory auto`.
    async fn run_sized(&self) -> Result<ControlFlow<()>> {
        let note = &notes::of_output(self.run, notes::MEMORY)?;
        let remembered = notes::read(self.run, note).await;
        let mut sizer = Sizer::new(self.run.spec, &self.runner.nodes().await?, remembered);
        sizer.has_queue = self.runner.provider().await? == Provider::Node;
        self.history.borrow_mut().sizer = Some(sizer);
        let flow = self.run_tasks().await?;
        let learnt = Sizer::learnt(&self.cache.results.borrow());
        if learnt.is_some() && learnt != remembered {
            notes::write(self.run, note, &learnt).await?;
        }
        Ok(flow)
    }

    /// Whether another command's submission is at work on these tasks.
    pub(crate) async fn has_company(&self) -> Result<bool> {
        Ok(self.related().await?.iter().any(|submission| submission.stage != Lifecycle::Finished))
    }

    /// Deletes what only the pods of a submission need.
    async fn clean_up(&self, submission: &Submission) -> Result<()> {
        if submission.has_secret {
            self.namespace.delete_secret(submission.name()).await?;
        }
        if submission.reads_in_place {
            self.namespace.delete_served(submission.name()).await?;
        }
        Ok(())
    }

    /// Stops what this process has started.
    pub(crate) async fn stop(&self) -> Result<()> {
        self.namespace.unlock().await;
        let Some(name) = self.own.take() else { return Ok(()) };
        let stopped = self.runner.stop(&name).await;
        if reason(&stopped) == Some("NotFound") {
            return Ok(());
        }
        stopped.map(|()| self.run.events.note(format!("stopped {name}")))?;
        if self.run.plan.reads_in_place() {
            self.namespace.delete_served(&name).await?;
        }
        if self.secrets.is_empty() { Ok(()) } else { self.namespace.delete_secret(&name).await }
    }

    async fn related(&self) -> Result<Vec<Submission>> {
        let mut all = self.runner.list().await?;
        for submission in all.iter_mut().filter(|it| it.recipe.as_ref() == Some(&self.run.plan.recipe)) {
            if submission.stage != Lifecycle::Finished {
                submission.set_members(self.run.batches.members(submission.name()).await?);
            }
        }
        Ok(decide::related(&self.cache.results.borrow(), all))
    }

    /// Follows the submissions that are at work on these tasks.
    async fn attach(&self) -> Result<ControlFlow<()>> {
        let Run { spec, events, volume, .. } = self.run;
        for submission in self.related().await? {
            let name = submission.name();
            self.known.borrow_mut().insert(name.into());
            if submission.stage == Lifecycle::Finished {
                // One that was detached has nobody else to do this.
                if (submission.has_secret || submission.reads_in_place) && volume.store.is_writable().await? {
                    self.clean_up(&submission).await?;
                }
                continue;
            }
            ensure!(
                !self.run.batches.lack_scripts(&submission).await?,
                "{name} waits for inputs that only release 0.4.0 can send. Let the command that began it finish, or run \
                 `{}` and repeat this one. Finished tasks are kept",
                submission.stop_command
            );
            let awaited = decide::awaited(&self.cache.results.borrow(), &submission);
            let rest = match awaited {
                Some(work) => {
                    Some(Upload::begin(self.run, self.pins, &work).await?).filter(|rest| !rest.is_empty())
                }
                None => None,
            };
            if spec.policy.mode == Mode::Detach {
                if let Some(rest) = rest {
                    rest.finish().await?;
                }
                events.output(format!("{name} is still at work on these files; nothing was submitted"));
                return Ok(ControlFlow::Break(()));
            }
            if let Some(key) = &submission.reduce {
                self.pins.hold_results(Some(key)).await?;
            }
            let stop = &submission.stop_command;
            events.note(format!("{name} is at work on these files; following it. To end it: {stop}"));
            self.follow(&submission, rest).await?;
        }
        // A submission may have ended between the first look at the volume and the list.
        self.cache.refresh().await.map(ControlFlow::Continue)
    }

    async fn check(&self) -> Result<()> {
        self.deliverer.directory.check_writable(self.run)?;
        let reduce = self.cache.results.borrow().reduce_key();
        self.runner.check(self.run.plan, reduce.as_deref()).await
    }

    /// Runs the tasks without a result, in as many submissions as they need.
    async fn submit_missing(&self) -> Result<ControlFlow<()>> {
        let Run { spec, plan, events, .. } = self.run;
        let policy = &spec.policy;
        let discards = policy.force && !std::mem::replace(&mut self.history.borrow_mut().has_discarded, true);
        let mut is_checked = discards;
        if discards {
            self.check().await?;
            let keys = plan.tasks.iter().flat_map(Task::keys).filter(|key| !self.history.borrow().has(key));
            self.cache.discard(keys.collect()).await?;
        }
        loop {
            let excused = decide::excused(&self.cache.results.borrow(), &self.history.borrow(), policy);
            if excused != self.cache.results.borrow().excused {
                // That changes the key of the reduce step, which an earlier run may have done or begun.
                self.cache.results.borrow_mut().excused = excused;
                if self.attach().await?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            let name = unique_name(&workflow::prefix(spec));
            let missing =
                decide::missing(&self.cache.results.borrow(), &self.history.borrow(), policy, &name);
            let Some(missing) = missing else { return Ok(ControlFlow::Continue(())) };
            if !std::mem::replace(&mut is_checked, true) {
                self.check().await?;
            }
            let count = missing.tasks.len();
            let division = self.runner.divide(plan, &missing.tasks).await?;
            let kind = division.kind;
            let is_first = self.history.borrow().states.is_empty();
            if (kind, division.pods) == (Kind::Job, Pods::Tasks) && count >= MANY_TASKS && is_first {
                events.send(Event::Hint(
                    "Each of these tasks gets a container. If they are short, --batch auto is much faster.",
                ));
            }
            let mut work = decide::work(name, missing, division, policy);
            let is_unwatched =
                policy.mode == Mode::Detach && matches!(work.pods, Pods::Tasks | Pods::Batches);
            let needs_command = policy.max_fails.is_some() || spec.resources.sizes_memory;
            ensure!(!(is_unwatched && needs_command), Usage(NEEDS_COMMAND.into()));
            let rest = self.upload(kind, &mut work).await?;
            let Some(created) = self.submit(&work).await? else {
                if self.attach().await?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                is_checked = false;
                continue;
            };
            if let Some((sizer, size)) = self.history.borrow_mut().sizer.as_mut().zip(work.placement.memory) {
                sizer.submitted(work.members().concat(), size);
            }
            events.note(summary::submitted(plan, kind, &work, count));
            if policy.mode == Mode::Detach {
                let flags = if policy.force { "--detach and --force" } else { "--detach" };
                events.note(format!(
                    "repeat the command without {flags} to follow it and download the results"
                ));
                events.output(work.name);
                return Ok(ControlFlow::Break(()));
            }
            self.follow(&created, rest).await?;
            self.own.take();
        }
    }

    /// Returns the part of the upload that the pods will wait for.
    async fn upload(&self, kind: Kind, work: &mut Work<'a>) -> Result<Option<Upload<'a>>> {
        let Run { spec, plan, volume, batches, .. } = self.run;
        self.pins.hold_work(work).await?;
        // The pin of the work ends with the submission, which may be long before this command collects the result.
        if let Some(reduce) = &work.reduce {
            self.pins.hold_results(Some(&reduce.key)).await?;
        }
        if kind == Kind::Job || work.pods.have_journals() {
            batches.write_members(&work.name, &work.members()).await?;
        }
        if work.pods == Pods::Queue {
            let roster = worker::roster(&self.cache.results.borrow(), work);
            batches.write_roster(&work.name, roster).await?;
        }
        if kind == Kind::Job && work.pods != Pods::Batches {
            let list = batches.root.join(&work.name).join(JOB_LIST);
            volume.store.write(&list, worker::job_list(spec, plan, work)).await?;
        }
        self.other_files.record(work).await?;
        let rest = Upload::begin(self.run, self.pins, work).await?;
        work.awaits_inputs &= !rest.is_empty();
        if work.awaits_inputs { Ok(Some(rest)) } else { rest.finish().await.map(|()| None) }
    }

    /// `None` if another command has submitted some of the tasks since [`Self::attach`].
    async fn submit(&self, work: &Work<'_>) -> Result<Option<Submission>> {
        let created = async {
            self.namespace.lock().await?;
            if self.related().await?.iter().any(|other| !self.known.borrow().contains(other.name())) {
                return Ok(None);
            }
            self.known.borrow_mut().insert(work.name.clone());
            self.own.replace(Some(work.name.clone()));
            self.runner.submit(self.run.plan, work).await.map(Some)
        };
        let created = created.await;
        self.namespace.unlock().await;
        let Some(mut created) = created? else { return Ok(None) };
        self.pins.pass_on(&work.name);
        if created.recipe.is_some() {
            created.set_members(work.members());
        }
        if !self.secrets.is_empty()
            && let Err(error) = self.namespace.create_secret(&created, self.secrets).await
        {
            return self.stop().await.and(Err(error));
        }
        if let Err(error) = self.run.volume.store.record_run(&work.name, &self.run.plan.recipe).await {
            self.run
                .events
                .warn(format!("`gaggle volume results` will not know whose run {} is: {error:#}", work.name));
        }
        Ok(Some(created))
    }

    /// Uploads the `rest` of the inputs, serves those in place, and downloads results while the submission runs.
    async fn follow(&self, submission: &Submission, rest: Option<Upload<'_>>) -> Result<()> {
        let Self { run, runner, namespace, .. } = *self;
        let Run { plan, events, .. } = run;
        let name = submission.name();
        let age =
            submission.created.and_then(|created| Timestamp::now().duration_since(created).try_into().ok());
        let _shown = events.begin(Activity::Following(age.unwrap_or_default()));
        if let Some(sizer) = self.history.borrow_mut().sizer.as_mut().filter(|_| submission.sizes_memory) {
            sizer.leave_to_queue(submission.members.iter().flatten().flatten().cloned().collect());
        }
        let tally = submission.members.as_ref().map(|members| Tally::new(plan, members));
        let tracker = &RefCell::new(Tracker { tally, retries: submission.retries, ..Tracker::default() });
        let followed = Followed { plan, submission, tracker };
        let supervisor = Supervisor {
            run,
            runner,
            namespace,
            results: &self.cache.results,
            history: &self.history,
            followed,
        };
        let pace =
            rest.as_ref().map_or_else(|| Pace::new(run, self.pins, name).into(), |rest| rest.pace.clone());
        let uploading = async {
            if let Some(rest) = rest {
                tracker.borrow_mut().upload = Some(rest.progress.bar.clone());
                rest.send().await?;
                tracker.borrow_mut().upload = None;
            }
            std::future::pending::<Result<Infallible>>().await
        };
        let has_stopped = &Cell::new(false);
        let supplying = Supplier { run, runner, namespace, submission, has_stopped }.supply();
        let rescuer = Rescuer { run, runner, results: &self.cache.results, followed };
        let is_replaced = &Cell::new(false);
        let rescuing = async {
            rescuer.watch(pace.clone()).await;
            events.note(format!("stopping {name}: {Stranded}"));
            is_replaced.set(true);
            runner.stop(name).await?;
            std::future::pending::<Result<Infallible>>().await
        };
        let end = CancellationToken::new();
        let following = async {
            let _end = end.drop_guard_ref();
            tokio::select! {
                biased;
                // Before the upload begins, which must know that it can wait for pods.
                never = pace.follow(tracker) => match never {},
                Err(error) = future::try_join3(uploading, supplying, rescuing) => {
                    // Its remaining tasks would wait for ever. This error is the one to act on.
                    _ = self.stop().await.inspect_err(|error| events.warn(format!("cannot stop {name}: {error:#}")));
                    Err(error)
                }
                ended = self.runner.follow(followed) => ended,
                Err(error) = supervisor.supervise() => Err(error),
            }
        };
        let downloading = async {
            if let Err(error) = self.deliverer.download_until(&end, followed).await {
                let later = "the remaining results are downloaded at the end";
                events.warn(format!("{later}, since this failed: {error:#}"));
            }
        };
        let mut history = tokio::join!(following, downloading).0?;
        supervisor.take_ended();
        events.send(Event::Tasks(followed.progress(Timestamp::now())));
        supervisor.add_logs(&mut history).await;
        self.clean_up(submission).await?;
        self.pins.remove(name).await;
        self.cache.refresh().await?;
        history.open_batches(&self.cache.results.borrow(), submission);
        // What a submission leaves undone that was being stopped already, or had lost its inputs, is for this run to do.
        if submission.stage == Lifecycle::Running && !has_stopped.get() {
            supervisor.conclude(history);
        }
        if is_replaced.get() {
            self.history.borrow_mut().stop = None;
        } else if !rescuer.lacks_results().await? {
            return Ok(());
        }
        self.history.borrow_mut().was_stranded = true;
        Err(Stranded.into())
    }
}
