//! HTTP access to volumes. Files are a subresource of their claim, so the API's RBAC applies to them.

mod read;
mod served;
mod write;

use crate::Storage;
use crate::served::Served;
use axum::body::{Body, BodyDataStream};
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use gaggle_base::health::Health;
use gaggle_base::listing::{parse_path, unescape};
use gaggle_sched::state::Key;
use gaggle_sched::storage::{Error, Inode, Name, Volume};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A write fails after this long without quorum.
const QUORUM_PATIENCE: Duration = Duration::from_secs(30);
const MAX_PATH_BYTES: usize = 4095;

/// To be put behind the API's authentication and authorization.
pub fn routes(storage: Arc<Storage>) -> Router {
    let path = "/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}/files";
    let health = async |State(storage): State<Arc<Storage>>| {
        let report = tokio::try_join!(storage.health(), storage.fullness(None));
        report
            .map(|(health, fullness)| Json(Health { fullness, ..health }))
            .map_err(|error| refusal("storage", &error))
    };
    Router::new()
        .route(path, get(files).put(files).delete(files))
        .route("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}/source", get(served::source))
        .route("/gaggle/v1/storage", get(health))
        .with_state(storage)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Parameters {
    path: String,
    /// GET: list this many levels instead of sending the content.
    depth: Option<usize>,
    /// GET with `depth`: only these entries of the directory, separated by commas.
    names: Option<String>,
    /// DELETE: also what is in a directory.
    recursive: bool,
    /// PUT: create a directory.
    directory: bool,
    /// PUT: create a symbolic link to this.
    target: Option<String>,
    /// PUT: create a hard link to this path.
    link: Option<String>,
    /// PUT: change only the attributes.
    attributes: bool,
    mode: Option<u16>,
    mtime_ns: Option<i64>,
    uid: Option<u32>,
    gid: Option<u32>,
    /// PUT: the sizes of the first extents, separated by commas. `z` before a size means zeros that are not sent.
    parts: Option<String>,
    /// GET: the part of the content to send.
    offset: u64,
    length: Option<u64>,
    /// GET: read from this snapshot. PUT: take it. DELETE: delete it.
    snapshot: Option<String>,
    /// PUT: restore the path from this snapshot.
    restore: Option<String>,
    /// GET: list the volume's snapshots.
    snapshots: bool,
    /// GET: list the deleted volumes of this name, or all for `*`.
    deleted: bool,
    /// GET: list the volumes that other namespaces share with this one.
    shared: bool,
    /// GET: tell how full the volume and the cluster are. The volume need not exist.
    fullness: bool,
    /// GET: the volume may be a served one. Backups and checks leave this out, and so skip those.
    served: bool,
}

fn refusal(subject: &str, error: &Error) -> Response {
    let (code, reason) = match error {
        Error::NotFound | Error::Stale => (StatusCode::NOT_FOUND, "NotFound"),
        Error::NoSpace(_) => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
        Error::Io(_) | Error::Disrupted(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        _ => (StatusCode::BAD_REQUEST, "BadRequest"),
    };
    status(code, reason, &format!("{subject}: {error}"))
}

fn status(code: StatusCode, reason: &str, message: &str) -> Response {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": message,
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
    let answer = answer(&storage, &claim, method, &parameters, &mut body).await;
    answer.unwrap_or_else(|error| {
        storage.report(&claim, &error);
        refusal(&subject, &error)
    })
}

async fn answer(
    storage: &Arc<Storage>,
    claim: &Key,
    method: Method,
    parameters: &Parameters,
    body: &mut BodyDataStream,
) -> Result<Response, Error> {
    let paths = [Some(&parameters.path), parameters.target.as_ref()];
    if paths.iter().flatten().any(|path| unescape(path).len() > MAX_PATH_BYTES) {
        return Err(Error::Invalid(format!("a path is longer than {MAX_PATH_BYTES} bytes")));
    }
    if parameters.deleted && method == Method::GET {
        return Ok(read::deleted_volumes(storage, claim));
    }
    if parameters.fullness && method == Method::GET {
        return Ok(Json(storage.fullness(Some(claim.clone())).await?).into_response());
    }
    if parameters.shared && method == Method::GET {
        return Ok(read::shared_volumes(storage, &claim.namespace));
    }
    let namespace = claim.namespace.clone();
    let shared = storage.read(|records| records.shared_claim(claim));
    // Snapshots may hold what the owner removed before sharing.
    if let Some(shared) = &shared
        && (method != Method::GET || parameters.snapshots || parameters.snapshot.is_some())
    {
        return Err(Error::Invalid(format!(
            "the volume belongs to the namespace {}, which lets you only read its present files; use one of your own",
            shared.namespace
        )));
    }
    let claim = shared.as_ref().unwrap_or(claim);
    if let Some(handle) = storage.read(|records| records.served_handle(claim).map(str::to_owned)) {
        let volume = Served { namespace, handle };
        return served::Reader { storage: storage.clone(), volume }.files(method, parameters).await;
    }
    let volume = volume_of(storage, claim)?;
    let handle = &volume.handle.clone();
    let mut place = Place { storage, tree: handle.clone(), volume, path: parse_path(&parameters.path)? };
    match (method, &parameters.snapshot, &parameters.restore) {
        (Method::PUT | Method::DELETE, Some(_), _) if !place.path.is_empty() => {
            Err(Error::Invalid("the files of a snapshot cannot be changed".into()))
        }
        (Method::PUT, Some(name), _) => place.with_quorum(storage.take_snapshot(handle, name)).await,
        (Method::PUT, _, Some(name)) => {
            place.with_quorum(storage.restore_snapshot(handle, name, &place.path)).await
        }
        (Method::PUT, ..) => place.with_quorum(place.put(parameters, body)).await,
        (Method::DELETE, Some(name), _) => {
            place.with_quorum(storage.delete_snapshot(handle, &storage.find_snapshot(handle, name)?)).await
        }
        (Method::DELETE, ..) => place.with_quorum(place.remove(parameters)).await,
        _ if parameters.snapshots => Ok(place.snapshots()),
        (_, snapshot, _) => {
            if let Some(name) = snapshot {
                place.tree = storage.find_snapshot(handle, name)?.tree(handle);
            }
            match parameters.depth {
                Some(depth) => place.list(depth, parameters.names.as_deref()),
                None => place.download(claim.clone(), parameters).await,
            }
        }
    }
}

fn volume_of(storage: &Storage, claim: &Key) -> Result<Volume, Error> {
    let Key { namespace, name, .. } = claim;
    storage.read(|records| match (records.volume_of_claim(claim), records.0.get(claim)) {
        (Some(volume), _) => Ok(volume),
        (None, Some(_)) => Err(Error::Invalid(format!(
            "the claim is not bound to a volume of the class \"shared\" (see `gaggle describe pvc {name}`); for \
             other classes, mount the claim in a pod and use `kubectl cp`"
        ))),
        (None, None) => Err(Error::Invalid(format!(
            "namespace {namespace} has no such volume; `gaggle volume create {name}` creates it"
        ))),
    })
}

/// A path in a volume, or in one of its snapshots.
struct Place<'a> {
    storage: &'a Arc<Storage>,
    volume: Volume,
    tree: String,
    path: Vec<Name>,
}

impl Place<'_> {
    fn inode(&self) -> Result<Inode, Error> {
        self.storage.read(|records| records.tree(&self.tree).resolve(&self.path))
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
}
