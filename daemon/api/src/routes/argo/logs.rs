//! The log of a workflow: the lines of its pods, each with its pod's name.

use super::client::{Client, METADATA, Refusal, escape, reader, segment};
use super::events::{NO_TIMEOUT, watch};
use super::params::Params;
use super::wire::Messages;
use futures::future::ready;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use gaggle_model::value::{items, text};
use gaggle_workflow::names::{COMPLETED, WORKFLOW};
use gaggle_workflow::submit::collection;
use gaggle_workflow::task::MAIN;
use k8s_openapi::jiff::Timestamp;
use regex::Regex;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};

/// The lines of further pods come when one of these has ended.
const MAX_FOLLOWED: usize = 128;
/// A longer line is sent in pieces.
const MAX_LINE_BYTES: u64 = 1 << 20;

struct Logs {
    client: Client,
    /// The path of the namespace's pods, and the query that selects the wanted ones.
    pods: String,
    selection: String,
    container: String,
    follows: bool,
    /// The query for each pod's log.
    options: String,
    grep: Regex,
}

pub(super) async fn logs(
    client: &Client,
    (namespace, name): (&str, &str),
    pod: Option<&str>,
    params: Params,
) -> Result<Messages, Refusal> {
    let logs = Arc::new(Logs::new(client, (namespace, name), pod, params)?);
    let workflows = collection("workflows", namespace);
    let workflow = client.get_as(&format!("{workflows}/{name}"), METADATA).await?;
    let mut pods = logs.clone().list();
    if logs.follows && !is_completed(&workflow) {
        let query = format!("fieldSelector=metadata.name%3D{name}&{NO_TIMEOUT}");
        let changes = watch(client, &workflows, &query).await?;
        let end =
            changes.try_any(|change| ready(change["type"] == "DELETED" || is_completed(&change["object"])));
        let changes = watch(client, &logs.pods, &format!("{}&{NO_TIMEOUT}", logs.selection)).await?;
        // The closing list makes up for what this watch misses, also if it fails.
        let changed = changes.filter_map(|change| ready(change.ok().map(|mut it| Ok(it["object"].take()))));
        let mut changed = changed.chain(stream::pending()).take_until(Box::pin(end));
        let until_the_end = stream::poll_fn(move |context| {
            changed.poll_next_unpin(context).map(|pod| pod.or_else(|| changed.take_result()?.err().map(Err)))
        });
        pods = until_the_end.chain(pods).boxed();
    } else {
        // Refusals get their own HTTP status.
        let listed: Vec<Value> = pods.try_collect().await?;
        logs.check_container(&listed)?;
        pods = stream::iter(listed).map(Ok).boxed();
    }
    Ok(errors_last(logs.lines_of_all(pods)))
}

impl Logs {
    fn new(
        client: &Client,
        (namespace, name): (&str, &str),
        pod: Option<&str>,
        mut params: Params,
    ) -> Result<Self, String> {
        let own = format!("{WORKFLOW}={name}");
        let labels = params.take("selector").map_or(own.clone(), |given| format!("{own},{given}"));
        let mut selection = format!("labelSelector={}", escape(&labels));
        if let Some(pod) = params.take("podName").as_deref().or(pod) {
            selection += &format!("&fieldSelector=metadata.name%3D{}", segment(pod)?);
        }
        let container = params.take("logOptions.container").unwrap_or(MAIN.into());
        let follows = params.flag("logOptions.follow")?;
        let passed = ["previous", "sinceSeconds", "timestamps", "tailLines", "limitBytes"];
        let mut options = params.pass("logOptions.", &passed);
        options += &format!("container={}&follow={follows}", escape(&container));
        if let Some(seconds) = params.take("logOptions.sinceTime.seconds") {
            let nanos = params.take("logOptions.sinceTime.nanos").map_or(Some(0), |nanos| nanos.parse().ok());
            let since = seconds
                .parse()
                .ok()
                .zip(nanos)
                .and_then(|(seconds, nanos)| Timestamp::new(seconds, nanos).ok());
            options += &format!("&sinceTime={}", since.ok_or("logOptions.sinceTime is not a Unix time")?);
        }
        let grep =
            Regex::new(&params.take("grep").unwrap_or_default()).map_err(|error| format!("grep: {error}"))?;
        params.finish()?;
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        Ok(Self { client: client.clone(), pods, selection, container, follows, options, grep })
    }

    /// The wanted pods in the order of their start. They are listed when the stream is first polled.
    fn list(self: Arc<Self>) -> Messages {
        let listed = async move {
            let list = self.client.get(&format!("{}?{}", self.pods, self.selection)).await?;
            let mut pods = items(&list, "/items").to_vec();
            pods.sort_by_cached_key(|pod| {
                (
                    self.start_of(pod).map(str::to_owned),
                    text(pod, "/metadata/resourceVersion").parse::<u64>().ok(),
                )
            });
            Ok(stream::iter(pods).map(Ok))
        };
        listed.try_flatten_stream().boxed()
    }

    fn check_container(&self, pods: &[Value]) -> Result<(), String> {
        let lists =
            pods.iter().flat_map(|pod| [items(pod, "/spec/containers"), items(pod, "/spec/initContainers")]);
        if pods.is_empty() || lists.flatten().any(|container| container["name"] == self.container) {
            return Ok(());
        }
        Err(format!(
            "no pod of this workflow has a container named {}; set logOptions.container",
            self.container
        ))
    }

    /// `None` while the container has not started.
    fn start_of<'a>(&self, pod: &'a Value) -> Option<&'a str> {
        let lists = ["/status/containerStatuses", "/status/initContainerStatuses"];
        let status =
            lists.iter().flat_map(|list| items(pod, list)).find(|it| it["name"] == self.container)?;
        let states =
            ["/state/running/startedAt", "/state/terminated/startedAt", "/lastState/terminated/startedAt"];
        states.iter().find_map(|state| status.pointer(state)?.as_str())
    }

    /// Reads each pod once, however often it appears in `pods`.
    fn lines_of_all(self: Arc<Self>, pods: Messages) -> Messages {
        let at_once = if self.follows { MAX_FOLLOWED } else { 1 };
        let mut seen = HashSet::new();
        let logs = pods.map(move |pod| match pod {
            Ok(pod)
                if self.start_of(&pod).is_some() && seen.insert(text(&pod, "/metadata/uid").to_owned()) =>
            {
                self.clone().lines(text(&pod, "/metadata/name").to_owned())
            }
            Ok(_) => stream::empty().boxed(),
            Err(error) => stream::iter([Err(error)]).boxed(),
        });
        logs.flatten_unordered(at_once).boxed()
    }

    fn lines(self: Arc<Self>, pod: String) -> Messages {
        let path = format!("{}/{pod}/log?{}", self.pods, self.options);
        let client = self.client.clone();
        let opened = async move {
            let lines = stream::try_unfold(reader(client.open(&path).await?), async |mut log| {
                let mut line = Vec::new();
                let length = (&mut log).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
                let line = String::from_utf8_lossy(&line).lines().next().unwrap_or_default().to_owned();
                Ok::<_, Refusal>((length > 0).then_some((line, log)))
            });
            Ok(lines)
        };
        let wanted = opened.try_flatten_stream().try_filter(move |line| ready(self.grep.is_match(line)));
        let entries = wanted.map(move |line| match line {
            Ok(line) => Ok(json!({"content": line, "podName": pod})),
            Err(Refusal(status, why)) => {
                Err(Refusal(status, format!("cannot read the log of pod {pod}: {why}")))
            }
        });
        entries.boxed()
    }
}

fn is_completed(workflow: &Value) -> bool {
    workflow["metadata"]["labels"][COMPLETED] == "true"
}

/// Holds the first error back until the end, so that one lost pod does not hide the lines of the others.
fn errors_last(messages: Messages) -> Messages {
    let reordered = stream::unfold((messages.fuse(), None), async |(mut messages, mut first)| {
        loop {
            match messages.next().await {
                Some(Ok(message)) => return Some((Ok(message), (messages, first))),
                Some(Err(error)) => first = first.or(Some(error)),
                None => return Some((Err(first?), (messages, None))),
            }
        }
    });
    reordered.boxed()
}
