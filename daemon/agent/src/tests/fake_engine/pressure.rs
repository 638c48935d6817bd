//! Evictions for lack of memory.

use super::*;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// Two checks of the monitor.
const TWO_CHECKS: Duration = Duration::from_millis(4500);

#[tokio::test]
async fn no_pod_is_evicted_for_the_memory_of_one_that_was_deleted() {
    let bench = bench();
    let pressure = bench.agent.monitor();
    for name in ["hog", "neighbour"] {
        bench.group.pod(name, one("app:1"));
        bench.group.until_phase(name, "Running").await;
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
