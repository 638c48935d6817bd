//! A network on which answers take longer than a leader's beat and a voter's patience with one.

use super::*;
use std::sync::atomic::AtomicBool;

/// Each way takes this long: an answer takes more than two beats, and more than half of the lease.
const ONE_WAY: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_ordered_and_a_leader_is_replaced_where_answers_are_slow() {
    let mut bench = Bench::new();
    let mut groups = bench.cluster(&["b", "c"]).await;
    bench.hub.delay(ONE_WAY);
    for name in ["x", "y"] {
        write(&groups["a"], name).await;
    }
    let term = groups["a"].status().borrow().term;
    let beats = tokio::time::Instant::now() + Timings::lan().lease * 4;
    while tokio::time::Instant::now() < beats {
        assert!(
            groups.values().all(|group| group.status().borrow().term == term),
            "an election without need"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bench.kill("a").await;
    groups.remove("a");
    let next = leader(groups.values()).await;
    assert!(next.status().borrow().term > term);
    write(next, "z").await;
    bench.end(groups.into_values()).await;
}

/// A megabyte takes a second and a half: ten times as long as a heartbeat.
const KILOBYTE: Duration = Duration::from_micros(1500);

fn large(name: &str, kilobytes: usize) -> Txn {
    put(name, &"x".repeat(kilobytes << 10))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_on_a_slow_network_catches_up_and_large_objects_are_ordered() {
    let mut bench = Bench::new();
    let leader = bench.found("a").await;
    let voter = bench.join("b", "a").await;
    leader.set_voters(set(&["a", "b"])).await.unwrap();
    // Much more than what is sent at a time, and none of it in a snapshot.
    for n in 0..60 {
        leader.propose(large(&format!("x{n}"), 50)).await.unwrap().unwrap();
    }
    bench.hub.slow_down(KILOBYTE);
    let newcomer = bench.join("c", "a").await;
    leader.set_voters(set(&["a", "b", "c"])).await.unwrap();
    until(&newcomer, |status| status.role == Role::Voter && status.quorum).await;
    // One that takes longer than a heartbeat by itself holds up nothing for ever.
    let last = leader.propose(large("large", 600)).await.unwrap().unwrap();
    for peer in ["b", "c"] {
        reached(&bench.view(peer), last.revision).await;
        assert!(has(&bench.view(peer), "x59") && has(&bench.view(peer), "large"));
    }
    bench.end([leader, voter, newcomer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newcomer_whose_snapshot_takes_longer_than_the_deadline_becomes_a_voter() {
    const DEADLINE: Duration = Duration::from_secs(4);
    let mut bench = Bench::new();
    let mut config = bench.config("a");
    config.timings.change_deadline = DEADLINE;
    let leader = bench.found_with(config).await;
    for n in 0..12 {
        leader.propose(large(&format!("x{n}"), 512)).await.unwrap().unwrap();
    }
    let raft = &leader.inner.raft;
    let last = raft.metrics().borrow().last_applied.unwrap();
    // openraft ignores the trigger while it builds a snapshot that the keeper has asked for.
    let covered = async {
        while raft.metrics().borrow().snapshot < Some(last) {
            raft.trigger().snapshot().await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(PATIENCE, covered).await.unwrap();
    raft.trigger().purge_log(last.index).await.unwrap();
    raft.wait(Some(PATIENCE)).metrics(|metrics| metrics.purged.is_some(), "purge").await.unwrap();

    bench.hub.slow_down(Duration::from_millis(1));
    let newcomer = bench.join("b", "a").await;
    let began = tokio::time::Instant::now();
    leader.set_voters(set(&["a", "b"])).await.unwrap();
    assert!(began.elapsed() > DEADLINE, "the snapshot is too small for this test");
    until(&newcomer, |status| status.role == Role::Voter).await;
    bench.end([leader, newcomer]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_waits_for_silent_peers_closes_its_log_when_it_stops() {
    let mut bench = Bench::new();
    let mut groups = bench.cluster(&["b", "c"]).await;
    write(&groups["a"], "x").await;
    bench.hub.delay(10 * PATIENCE);
    // The first append has timed out by then, and the second waits for longer.
    tokio::time::sleep(config::APPEND_PATIENCE + Duration::from_secs(1)).await;
    bench.kill("a").await;
    groups.insert("a".into(), bench.restart("a").await);
    bench.end(groups.into_values()).await;
}

/// Counts how often a snapshot's first part is sent.
struct Transfers {
    port: Arc<dyn Network>,
    begun: AtomicU64,
}

#[async_trait::async_trait]
impl Network for Transfers {
    async fn call(&self, to: &str, frame: Vec<u8>) -> Result<Vec<u8>, String> {
        if let wire::Request::Snapshot { part, .. } = wire::decode(&group_id(), 1, &frame).unwrap()
            && openraft::raft::InstallSnapshotRequest::from(part).offset == 0
        {
            self.begun.fetch_add(1, Ordering::SeqCst);
        }
        self.port.call(to, frame).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_installation_counts_as_progress_and_the_snapshot_is_sent_once() {
    let mut bench = Bench::new();
    for name in ["x", "y", "z"] {
        bench.view("a").write(|store| store.apply(&large(name, 512))).unwrap();
    }
    let config = GroupConfig { timings: Timings::lan(), ..bench.config("a") };
    let delay = config.timings.change_deadline.max(wire::SERVE_LIMIT) + Duration::from_secs(2);
    let transfers = Arc::new(Transfers { port: bench.hub.port("a"), begun: AtomicU64::new(0) });
    let leader = Group::found(config, transfers.clone(), bench.view("a"), group_id(), 1).await.unwrap();
    bench.hub.put("a", &leader);
    until(&leader, |status| status.quorum).await;
    let newcomer = bench.join("b", "a").await;

    // The installation needs the store's lock.
    let view = bench.view("b");
    let (locked, is_locked) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        view.read(|_| {
            locked.send(()).unwrap();
            std::thread::sleep(delay);
        })
    });
    is_locked.await.unwrap();
    leader.set_voters(set(&["a", "b"])).await.unwrap();
    assert!(has(&bench.view("b"), "z"));
    assert_eq!(transfers.begun.load(Ordering::SeqCst), 1);
    bench.end([leader, newcomer]).await;
}

/// A batch takes so long that another group may have been founded: its writers are not told that it counts.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_ordered_late_is_acknowledged_only_by_a_leader_that_may_still_act() {
    let mut bench = Bench::new();
    let (closes, begun) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let gate = Gate::new({
        let (closes, begun) = (closes.clone(), begun.clone());
        // Open when a batch begins, and closed when it is there.
        move |_: &Lineage, _| !closes.load(Ordering::SeqCst) || !begun.swap(true, Ordering::SeqCst)
    });
    let config = GroupConfig { gate, ..bench.config("a") };
    let leader = bench.found_with(config).await;
    let voter = bench.join("b", "a").await;
    leader.set_voters(set(&["a", "b"])).await.unwrap();
    bench.hub.slow_down(4 * KILOBYTE);
    let last = leader.propose(large("x", 320)).await.unwrap().unwrap();
    reached(&bench.view("b"), last.revision).await;
    closes.store(true, Ordering::SeqCst);
    let late = leader.propose(large("y", 320)).await.unwrap_err();
    assert!(begun.load(Ordering::SeqCst), "it was not even begun");
    assert!(late.to_string().contains("lease expired"), "{late}");
    bench.end([leader, voter]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_above_the_limit_of_earlier_releases_is_sent_and_read_again() {
    const MEBIBYTES: usize = 560;
    let mut bench = Bench::new();
    bench.view("a").write(|store| {
        for n in 0..MEBIBYTES {
            store.apply(&large(&format!("x{n}"), 1024)).unwrap();
        }
    });
    let mut config = bench.config("a");
    // So few objects get one minute in all, which is too little for an unoptimised build on a busy machine.
    config.timings.change_deadline = 5 * PATIENCE;
    let leader = bench.found_with(config).await;
    let newcomer = bench.join("b", "a").await;
    leader.set_voters(set(&["a", "b"])).await.unwrap();
    let last = format!("x{}", MEBIBYTES - 1);
    assert!(has(&bench.view("b"), &last));
    let saved = snapshot::salvage(&bench.dir("b").join(group::SNAPSHOT_FILE)).unwrap();
    assert!(has(&View::new(saved.state.into_store()), &last));
    bench.end([leader, newcomer]).await;
}
