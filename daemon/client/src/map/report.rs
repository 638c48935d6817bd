//! The summary at the end of a run.

use super::MapArgs;
use super::batch;
use super::cache::Cache;
use super::history::History;
use super::image;
use super::plan::{Plan, Task};
use super::pod::Step;
use super::preflight;
use super::results::files;
use super::workflow::State;
use crate::describe::age::span;
use crate::failure::AlreadyReported;
use crate::target::Query;
use crate::workflow::say;
use crate::workflow::watch::printable;
use anyhow::Result;
use axum::http::Method;
use futures::TryStreamExt;
use gaggle_base::listing::Kind;
use gaggle_client_base::workflow::Client;

/// Failed tasks whose logs are shown, and how much of each.
const MAX_LOGS: usize = 20;
const LOG_LINES: usize = 10;
const LINE_CHARS: usize = 300;
/// Tasks that one line names.
const MAX_NAMED: usize = 3;
/// What release 0.2.0 calls itself.
const OLD_VERSION: &str = "0.1.0";

pub struct Report<'a> {
    pub client: &'a Client,
    pub args: &'a MapArgs,
    pub plan: &'a Plan,
    pub cache: &'a Cache<'a>,
    pub history: History,
}

impl Report<'_> {
    /// Fails unless every task and the reduce step have a result.
    pub async fn print(&self) -> Result<()> {
        let state = |key: &str| self.history.states.get(key);
        let (done, missing): (Vec<_>, Vec<_>) =
            self.plan.tasks.iter().partition(|task| self.cache.result_of(task).is_some());
        let (not_run, failed): (Vec<_>, Vec<&Task>) =
            missing.iter().partition(|task| state(&task.key).is_none_or(State::was_stopped));
        let new = done.iter().filter(|task| task.keys().any(|key| state(key).is_some())).count();
        // Scripts for release 0.2.0 rely on "0 failed" meaning that nothing is missing.
        let rest = match self.args.max_fails {
            Some(_) if !not_run.is_empty() => format!("{} failed, {} not run", failed.len(), not_run.len()),
            _ => format!("{} failed", missing.len()),
        };
        say(format!(
            "{}: {new} done, {} up to date, {rest}; results are in {}",
            self.plan.count(self.plan.tasks.len()),
            done.len() - new,
            self.args.output.display()
        ))?;
        self.print_figures();
        self.warn_of_results(&done);
        self.warn_of_image().await;
        let mut failures: Vec<_> =
            failed.iter().map(|task| (task.item.to_string(), task.key.clone())).collect();
        match self.cache.reduce("").filter(|reduce| self.cache.get(&reduce.key).is_none()) {
            Some(reduce) if missing.is_empty() => failures.push(("--reduce".into(), reduce.key)),
            Some(_) => eprintln!("--reduce was not run, because results are missing"),
            None => {}
        }
        if failures.is_empty() && not_run.is_empty() {
            return Ok(());
        }
        eprintln!(
            "Repeat the command to run only what is missing. Earlier results of these were left in place."
        );
        if !not_run.is_empty() {
            let why = self.history.stop.as_deref().unwrap_or("--max-fails is reached");
            eprintln!("NOT RUN {}: {}", some(not_run.iter().map(|task| &task.item)), printable(why));
        }
        for (index, (name, key)) in failures.into_iter().enumerate() {
            let state = state(&key).cloned().unwrap_or_default();
            let why = match state.message.trim_start_matches("main: ") {
                _ if self.cache.is_outdated(&key) => "its input changed during the run",
                "" => self.history.stop.as_deref().unwrap_or("its result is missing from the volume"),
                why => why,
            };
            let pod = state.pod.as_ref().map(|pod| format!(" [pod {pod}]")).unwrap_or_default();
            eprintln!("FAILED {name}: {}{pod}", printable(why));
            if let Some(pod) = state.pod.filter(|_| index < MAX_LOGS) {
                let log = match state.log {
                    Some(log) => log,
                    None => self.log(&pod).await.unwrap_or_else(|error| format!("(no log: {error})").into()),
                };
                last_lines(&log).iter().for_each(|line| eprintln!("    {:.LINE_CHARS$}", printable(line)));
            }
        }
        Err(AlreadyReported.into())
    }

    fn print_figures(&self) {
        let History { restarts, longest, peak_bytes, .. } = &self.history;
        let is_killed = self.history.states.values().any(|state| state.message.contains("OOMKilled"));
        let memory = match peak_bytes {
            _ if is_killed => {
                Some(format!("more than {}", self.args.memory.as_deref().unwrap_or("a node had free")))
            }
            Some(0) => longest.as_ref().map(|_| "too short to measure".into()),
            bytes => bytes.map(|bytes| format!("{} MiB", bytes.div_ceil(1 << 20))),
        };
        let memory = memory.map(|memory| format!("peak memory: {memory}"));
        let time =
            longest.as_ref().map(|(seconds, name)| format!("longest time: {} ({name})", span(*seconds)));
        let figures: Vec<_> = memory.into_iter().chain(time).collect();
        if !figures.is_empty() {
            eprintln!("{}", figures.join("; "));
        }
        for (why, names) in restarts {
            let what = match names.iter().all(|name| batch::is_key(name)) {
                true => "unfinished tasks".to_owned(),
                false => self.plan.count(names.len()),
            };
            eprintln!("{what} started again ({}): {}", printable(why), some(names.iter()));
        }
        if self.history.suggests_batches() {
            eprintln!(
                "Most tasks took only seconds. --batch auto is faster: it runs many in each container."
            );
        }
    }

    fn warn_of_results(&self, done: &[&Task]) {
        let results: Vec<_> =
            done.iter().filter_map(|task| Some((*task, self.cache.result_of(task)?))).collect();
        let is_empty = |task, stored| {
            files(task, stored).all(|(entry, _)| entry.kind == Kind::Directory || entry.size == 0)
        };
        let advice = |step| match self.plan.command.writes_output(step) {
            true => "",
            false => {
                ". Standard output is the result; a program that writes a file must write it to {output}"
            }
        };
        let empty: Vec<_> = results
            .iter()
            .filter(|(task, stored)| is_empty(Some(*task), stored))
            .map(|(task, _)| &task.item)
            .collect();
        if !empty.is_empty() {
            eprintln!("Warning: an empty result for {}{}", some(empty.into_iter()), advice(Step::Map));
        }
        if self.cache.reduced().is_some_and(|stored| {
            stored.entries.iter().all(|entry| entry.kind == Kind::Directory || entry.size == 0)
        }) {
            eprintln!("Warning: an empty result for --reduce{}", advice(Step::Reduce));
        }
        let old: Vec<_> = results
            .iter()
            .filter(|(task, stored)| task.directory(&stored.key) != task.directory(&task.key))
            .collect();
        if !old.is_empty() {
            eprintln!(
                "Warning: release 0.2.0 did not show the command the directory of {}; if that matters, pass --force",
                some(old.into_iter().map(|(task, _)| &task.item))
            );
        }
    }

    async fn warn_of_image(&self) {
        let name = &self.args.image;
        let before = &self.plan.environment.image;
        if self.history.states.is_empty() || !self.cache.store.is_shared() {
            return;
        }
        let Ok(now) = image::look_up(self.client, name).await else { return };
        if before.entrypoint.is_none() {
            // No node that answered had the image then.
            now.tell_skipped_entrypoint(self.args);
        }
        if before
            .builds
            .iter()
            .all(|(architecture, id)| now.builds.get(architecture).is_none_or(|new| new == id))
        {
            return;
        }
        let nodes = preflight::nodes(self.client, self.args).await.ok().flatten();
        match nodes.is_some_and(|nodes| nodes.iter().all(|node| !node.version.ends_with(OLD_VERSION))) {
            true => eprintln!(
                "{name} was rebuilt during the run; all results are from the build that the run began with"
            ),
            false => eprintln!(
                "Warning: {name} was rebuilt during the run, and nodes with release 0.2.0 may have run the new build. \
                 Upgrade them, and repeat the command with --force"
            ),
        }
    }

    async fn log(&self, pod: &str) -> Result<Vec<u8>> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/log", self.client.namespace);
        let path =
            Query::default().with("tailLines", LOG_LINES.to_string()).with("limitBytes", "1048576").on(&path);
        let log = self.client.connection.stream(Method::GET, &path, "*/*").await?;
        Ok(log.map_ok(Vec::from).try_concat().await?)
    }
}

fn last_lines(log: &[u8]) -> Vec<String> {
    // Of a line that a progress bar has redrawn, the last state.
    let visible = |line: &str| line.rsplit('\r').next().unwrap_or(line).to_owned();
    let mut lines: Vec<_> = String::from_utf8_lossy(log).lines().map(visible).collect();
    lines.split_off(lines.len().saturating_sub(LOG_LINES))
}

/// "a, b, c and 7 more".
fn some(names: impl ExactSizeIterator<Item = impl ToString>) -> String {
    let more = names.len().saturating_sub(MAX_NAMED);
    let named = names.take(MAX_NAMED).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}
