//! A fuzz target for the calls of a mount: their frames, and what the metadata makes of them.

use super::protocol::{Call, Query, Source};
use crate::peers::FRAME_BYTES;
use futures::executor::block_on;
use gaggle_base::wire::{read_frame, write_frame};
use gaggle_sched::state::{Expect, Key, Resource, Store, Write};
use gaggle_sched::storage::{
    Attributes, Batch, Draft, Extent, FileOp, Hash, Ino, Inode, Kind, Lock, LockFamily, LockMode, Name,
    NodeId, Operation, ROOT, Records, Reservations, Session, Survey, Usage, Walk, fingerprint,
};
use serde_json::json;
use std::collections::BTreeMap;

const VOLUME: &str = "v";

fn pod() -> Key {
    Key::new(Resource::fixed("pods"), "n", "p")
}

fn store() -> Store {
    let volume = json!({"spec": {
        "csi": {"driver": gaggle_sched::claims::SHARED_DRIVER, "volumeHandle": VOLUME},
        "capacity": {"storage": "1Gi"},
    }});
    let mut store = Store::default();
    for (key, value) in [
        (Key::new(Resource::fixed("persistentvolumes"), "", VOLUME), volume),
        (pod(), json!({"metadata": {"uid": "u"}})),
    ] {
        store.apply(&Write::Put { key, value, expect: Expect::Any, intent: None }.into()).unwrap();
    }
    store
}

/// Each seed creates a directory and a file, and then makes one more call.
fn seeds() -> Vec<Vec<u8>> {
    let name = |name: &str| Name::from(name);
    let extents = || vec![Extent::Inline(name("x")), Extent::Zeros(5), Extent::Piece(Hash([1; 32]), 9)];
    let attributes = Attributes::default;
    let inode = |ino, kind| Inode::new(ino, kind, 0o755, 0);
    let family = LockFamily::Posix;
    let lock = Lock { mount: 1, owner: 1, pid: 1, family, mode: LockMode::Shared, start: 2, end: 9 };
    let batch = |number, operations| {
        let session = Session { pod: pod(), pod_uid: "u".into(), mount: 1, number, after: 0 };
        Query::Batch { session, operations, new: vec![Hash([1; 32])] }
    };
    let file_operations = [
        FileOp::Install { path: vec![name("d"), name("e"), name("f")], inode: inode(4, Kind::File) },
        FileOp::Remove { parent: 2, name: name("f"), directory: false },
        FileOp::Rename { from: (2, name("f")), to: (ROOT, name("g")), replace: true },
        FileOp::SetAttributes { ino: 3, attributes: attributes() },
        FileOp::SetContent { ino: 3, extents: extents(), attributes: attributes() },
        FileOp::Append { ino: 3, extents: extents(), attributes: attributes() },
        FileOp::Join { ino: 3, index: 0, old: Vec::new(), extents: Vec::new() },
    ];
    let operations = file_operations.map(Operation::File).into_iter().chain([
        Operation::Replace { ino: 3, base: fingerprint(&[]), extents: extents(), attributes: attributes() },
        Operation::Link { ino: 3, parent: ROOT, name: name("g") },
        Operation::Reserve { mount: 2, ino: 5, parent: 2, name: name("g") },
        Operation::Lease { mount: 2, id: 1, directory: 2 },
        Operation::EndLease(1),
        Operation::Lock { ino: 3, lock },
        Operation::ReleaseEarlierLocks,
    ]);
    let reads =
        [Query::Find(2, name("f"), Source::Leader), Query::List(2, name("")), Query::Conflict(3, lock)];
    let seed = |last| {
        let create = |parent, name, inode| Operation::File(FileOp::Create { parent, name, inode });
        let first = vec![
            create(ROOT, name("d"), inode(2, Kind::Directory)),
            create(2, name("f"), inode(3, Kind::File)),
        ];
        let mut bytes = Vec::new();
        for query in [batch(1, first), last] {
            block_on(write_frame(&mut bytes, &Call { pod: pod(), volume: VOLUME.into(), query })).unwrap();
        }
        bytes
    };
    operations.map(|operation| batch(3, vec![operation])).chain(reads).map(seed).collect()
}

/// Returns whether an operation was rejected.
fn answer(store: &mut Store, reservations: &mut Reservations, Call { volume, query, .. }: Call) -> bool {
    let records = Records(store.objects());
    match query {
        Query::Find(parent, name, _) => drop(records.tree(&volume).lookup(parent, &name)),
        Query::List(ino, after) => records.tree(&volume).entries(ino, &after).for_each(drop),
        Query::Conflict(ino, lock) => _ = records.locks(&volume, ino).conflict(&lock),
        Query::Batch { session, operations, new } => {
            let placed = new.into_iter().map(|hash| (hash, vec![NodeId(1)])).collect();
            let batch = Batch { volume, session: Some(session), operations, placed, now_ns: 0 };
            let mut draft = Draft::new(store);
            let outcome = draft.apply_batch(&batch, reservations);
            if let Some(txn) = draft.finish() {
                assert!(outcome.done > 0, "a rejected operation left edits behind");
                store.apply(&txn).unwrap();
            }
            return outcome.rejection.is_some();
        }
        _ => {}
    }
    false
}

#[test]
fn fuzz_mount_calls() {
    let mut rejections = 0;
    gaggle_fuzz::run(seeds(), |mut bytes| {
        let mut store = store();
        let mut reservations = Reservations::default();
        while let Ok(call) = block_on(read_frame(&mut bytes, FRAME_BYTES)) {
            rejections += usize::from(answer(&mut store, &mut reservations, call));
        }
        let records = Records(store.objects());
        let reachable = Walk::new(store.objects().clone(), VOLUME, ROOT, usize::MAX);
        let sizes: BTreeMap<Ino, i64> =
            reachable.map(|(_, inode)| (inode.ino, inode.size() as i64)).collect();
        let usage = Usage { bytes: sizes.values().sum(), files: sizes.len() as i64 };
        assert_eq!(records.tree(VOLUME).usage(), usage, "the counters differ from the tree");
        Survey::of(records).unwrap().garbage(records);
    });
    assert_eq!(rejections, 0, "a seed no longer reaches its operation");
}
