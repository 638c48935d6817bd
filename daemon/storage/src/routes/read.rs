//! Listings and downloads.

use super::{Parameters, Place};
use crate::health::shortage;
use crate::{Peer, Storage};
use axum::Json;
use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, TryStreamExt, stream};
use gaggle_base::listing::{Deleted, Details, Entry, Kept, Listed, LocalVolume, unescape};
use gaggle_sched::claims::released::Released;
use gaggle_sched::state::Key;
use gaggle_sched::storage::sharing::shared_name;
use gaggle_sched::storage::{Error, Ino, Inode, Kind, Name, Records, Snapshot, Usage, Walk, pieces_of};

fn kept(name: String, volume: String, time_ns: i64, capacity: u64, usage: Usage) -> Kept {
    Kept {
        name,
        volume,
        time_ns,
        capacity,
        bytes: usage.bytes.max(0) as u64,
        files: usage.files.max(0) as u64,
    }
}

/// As [`Walk`], for those of the `names` that the directory has.
fn walk_named(
    state: &Snapshot,
    tree: &str,
    directory: Ino,
    names: &str,
    depth: usize,
) -> impl Iterator<Item = (Vec<Name>, Inode)> + use<> {
    let found = names.split(',').map(unescape).filter_map(|name| {
        Some((Records(state).tree(tree).lookup(directory, &name).ok()?, Name::from(name)))
    });
    let found: Vec<_> = found.collect();
    let state = state.clone();
    let tree = tree.to_owned();
    found.into_iter().flat_map(move |(inode, name)| {
        let below = (depth > 1 && inode.is_directory())
            .then(|| Walk::new(state.clone(), &tree, inode.ino, depth - 1));
        let all = [(Vec::new(), inode)].into_iter().chain(below.into_iter().flatten());
        all.map(move |(path, inode)| ([vec![name.clone()], path].concat(), inode))
    })
}

/// Claims, with only their name for readers, their class, their volume and their status.
pub(super) fn shared_volumes(storage: &Storage, namespace: &str) -> Response {
    let items: Vec<_> = storage.read(|records| {
        let shown = records.claims_shared_with(namespace).into_iter().filter_map(|key| {
            let claim = records.0.get(&key)?.value();
            let spec = &claim["spec"];
            Some(serde_json::json!({
                "metadata": {"name": shared_name(&key.namespace, &key.name), "namespace": key.namespace},
                "spec": {"storageClassName": spec["storageClassName"], "volumeName": spec["volumeName"]},
                "status": claim["status"],
            }))
        });
        shown.collect()
    });
    Json(serde_json::json!({"items": items})).into_response()
}

/// Oldest first.
pub(super) fn deleted_volumes(storage: &Storage, claim: &Key) -> Response {
    let mut all: Vec<_> = storage.read(|records| {
        let own = records.deleted_volumes().into_iter().filter(|it| it.claim.namespace == claim.namespace);
        let shared = own.map(|deleted| {
            let usage = records.tree(&deleted.handle).usage();
            let kept = kept(deleted.claim.name, deleted.handle, deleted.deleted_ns, deleted.capacity, usage);
            Deleted { kept, local: None }
        });
        shared.collect()
    });
    storage.config.view.read(|store| {
        all.extend(Released::restorable(store, &claim.namespace).filter_map(deleted_local));
    });
    all.retain(|deleted| claim.name == "*" || deleted.kept.name == claim.name);
    all.sort_by_key(|deleted| deleted.kept.time_ns);
    Json(all).into_response()
}

fn deleted_local(released: Released) -> Option<Deleted> {
    let spec = released.volume().spec.clone()?;
    let state = released.kept.as_ref()?;
    let kept = Kept {
        name: released.claim()?.name,
        volume: released.key().name.clone(),
        time_ns: state.since.0.as_nanosecond() as i64,
        capacity: released.capacity(),
        bytes: state.contents.bytes,
        files: state.contents.files,
    };
    let local = LocalVolume { class: spec.storage_class_name?, access_modes: spec.access_modes? };
    Some(Deleted { kept, local: Some(local) })
}

impl Place<'_> {
    pub(super) fn snapshots(&self) -> Response {
        let snapshots = self.storage.read(|records| records.snapshots(&self.volume.handle)).into_iter();
        let snapshots = snapshots.map(|snapshot| {
            kept(
                snapshot.name,
                self.volume.handle.clone(),
                snapshot.taken_ns,
                self.volume.capacity,
                snapshot.usage,
            )
        });
        Json(snapshots.collect::<Vec<_>>()).into_response()
    }

    pub(super) fn list(&self, depth: usize, names: Option<&str>) -> Result<Response, Error> {
        let state = self.storage.snapshot();
        let tree = self.tree.clone();
        let top = Records(&state).tree(&tree).resolve(&self.path)?;
        let wanted = Records(&state).copies(&self.volume);
        let peers = self.storage.config.cluster.peers();
        let below = (depth > 0).then(|| match names {
            Some(names) => Box::new(walk_named(&state, &tree, top.ino, names, depth))
                as Box<dyn Iterator<Item = _> + Send>,
            None => Box::new(Walk::new(state.clone(), &tree, top.ino, depth)),
        });
        let lines =
            [(Vec::new(), top)].into_iter().chain(below.into_iter().flatten()).map(move |(path, inode)| {
                let records = Records(&state);
                let holders: Vec<_> = pieces_of(&inode.extents)
                    .map(|(hash, _)| records.holders(hash).unwrap_or_default())
                    .collect();
                let has_all =
                    |peer: &&Peer| !holders.is_empty() && holders.iter().all(|ids| ids.contains(&peer.id));
                let details = Details {
                    uid: inode.uid,
                    gid: inode.gid,
                    linked: (records.tree(&tree).links(inode.ino) > 1).then_some(inode.ino),
                    holders: peers.iter().filter(has_all).map(|peer| peer.name.clone()).collect(),
                    shortage: shortage(holders.into_iter(), wanted, &peers),
                };
                let listed = Listed { entry: Entry::of(&path, &inode), details };
                serde_json::to_string(&listed).map(|line| line + "\n")
            });
        Ok(([(header::CONTENT_TYPE, "application/jsonl")], Body::from_stream(stream::iter(lines)))
            .into_response())
    }

    pub(super) async fn download(&self, claim: Key, parameters: &Parameters) -> Result<Response, Error> {
        let inode = self.inode()?;
        if inode.kind != Kind::File {
            return Err(Error::Invalid("it is not a regular file".into()));
        }
        let start = parameters.offset.min(inode.size());
        let length = parameters.length.unwrap_or(u64::MAX).min(inode.size() - start);
        let headers = [
            (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
            (header::CONTENT_LENGTH, length.to_string()),
        ];
        let mut content = self.storage.read_range(inode.extents, start..start + length).fuse();
        // Up to here an error can be sent as a Status. A later one cuts the body short and leaves an Event.
        let first = content.try_next().await?;
        let storage = self.storage.clone();
        let rest = content.map_err(Error::from).inspect_err(move |error| storage.report(&claim, error));
        Ok((headers, Body::from_stream(stream::iter(first.map(Ok)).chain(rest))).into_response())
    }
}
