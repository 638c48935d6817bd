//! Voters that are alive and connected, but slow.

use super::*;

/// The old leader dies before the others hear that its change of the voters is committed.
#[tokio::test(start_paused = true)]
async fn a_new_leader_changes_the_voters_before_its_first_commit() {
    let mut bench = Bench::new();
    bench.hub.overload(Duration::from_millis(100));
    let mut groups = bench.cluster(&["b", "c"]).await;
    bench.kill("a").await;
    groups.remove("a");
    let heir = leader(groups.values()).await;
    let status = heir.status().borrow().clone();
    assert!(status.applied < status.named_at, "{status:?}");
    heir.set_voters(set(&["b", "c"])).await.unwrap();
    until(heir, |status| status.voters == set(&["b", "c"])).await;
    bench.end(groups.into_values()).await;
}

#[tokio::test(start_paused = true)]
async fn voters_that_need_seconds_for_a_vote_elect_a_leader() {
    for others in [&["b", "c"][..], &["b", "c", "d", "e", "f", "g"]] {
        let mut bench = Bench::new();
        let mut groups = bench.cluster(others).await;
        write(&groups["a"], "before").await;
        bench.hub.overload(Duration::from_secs(2));
        bench.kill("a").await;
        groups.remove("a");
        let commits = groups.values().map(|group| Box::pin(until(group, |status| status.caught_up)));
        let status = futures::future::select_all(commits).await.0;
        assert!(status.term <= 10, "{status:?}");
        write(&groups[&status.leader.unwrap()], "after").await;
        bench.end(groups.into_values()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn voters_that_need_seconds_for_an_append_commit_and_keep_their_leader() {
    let mut bench = Bench::new();
    let groups = bench.cluster(&["b", "c"]).await;
    let term = groups["a"].status().borrow().term;
    bench.hub.overload(2 * config::APPEND_PATIENCE);
    for name in ["x", "y"] {
        write(&groups["a"], name).await;
    }
    assert!(groups.values().all(|group| group.status().borrow().term == term));
    bench.end(groups.into_values()).await;
}

/// Holds a store's lock on another thread until the result is dropped, for at most [`PATIENCE`].
fn lock(view: View) -> std::sync::mpsc::SyncSender<()> {
    let (guard, held) = std::sync::mpsc::sync_channel(0);
    std::thread::spawn(move || view.read(|_| while held.recv_timeout(PATIENCE).is_ok() {}));
    guard.send(()).unwrap();
    guard
}

/// All voters share this test's one thread.
#[tokio::test]
async fn a_voter_with_a_locked_store_acknowledges_entries_and_applies_them_before_it_stops() {
    let mut bench = Bench::new();
    let groups = bench.cluster(&["b"]).await;
    let view = bench.view("b");
    let before = write(&groups["a"], "before").await.revision;
    reached(&view, before).await;
    let guard = lock(view.clone());
    for name in ["x", "y", "z"] {
        write(&groups["a"], name).await;
    }
    assert_eq!(view.revision(), before);

    let mut stop = Box::pin(groups["b"].stop());
    tokio::time::timeout(Duration::from_millis(200), &mut stop).await.unwrap_err();
    assert_eq!(view.revision(), before);
    drop(guard);
    stop.await;
    assert!(has(&view, "x") && has(&view, "y"));
    groups["a"].stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stuck_node_whose_raft_still_runs_is_not_elected_and_takes_no_entries() {
    let mut bench = Bench::new();
    let mut groups = bench.cluster(&["b", "c"]).await;
    let last = write(&groups["a"], "x").await.revision;
    reached(&bench.view("c"), last).await;
    let term = groups["a"].status().borrow().term;
    *bench.hub.stuck.lock().unwrap() = set(&["b", "c"]);
    bench.kill("a").await;
    groups.remove("a");
    tokio::time::sleep(PATIENCE).await;
    assert!(groups.values().all(|group| group.status().borrow().term == term));
    bench.hub.stuck.lock().unwrap().remove("c");
    until(&groups["c"], |status| status.role == Role::Leader).await;
    tokio::time::sleep(PATIENCE).await;
    assert!(!groups["c"].status().borrow().caught_up);
    bench.hub.stuck.lock().unwrap().clear();
    until(&groups["c"], |status| status.caught_up).await;
    bench.end(groups.into_values()).await;
}
