//! The routes of served volumes: the connections of their source, and their files.

use super::{Parameters, refusal, status};
use crate::Storage;
use crate::peers::FRAME_BYTES;
use crate::served::{self, Ask, Served};
use axum::Json;
use axum::body::Body;
use axum::extract::ws::WebSocketUpgrade;
use axum::extract::ws::rejection::WebSocketUpgradeRejection;
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Details, Entry, Kind, Listed, escape, parse_path};
use gaggle_base::served::{Answer, Attributes, Failure, IS_SERVED, PROTOCOL, Request, SourceStatus, child};
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, MAX_FILES};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Deserialize;
use serde_bytes::ByteBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Within this, a source connects again, and a file that has just been written can be read.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SourceParameters {
    /// The source runs on this node's machine.
    local: bool,
}

/// Connects a source if the request is for a WebSocket, and otherwise says whether the claim has one.
pub(super) async fn source(
    State(storage): State<Arc<Storage>>,
    Path((namespace, name)): Path<(String, String)>,
    Query(SourceParameters { local }): Query<SourceParameters>,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Response {
    let claim = Key::of::<PersistentVolumeClaim>(namespace, name);
    storage.catch_up().await;
    let handle = storage.read(|records| records.served_handle(&claim).map(str::to_owned));
    let error = match (upgrade, handle) {
        (Ok(upgrade), Some(handle)) => {
            let upgrade = upgrade.protocols([PROTOCOL]).max_message_size(FRAME_BYTES);
            return upgrade.on_upgrade(move |socket| async move {
                let ended = served::attach(&storage, &handle, local, socket).await;
                tracing::debug!(%handle, ?ended, "a connection of a source ended");
            });
        }
        (Err(_), Some(handle)) => {
            return Json(SourceStatus { connected: storage.has_source(&handle).await }).into_response();
        }
        (Err(_), None) => return Json(SourceStatus { connected: false }).into_response(),
        _ if storage.config.cluster.leader().is_none() => Error::Io("the cluster has no quorum".into()),
        _ if storage.read(|records| records.0.get(&claim).is_some()) => {
            Error::Io("the claim is not bound to a served volume".into())
        }
        _ => Error::NotFound,
    };
    refusal(&claim.name, &error)
}

pub(super) struct Reader {
    pub storage: Arc<Storage>,
    pub volume: Served,
}

impl Ask for Reader {
    async fn ask(&self, request: Request) -> Answer {
        let began = Instant::now();
        loop {
            match self.storage.ask_source(&self.volume, request.clone()).await {
                Err(Failure::Unavailable(_)) if began.elapsed() < PATIENCE => sleep(RETRY_AFTER).await,
                answer => return answer,
            }
        }
    }
}

fn error_of(failure: Failure) -> Error {
    match failure {
        Failure::NotFound => Error::NotFound,
        Failure::Denied => Error::Invalid(failure.to_string()),
        Failure::Changed | Failure::Unavailable(_) => Error::Io(failure.to_string()),
    }
}

/// A file's only part has its version in the place of a hash.
fn line(path: &[u8], attributes: &Attributes) -> Result<String, Error> {
    let Attributes { is_directory, size, mtime_ns, version, .. } = *attributes;
    let part = (size, Some(format!("version:{:032x}", u128::from_be_bytes(version.0))));
    let entry = Entry {
        path: escape(path),
        kind: if is_directory { Kind::Directory } else { Kind::File },
        size,
        mode: attributes.mode() | 0o200,
        mtime_ns,
        target: None,
        parts: if is_directory { Vec::new() } else { vec![part] },
    };
    let listed = Listed { entry, details: Details::default() };
    Ok(serde_json::to_string(&listed).map_err(std::io::Error::other)? + "\n")
}

impl Reader {
    /// Answers a request for the claim's `files`.
    pub(super) async fn files(self, method: Method, parameters: &Parameters) -> Result<Response, Error> {
        if method != Method::GET
            || !parameters.served
            || parameters.snapshots
            || parameters.snapshot.is_some()
        {
            // Clients look for the words before the comma.
            let why = "the claim is not bound to a volume of the class \"shared\": it is a served directory, which is \
                       read-only and has no snapshots";
            return Ok(status(StatusCode::BAD_REQUEST, IS_SERVED, why));
        }
        let path = parse_path(&parameters.path)?.iter().fold(ByteBuf::new(), |path, name| child(&path, name));
        let top = served::stat(&self, &path).await.map_err(error_of)?;
        match parameters.depth {
            Some(depth) => self.list(&path, top, depth).await,
            None if top.is_directory => Err(Error::Invalid("it is not a regular file".into())),
            None => self.download(path, top, parameters).await,
        }
    }

    async fn list(&self, path: &[u8], top: Attributes, depth: usize) -> Result<Response, Error> {
        let mut lines = String::new();
        let mut count = 0;
        let mut open = vec![(ByteBuf::new(), top, depth)];
        while let Some((relative, attributes, depth)) = open.pop() {
            lines += &line(&relative, &attributes)?;
            if attributes.is_directory && depth > 0 {
                let directory =
                    if relative.is_empty() { ByteBuf::from(path) } else { child(path, &relative) };
                let entries = served::list(self, &directory).await.map_err(error_of)?;
                count += entries.len();
                open.extend(entries.iter().rev().map(|(name, it)| (child(&relative, name), *it, depth - 1)));
            }
            if count > MAX_FILES {
                return Err(Error::Invalid(format!(
                    "it has more than {MAX_FILES} files; name a directory below it"
                )));
            }
        }
        Ok(([(header::CONTENT_TYPE, "application/jsonl")], lines).into_response())
    }

    async fn download(
        self,
        path: ByteBuf,
        file: Attributes,
        parameters: &Parameters,
    ) -> Result<Response, Error> {
        let start = parameters.offset.min(file.size);
        let end = start + parameters.length.unwrap_or(u64::MAX).min(file.size - start);
        let chunks = stream::try_unfold((self, path, start), move |(reader, path, offset)| async move {
            if offset == end {
                return Ok(None);
            }
            let bytes = served::read(&reader, &path, file.version, offset, end).await?;
            let next = offset + bytes.len() as u64;
            Ok::<_, Failure>(Some((bytes, (reader, path, next))))
        });
        let headers = [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::CONTENT_LENGTH, (end - start).to_string()),
        ];
        let mut chunks = Box::pin(chunks.fuse());
        // Up to here an error can be sent as a Status. A later one cuts the body short.
        let first = chunks.try_next().await.map_err(error_of)?;
        Ok((headers, Body::from_stream(stream::iter(first.map(Ok)).chain(chunks))).into_response())
    }
}
