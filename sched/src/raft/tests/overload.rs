//! Voters that are alive and connected, but slow.

use super::*;

/// The old leader dies before the others hear that its change of the voters is committed.
#[tokio::test(start_paused = true)]
async fn a_new_leader_changes_the_voters_before_its_first_commit() {
    let mut bench = Bench::new();
    bench.hub.overload(Duration::from_millis(100));
    let mut groups = bench.flock(&["b", "c"]).await;
    bench.kill("a").await;
    groups.remove("a");
    let heir = leader(groups.values()).await;
    let status = heir.status().borrow().clone();
    assert!(status.applied < status.named_at, "{status:?}");
    heir.set_voters(set(&["b", "c"])).await.unwrap();
    until(heir, |status| status.voters == set(&["b", "c"])).await;
    bench.end(groups.into_values()).await;
}
