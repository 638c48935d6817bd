use super::*;
use std::time::Duration;

fn create(name: &str, ino: Ino) -> Operation {
    let inode = Inode::new(ino, Kind::File, 0o644, 0);
    Operation::File(FileOp::Create { parent: ROOT, name: Name::from(name), inode })
}

fn replace(ino: Ino, base: &[Extent], text: &str) -> Operation {
    let extents = vec![Extent::Inline(Name::from(text))];
    Operation::Replace { ino, base: fingerprint(base), extents, attributes: Attributes::default() }
}

#[test]
fn a_batch_stops_at_its_first_rejection_and_can_be_repeated() {
    let mut store = cluster("a", VOLUME);
    let session = session(&mut store, "p", 1);
    let operations = vec![create("out", 5), replace(5, &[], "a"), replace(5, &[], "b"), create("done", 6)];
    for _ in 0..2 {
        let outcome = batch(
            &mut store,
            VOLUME,
            Some(session.clone()),
            operations.clone(),
            &mut Reservations::default(),
        );
        assert_eq!(outcome, Outcome { done: 2, rejection: Some(Rejection::Changed) });
        assert_eq!(files(&store), ["out=a"]);
        assert_eq!(Records(store.objects()).tree(VOLUME).lookup(ROOT, b"done"), Err(Error::NotFound));
    }
}

#[test]
fn a_directory_has_the_time_of_the_file_that_a_mount_last_created_in_it() {
    let mut store = cluster("a", VOLUME);
    let session = session(&mut store, "p", 1);
    let times = [(Some(session), "a", 5), (None, "restored", 6)].map(|(session, name, ino)| {
        perform(&mut store, session, create(name, ino)).unwrap();
        Records(store.objects()).tree(VOLUME).inode(ROOT).unwrap().mtime_ns
    });
    assert_eq!(times, [0, 7]);
}

#[test]
fn a_long_batch_is_cut_to_fit_a_transaction() {
    let mut store = cluster("a", VOLUME);
    let operations = (2..5000).map(|ino| create(&ino.to_string(), ino)).collect();
    let outcome = batch(&mut store, VOLUME, None, operations, &mut Reservations::default());
    assert!(outcome.rejection.is_none() && (100..4000).contains(&outcome.done), "{outcome:?}");
}

#[test]
fn a_reserved_name_is_kept_for_its_inode_until_it_is_used_or_expires() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "d/gone", "");
    write(&mut store, "other", "1");
    let directory = ino(&store, "d");
    commit(
        &mut store,
        None,
        FileOp::Remove { parent: directory, name: Name::from("gone"), directory: false },
    )
    .unwrap();
    let name = Name::from("f");
    let reserve = |ino| Operation::Reserve { mount: 1, ino, parent: directory, name: name.clone() };
    let create = |ino| {
        let inode = Inode::new(ino, Kind::File, 0o644, 0);
        Operation::File(FileOp::Create { parent: directory, name: name.clone(), inode })
    };
    let rivals = [
        reserve(101),
        create(101),
        Operation::Link { ino: ino(&store, "other"), parent: directory, name: name.clone() },
        Operation::File(install(&store, "d/f/below", Extent::Zeros(1))),
        Operation::File(FileOp::Remove { parent: ROOT, name: Name::from("d"), directory: true }),
        Operation::File(FileOp::Rename {
            from: (ROOT, Name::from("other")),
            to: (directory, name.clone()),
            replace: true,
        }),
    ];
    let mut reservations = Reservations::default();
    let revision = store.revision();
    assert_eq!(batch(&mut store, VOLUME, None, vec![reserve(100), reserve(100)], &mut reservations).done, 2);
    for rival in rivals {
        let outcome = batch(&mut store, VOLUME, None, vec![rival.clone()], &mut reservations);
        assert_eq!(outcome.rejection, Some(Rejection::Reserved), "{rival:?}");
    }
    assert_eq!(store.revision(), revision, "a reservation costs no commit");

    reservations.advance(Duration::from_secs(31));
    let outcome =
        batch(&mut store, VOLUME, None, vec![reserve(101), create(101), create(100)], &mut reservations);
    assert_eq!(outcome, Outcome { done: 2, rejection: Some(Error::Exists.into()) });
}

#[test]
fn a_lease_holds_others_off_until_it_ends_and_is_not_renewed_while_they_wait() {
    let mut store = cluster("a", VOLUME);
    let mut reservations = Reservations::default();
    let mut run = |mount: Option<u64>, operation| {
        let session = mount.map(|mount| session(&mut store, "p", mount));
        batch(&mut store, VOLUME, session, vec![operation], &mut reservations).rejection
    };
    let lease = |mount, id| Operation::Lease { mount, id, directory: ROOT };
    let reserve =
        |mount, name: &str| Operation::Reserve { mount, ino: 9, parent: ROOT, name: Name::from(name) };
    assert_eq!(run(None, reserve(2, "theirs")), None);
    assert_eq!(run(None, lease(1, 1)), Some(Rejection::Locked));
    assert_eq!(run(Some(2), create("theirs", 9)), None);

    assert_eq!(
        [run(None, lease(1, 1)), run(None, lease(1, 2)), run(Some(1), Operation::EndLease(1))],
        [None, None, None]
    );
    assert_eq!(run(None, lease(2, 3)), Some(Rejection::Locked));
    assert_eq!(run(Some(1), create("mine", 10)), None);
    assert_eq!(run(None, reserve(2, "next")), Some(Rejection::Reserved));
    assert_eq!(run(None, lease(1, 4)), Some(Rejection::Locked));
    assert_eq!([run(Some(1), Operation::EndLease(2)), run(None, reserve(2, "next"))], [None, None]);
}

#[test]
fn a_file_lives_until_its_last_hard_link_is_gone() {
    let mut store = cluster("a", VOLUME);
    write(&mut store, "d/a", "1");
    for name in ["b", "c", "e"] {
        link(&mut store, "d/a", name).unwrap();
    }
    assert_eq!(link(&mut store, "b", "c"), Err(Error::Exists.into()));
    assert_eq!(link(&mut store, "d", "x"), Err(Error::IsDirectory.into()));
    let file = ino(&store, "b");
    perform(&mut store, None, replace(file, &[Extent::Inline(Name::from("1"))], "22")).unwrap();
    assert_eq!(files(&store), ["b=22", "c=22", "d/a=22", "e=22"]);

    for (from, to) in [("b", "c"), ("b", "moved")] {
        let op = FileOp::Rename { from: (ROOT, Name::from(from)), to: (ROOT, Name::from(to)), replace: true };
        commit(&mut store, None, op).unwrap();
    }
    write(&mut store, "d/a", "3");
    remove(&mut store, "e");
    assert_eq!(files(&store), ["c=22", "d/a=3", "moved=22"]);
    assert_eq!(Records(store.objects()).tree(VOLUME).links(file), 2);
    remove(&mut store, "c");
    remove(&mut store, "moved");
    assert_eq!(Records(store.objects()).tree(VOLUME).inode(file), Err(Error::Stale));
    assert_eq!(files(&store), ["d/a=3"]);
}

#[test]
fn a_merge_loses_no_name_of_a_linked_file() {
    let mut old = cluster("a", VOLUME);
    write(&mut old, "a", "1");
    link(&mut old, "a", "b").unwrap();
    let mut current = next_epoch(&old);
    link(&mut old, "a", "c").unwrap();
    merge_all(&old, &mut current);
    assert_eq!(files(&current), ["a=1", "b=1", "c=1"]);
}
