//! HTTP access to volumes. Files are a subresource of their claim, so the API's RBAC applies to them.

use crate::Storage;
use crate::listing::{Entry, parse_path, unescape};
use crate::storage::{new_ino, now_ns};
use axum::body::{Body, BodyDataStream, HttpBody};
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, Extent, FileOp, Inode, Kind, MAX_FILE_BYTES, Name, ROOT, Walk};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Deserialize;
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::io::StreamReader;

/// A write fails after this long without quorum.
const QUORUM_PATIENCE: Duration = Duration::from_secs(30);
const LINGER: Duration = Duration::from_secs(5);
const MAX_PATH_BYTES: usize = 4095;
const PARALLEL_REMOVALS: usize = 16;

/// To be put behind the API's authentication and authorization.
pub fn routes(storage: Arc<Storage>) -> Router {
    let path = "/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}/files";
    let health = async |State(storage): State<Arc<Storage>>| {
        storage.health().await.map(Json).map_err(|error| refusal("storage", &error))
    };
    Router::new()
        .route(path, get(files).put(files).delete(files))
        .route("/gaggle/v1/storage", get(health))
        .with_state(storage)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Parameters {
    path: String,
    /// GET: list this many levels instead of sending the content.
    depth: Option<usize>,
    /// DELETE: also what is in a directory.
    recursive: bool,
    /// PUT: create a directory.
    directory: bool,
    /// PUT: create a symbolic link to this.
    target: Option<String>,
    mode: Option<u16>,
    mtime_ns: Option<i64>,
}

fn refusal(subject: &str, error: &Error) -> Response {
    let (code, reason) = match error {
        Error::NotFound | Error::Stale => (StatusCode::NOT_FOUND, "NotFound"),
        Error::NoSpace(_) => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
        Error::Io(_) | Error::Disrupted(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        _ => (StatusCode::BAD_REQUEST, "BadRequest"),
    };
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": format!("{subject}: {error}"),
    });
    (code, Json(status)).into_response()
}

async fn files(
    State(storage): State<Arc<Storage>>,
    Path((namespace, name)): Path<(String, String)>,
    Query(parameters): Query<Parameters>,
    method: Method,
    body: Body,
) -> Response {
    let subject = format!("{name}:{}", String::from_utf8_lossy(&unescape(&parameters.path)));
    let claim = Key::of::<PersistentVolumeClaim>(namespace, name);
    let mut body = body.into_data_stream();
    storage.catch_up().await;
    let answer = async {
        if [Some(&parameters.path), parameters.target.as_ref()]
            .iter()
            .flatten()
            .any(|path| unescape(path).len() > MAX_PATH_BYTES)
        {
            return Err(Error::Invalid(format!("a path is longer than {MAX_PATH_BYTES} bytes")));
        }
        let place = Place {
            volume: volume_of(&storage, &claim)?,
            path: parse_path(&parameters.path)?,
            storage: &storage,
        };
        match (method, parameters.depth) {
            (Method::PUT, _) => place.with_quorum(place.put(&parameters, &mut body)).await,
            (Method::DELETE, _) => place.with_quorum(place.remove(&parameters)).await,
            (_, Some(depth)) => place.list(depth),
            (_, None) => place.download(claim.clone()).await,
        }
    };
    let answer = answer.await;
    answer.unwrap_or_else(|error| {
        // Closing the connection under a client that is still sending would hide the refusal from it.
        tokio::spawn(tokio::time::timeout(LINGER, body.try_for_each(|_| std::future::ready(Ok(())))));
        storage.report(&claim, &error);
        refusal(&subject, &error)
    })
}

fn volume_of(storage: &Storage, claim: &Key) -> Result<String, Error> {
    let Key { namespace, name, .. } = claim;
    storage.read(|records| match (records.volume_of_claim(claim), records.0.get(claim)) {
        (Some(volume), _) => Ok(volume.handle),
        (None, Some(_)) => Err(Error::Invalid(format!(
            "the claim is not bound to a volume of the class \"shared\" (see `gaggle describe pvc {name}`); for \
             other classes, mount the claim in a pod and use `kubectl cp`"
        ))),
        (None, None) => Err(Error::Invalid(format!(
            "namespace {namespace} has no such volume; `gaggle volume create {name}` creates it"
        ))),
    })
}

/// A path in a volume.
struct Place<'a> {
    storage: &'a Arc<Storage>,
    volume: String,
    path: Vec<Name>,
}

impl Place<'_> {
    fn inode(&self) -> Result<Inode, Error> {
        self.storage.read(|records| records.tree(&self.volume).resolve(&self.path))
    }

    async fn with_quorum(&self, write: impl Future<Output = Result<(), Error>>) -> Result<Response, Error> {
        let lost = async {
            let mut last = Instant::now();
            while last.elapsed() < QUORUM_PATIENCE {
                tokio::time::sleep(Duration::from_secs(1)).await;
                last = self.storage.config.cluster.leader().map_or(last, |_| Instant::now());
            }
        };
        tokio::select! {
            written = write => written.map(|()| StatusCode::NO_CONTENT.into_response()),
            () = lost => Err(Error::Io(
                "the cluster has no quorum, or its leader runs a release without volumes; see `gaggle status`".into(),
            )),
        }
    }

    fn list(&self, depth: usize) -> Result<Response, Error> {
        let inode = self.inode()?;
        let below = (depth > 0).then(|| Walk::new(self.storage.snapshot(), &self.volume, inode.ino, depth));
        let all = [(Vec::new(), inode)].into_iter().chain(below.into_iter().flatten());
        let lines =
            all.map(|(path, inode)| serde_json::to_string(&Entry::of(&path, &inode)).map(|line| line + "\n"));
        Ok(([(header::CONTENT_TYPE, "application/jsonl")], Body::from_stream(stream::iter(lines)))
            .into_response())
    }

    async fn download(&self, claim: Key) -> Result<Response, Error> {
        let inode = self.inode()?;
        if inode.kind != Kind::File {
            return Err(Error::Invalid("it is not a regular file".into()));
        }
        let headers = [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::CONTENT_LENGTH, inode.size().to_string()),
        ];
        let mut content = self.storage.read_extents(inode.extents).fuse();
        // Up to here an error can be sent as a Status. A later one cuts the body short and leaves an Event.
        let first = content.try_next().await?;
        let storage = self.storage.clone();
        let rest = content.map_err(Error::from).inspect_err(move |error| storage.report(&claim, error));
        Ok((headers, Body::from_stream(stream::iter(first.map(Ok)).chain(rest))).into_response())
    }

    async fn put(&self, parameters: &Parameters, body: &mut BodyDataStream) -> Result<(), Error> {
        let (kind, mode, extents) = match (&parameters.target, parameters.directory) {
            (Some(target), _) => (Kind::Symlink, 0o777, vec![Extent::Inline(unescape(target).into())]),
            (None, true) => (Kind::Directory, 0o777, Vec::new()),
            (None, false) => (Kind::File, 0o644, self.upload(body).await?),
        };
        let (mode, mtime_ns) =
            (parameters.mode.unwrap_or(mode) & 0o777, parameters.mtime_ns.unwrap_or_else(now_ns));
        let inode = Inode { extents, ..Inode::new(new_ino(), kind, mode, mtime_ns) };
        self.storage.commit_new(&self.volume, FileOp::Install { path: self.path.clone(), inode }).await
    }

    /// Refuses what cannot fit before it reads the body, and as soon as a body of unknown size grows too large.
    async fn upload(&self, body: &mut BodyDataStream) -> Result<Vec<Extent>, Error> {
        let replaced = match self.inode() {
            Ok(old) if old.is_directory() => return Err(Error::IsDirectory),
            Err(Error::NotFound) => 0,
            old => old?.size(),
        };
        let fits = |size: u64| match size {
            ..=MAX_FILE_BYTES => {
                self.storage.read(|records| records.tree(&self.volume).room(size.saturating_sub(replaced)))
            }
            _ => Err(Error::TooLarge),
        };
        let (mut received, (_, free)) = (0, fits(HttpBody::size_hint(body).lower())?);
        let chunks = body.map(|chunk| {
            let chunk = chunk.map_err(|error| {
                io::Error::other(Error::Invalid(format!("the upload broke off: {error}")))
            })?;
            received += chunk.len() as u64;
            if received > free + replaced {
                fits(received).map_err(io::Error::other)?;
            }
            io::Result::Ok(chunk)
        });
        self.storage.store_content(StreamReader::new(chunks)).await
    }

    async fn remove(&self, parameters: &Parameters) -> Result<(), Error> {
        let top = self.inode()?;
        if top.is_directory() && !parameters.recursive {
            return Err(Error::Invalid(
                "it is a directory; pass --recursive to remove it with its files".into(),
            ));
        }
        let walk = || Walk::new(self.storage.snapshot(), &self.volume, top.ino, usize::MAX);
        let files = stream::iter(walk().filter(|(_, inode)| !inode.is_directory())).map(Ok).boxed();
        files.try_for_each_concurrent(PARALLEL_REMOVALS, |(path, inode)| self.unlink(path, inode)).await?;
        for (path, inode) in walk().collect::<Vec<_>>().into_iter().rev() {
            self.unlink(path, inode).await?;
        }
        if top.ino == ROOT { Ok(()) } else { self.unlink(self.path.clone(), top).await }
    }

    async fn unlink(&self, mut path: Vec<Name>, inode: Inode) -> Result<(), Error> {
        let name = path.pop().unwrap_or_default();
        let op = FileOp::Remove { parent: inode.parent, name, directory: inode.is_directory() };
        match self.storage.commit_new(&self.volume, op).await {
            Err(Error::NotFound | Error::Stale) => Ok(()),
            removed => removed,
        }
    }
}
