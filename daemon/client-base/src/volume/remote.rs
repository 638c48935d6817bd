//! A `VOLUME[@SNAPSHOT]:PATH` argument, and the requests on it.

use super::claims;
use crate::connection::{Connection, JSON, RequestError};
use crate::failure::Usage;
use crate::follow::lines;
use crate::query::Query;
use anyhow::Context;
use axum::body::Body;
use axum::http::{Method, Request, header};
use futures::{StreamExt, TryStreamExt};
use gaggle_base::health::Fullness;
use gaggle_base::listing::{Details, Entry, Kept, Listed, Shortage, escape, unescape};
use gaggle_base::platform::{to_bytes, to_path};
use gaggle_sched::storage::is_valid_handle;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fmt;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Longer than the daemon waits for a node that holds the data.
const SILENCE: Duration = Duration::from_secs(150);

/// A path in a shared volume or in one of its snapshots.
#[derive(Clone)]
pub struct Remote<'a> {
    connection: &'a Connection,
    namespace: &'a str,
    /// The claim's name.
    pub volume: String,
    /// `None` for the volume itself.
    pub snapshot: Option<String>,
    /// Below the volume's root.
    pub path: PathBuf,
}

/// The name under which a source is copied into a directory. A path that ends in a slash or a dot has none: it stands
/// for the directory's contents.
pub fn own_name(path: &Path) -> Option<&OsStr> {
    let text = to_bytes(path);
    path.file_name().filter(|_| !text.ends_with(b"/") && !text.ends_with(b"/."))
}

/// As `Path::join`, which would add a slash for an empty `relative`.
pub fn below(base: &Path, relative: &Path) -> PathBuf {
    base.components().chain(relative.components()).collect()
}

/// The path that a listing has escaped.
pub fn path_of(escaped: &str) -> PathBuf {
    to_path(&unescape(escaped))
}

/// A name for a terminal, without its control characters.
pub fn printable(path: &Path) -> String {
    String::from_utf8_lossy(&to_bytes(path)).replace(char::is_control, "?")
}

impl<'a> Remote<'a> {
    /// Reads `VOLUME[@SNAPSHOT][:PATH]`.
    pub fn parse(connection: &'a Connection, namespace: &'a str, text: &OsStr) -> anyhow::Result<Self> {
        let bytes = to_bytes(text);
        let mut parts = bytes.splitn(2, |byte| *byte == b':');
        let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
        let (volume, snapshot) =
            name.split_once('@').map_or((&*name, None), |(volume, snapshot)| (volume, Some(snapshot)));
        if !is_valid_handle(volume) {
            return Err(Usage(format!(
                "{text:?} names no volume: write VOLUME or VOLUME:PATH, as in data:input/"
            ))
            .into());
        }
        Ok(Self {
            connection,
            namespace,
            volume: volume.into(),
            snapshot: snapshot.map(Into::into),
            path: to_path(parts.next().unwrap_or_default()),
        })
    }

    /// A path below this one.
    pub fn join(&self, relative: impl AsRef<Path>) -> Self {
        Self { path: below(&self.path, relative.as_ref()), ..self.clone() }
    }

    /// The parameters that name this path in a request.
    pub fn query(&self) -> Query {
        Query::default()
            .with("path", escape(&to_bytes(&self.path)))
            .with_some("snapshot", self.snapshot.as_ref())
    }

    /// The same path in a snapshot, or in the volume itself.
    pub fn at(&self, snapshot: Option<&str>) -> Self {
        Self { snapshot: snapshot.map(Into::into), ..self.clone() }
    }

    /// The volume's snapshots, oldest first.
    pub async fn snapshots(&self) -> anyhow::Result<Vec<Kept>> {
        let url = self.url(&Query::default().with("snapshots", "true"));
        Ok(serde_json::from_value(self.connection.get(&url, JSON).await?)?)
    }

    fn url(&self, query: &Query) -> String {
        query.on(&format!("{}/{}/files", claims::collection(self.namespace), self.volume))
    }

    /// A request with no content either way.
    pub async fn change(&self, method: Method, query: Query) -> anyhow::Result<()> {
        self.send(method, query, 0, Body::empty()).await.map(drop)
    }

    /// Replaces the file with a body of this length.
    pub async fn upload(&self, query: Query, length: u64, body: Body) -> anyhow::Result<()> {
        self.send(Method::PUT, query, length, body).await.map(drop)
    }

    /// The file's content.
    pub(crate) async fn download(&self) -> anyhow::Result<Body> {
        self.get(self.query()).await
    }

    /// A part of the file's content.
    pub async fn download_part(&self, offset: u64, length: u64) -> anyhow::Result<Body> {
        let query = self.query().with("offset", offset.to_string()).with("length", length.to_string());
        self.get(query).await
    }

    async fn get(&self, query: Query) -> anyhow::Result<Body> {
        match self.send(Method::GET, query.clone(), 0, Body::empty()).await {
            Err(error) if claims::is_served(&error) => {
                self.send(Method::GET, query.with("served", "true"), 0, Body::empty()).await
            }
            body => body,
        }
    }

    /// Replaces the file with this content.
    pub async fn write(&self, content: Vec<u8>) -> anyhow::Result<()> {
        self.upload(self.query(), content.len() as u64, content.into()).await
    }

    /// The whole file, in memory.
    pub async fn read(&self) -> anyhow::Result<Vec<u8>> {
        let mut content = Vec::new();
        receive(self, self.download(), &mut content).await.map(|()| content)
    }

    /// A part of the file, in memory.
    pub async fn read_part(&self, offset: u64, length: u64) -> anyhow::Result<Vec<u8>> {
        let mut content = Vec::new();
        receive(self, self.download_part(offset, length), &mut content).await.map(|()| content)
    }

    async fn send(&self, method: Method, query: Query, length: u64, body: Body) -> anyhow::Result<Body> {
        let request =
            Request::builder().method(method).uri(self.url(&query)).header(header::CONTENT_LENGTH, length);
        Ok(self.connection.send(request.body(body)?).await?.into_body())
    }

    /// The entry at this path, then those up to `depth` levels below it, parents first.
    pub async fn list(&self, depth: u32) -> anyhow::Result<Vec<Entry>> {
        self.list_as(depth).await
    }

    /// As [`Remote::list`], with lines of the type [`Entry`] or `Listed`.
    pub(crate) async fn list_as<T: DeserializeOwned>(&self, depth: u32) -> anyhow::Result<Vec<T>> {
        match self.list_with(self.query(), depth).await {
            Err(error) if claims::is_served(&error) => {
                self.list_with(self.query().with("served", "true"), depth).await
            }
            listed => listed,
        }
    }

    async fn list_with<T: DeserializeOwned>(&self, query: Query, depth: u32) -> anyhow::Result<Vec<T>> {
        let url = self.url(&query.with("depth", depth.to_string()));
        let lines = lines(self.connection.stream(Method::GET, &url, "application/jsonl").await?);
        lines.map(|line| Ok(serde_json::from_str::<T>(&line?)?)).try_collect().await
    }

    /// As [`Remote::list`], and empty if the path does not exist.
    pub async fn list_if_present(&self, depth: u32) -> anyhow::Result<Vec<Entry>> {
        empty_if_absent(self.list(depth).await)
    }

    /// As [`Remote::list_if_present`] to any depth, for these names in the directory. They must have no comma. Needs release 0.4.
    pub async fn list_named(&self, names: &[&str]) -> anyhow::Result<Vec<Entry>> {
        empty_if_absent(self.list_with(self.query().with("names", names.join(",")), u32::MAX).await)
    }

    /// The files that lack copies, at or below these names in the directory. As [`Remote::list_named`].
    pub async fn shortages(&self, names: &[&str]) -> anyhow::Result<Vec<(String, Shortage)>> {
        let query = self.query().with("names", names.join(","));
        let listed: Vec<Listed> = empty_if_absent(self.list_with(query, u32::MAX).await)?;
        Ok(listed.into_iter().filter_map(|it| Some((it.entry.path, it.details.shortage?))).collect())
    }

    /// How close the volume and the cluster are to their limits. Needs release 0.4.
    pub async fn fullness(&self) -> anyhow::Result<Fullness> {
        let url = self.url(&Query::default().with("fullness", "true"));
        Ok(serde_json::from_value(self.connection.get(&url, JSON).await?)?)
    }

    /// The nodes that store this file, if it exists.
    pub async fn holders(&self) -> anyhow::Result<BTreeSet<String>> {
        let listed = empty_if_absent(self.list_as::<Listed>(0).await)?.pop();
        Ok(listed.map(|listed| listed.details).unwrap_or_default().holders)
    }

    /// Everything at and below this path, with owners and missing copies. A served volume has neither, and is refused.
    pub async fn list_in_detail(&self) -> anyhow::Result<Vec<(Entry, Details)>> {
        let all: Vec<Listed> = self.list_with(self.query(), u32::MAX).await?;
        Ok(all.into_iter().map(|listed| (listed.entry, listed.details)).collect())
    }
}

pub(super) fn empty_if_absent<T>(listed: anyhow::Result<Vec<T>>) -> anyhow::Result<Vec<T>> {
    match listed {
        Err(error) if error.downcast_ref().is_some_and(RequestError::is_not_found) => Ok(Vec::new()),
        listed => listed,
    }
}

impl fmt::Display for Remote<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let snapshot = self.snapshot.as_ref().map(|name| format!("@{name}")).unwrap_or_default();
        write!(f, "{}{snapshot}:{}", self.volume, printable(&self.path))
    }
}

/// Writes the answer to a request for content.
pub async fn receive(
    source: &Remote<'_>,
    request: impl Future<Output = anyhow::Result<Body>>,
    to: &mut impl Write,
) -> anyhow::Result<()> {
    let broke =
        || format!("the download broke off; see `gaggle status` and `gaggle describe pvc {}`", source.volume);
    let mut chunks = tokio::time::timeout(SILENCE, request).await.with_context(broke)??.into_data_stream();
    while let Some(chunk) = tokio::time::timeout(SILENCE, chunks.next()).await.with_context(broke)? {
        to.write_all(&chunk.with_context(broke)?)?;
    }
    Ok(to.flush()?)
}
