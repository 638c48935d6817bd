//! One run from start to end: attach to earlier workflows, submit what is left, download and report.

use super::batch::store::Members;
use super::cache::Cache;
use super::follow::{Follower, terminate};
use super::history::History;
use super::inputs::Source;
use super::lock::Lock;
use super::plan::{Plan, Task};
use super::preflight::{self, Preflight, has_quorum, require_quorum};
use super::prepare::{Prepared, Preparer};
use super::related::{self, Related};
use super::report::Report;
use super::results::{Delivery, Target};
use super::secrets::{self, Secrets};
use super::store::NewInputs;
use super::tracker::{Counts, Tracker};
use super::{MapArgs, origins, stopping, workflow};
use crate::connection::RequestError;
use crate::target::Query;
use crate::volume::Progress;
use crate::workflow::client::Client;
use crate::workflow::watch::{POLL, is_finished};
use crate::workflow::{say, text};
use anyhow::Result;
use indicatif::ProgressDrawTarget;
use serde_json::Value;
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
    pub preflight: &'a Preflight<'a>,
    pub target: &'a Target,
    pub secrets: &'a Secrets,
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
        origins::check(self.plan, &self.cache, self.target, has_quorum(self.client).await?).await?;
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
        match terminate(self.client, &name).await {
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
        self.target.download(&self.cache.store, &results, progress).await?;
        eprintln!("download: {}", progress.summary());
        Ok(())
    }

    fn preparer(&self) -> Preparer<'_> {
        Preparer { client: self.client, args: self.args, plan: self.plan, cache: &self.cache }
    }

    fn stored_results(&self) -> Vec<Delivery<'_>> {
        self.plan.tasks.iter().filter_map(|task| Some((Some(task), self.cache.result_of(task)?))).collect()
    }

    async fn related(&self) -> Result<Vec<Related>> {
        related::list(self.client, &self.args.volume, self.plan, &self.cache).await
    }

    /// Follows the workflows that are at work on these tasks.
    async fn attach(&self) -> Result<ControlFlow<()>> {
        for Related { name, workflow, members } in self.related().await? {
            self.state.known.borrow_mut().insert(name.clone());
            if is_finished(&workflow) {
                // One that was detached has nobody else to do this.
                if workflow::has_secret(&workflow) && has_quorum(self.client).await? {
                    secrets::delete(self.client, &name).await?;
                }
                continue;
            }
            let rest = self.preparer().resume_upload(&workflow, members.as_ref()).await?;
            if self.args.detach {
                if let Some(rest) = rest {
                    rest.send().await?;
                }
                say(format!("{name} is still at work on these files; nothing was submitted"))?;
                return Ok(ControlFlow::Break(()));
            }
            eprintln!(
                "{name} is at work on these files; following it. To end it: gaggle workflow terminate {name}"
            );
            let history = self.follow(&workflow, members, rest).await?;
            // What a workflow leaves undone that is being stopped already is for this run to do.
            if workflow["spec"]["shutdown"].is_null() {
                self.state.history.borrow_mut().merge(history);
            }
        }
        // A workflow may have ended between the first look at the volume and the list.
        self.cache.refresh().await?;
        Ok(ControlFlow::Continue(()))
    }

    /// Whether these tasks can be submitted before their inputs are in the volume. One whose input is in another volume
    /// would wait in vain if that file were removed.
    async fn can_await_inputs(&self, tasks: &[&Task]) -> Result<bool> {
        let mut inputs = tasks.iter().filter_map(|task| task.item.input.as_deref());
        if self.args.detach || inputs.any(|input| matches!(input.source, Source::Volume(_))) {
            return Ok(false);
        }
        let nodes = preflight::nodes(self.client, self.args).await?;
        Ok(nodes.is_some_and(|nodes| nodes.iter().all(|node| node.awaits_reads)))
    }

    /// Refuses a run that could never start, and waits until it is the only writer of its results.
    async fn before_first_change(&self) -> Result<()> {
        self.preflight.check().await?;
        let reduce = self.cache.reduce("").map(|reduce| reduce.key);
        stopping::wait(self.client, &self.args.volume, self.plan, reduce.as_deref()).await
    }

    /// Runs the tasks without a result, in as many workflows as they need.
    async fn submit_missing(&self) -> Result<ControlFlow<()>> {
        let is_watched = |key: &str| self.state.history.borrow().states.contains_key(key);
        let mut is_checked = self.args.force;
        if self.args.force {
            self.before_first_change().await?;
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
            match std::mem::replace(&mut is_checked, true) {
                true => require_quorum(self.client).await?,
                false => self.before_first_change().await?,
            }
            if size.is_none() && open.len() >= MANY_TASKS && self.state.history.borrow().states.is_empty() {
                eprintln!(
                    "Each of these tasks gets a container. If they are short, --batch auto is much faster."
                );
            }
            let Prepared { mut workflow, tasks, members, rest } = match size {
                Some(size) => self.preparer().batches(&name, &open, size).await?,
                None => self.preparer().tasks(&open, &mut reduce).await?,
            };
            let rest = if !rest.is_empty() && self.can_await_inputs(&tasks).await? {
                workflow::await_inputs(&mut workflow);
                Some(rest)
            } else {
                rest.send().await?;
                None
            };
            let Some(created) = self.submit(&name, workflow).await? else {
                if self.attach().await?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                is_checked = false;
                continue;
            };
            let then = match open.len() - tasks.len() {
                0 => reduce.map_or("", |_| ", then --reduce").to_owned(),
                more => format!("; {more} more do not fit one workflow, and follow it"),
            };
            let batches = members.as_ref().map_or(String::new(), |members| match members.len() {
                1 => " in 1 batch".into(),
                count => format!(" in {count} batches"),
            });
            eprintln!("workflow {name}: {}{batches}{then}", self.plan.count(tasks.len()));
            if self.args.detach {
                let flags = if self.args.force { "--detach and --force" } else { "--detach" };
                eprintln!("repeat the command without {flags} to follow it and download the results");
                return say(name).map(ControlFlow::Break);
            }
            let history = self.follow(&created, members, rest).await?;
            self.state.own.take();
            self.state.history.borrow_mut().merge(history);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// `None` if another command has submitted some of the tasks since [`Self::attach`].
    async fn submit(&self, name: &str, mut workflow: Value) -> Result<Option<Value>> {
        workflow["metadata"]["name"] = name.into();
        let created = async {
            self.lock.acquire().await?;
            if self.related().await?.iter().any(|other| !self.state.known.borrow().contains(&other.name)) {
                return Ok(None);
            }
            self.state.known.borrow_mut().insert(name.into());
            self.state.own.replace(Some(name.into()));
            anyhow::Ok(Some(self.client.create(&workflow, Query::default()).await?))
        };
        let created = created.await;
        self.lock.release().await;
        let Some(created) = created? else { return Ok(None) };
        if let Err(error) = self.secrets.create(self.client, &created).await {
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
    async fn follow(
        &self,
        workflow: &Value,
        members: Option<Members>,
        rest: Option<NewInputs<'_>>,
    ) -> Result<History> {
        let Self { client, args, plan, .. } = *self;
        let name = text(&workflow["metadata"]["name"]);
        let tracker = RefCell::new(Tracker::new(workflow::retries(workflow)));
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
        let follower =
            Follower { client, args, plan, tracker: &tracker, upload, max_fails: self.failures_left() };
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
                ended = follower.run(workflow) => ended,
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
        if workflow::has_secret(&ended) {
            secrets::delete(client, name).await?;
        }
        self.cache.refresh().await?;
        let mut history = History::of(client, plan, &ended, tracker.take()).await;
        if let Some(members) = members {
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
                false => {
                    self.target
                        .download(&self.cache.store, &std::mem::take(&mut results), &self.state.downloads)
                        .await?
                }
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
