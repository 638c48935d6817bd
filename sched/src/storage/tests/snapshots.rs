use super::*;

fn copy(store: &mut Store, from: &str, to: &str, path: &[Name]) {
    let records = Records(store.objects());
    let mut next = store.revision().0 << 20;
    let new_ino = || {
        next += 1;
        next
    };
    let operations = mirror(records.tree(from), records.tree(to), path, new_ino).unwrap();
    let done = operations.len();
    assert_eq!(
        batch(store, to, None, operations, &mut Reservations::default()),
        Outcome { done, rejection: None }
    );
}

fn unlisted(store: &mut Store, name: &str, id: u64) -> VolumeSnapshot {
    let snapshot = VolumeSnapshot {
        name: name.into(),
        id,
        taken_ns: 0,
        usage: Usage::default(),
        version: Version::default(),
    };
    copy(store, VOLUME, &snapshot.tree(VOLUME), &[]);
    snapshot
}

fn take(store: &mut Store, name: &str, id: u64) -> VolumeSnapshot {
    let snapshot = unlisted(store, name, id);
    perform(store, None, Operation::AddSnapshot(snapshot.clone())).unwrap();
    snapshot
}

/// Everything that a program can see of a tree.
fn described(store: &Store, tree: &str) -> Vec<String> {
    let links = |ino| Records(store.objects()).tree(tree).links(ino);
    let all = Walk::new(store.objects().clone(), tree, ROOT, usize::MAX);
    all.map(|(path, inode)| {
        format!("{path:?} {:?} {:?} {}", Attributes::of(&inode), inode.extents, links(inode.ino))
    })
    .collect()
}

fn apply(store: &mut Store, writes: Vec<Write>) {
    store.apply(&writes.into()).unwrap();
}

#[test]
fn a_restore_brings_back_everything_and_a_snapshot_takes_no_capacity() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "d/e/f", "1");
    write(&mut store, "file", "2");
    write_piece(&mut store, "large", 1, 1_000_000).unwrap();
    link(&mut store, "d/e/f", "link").unwrap();
    let attributes = Attributes { mode: Some(0o2770), gid: Some(9), ..Attributes::default() };
    let op = FileOp::SetAttributes { ino: ino(&store, "d"), attributes };
    commit(&mut store, None, op).unwrap();
    let before = described(&store, VOLUME);
    let tree = take(&mut store, "monday", 1).tree(VOLUME);
    assert_eq!(described(&store, &tree), before);

    let removal =
        Records(store.objects()).tree(VOLUME).removal(ino(&store, "d"), Name::from("e"), Kind::Directory);
    batch(&mut store, VOLUME, None, removal, &mut Reservations::default());
    remove(&mut store, "large");
    remove(&mut store, "file");
    write(&mut store, "file/new", "3");
    write_piece(&mut store, "other", 2, 1_000_000).unwrap();
    assert_eq!(garbage(&store), []);

    copy(&mut store, &tree, VOLUME, &names("d/e/f"));
    assert_eq!(files(&store), ["d/e/f=1", "file/new=3", "link=1"]);
    copy(&mut store, &tree, VOLUME, &[]);
    assert_eq!(described(&store, VOLUME), before);
    assert_eq!(files(&store), ["d/e/f=1", "file=2", "link=1"]);
}

#[test]
fn only_unlisted_snapshots_are_garbage() {
    let mut store = cluster("a", VOLUME);
    write_piece(&mut store, "a:b", 1, 1000).unwrap();
    let snapshot = take(&mut store, "monday", 1);
    let rival = unlisted(&mut store, "monday", 0x11);
    assert_eq!(perform(&mut store, None, Operation::AddSnapshot(rival)), Err(Error::Exists.into()));
    assert_eq!(garbage(&store).len(), 3, "the root, the file and its entry");

    let deletion = Records(store.objects()).snapshot_deletion(VOLUME, &snapshot);
    assert_eq!(deletion.len(), 4);
    apply(&mut store, deletion);
    assert_eq!((garbage(&store).len(), described(&store, VOLUME).len()), (3, 1));
}

#[test]
fn a_merge_carries_new_snapshots_over_but_not_deleted_ones() {
    let mut old = cluster("a", VOLUME);
    write(&mut old, "d/f", "1");
    let deleted = take(&mut old, "deleted", 1);
    let mut current = next_epoch(&old);
    let deletion = Records(current.objects()).snapshot_deletion(VOLUME, &deleted);
    apply(&mut current, deletion);
    take(&mut current, "both", 2);
    write(&mut old, "d/f", "2");
    let lost = take(&mut old, "both", 3).tree(VOLUME);
    merge_all(&old, &mut current);
    let names: Vec<_> =
        Records(current.objects()).snapshots(VOLUME).into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["both", "both-merged"]);
    assert_eq!(described(&current, &lost), described(&old, &lost));
    assert_eq!(garbage(&current), []);
}

#[test]
fn a_deleted_volume_is_kept_and_is_either_restored_or_purged() {
    let mut store = cluster("a", VOLUME);
    write_piece(&mut store, "f", 1, 1000).unwrap();
    take(&mut store, "monday", 1);
    let key = Key::new(crate::claims::VOLUMES, "", VOLUME);
    let keep = |store: &Store| Records(store.objects()).keep_files(store.get(&key).unwrap(), 5);
    let writes = vec![keep(&store).unwrap(), Write::delete(key.clone(), Expect::Any)];
    apply(&mut store, writes);
    assert_eq!(garbage(&store), []);

    let records = Records(store.objects());
    assert_eq!(Demand::of(records).unwrap()[&Hash([1; 32])].copies, 0);
    assert!(records.undeletion(VOLUME, "another-namespace").is_none());
    let undeletion = records.undeletion(VOLUME, "default").unwrap();
    let purge = records.purge(&records.deleted_volumes()[0]);
    apply(&mut store, purge);
    assert!(store.apply(&undeletion.into()).is_err());
    assert_eq!((Records(store.objects()).file_count(), garbage(&store).len()), (0, 1));
}
