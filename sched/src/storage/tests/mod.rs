mod batches;
mod locks;
mod shares;
mod snapshots;

use super::*;
use crate::state::{Expect, HISTORY_LIMIT, Key, Lineage, Resource, Store, Write};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const VOLUME: &str = "pvc-1";

fn put(store: &mut Store, resource: &'static str, namespace: &str, name: &str, value: Value) -> Key {
    let key = Key::new(Resource::fixed(resource), namespace, name);
    store.apply(&Write::put(key.clone(), value, Expect::Any).into()).unwrap();
    key
}

fn cluster(group: &str, handle: &str) -> Store {
    let mut store = Store::default();
    store.found(Lineage { group: group.into(), epoch: 1 });
    let spec = json!({
        "csi": {"driver": crate::claims::SHARED_DRIVER, "volumeHandle": handle},
        "capacity": {"storage": "1Mi"},
        "claimRef": {"namespace": "default", "name": "data", "uid": group},
    });
    put(&mut store, "persistentvolumes", "", handle, json!({"spec": spec}));
    let claim = json!({"metadata": {"uid": group}, "spec": {"volumeName": handle}});
    put(&mut store, "persistentvolumeclaims", "default", "data", claim);
    store
}

fn next_epoch(store: &Store) -> Store {
    let mut next = Store::from_frozen(store.freeze());
    next.found(Lineage { group: "a".into(), epoch: 2 });
    next
}

fn handle(store: &Store) -> String {
    Records(store.objects()).volumes().next().unwrap().handle
}

fn request(store: &Store, session: Option<Session>, op: FileOp) -> Request {
    let placed = pieces_of(op.extents()).map(|(hash, _)| (hash, vec![NodeId(1), NodeId(2)])).collect();
    Request::Files { volume: handle(store), session, op, placed, now_ns: 7 }
}

fn commit(store: &mut Store, session: Option<Session>, op: FileOp) -> Result<(), Error> {
    let mut draft = Draft::new(store);
    let outcome = draft.apply(&request(store, session, op));
    if let Some(txn) = draft.finish() {
        assert!(outcome.is_ok(), "a failed operation left edits behind");
        store.apply(&txn).unwrap();
    }
    outcome
}

/// Applies a batch as the leader does.
fn batch(
    store: &mut Store,
    volume: &str,
    session: Option<Session>,
    operations: Vec<Operation>,
    reservations: &mut Reservations,
) -> Outcome {
    let mut draft = Draft::new(store);
    let batch = Batch { volume: volume.into(), session, operations, placed: Vec::new(), now_ns: 7 };
    let outcome = draft.apply_batch(&batch, reservations);
    if let Some(txn) = draft.finish() {
        assert!(outcome.done > 0, "a rejected operation left edits behind");
        store.apply(&txn).unwrap();
    }
    outcome
}

fn perform(store: &mut Store, session: Option<Session>, operation: Operation) -> Result<(), Rejection> {
    let volume = handle(store);
    batch(store, &volume, session, vec![operation], &mut Reservations::default())
        .rejection
        .map_or(Ok(()), Err)
}

fn link(store: &mut Store, path: &str, name: &str) -> Result<(), Rejection> {
    perform(store, None, Operation::Link { ino: ino(store, path), parent: ROOT, name: Name::from(name) })
}

/// The session of a running pod.
fn session(store: &mut Store, pod: &str, mount: u64) -> Session {
    let key = put(store, "pods", "default", pod, json!({"metadata": {"uid": pod}}));
    Session { pod: key, pod_uid: pod.into(), mount, number: store.revision().0, after: 0 }
}

fn garbage(store: &Store) -> Vec<Garbage> {
    Survey::of(Records(store.objects())).unwrap().garbage(Records(store.objects()))
}

fn names(path: &str) -> Vec<Name> {
    path.split('/').map(Name::from).collect()
}

fn install(store: &Store, path: &str, extent: Extent) -> FileOp {
    let inode = Inode { extents: vec![extent], ..Inode::new(store.revision().0, Kind::File, 0o644, 0) };
    FileOp::Install { path: names(path), inode }
}

fn write(store: &mut Store, path: &str, text: &str) {
    commit(store, None, install(store, path, Extent::Inline(Name::from(text)))).unwrap();
}

fn write_piece(store: &mut Store, path: &str, byte: u8, size: u32) -> Result<(), Error> {
    commit(store, None, install(store, path, Extent::Piece(Hash([byte; 32]), size)))
}

fn remove(store: &mut Store, name: &str) {
    commit(store, None, FileOp::Remove { parent: ROOT, name: Name::from(name), directory: false }).unwrap();
}

fn ino(store: &Store, path: &str) -> Ino {
    Records(store.objects()).tree(VOLUME).resolve(&names(path)).unwrap().ino
}

/// `path=text` for each inline file. Also checks the usage counters.
fn files(store: &Store) -> Vec<String> {
    let all: Vec<_> = Walk::new(store.objects().clone(), &handle(store), ROOT, usize::MAX).collect();
    let sizes: BTreeMap<Ino, i64> = all.iter().map(|(_, inode)| (inode.ino, inode.size() as i64)).collect();
    assert_eq!(
        Records(store.objects()).tree(&handle(store)).usage(),
        Usage { bytes: sizes.values().sum(), files: sizes.len() as i64 }
    );
    let text = |bytes: &Name| String::from_utf8_lossy(bytes).into_owned();
    let shown = all.iter().filter_map(|(path, inode)| match &inode.extents[..] {
        [Extent::Inline(bytes)] => {
            Some(format!("{}={}", path.iter().map(text).collect::<Vec<_>>().join("/"), text(bytes)))
        }
        _ => None,
    });
    shown.collect()
}

/// Returns the number of transactions.
fn merge_all(old: &Store, current: &mut Store) -> usize {
    (0..100).find(|_| merge(old, current).pop().map(|txn| current.apply(&txn).unwrap()).is_none()).unwrap()
}

#[test]
fn a_repeated_append_happens_once_and_a_lost_one_is_noticed() {
    let mut store = cluster("a", VOLUME);
    let pod = put(&mut store, "pods", "default", "p", json!({"metadata": {"uid": "u"}}));
    write(&mut store, "log", "a");
    let mut recovered = next_epoch(&store);
    let session =
        |number| Some(Session { pod: pod.clone(), pod_uid: "u".into(), mount: 9, number, after: number - 1 });
    let extents = vec![Extent::Inline(Name::from("b"))];
    let append = FileOp::Append { ino: ino(&store, "log"), extents, attributes: Attributes::default() };
    for number in [1, 1, 2, 1] {
        commit(&mut store, session(number), append.clone()).unwrap();
    }
    assert_eq!(files(&store), ["log=abb"]);
    assert!(matches!(commit(&mut recovered, session(3), FileOp::Confirm), Err(Error::Disrupted(_))));
    put(&mut store, "pods", "default", "p", json!({"metadata": {"uid": "u"}, "status": {"phase": "Failed"}}));
    assert!(matches!(commit(&mut store, session(3), append), Err(Error::Disrupted(_))));
}

#[test]
fn a_draft_of_a_deposed_leader_is_refused() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "f", "1");
    let mut stale = Draft::new(&store);
    let op = FileOp::SetAttributes { ino: ino(&store, "f"), attributes: Attributes::default() };
    stale.apply(&request(&store, None, op)).unwrap();
    write(&mut store, "unrelated", "2");
    let revision = store.revision();
    assert!(store.apply(&stale.finish().unwrap()).is_err());
    assert!(store.all_changes_after(revision).unwrap().is_empty());
}

#[test]
fn bad_operations_change_nothing() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "d/e/f", "1");
    write(&mut store, "g/h", "2");
    let rename = |to, name: &str| FileOp::Rename {
        from: (ROOT, Name::from("d")),
        to: (to, Name::from(name)),
        replace: true,
    };
    let into_itself = rename(ino(&store, "d/e"), "x");
    assert!(matches!(commit(&mut store, None, into_itself), Err(Error::Invalid(_))));
    assert_eq!(commit(&mut store, None, rename(ROOT, "g")), Err(Error::NotEmpty));
    assert!(matches!(write_piece(&mut store, "x/../y", 1, 1), Err(Error::Invalid(_))));
    assert_eq!(write_piece(&mut store, "g/h/i", 1, 1), Err(Error::NotDirectory));
    assert_eq!(write_piece(&mut store, &"n".repeat(256), 1, 1), Err(Error::NameTooLong));
    let full = write_piece(&mut store, "new/big", 1, 1 << 20).unwrap_err();
    assert!(matches!(&full, Error::NoSpace(why) if why.contains("1Mi")), "{full}");
    assert_eq!(files(&store), ["d/e/f=1", "g/h=2"]);
}

#[test]
fn a_claim_gets_no_access_by_naming_the_volume_of_another() {
    let mut store = cluster("a", VOLUME);
    for namespace in ["other", "default"] {
        let claim = json!({"metadata": {"uid": "x"}, "spec": {"volumeName": VOLUME}});
        let key = put(&mut store, "persistentvolumeclaims", namespace, "data", claim);
        assert_eq!(Records(store.objects()).volume_of_claim(&key), None);
    }
    assert!(![LOGS, "..", "a/b", ""].into_iter().any(is_valid_handle));
}

#[test]
fn lost_commits_merge_without_undoing_newer_changes() {
    let mut old = cluster("a", VOLUME);
    for name in ["both", "removed", "newer", "lost-edit"] {
        write(&mut old, name, "0");
    }
    let mut current = next_epoch(&old);
    for name in ["both", "lost-edit", "dir/lost"] {
        write(&mut old, name, "old");
    }
    write_piece(&mut old, "piece", 3, 1000).unwrap();
    for name in ["both", "newer", "dir/new"] {
        write(&mut current, name, "new");
    }
    remove(&mut current, "removed");
    merge_all(&old, &mut current);
    assert_eq!(
        files(&current),
        [".merged-a/both=old", "both=new", "dir/lost=old", "dir/new=new", "lost-edit=old", "newer=new"]
    );
    assert_eq!(Records(current.objects()).holders(Hash([3; 32])), Some(vec![NodeId(1), NodeId(2)]));
    remove(&mut current, "lost-edit");
    assert_eq!(merge_all(&old, &mut current), 0, "a second node offers the same replica later");
}

/// Removes a file, or a directory with all in it.
fn remove_tree(store: &mut Store, path: &str) {
    let tree = Records(store.objects()).tree(VOLUME);
    let inode = tree.resolve(&names(path)).unwrap();
    for operation in tree.removal(inode.parent, names(path).pop().unwrap(), inode.kind) {
        perform(store, None, operation).unwrap();
    }
}

fn rename(store: &mut Store, from: &str, to: &str) {
    let op = FileOp::Rename { from: (ROOT, Name::from(from)), to: (ROOT, Name::from(to)), replace: true };
    commit(store, None, op).unwrap();
}

#[test]
fn removals_merge_from_both_sides_and_lose_to_changes() {
    let mut old = cluster("a", VOLUME);
    for name in ["here", "there", "edited", "renamed", "tree/sub/a", "used/a", "moved/a"] {
        write(&mut old, name, "0");
    }
    let mut current = next_epoch(&old);
    for path in ["there", "edited", "tree", "used"] {
        remove_tree(&mut old, path);
    }
    rename(&mut old, "renamed", "to");
    remove(&mut current, "here");
    rename(&mut current, "moved", "away");
    for name in ["edited", "used/new"] {
        write(&mut current, name, "new");
    }
    merge_all(&old, &mut current);
    assert_eq!(files(&current), ["away/a=0", "edited=new", "to=0", "used/new=new"]);
    assert_eq!(Records(current.objects()).tree(VOLUME).resolve(&names("tree")), Err(Error::NotFound));
    write(&mut current, "there", "0");
    assert_eq!(merge_all(&old, &mut current), 0);
}

#[test]
fn many_removals_merge_in_bounded_transactions() {
    let mut old = cluster("a", VOLUME);
    (0..2000).for_each(|number| write(&mut old, &format!("many/{number:0250}"), "x"));
    let mut current = next_epoch(&old);
    remove_tree(&mut old, "many");
    assert!(merge_all(&old, &mut current) > 1);
    assert_eq!(Records(current.objects()).tree(VOLUME).usage().files, 0);
}

#[test]
fn a_file_that_earlier_merges_placed_differently_is_not_taken_for_removed() {
    let (mut old, mut third, mut current) =
        (cluster("a", VOLUME), cluster("b", VOLUME), cluster("c", VOLUME));
    write(&mut third, "clash", "third");
    write(&mut old, "clash", "old");
    merge_all(&third, &mut old);
    merge_all(&third, &mut current);
    remove(&mut old, "clash");
    merge_all(&old, &mut current);
    assert_eq!(files(&current), ["clash=third"]);
}

#[test]
fn volumes_of_one_claim_in_two_groups_merge_in_bounded_transactions() {
    let (mut old, mut current) = (cluster("b", "pvc-2"), cluster("a", VOLUME));
    (0..1000).for_each(|number| write(&mut old, &format!("many/{number}"), &"x".repeat(500)));
    write(&mut old, "clash/file", "old");
    write(&mut current, "clash", "new");
    assert!(merge_all(&old, &mut current) > 1);
    let files = files(&current);
    assert_eq!(files[..2], [".merged-b/clash/file=old", "clash=new"]);
    assert_eq!(files.len(), 1002);
}

#[test]
fn only_unreferenced_records_are_garbage() {
    let mut store = cluster("a", VOLUME);
    for name in ["one", "copy"] {
        write_piece(&mut store, name, 1, 1000).unwrap();
    }
    remove(&mut store, "one");
    assert_eq!(garbage(&store), []);
    remove(&mut store, "copy");
    let [Garbage::Record(key, revision)] = &garbage(&store)[..] else { panic!("one piece is unused") };
    write_piece(&mut store, "again", 1, 1000).unwrap();
    let sweep = Write::delete(key.clone(), Expect::Revision(*revision));
    assert!(store.apply(&sweep.into()).is_err(), "the piece is in use again");
}

#[test]
fn file_operations_reach_replicas_and_expire_no_watch() {
    let mut store = cluster("a", VOLUME);
    let (start, mut replica) = (store.revision(), Store::from_frozen(store.freeze()));
    put(&mut store, "pods", "default", "p", json!({}));
    while store.revision().0 - start.0 <= HISTORY_LIMIT as u64 {
        write(&mut store, "f", "text");
    }
    assert_eq!(store.changes_after(start).unwrap().len(), 1);
    store.all_changes_after(start).unwrap().iter().for_each(|change| replica.follow_shared(change));
    assert_eq!((replica.revision(), files(&replica)), (store.revision(), files(&store)));
}

#[test]
fn joins_keep_an_appended_file_short_without_rewriting_it_each_time() {
    let (mut extents, mut rewritten) = (Vec::new(), 0);
    for _ in 0..10_000 {
        extents.push(Extent::Zeros(600));
        if let Some(index) = joinable_tail(&extents) {
            let size: u64 = extents.drain(index..).map(|extent| extent.size()).sum();
            extents.push(Extent::Zeros(size as u32));
            rewritten += size;
        }
        assert!(extents.len() <= 64);
    }
    assert!(rewritten < 8 * 6_000_000, "{rewritten}");
}

#[test]
fn the_stored_form_of_an_inode_is_stable() {
    let extents = vec![Extent::Inline(Name::from("a")), Extent::Piece(Hash([0; 32]), 9), Extent::Zeros(3)];
    let inode = Inode { extents, ..Inode::new(2, Kind::File, 0o644, 5) };
    assert_eq!(
        record::encode(&inode),
        "1mQIBpEZpbGXNAaQAAAWSAACTgaZJbmxpbmXEAWGBpVBpZWNlksQgAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAJgaVaZXJvcwM"
    );
}
