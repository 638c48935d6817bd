use super::*;
use proptest::prelude::*;

const FILE: Ino = 7;

fn whole(mount: u64, mode: LockMode) -> Lock {
    Lock { mount, owner: 1, pid: 1, family: LockFamily::Flock, mode, start: 0, end: u64::MAX }
}

fn take(store: &mut Store, pod: &str, lock: Lock) -> Result<(), Rejection> {
    let session = session(store, pod, lock.mount);
    perform(store, Some(session), Operation::Lock { ino: FILE, lock })
}

#[test]
fn a_lock_ends_with_its_pod_whose_writes_are_then_refused() {
    let mut store = cluster("a", VOLUME);
    take(&mut store, "first", whole(1, LockMode::Exclusive)).unwrap();
    assert_eq!(take(&mut store, "second", whole(2, LockMode::Shared)), Err(Rejection::Locked));
    assert_eq!(garbage(&store), []);

    let late = session(&mut store, "first", 1);
    put(
        &mut store,
        "pods",
        "default",
        "first",
        json!({"metadata": {"uid": "first"}, "status": {"phase": "Failed"}}),
    );
    assert_eq!(garbage(&store).len(), 1);
    take(&mut store, "second", whole(2, LockMode::Exclusive)).unwrap();
    assert!(matches!(commit(&mut store, Some(late), FileOp::Confirm), Err(Error::Disrupted(_))));
}

#[test]
fn a_pod_that_mounts_again_after_a_reboot_releases_its_locks() {
    let mut store = cluster("a", VOLUME);
    take(&mut store, "first", whole(1, LockMode::Shared)).unwrap();
    take(&mut store, "second", whole(2, LockMode::Shared)).unwrap();
    take(&mut store, "second", Lock { family: LockFamily::Posix, ..whole(2, LockMode::Exclusive) }).unwrap();
    assert_eq!(take(&mut store, "second", whole(2, LockMode::Exclusive)), Err(Rejection::Locked));
    let again = session(&mut store, "first", 3);
    perform(&mut store, Some(again), Operation::ReleaseEarlierLocks).unwrap();
    assert_eq!(take(&mut store, "first", whole(3, LockMode::Exclusive)), Err(Rejection::Locked));
    take(&mut store, "second", whole(2, LockMode::Exclusive)).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn ranges_behave_like_locks_on_single_bytes(steps in prop::collection::vec((0..3usize, 0..3usize, 0..8usize, 0..8usize), 0..60)) {
        let mut table = LockTable::default();
        let mut bytes = [[LockMode::Unlocked; 8]; 3];
        for (owner, mode, one, other) in steps {
            let mode = [LockMode::Unlocked, LockMode::Shared, LockMode::Exclusive][mode];
            let range = one.min(other)..=one.max(other);
            let lock = Lock { start: *range.start() as u64, end: *range.end() as u64, ..whole(owner as u64, mode) };
            let others = (0..3).filter(|other| *other != owner).flat_map(|other| bytes[other][range.clone()].to_vec());
            let conflicts = others.into_iter().any(|held| {
                ![held, mode].contains(&LockMode::Unlocked) && [held, mode].contains(&LockMode::Exclusive)
            });
            prop_assert_eq!(table.conflict(&lock).is_some(), conflicts);
            if !conflicts {
                table.set(lock);
                bytes[owner][range].fill(mode);
            }
            prop_assert_eq!(table.has_owner_of(&lock), bytes[owner] != [LockMode::Unlocked; 8]);
        }
    }
}
