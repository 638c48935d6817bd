//! Lists a collection and watches what becomes of it, across watches that end and versions that expire.

use super::connection::{Connection, JSON, RequestError};
use super::json::{items, text};
use super::query::Query;
use axum::body::Bytes;
use axum::http::Method;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use kube::core::Status;
use serde::Deserialize;
use serde_json::Value;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

/// An object is at most 1.5 MiB in Kubernetes; an event wraps one, or a table row of one.
const MAX_EVENT_BYTES: usize = 8 << 20;
/// A watch that ends at once would otherwise be asked for again without end.
const PAUSE_BETWEEN_WATCHES: Duration = Duration::from_millis(200);
/// The server sends so many objects in a piece.
const PAGE: &str = "500";

/// What is seen of a collection.
#[derive(Debug)]
pub enum Seen<'a> {
    /// The whole collection as it is now, as the server answered; at first, and again whenever the watch had to
    /// begin anew.
    Listed(&'a Value),
    /// An object that was added or changed.
    Changed(&'a Value),
    /// The last state of a deleted object.
    Deleted(&'a Value),
}

impl<'a> Seen<'a> {
    /// The list or the object.
    pub fn value(&self) -> &'a Value {
        let (Self::Listed(value) | Self::Changed(value) | Self::Deleted(value)) = self;
        value
    }
}

#[derive(Deserialize)]
struct Event {
    #[serde(rename = "type")]
    kind: String,
    object: Value,
}

/// Lists everything that `query` selects, in pieces put together; the answer is the server's list or table.
pub async fn list(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
) -> Result<Value, RequestError> {
    let mut all: Option<Value> = None;
    each_page(connection, path, query, accept, |page| {
        match &mut all {
            None => all = Some(page),
            Some(all) => append(all, page),
        }
        Ok::<_, RequestError>(())
    })
    .await?;
    Ok(all.unwrap_or_default())
}

/// Shows `see` each object that `query` selects. Unlike [list], it keeps only one page in memory. Returns the list's
/// resource version, for [watch].
pub async fn scan(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
    mut see: impl FnMut(&Value) -> anyhow::Result<()>,
) -> anyhow::Result<String> {
    let mut version = String::new();
    each_page(connection, path, query, accept, |page| {
        version = text(&page["metadata"]["resourceVersion"]).to_owned();
        items(&page["items"]).iter().try_for_each(&mut see)
    })
    .await?;
    Ok(version)
}

/// The names of the objects that `query` selects.
pub async fn names(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    scan(connection, path, query, accept, |object| {
        names.extend(object["metadata"]["name"].as_str().map(str::to_owned));
        Ok(())
    })
    .await?;
    Ok(names)
}

async fn each_page<E: From<RequestError>>(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
    mut see: impl FnMut(Value) -> Result<(), E>,
) -> Result<(), E> {
    let mut token = String::new();
    loop {
        let page_query = query.clone().with("limit", PAGE);
        let page_query = page_query.with_some("continue", Some(&token).filter(|token| !token.is_empty()));
        let page = connection.get(&page_query.on(path), accept).await?;
        let next = text(&page["metadata"]["continue"]).to_owned();
        see(page)?;
        if next.is_empty() || next == token {
            return Ok(());
        }
        token = next;
    }
}

fn append(all: &mut Value, mut page: Value) {
    for field in ["items", "rows"] {
        if let (Some(all), Some(more)) = (all[field].as_array_mut(), page[field].as_array_mut()) {
            all.append(more);
        }
    }
}

/// Shows `see` the collection and then every change, until it breaks or a request fails.
pub async fn follow<T>(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
    mut see: impl FnMut(Seen<'_>) -> anyhow::Result<ControlFlow<T>>,
) -> anyhow::Result<T> {
    loop {
        let listed = list(connection, path, query, accept).await?;
        if let ControlFlow::Break(end) = see(Seen::Listed(&listed))? {
            return Ok(end);
        }
        let version = text(&listed["metadata"]["resourceVersion"]).to_owned();
        drop(listed);
        match watch(connection, path, query, accept, version, &mut see).await {
            Err(error) if error.downcast_ref().is_some_and(RequestError::is_expired) => {}
            ended => return ended,
        }
        tokio::time::sleep(PAUSE_BETWEEN_WATCHES).await;
    }
}

/// Shows `see` every change after `version`, until it breaks, a request fails or the version expires.
pub async fn watch<T>(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
    mut version: String,
    mut see: impl FnMut(Seen<'_>) -> anyhow::Result<ControlFlow<T>>,
) -> anyhow::Result<T> {
    loop {
        match watch_once(connection, path, query, accept, &mut version, &mut see).await? {
            ControlFlow::Break(end) => return Ok(end),
            ControlFlow::Continue(()) => tokio::time::sleep(PAUSE_BETWEEN_WATCHES).await,
        }
    }
}

/// One watch from `version` on, which advances with what was seen.
async fn watch_once<T>(
    connection: &Connection,
    path: &str,
    query: &Query,
    accept: &str,
    version: &mut String,
    see: &mut impl FnMut(Seen<'_>) -> anyhow::Result<ControlFlow<T>>,
) -> anyhow::Result<ControlFlow<T>> {
    let query = query
        .clone()
        .with("watch", "true")
        .with("allowWatchBookmarks", "true")
        .with("resourceVersion", version.as_str());
    let mut events = lines(connection.stream(Method::GET, &query.on(path), accept).await?);
    while let Some(line) = events.next().await {
        // A daemon that stops ends its watches in the middle: go on from where we are.
        let Ok(line) = line else { return Ok(ControlFlow::Continue(())) };
        let event: Event = serde_json::from_str(&line)
            .map_err(|source| RequestError::NotJson { address: connection.address().to_owned(), source })?;
        if event.kind == "ERROR" {
            let status: Status = serde_json::from_value(event.object).unwrap_or_default();
            return Err(RequestError::Refused(Box::new(status)).into());
        }
        if let Some(newer) = version_of(&event.object) {
            *version = newer.to_owned();
        }
        let flow = match event.kind.as_str() {
            "BOOKMARK" => continue,
            "DELETED" => see(Seen::Deleted(&event.object))?,
            _ => see(Seen::Changed(&event.object))?,
        };
        if flow.is_break() {
            return Ok(flow);
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// The version of an object, or of the row that a table event carries.
fn version_of(object: &Value) -> Option<&str> {
    let row = object["rows"].as_array().and_then(|rows| rows.last()).map(|row| &row["object"]);
    [Some(object), row]
        .into_iter()
        .flatten()
        .find_map(|of| of["metadata"]["resourceVersion"].as_str().filter(|version| !version.is_empty()))
}

/// The lines of a streamed answer.
pub fn lines(
    pieces: BoxStream<'static, std::io::Result<Bytes>>,
) -> impl Stream<Item = std::io::Result<String>> + Unpin {
    FramedRead::new(StreamReader::new(pieces), LinesCodec::new_with_max_length(MAX_EVENT_BYTES))
        .map_err(std::io::Error::other)
}

/// One object and what becomes of it: `None` when it is not there.
pub async fn follow_one<T>(
    connection: &Connection,
    collection: &str,
    name: &str,
    mut see: impl FnMut(Option<&Value>) -> anyhow::Result<ControlFlow<T>>,
) -> anyhow::Result<T> {
    let query = Query::default().with("fieldSelector", format!("metadata.name={name}"));
    follow(connection, collection, &query, JSON, |seen| match seen {
        Seen::Listed(list) => see(list["items"].get(0)),
        Seen::Changed(object) => see(Some(object)),
        Seen::Deleted(_) => see(None),
    })
    .await
}
