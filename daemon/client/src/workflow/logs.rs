//! `logs`: the lines of a workflow's pods, each after its pod's name.

use super::{items, text, watch};
use crate::target::Query;
use anyhow::Result;
use axum::http::Method;
use futures::channel::mpsc;
use futures::{StreamExt, TryStreamExt};
use gaggle_client_base::connection::JSON;
use gaggle_client_base::duration;
use gaggle_client_base::failure::{Tally, is_closed_pipe};
use gaggle_client_base::follow;
use gaggle_client_base::outage::ride_out;
use gaggle_client_base::workflow::{Client, WORKFLOWS};
use gaggle_workflow::names::WORKFLOW;
use gaggle_workflow::task::MAIN;
use serde_json::Value;
use std::collections::HashSet;
use std::io::Write;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

const PODS_FOLLOWED: usize = 64;
/// A longer line is printed in pieces.
const LINE_BYTES: u64 = 1 << 20;

#[derive(clap::Args, Debug, Default)]
pub(super) struct LogsArgs {
    workflow: String,
    /// Only this pod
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

    fn container(&self) -> &str {
        self.container.as_deref().unwrap_or(MAIN)
    }
}

pub(super) async fn run(client: &Client, args: LogsArgs) -> Result<()> {
    let (found, pods) = mpsc::unbounded();
    let parallel = if args.follow { PODS_FOLLOWED } else { 1 };
    let printed = pods.map(|pod| print_log(client, pod, &args)).buffer_unordered(parallel);
    let printing = printed.map(Ok).try_fold(Tally::default(), async |mut tally, result| match result {
        Err(error) if is_closed_pipe(&error) => Err(error),
        result => {
            tally.note(result);
            Ok(tally)
        }
    });
    tokio::try_join!(find_pods(client, &args, found), printing)?.1.finish()
}

/// Sends the name of each pod once its container has started.
async fn find_pods(client: &Client, args: &LogsArgs, found: mpsc::UnboundedSender<String>) -> Result<()> {
    let name = client.resolve(WORKFLOWS, &args.workflow).await?;
    let selector =
        args.selector.iter().fold(format!("{WORKFLOW}={name}"), |ours, given| format!("{ours},{given}"));
    let query = Query::default()
        .with("labelSelector", selector)
        .with_some("fieldSelector", args.pod.as_ref().map(|pod| format!("metadata.name={pod}")));
    let (mut seen, mut listed) = (HashSet::new(), Value::Null);
    let path = format!("/api/v1/namespaces/{}/pods", client.namespace);
    let mut workflow = client.summary(&name).await?;
    loop {
        if workflow != listed {
            let started =
                ride_out(async || started_pods(client, &path, &query, args.container()).await).await?;
            for pod in started.into_iter().filter(|pod| seen.insert(pod.uid.clone())) {
                found.unbounded_send(pod.name)?;
            }
        }
        if !args.follow || watch::is_finished(&workflow) {
            if seen.is_empty() {
                eprintln!("No pod of {name} has started a container named {}", args.container());
            }
            return Ok(());
        }
        listed = std::mem::replace(&mut workflow, watch::next_summary(client, &name).await?);
    }
}

/// A pod whose container has started.
struct Started {
    at: String,
    version: Option<u64>,
    uid: String,
    name: String,
}

/// In the order of their starts.
async fn started_pods(client: &Client, path: &str, query: &Query, container: &str) -> Result<Vec<Started>> {
    let mut started = Vec::new();
    follow::scan(&client.connection, path, query, JSON, |pod| {
        let metadata = &pod["metadata"];
        started.extend(start_of(pod, container).map(|at| Started {
            at: at.into(),
            version: text(&metadata["resourceVersion"]).parse().ok(),
            uid: text(&metadata["uid"]).into(),
            name: text(&metadata["name"]).into(),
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

async fn print_log(client: &Client, pod: String, args: &LogsArgs) -> Result<()> {
    let query = Query::default()
        .with("container", args.container())
        .with("follow", args.follow.to_string())
        .with("timestamps", args.timestamps.to_string())
        .with_some("tailLines", args.tail.map(|lines| lines.to_string()))
        .with_some("sinceSeconds", args.since.map(|since| duration::whole_seconds(since).max(1).to_string()));
    let path = query.on(&format!("/api/v1/namespaces/{}/pods/{pod}/log", client.namespace));
    let mut log = StreamReader::new(client.connection.stream(Method::GET, &path, "*/*").await?);
    loop {
        let mut line = format!("{pod}: ").into_bytes();
        if (&mut log).take(LINE_BYTES).read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
        line.extend((!line.ends_with(b"\n")).then_some(b'\n'));
        std::io::stdout().write_all(&line)?;
    }
}
