//! `logs`: the lines of a workflow's pods, each after the name of its pod or, in a worker, of its task.

use super::{items, text, watch};
use crate::target::{Query, check_name};
use anyhow::{Result, bail};
use axum::http::Method;
use futures::channel::mpsc;
use futures::{StreamExt, TryStreamExt};
use gaggle_client_base::connection::{JSON, RequestError};
use gaggle_client_base::duration;
use gaggle_client_base::failure::{Tally, is_closed_pipe};
use gaggle_client_base::follow;
use gaggle_client_base::outage::ride_out;
use gaggle_client_base::workflow::{Client, POLL, WORKFLOWS, task_list};
use gaggle_worker::settings::FAILED;
use gaggle_workflow::names::{DISPLAY_NAME, WORKFLOW};
use gaggle_workflow::overview::{Row, State};
use gaggle_workflow::task::MAIN;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::HashSet;
use std::io::Write;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

const PODS_FOLLOWED: usize = 64;
/// A longer line is printed in pieces.
const LINE_BYTES: u64 = 1 << 20;

/// Of tasks, as [`task_of`] gives them.
type Names = HashSet<Vec<u8>>;

#[derive(clap::Args, Debug, Default)]
pub(super) struct LogsArgs {
    workflow: String,
    /// Only this pod, or the step or file that `get` shows under this name
    pod: Option<String>,
    /// The container [default: main]
    #[arg(short, long, value_name = "NAME")]
    container: Option<String>,
    /// Keep printing until the workflow ends
    #[arg(short, long)]
    follow: bool,
    /// Only the last lines of each pod
    #[arg(long, value_name = "LINES")]
    tail: Option<u64>,
    /// Only lines newer than this, such as 5m
    #[arg(long, value_name = "AGE", value_parser = duration::parse)]
    since: Option<Duration>,
    /// Begin each line with its time
    #[arg(long)]
    timestamps: bool,
    /// Only pods with these labels
    #[arg(short = 'l', long)]
    selector: Option<String>,
}

impl LogsArgs {
    pub(super) fn following(workflow: &str) -> Self {
        Self { workflow: workflow.into(), follow: true, ..Self::default() }
    }

    /// Whether no option selects pods or lines, or needs their times.
    fn wants_all(&self) -> bool {
        let Self { pod, selector, tail, since, timestamps, .. } = self;
        let has_selection = pod.is_some() || selector.is_some() || tail.is_some() || since.is_some();
        !has_selection && !timestamps && self.container() == MAIN
    }

    fn container(&self) -> &str {
        self.container.as_deref().unwrap_or(MAIN)
    }
}

pub(super) async fn run(client: &Client, mut args: LogsArgs) -> Result<()> {
    args.workflow = client.resolve(WORKFLOWS, &args.workflow).await?;
    let workflow = client.summary(&args.workflow).await?;
    if let Some(name) = args.pod.as_deref().filter(|_| task_list(&workflow).is_some())
        && let Some(task) = find_task(client, &args, name).await?
    {
        return print_task(client, &task, &args).await;
    }
    let wants_stored = task_list(&workflow).is_some() && args.wants_all();
    let mut tally = Tally::default();
    // A worker's log may lack lines, so it serves only for tasks that have not ended.
    let stored = match wants_stored && !args.follow {
        true => note(&mut tally, print_ended(client, &args.workflow).await)?,
        false => Names::new(),
    };
    let shown = &RefCell::new(Names::new());
    let (found, pods) = mpsc::unbounded();
    let parallel = if args.follow { PODS_FOLLOWED } else { 1 };
    let printed = pods
        .map(async |pod: Started| {
            let print = |line: &[u8]| match pod.is_worker {
                true if stored.contains(task_of(line)) && !is_verdict(line) => Ok(()),
                true => {
                    shown.borrow_mut().insert(task_of(line).to_vec());
                    print_line("", line)
                }
                false => print_line(&format!("{}: ", pod.name), line),
            };
            match read_log(client, &pod.name, &args, print).await {
                // It was deleted after it was listed.
                Err(error) if is_not_found(&error) && args.pod.is_none() => Ok(()),
                read => read,
            }
        })
        .buffer_unordered(parallel);
    let printing =
        printed.map(Ok).try_fold(tally, async |mut tally, result| note(&mut tally, result).map(|()| tally));
    let (has_pods, mut tally) = tokio::try_join!(find_pods(client, &args, workflow, found), printing)?;
    if wants_stored && args.follow {
        note(&mut tally, print_stored(client, &args.workflow, &shown.take()).await)?;
    } else if !has_pods && !wants_stored {
        eprintln!("No pod of {} has started a container named {}", args.workflow, args.container());
    }
    tally.finish()
}

/// The command goes on after an error, unless its output is closed.
fn note<T: Default>(tally: &mut Tally, result: Result<T>) -> Result<T> {
    match result {
        Err(error) if is_closed_pipe(&error) => Err(error),
        result => Ok(tally.note(result).unwrap_or_default()),
    }
}

/// As [`print_stored`], without the tasks that run again.
async fn print_ended(client: &Client, workflow: &str) -> Result<Names> {
    let tasks = client.tasks(workflow, None).await.map(|tasks| tasks.items).unwrap_or_default();
    let running = tasks.into_iter().filter(|task| task.state == State::Running);
    print_stored(client, workflow, &running.map(|task| task.name.into()).collect()).await
}

/// Prints the logs that the volume has of all tasks except these. Returns whose they were.
async fn print_stored(client: &Client, workflow: &str, except: &Names) -> Result<Names> {
    let path = format!("{}/tasks/log", client.path(WORKFLOWS, workflow)?);
    let printed = RefCell::new(Names::new());
    let print = |line: &[u8]| {
        if except.contains(task_of(line)) {
            return Ok(());
        }
        printed.borrow_mut().insert(task_of(line).into());
        print_line("", line)
    };
    match read_lines(client, &path, print).await {
        // The run's files may have been pruned.
        Err(error) if !is_not_found(&error) => Err(error),
        _ => Ok(printed.take()),
    }
}

/// Only a worker's log has the line that says why a task has failed.
fn is_verdict(line: &[u8]) -> bool {
    line[task_of(line).len()..].strip_prefix(b": ").is_some_and(|text| text.starts_with(FAILED.as_bytes()))
}

/// What stands before the first colon in a line of a worker.
fn task_of(line: &[u8]) -> &[u8] {
    &line[..line.windows(2).position(|pair| pair == b": ").unwrap_or(0)]
}

fn is_not_found(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(RequestError::is_not_found)
}

/// With `--follow`, it waits until the task has begun.
async fn find_task(client: &Client, args: &LogsArgs, name: &str) -> Result<Option<Row>> {
    loop {
        let task = match ride_out(async || client.tasks(&args.workflow, Some(name)).await).await {
            // The run's files may have been pruned, while its pods are still there.
            Err(error) if is_not_found(&error) => None,
            tasks => tasks?.items.pop(),
        };
        if !args.follow || task.as_ref().is_none_or(|task| task.state != State::Pending) {
            return Ok(task);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The log of a task that runs is in its worker's, and that of any other in the volume.
async fn print_task(client: &Client, task: &Row, args: &LogsArgs) -> Result<()> {
    let prefix = format!("{}: ", task.name);
    if let Some(pod) = &task.pod {
        let print = |line: &[u8]| {
            let own = line.splitn(if args.timestamps { 2 } else { 1 }, |byte| *byte == b' ').last();
            if own.is_some_and(|own| own.starts_with(prefix.as_bytes())) {
                print_line("", line)
            } else {
                Ok(())
            }
        };
        match read_log(client, pod, args, print).await {
            Err(error) if is_not_found(&error) => {}
            read => return read,
        }
    }
    if task.attempts == 0 && task.state != State::UpToDate {
        eprintln!("{} has not started", task.name);
        return Ok(());
    }
    check_name(&task.key)?;
    let path = format!("{}/tasks/{}/log", client.path(WORKFLOWS, &args.workflow)?, task.key);
    let mut log = Vec::new();
    StreamReader::new(client.connection.stream(Method::GET, &path, "*/*").await?)
        .read_to_end(&mut log)
        .await?;
    let lines = Vec::from_iter(log.split_inclusive(|byte| *byte == b'\n'));
    let first = args.tail.map_or(0, |tail| lines.len().saturating_sub(tail as usize));
    lines[first..].iter().try_for_each(|line| print_line(&prefix, line))
}

/// Sends each pod once its container has started. Returns whether there was any.
async fn find_pods(
    client: &Client,
    args: &LogsArgs,
    mut workflow: Value,
    found: mpsc::UnboundedSender<Started>,
) -> Result<bool> {
    let name = &args.workflow;
    let selector =
        args.selector.iter().fold(format!("{WORKFLOW}={name}"), |ours, given| format!("{ours},{given}"));
    let query = Query::default().with("labelSelector", selector);
    let (mut seen, mut listed) = (HashSet::new(), Value::Null);
    let path = format!("/api/v1/namespaces/{}/pods", client.namespace);
    loop {
        if workflow != listed {
            let started = ride_out(async || started_pods(client, &path, &query, args).await).await?;
            for pod in started.into_iter().filter(|pod| seen.insert(pod.uid.clone())) {
                found.unbounded_send(pod)?;
            }
        }
        if !args.follow || watch::is_finished(&workflow) {
            if let Some(wanted) = args.pod.as_ref().filter(|_| seen.is_empty()) {
                bail!(
                    "{name} has no task or pod {wanted} that has started; `gaggle workflow get {name}` lists them"
                );
            }
            return Ok(!seen.is_empty());
        }
        listed = std::mem::replace(&mut workflow, watch::next_summary(client, name).await?);
    }
}

/// A pod whose container has started.
struct Started {
    at: String,
    version: Option<u64>,
    uid: String,
    name: String,
    /// A worker names the task of each line itself.
    is_worker: bool,
}

/// In the order of their starts.
async fn started_pods(client: &Client, path: &str, query: &Query, args: &LogsArgs) -> Result<Vec<Started>> {
    let mut started = Vec::new();
    follow::scan(&client.connection, path, query, JSON, |pod| {
        let metadata = &pod["metadata"];
        let name = text(&metadata["name"]);
        let step = metadata["annotations"][DISPLAY_NAME].as_str();
        let is_worker =
            text(&pod["spec"]["containers"][0]["command"][0]).starts_with(gaggle_worker::paths::NODE);
        let is_wanted = args.pod.as_deref().is_none_or(|wanted| wanted == name || Some(wanted) == step);
        started.extend(start_of(pod, args.container()).filter(|_| is_wanted).map(|at| Started {
            at: at.into(),
            version: text(&metadata["resourceVersion"]).parse().ok(),
            uid: text(&metadata["uid"]).into(),
            name: name.into(),
            is_worker,
        }));
        Ok(())
    })
    .await?;
    started.sort_by(|a, b| (&a.at, a.version).cmp(&(&b.at, b.version)));
    Ok(started)
}

fn start_of<'a>(pod: &'a Value, container: &str) -> Option<&'a str> {
    let mut statuses = ["containerStatuses", "initContainerStatuses"]
        .into_iter()
        .flat_map(|list| items(&pod["status"][list]));
    let state = &statuses.find(|status| status["name"] == container)?["state"];
    state.get("running").or(state.get("terminated"))?["startedAt"].as_str()
}

async fn read_log(
    client: &Client,
    pod: &str,
    args: &LogsArgs,
    take: impl Fn(&[u8]) -> Result<()>,
) -> Result<()> {
    let query = Query::default()
        .with("container", args.container())
        .with("follow", args.follow.to_string())
        .with("timestamps", args.timestamps.to_string())
        .with_some("tailLines", args.tail.map(|lines| lines.to_string()))
        .with_some("sinceSeconds", args.since.map(|since| duration::whole_seconds(since).max(1).to_string()));
    let path = query.on(&format!("/api/v1/namespaces/{}/pods/{pod}/log", client.namespace));
    read_lines(client, &path, take).await
}

async fn read_lines(client: &Client, path: &str, take: impl Fn(&[u8]) -> Result<()>) -> Result<()> {
    let mut log = StreamReader::new(client.connection.stream(Method::GET, path, "*/*").await?);
    let mut line = Vec::new();
    while (&mut log).take(LINE_BYTES).read_until(b'\n', &mut line).await? > 0 {
        take(&line)?;
        line.clear();
    }
    Ok(())
}

fn print_line(prefix: &str, line: &[u8]) -> Result<()> {
    let line = [prefix.as_bytes(), line.strip_suffix(b"\n").unwrap_or(line), b"\n"].concat();
    Ok(std::io::stdout().write_all(&line)?)
}
