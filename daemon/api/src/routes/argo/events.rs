//! Streams of changes to Workflows and Events.

use super::client::{Client, Refusal, escape, reader};
use super::list::{resolve, take_name};
use super::params::Params;
use super::wire::Messages;
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_model::value::{int, text};
use gaggle_workflow::submit::collection;
use serde_json::Value;
use tokio::io::AsyncBufReadExt;

/// A year: Argo's clients take the end of a stream for a failure.
pub(crate) const NO_TIMEOUT: &str = "timeoutSeconds=31536000";

pub(super) async fn workflows(
    client: &Client,
    namespace: &str,
    mut params: Params,
) -> Result<Messages, Refusal> {
    let mut fields = params.take("listOptions.fieldSelector").unwrap_or_default();
    if let Some(name) = take_name(&mut fields) {
        let name = format!("metadata.name={}", resolve(client, namespace, &name).await?);
        fields = if fields.is_empty() { name } else { format!("{name},{fields}") };
    }
    let query = format!("fieldSelector={}&{}", escape(&fields), options(params)?);
    watch(client, &collection("workflows", namespace), &query).await
}

/// Kubernetes Events, without the type of the change.
pub(super) async fn events(client: &Client, namespace: &str, params: Params) -> Result<Messages, Refusal> {
    let path = match namespace {
        "" => "/api/v1/events".to_owned(),
        _ => format!("/api/v1/namespaces/{namespace}/events"),
    };
    let changes = watch(client, &path, &options(params)?).await?;
    Ok(changes.map_ok(|mut change| change["object"].take()).boxed())
}

fn options(mut params: Params) -> Result<String, String> {
    // A stream is a watch whatever this says.
    params.flag("listOptions.watch")?;
    let timeout = params.pass("listOptions.", &["timeoutSeconds"]);
    let passed = [
        "labelSelector",
        "fieldSelector",
        "resourceVersion",
        "resourceVersionMatch",
        "allowWatchBookmarks",
        "sendInitialEvents",
    ];
    let query = params.pass("listOptions.", &passed);
    params.finish()?;
    Ok(query + if timeout.is_empty() { NO_TIMEOUT } else { &timeout })
}

/// A watch of the Kubernetes API: objects with `type` and `object`.
pub(super) async fn watch(client: &Client, path: &str, query: &str) -> Result<Messages, Refusal> {
    let lines = reader(client.open(&format!("{path}?watch=true&{query}")).await?).lines();
    let changes = stream::try_unfold(lines, async |mut lines| {
        let Some(line) = lines.next_line().await? else { return Ok(None) };
        let change: Value = serde_json::from_str(&line).map_err(std::io::Error::from)?;
        if change["type"] == "ERROR" {
            let status = int(&change, "/object/code").and_then(|code| code.try_into().ok());
            return Err(Refusal(status.unwrap_or(500), text(&change, "/object/message").into()));
        }
        Ok(Some((change, lines)))
    });
    Ok(changes.boxed())
}
