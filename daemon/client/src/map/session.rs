//! One run from start to end: attach to earlier workflows, submit what is left, download and report.

use super::cache::Cache;
use super::follow::Follower;
use super::history::History;
use super::lock::Lock;
use super::plan::{Plan, Task};
use super::preflight::require_quorum;
use super::receipts::Receipts;
use super::report::Report;
use super::results::{Delivery, Target};
use super::runner::{Lifecycle, Prepared, Runner, Submission};
use super::secrets::{self, Secrets};
use super::store::NewInputs;
use super::tracker::{Counts, Tracker};
use super::{MapArgs, moving, origins, workflow};
use crate::connection::RequestError;
use crate::volume::Progress;
use crate::workflow::say;
use crate::workflow::watch::POLL;
use anyhow::Result;
use gaggle_client_base::workflow::Client;
use indicatif::ProgressDrawTarget;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::ops::ControlFlow;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// From this many tasks on, `--batch` is mentioned before they run.
const MANY_TASKS: usize = 1000;

pub struct Session<'a> {
    pub client: &'a Client,
    pub args: &'a MapArgs,
    pub plan: &'a Plan,
    pub runner: &'a dyn Runner,
    pub target: &'a Target,
    pub secrets: &'a Secrets,
    pub receipts: Receipts,
    pub cache: Cache<'a>,
    pub lock: Lock<'a>,
    pub state: SessionState,
}

pub struct SessionState {
    /// The unfinished workflow that this process has submitted, or is about to.
    own: RefCell<Option<String>>,
    /// The related workflows whose results have been taken into account.
    known: RefCell<HashSet<String>>,
    history: RefCell<History>,
    downloads: Progress,
}

impl Default for SessionState {
    fn default() -> Self {
        let downloads = Progress::new(0);
        // While tasks run, their own bar has the line.
        downloads.bar.set_draw_target(ProgressDrawTarget::hidden());
        Self { own: RefCell::default(), known: RefCell::default(), history: RefCell::default(), downloads }
    }
}

impl Session<'_> {
    pub async fn run(&self) -> Result<()> {
        self.cache.refresh().await?;
        moving::adopt(self.plan, &self.cache, &self.receipts, &self.target.root).await?;
        origins::check(self.plan, &self.cache, self.target, self.runner.has_quorum().await?).await?;
        if self.attach().await?.is_break() || self.submit_missing().await?.is_break() {
            return Ok(());
        }
        if self.args.detach {
            return say("all is done; repeat the command without --detach to download the results");
        }
        let downloaded = self.download_rest().await;
        let Self { client, args, plan, cache, .. } = self;
        let reported = Report { client, args, plan, cache, history: self.state.history.take() }.print().await;
        downloaded.and(reported)
    }

    /// After Ctrl-C: stops what this process has started.
    pub async fn stop(&self) -> Result<()> {
        self.lock.release().await;
        let Some(name) = self.state.own.take() else { return Ok(()) };
        match self.runner.terminate(&name).await {
            Err(error) if error.downcast_ref().is_some_and(RequestError::is_not_found) => return Ok(()),
            stopped => stopped?,
        }
        eprintln!("stopped {name}");
        if !self.args.secret.is_empty() {
            secrets::delete(self.client, &name).await?;
        }
        Ok(())
    }

    /// Downloads the results that are not in place yet.
    pub async fn download_rest(&self) -> Result<()> {
        self.cache.refresh().await?;
        let progress = &self.state.downloads;
        progress.bar.set_draw_target(ProgressDrawTarget::stderr());
        let mut results = self.stored_results();
        results.extend(self.cache.reduced().map(|stored| (None, stored)));
        self.download(&results).await?;
        eprintln!("download: {}", progress.summary());
        Ok(())
    }

    /// The receipts come first, so that a download that is cut off leaves no file without one.
    async fn download(&self, results: &[Delivery<'_>]) -> Result<()> {
        let new = results.iter().filter(|(_, stored)| !self.target.has_delivered(stored));
        self.receipts.add(new.filter_map(|result| moving::receipt(self.plan, &self.cache, result)));
        self.target.download(&self.cache.store, results, &self.state.downloads).await
    }

    fn stored_results(&self) -> Vec<Delivery<'_>> {
        self.plan.tasks.iter().filter_map(|task| Some((Some(task), self.cache.result_of(task)?))).collect()
    }

    /// Follows the workflows that are at work on these tasks.
    async fn attach(&self) -> Result<ControlFlow<()>> {
        for submission in self.runner.related(&self.cache).await? {
            let name = &submission.name;
            self.state.known.borrow_mut().insert(name.clone());
            if submission.stage == Lifecycle::Finished {
                // One that was detached has nobody else to do this.
                if submission.has_secret && self.runner.has_quorum().await? {
                    secrets::delete(self.client, name).await?;
                }
                continue;
            }
            let rest = self.runner.resume_upload(&self.cache, &submission).await?;
            if self.args.detach {
                if let Some(rest) = rest {
                    rest.send().await?;
                }
                say(format!("{name} is still at work on these files; nothing was submitted"))?;
                return Ok(ControlFlow::Break(()));
            }
            eprintln!(
                "{name} is at work on these files; following it. To end it: {}",
                self.runner.stop_command(name)
            );
            let history = self.follow(&submission, rest).await?;
            // What a workflow leaves undone that is being stopped already is for this run to do.
            if submission.stage == Lifecycle::Running {
                self.state.history.borrow_mut().merge(history);
            }
        }
        // A workflow may have ended between the first look at the volume and the list.
        self.cache.refresh().await?;
        Ok(ControlFlow::Continue(()))
    }

    /// Runs the tasks without a result, in as many workflows as they need.
    async fn submit_missing(&self) -> Result<ControlFlow<()>> {
        let is_watched = |key: &str| self.state.history.borrow().states.contains_key(key);
        let mut is_checked = self.args.force;
        if self.args.force {
            self.runner.check(&self.cache).await?;
            self.cache
                .discard(self.plan.tasks.iter().flat_map(Task::keys).filter(|key| !is_watched(key)).collect())
                .await?;
        }
        while self.state.history.borrow().stop.is_none() && self.failures_left() != Some(0) {
            let missing = self.plan.tasks.iter().filter(|task| self.cache.result_of(task).is_none());
            let (failed, open): (Vec<_>, Vec<_>) = missing.partition(|task| is_watched(&task.key));
            let name = workflow::unique_name(&workflow::prefix(self.args));
            let size = self.args.batch.filter(|_| !open.is_empty());
            // Where the results of batches are is known only afterwards.
            let reduce = self.cache.reduce(&name).filter(|_| failed.is_empty() && size.is_none());
            let mut reduce =
                reduce.filter(|reduce| self.cache.get(&reduce.key).is_none() && !is_watched(&reduce.key));
            if open.is_empty() && reduce.is_none() {
                break;
            }
            if !std::mem::replace(&mut is_checked, true) {
                self.runner.check(&self.cache).await?;
            } else if !self.runner.has_quorum().await? {
                require_quorum(self.client).await?;
            }
            if size.is_none() && open.len() >= MANY_TASKS && self.state.history.borrow().states.is_empty() {
                eprintln!(
                    "Each of these tasks gets a container. If they are short, --batch auto is much faster."
                );
            }
            let prepared = self.runner.prepare(&self.cache, &name, &open, &mut reduce).await?;
            let Some(created) = self.submit(&name, &prepared).await? else {
                if self.attach().await?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                is_checked = false;
                continue;
            };
            let Prepared { tasks, members, rest, .. } = prepared;
            let noun = self.runner.noun();
            let then = match open.len() - tasks.len() {
                0 => reduce.map_or("", |_| ", then --reduce").to_owned(),
                more => format!("; {more} more do not fit one {noun}, and follow it"),
            };
            let batches = members.as_ref().map_or(String::new(), |members| match members.len() {
                1 => " in 1 batch".into(),
                count => format!(" in {count} batches"),
            });
            eprintln!("{noun} {name}: {}{batches}{then}", self.plan.count(tasks.len()));
            if self.args.detach {
                let flags = if self.args.force { "--detach and --force" } else { "--detach" };
                eprintln!("repeat the command without {flags} to follow it and download the results");
                return say(name).map(ControlFlow::Break);
            }
            let history = self.follow(&created, rest).await?;
            self.state.own.take();
            self.state.history.borrow_mut().merge(history);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// `None` if another command has submitted some of the tasks since [`Self::attach`].
    async fn submit(&self, name: &str, prepared: &Prepared<'_>) -> Result<Option<Submission>> {
        let created = async {
            self.lock.acquire().await?;
            if self
                .runner
                .related(&self.cache)
                .await?
                .iter()
                .any(|other| !self.state.known.borrow().contains(&other.name))
            {
                return Ok(None);
            }
            self.state.known.borrow_mut().insert(name.into());
            self.state.own.replace(Some(name.into()));
            anyhow::Ok(Some(self.runner.create(&self.cache, prepared).await?))
        };
        let created = created.await;
        self.lock.release().await;
        let Some(created) = created? else { return Ok(None) };
        if let Err(error) = self.secrets.create(self.client, &created.object).await {
            self.stop().await?;
            return Err(error);
        }
        Ok(Some(created))
    }

    /// How many more tasks may fail.
    fn failures_left(&self) -> Option<usize> {
        let failed =
            self.state.history.borrow().states.values().filter(|state| state.phase.is_failure()).count();
        self.args.max_fails.map(|limit| (limit as usize).saturating_sub(failed))
    }

    /// Uploads the `rest` of the inputs and downloads results while the workflow runs.
    async fn follow(&self, submission: &Submission, rest: Option<NewInputs<'_>>) -> Result<History> {
        let Self { client, args, plan, runner, .. } = *self;
        let Submission { name, members, .. } = submission;
        let tracker = RefCell::new(runner.tracker(submission));
        tracker.borrow_mut().batched = members.as_ref().map(|members| Counts {
            total: members.iter().flatten().filter(|key| plan.task(key).is_some()).count(),
            ..Counts::default()
        });
        let end = CancellationToken::new();
        let upload = rest.as_ref().map(|rest| &rest.progress.bar);
        upload.inspect(|bar| bar.set_draw_target(ProgressDrawTarget::hidden()));
        let uploading = async {
            if let Some(rest) = &rest {
                rest.send().await?;
            }
            std::future::pending::<Result<Infallible>>().await
        };
        let follower = Follower {
            client,
            args,
            plan,
            runner,
            tracker: &tracker,
            upload,
            max_fails: self.failures_left(),
        };
        let following = async {
            let ended = tokio::select! {
                biased;
                Err(error) = uploading => {
                    // Its remaining tasks would wait for ever. The upload's error is the one to act on.
                    if let Err(error) = self.stop().await {
                        eprintln!("Warning: cannot stop {name}: {error:#}");
                    }
                    Err(error)
                }
                ended = follower.run(submission) => ended,
            };
            end.cancel();
            ended
        };
        let downloading = async {
            if let Err(error) = self.download_until(&end, name, &tracker).await {
                eprintln!(
                    "Warning: the remaining results are downloaded at the end, since this failed: {error:#}"
                );
            }
        };
        let (ended, ()) = tokio::join!(following, downloading);
        let ended = ended?;
        if submission.has_secret {
            secrets::delete(client, name).await?;
        }
        self.cache.refresh().await?;
        let mut history = runner.history(submission, &ended, tracker.take()).await?;
        if let Some(members) = members.clone() {
            history.open_batches(plan, members, self.cache.outcomes().get(name).unwrap_or(&HashMap::new()));
        }
        Ok(history)
    }

    async fn download_until(
        &self,
        end: &CancellationToken,
        workflow: &str,
        tracker: &RefCell<Tracker>,
    ) -> Result<()> {
        // With --force, these are about to be replaced.
        let mut results = if self.args.force { Vec::new() } else { self.stored_results() };
        while !end.is_cancelled() {
            if tracker.borrow().batched.is_some() {
                end.run_until_cancelled(sleep(POLL)).await;
                self.follow_journals(workflow, tracker).await;
            }
            let succeeded = std::mem::take(&mut tracker.borrow_mut().succeeded);
            let tasks: Vec<_> =
                succeeded.iter().filter_map(|key| Some((key.as_str(), self.plan.task(key)?))).collect();
            self.cache.collect(&Vec::from_iter(tasks.iter().map(|(key, _)| *key)), workflow).await?;
            results
                .extend(tasks.into_iter().filter_map(|(key, task)| Some((Some(task), self.cache.get(key)?))));
            match results.is_empty() {
                true => _ = end.run_until_cancelled(sleep(POLL / 5)).await,
                false => self.download(&std::mem::take(&mut results)).await?,
            }
        }
        Ok(())
    }

    async fn follow_journals(&self, workflow: &str, tracker: &RefCell<Tracker>) {
        let mut succeeded = Vec::new();
        // A journal may be out of reach for a while. An error that lasts is reported when the workflow has ended.
        _ = self.cache.read_journals(&mut succeeded).await;
        let outcomes = self.cache.outcomes();
        let own = || outcomes.get(workflow).into_iter().flat_map(HashMap::values);
        let tracker = &mut *tracker.borrow_mut();
        tracker.succeeded.extend(succeeded);
        if let Some(counts) = &mut tracker.batched {
            counts.done = own().filter(|outcome| outcome.is_ok()).count();
            counts.failed = own()
                .filter(|outcome| outcome.as_ref().is_err_and(|failure| failure.attempt >= tracker.retries))
                .count();
        }
    }
}
