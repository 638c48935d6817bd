//! One run from start to end: attach to earlier workflows, submit what is left, download and report.

use super::plan::Plan;
use super::results::Target;
use super::store::{Finished, Store};
use super::workflow::{self, LABEL, State};
use super::{MapArgs, files, progress};
use crate::failure::{AlreadyReported, Killed};
use crate::target::Query;
use crate::workflow::client::{Client, WORKFLOWS};
use crate::workflow::watch::{is_finished, printable};
use crate::workflow::{say, text};
use anyhow::Result;
use axum::http::Method;
use futures::TryStreamExt;
use gaggle_workflow::submit::Change;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use tokio::signal::unix::SignalKind;

/// Failed files whose logs are shown, and how much of each.
const MAX_LOGS: usize = 20;
const LOG_LINES: &str = "10";
const LINE_CHARS: usize = 300;

struct Session<'a> {
    client: &'a Client,
    args: &'a MapArgs,
    plan: &'a Plan,
    store: Store<'a>,
    /// The unfinished workflow that this process has submitted.
    own: RefCell<Option<String>>,
}

pub async fn run(client: &Client, args: &MapArgs, plan: &Plan, target: &Target) -> Result<()> {
    let store = Store::open(client, &args.volume).await?;
    let session = Session { client, args, plan, store, own: RefCell::default() };
    tokio::select! {
        ended = session.run(target) => return ended,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    if let Some(name) = session.own.take() {
        client
            .patch(WORKFLOWS, &name, &Change::default().patch("terminate").map_err(anyhow::Error::msg)?)
            .await?;
        eprintln!("stopped {name}");
    }
    eprintln!("interrupted; finished files are kept, so repeat the command to continue");
    Err(Killed(SignalKind::interrupt()).into())
}

impl Session<'_> {
    async fn run(&self, target: &Target) -> Result<()> {
        let keys = self.plan.keys();
        let query = Query::default().with("labelSelector", format!("{LABEL}={}", self.args.volume));
        let mut workflows = self.client.list(WORKFLOWS, query).await?;
        workflows.retain(|workflow| workflow::keys(workflow).iter().any(|key| keys.contains(key)));
        // The tasks that ran while this process watched. Two workflows must not work on one key at the same time.
        let mut watched = HashMap::new();
        for workflow in workflows.iter_mut().filter(|workflow| !is_finished(workflow)) {
            let name = text(&workflow["metadata"]["name"]).to_owned();
            if self.args.detach {
                return say(format!("{name} is still at work on these files; nothing was submitted"));
            }
            eprintln!(
                "{name} is at work on these files; following it. To end it: gaggle workflow terminate {name}"
            );
            // What a workflow leaves undone that is being stopped already is for this run to do.
            *workflow = match workflow["spec"]["shutdown"].is_string() {
                true => progress::follow(self.client, &name).await?,
                false => self.follow(&name, &mut watched).await?,
            };
        }
        let mut finished = self.finished(&workflows).await?;

        let is_open = |key: &str| !finished.contains_key(key) && !watched.contains_key(key);
        let mut tasks = self.plan.distinct_tasks();
        let has_failures = tasks.iter().any(|task| !finished.contains_key(&task.key) && !is_open(&task.key));
        tasks.retain(|task| is_open(&task.key));
        let reduce_key = self.plan.reduce_key.as_deref().filter(|key| is_open(key) && !has_failures);
        if !tasks.is_empty() || reduce_key.is_some() {
            let workflow = workflow::build(self.args, self.plan, &tasks, reduce_key)?;
            self.store.upload(self.plan, &tasks, reduce_key).await?;
            let created = self.client.create(&workflow, Query::default()).await?;
            let name = text(&created["metadata"]["name"]);
            eprintln!(
                "workflow {name}: {}{}",
                files(tasks.len()),
                reduce_key.map_or("", |_| ", then --reduce")
            );
            if self.args.detach {
                eprintln!("repeat the command without --detach to follow it and download the results");
                return say(name);
            }
            self.own.replace(Some(name.into()));
            let ended = self.follow(name, &mut watched).await?;
            self.own.take();
            finished = self.finished(&[ended]).await?;
        } else if self.args.detach {
            return say("all is done; repeat the command without --detach to download the results");
        }
        let downloaded = target.download(&self.store, self.plan, &finished).await;
        let reported = self.report(&finished, &watched).await;
        downloaded.and(reported)
    }

    async fn follow(&self, name: &str, watched: &mut HashMap<String, State>) -> Result<Value> {
        let workflow = progress::follow(self.client, name).await?;
        let mut states = workflow::states(&workflow);
        let message = format!("not run: {name} ended first ({})", text(&workflow["status"]["message"]));
        for key in workflow::keys(&workflow) {
            let state =
                states.remove(key).unwrap_or_else(|| State { message: message.clone(), ..State::default() });
            watched.insert(key.into(), state);
        }
        Ok(workflow)
    }

    /// A pod fails after its command has succeeded if its files could not be stored. Such a result is discarded.
    async fn finished(&self, workflows: &[Value]) -> Result<HashMap<String, Finished>> {
        let mut finished = self.store.finished(self.plan).await?;
        let authors: HashSet<_> = finished.values().map(|task| task.workflow.clone()).collect();
        let failed = workflows.iter().filter(|workflow| workflow["status"]["phase"] != "Succeeded");
        for name in
            failed.map(|workflow| text(&workflow["metadata"]["name"])).filter(|name| authors.contains(*name))
        {
            for (key, state) in workflow::states(&self.client.get(WORKFLOWS, name).await?) {
                if state.has_failed() && finished.get(&key).is_some_and(|task| task.workflow == name) {
                    self.store.discard(&key).await?;
                    finished.remove(&key);
                }
            }
        }
        Ok(finished)
    }

    async fn report(
        &self,
        finished: &HashMap<String, Finished>,
        watched: &HashMap<String, State>,
    ) -> Result<()> {
        let (done, failed): (Vec<_>, Vec<_>) =
            self.plan.tasks.iter().partition(|task| finished.contains_key(&task.key));
        let new = done.iter().filter(|task| watched.contains_key(&task.key)).count();
        say(format!(
            "{}: {new} done, {} up to date, {} failed; results are in {}",
            files(self.plan.tasks.len()),
            done.len() - new,
            failed.len(),
            self.args.output.display()
        ))?;
        let mut failures: Vec<_> = failed.iter().map(|task| (task.input.to_string(), &task.key)).collect();
        let unreduced = self.plan.reduce_key.as_ref().filter(|key| !finished.contains_key(*key));
        match unreduced {
            Some(key) if failures.is_empty() => failures.push(("--reduce".into(), key)),
            Some(_) => eprintln!("--reduce was not run, because files failed"),
            None => {}
        }
        if failures.is_empty() {
            return Ok(());
        }
        eprintln!("Repeat the command to run only what failed. Earlier results of these were left in place.");
        for (index, (name, key)) in failures.into_iter().enumerate() {
            let state = watched.get(key).cloned().unwrap_or_default();
            let why = state.message.trim_start_matches("main: ");
            let why = if why.is_empty() { "its result is missing from the volume" } else { why };
            let pod = state.pod.as_ref().map(|pod| format!(" [pod {pod}]")).unwrap_or_default();
            eprintln!("FAILED {name}: {}{pod}", printable(why));
            if let Some(pod) = state.pod.filter(|_| index < MAX_LOGS) {
                let log =
                    self.last_lines(&pod).await.unwrap_or_else(|error| vec![format!("(no log: {error})")]);
                log.iter().for_each(|line| eprintln!("    {:.LINE_CHARS$}", printable(line)));
            }
        }
        Err(AlreadyReported.into())
    }

    async fn last_lines(&self, pod: &str) -> Result<Vec<String>> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/log", self.client.namespace);
        let path = Query::default().with("tailLines", LOG_LINES).with("limitBytes", "1048576").on(&path);
        let log = self.client.connection.stream(Method::GET, &path, "*/*").await?;
        let bytes: Vec<u8> = log.map_ok(Vec::from).try_concat().await?;
        // Of a line that a progress bar has redrawn, the last state.
        let visible = |line: &str| line.rsplit('\r').next().unwrap_or(line).to_owned();
        Ok(String::from_utf8_lossy(&bytes).lines().map(visible).collect())
    }
}
