//! Evictions for lack of memory.

use super::*;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// Two checks of the monitor.
const TWO_CHECKS: Duration = Duration::from_millis(4500);

#[tokio::test(start_paused = true)]
async fn no_pod_is_evicted_for_the_memory_of_one_that_was_deleted() {
    let bench = bench();
    let pressure = bench.agent.monitor();
    for name in ["hog", "neighbour"] {
        bench.group.run(name, one("app:1")).await;
    }
    let [hog, neighbour] = ["hog", "neighbour"].map(|name| bench.engine.ids(name, "main").remove(0));
    bench.engine.state().lingering.push(hog.clone());
    bench.group.vanish("hog");
    let stop = format!("stop {hog}");
    bench.until_engine("the stop", |it| it.state().calls.iter().any(|call| call.starts_with(&stop))).await;

    bench.engine.takes(&hog, 0, 90 * MIB);
    bench.engine.takes(&neighbour, 0, 8 * MIB);
    bench.engine.state().memory_cap = Some(100 * MIB);
    tokio::time::sleep(TWO_CHECKS).await;
    assert!(pressure.borrow().memory.is_some());
    assert!(bench.runs("hog") && bench.runs("neighbour"));

    // Now the shortage would outlast the deleted pod.
    bench.engine.takes(&neighbour, 0, 98 * MIB);
    assert_eq!(bench.group.until_phase("neighbour", "Failed").await["reason"], "Evicted");
    bench.engine.state().lingering.clear();
    bench.agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_memory_of_a_pod_that_waits_for_a_merge_is_not_free() {
    let bench = bench();
    let _pressure = bench.agent.monitor();
    bench.group.pod("waiting", one("app:1"));
    bench.group.change("waiting", |pod| {
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet",
            "name": "web", "uid": "of-the-old-group", "controller": true}]);
    });
    bench.group.until_phase("waiting", "Running").await;
    bench.turn_to_another_group(&[("", "nodes", NODE, json!({"metadata": {"name": NODE, "uid": "n"}}))]);
    bench.group.run("hog", one("app:1")).await;

    for name in ["waiting", "hog"] {
        bench.engine.takes(&bench.engine.ids(name, "main").remove(0), 0, 49 * MIB);
    }
    bench.engine.state().memory_cap = Some(100 * MIB);
    assert_eq!(bench.group.until_phase("hog", "Failed").await["reason"], "Evicted");
    assert!(bench.runs("waiting"));
    bench.agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn evictions_keep_a_cap_that_the_kernel_applies_only_per_container() {
    let bench = bench();
    let _pressure = bench.agent.monitor();
    for (name, mib) in [("hog", 70), ("neighbour", 40)] {
        bench.group.run(name, one("app:1")).await;
        bench.engine.takes(&bench.engine.ids(name, "main").remove(0), 0, mib * MIB);
    }
    bench.engine.state().unenforced_memory_cap = Some(100 * MIB);
    assert_eq!(bench.group.until_phase("hog", "Failed").await["reason"], "Evicted");
    tokio::time::sleep(4 * TWO_CHECKS).await;
    assert!(bench.runs("neighbour"));
    bench.agent.stop().await;
}
