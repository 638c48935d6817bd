//! What release b063d6f6 stored opens in this build: a lock, hard links, a snapshot, a backup, and the results,
//! journals and receipts of `map`. The same cluster then shows its [API](super::surface::api).

use super::previous::{finish_work, start_work};
use super::surface::api;
use super::{kill_and_pack, require_released_binary, tar};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::SOON;
use std::path::Path;

pub const RELEASE: &str = "b063d6f6";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/released/latest.sh");

/// Runs a function of `latest.sh` on d1, with this `gaggle`.
fn run(bench: &Bench, binary: &Path, function: &str) -> Result<()> {
    let node = bench.desktop(1);
    node.make_kubeconfig()?;
    let mut command = node.command(&["bash", SCRIPT, function])?;
    let fixture = format!("{}/fixtures/{RELEASE}-client.tar.gz", env!("CARGO_MANIFEST_DIR"));
    command.env("program", binary).env("GAGGLE_DATA_DIR", node.data_dir()).env("fixture", fixture);
    crate::skim::finish(command, 3 * SOON).map(drop)
}

/// Stores all that [`check`] reads. A pod on d2 holds a lock.
pub fn store(bench: &Bench, released: &Path) -> Result<()> {
    run(bench, released, "store")?;
    let node = bench.desktop(2);
    let lock = node.mount_volume("holder", "data")?.join("lock");
    // The image has no `flock`. The child keeps the locked file open until the node ends.
    node.exec(&format!("exec 9> '{}'; flock 9 && setsid -f sleep 3600 > /dev/null 2>&1", lock.display()))?
        .ok()
        .map(drop)
}

pub fn the_lock_holds_until_its_pod_is_deleted(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let lock = node.mount_volume("rival", "data")?.join("lock");
    let flock =
        |options: &str| node.exec(&format!("flock {options} -E 9 '{}' true; echo $?", lock.display()))?.ok();
    ensure!(flock("-n")? == "9\n", "the lock of the released build is lost");
    node.kubectl("delete pod holder --force")?.ok()?;
    ensure!(flock("-w 30")? == "0\n", "the lock outlasts its pod");
    Ok(())
}

pub fn check(bench: &Bench) -> Result<()> {
    run(bench, &bench.layout().binary, "check")
}

fn open_fixtures(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    bench.each(|node| tar(RELEASE, node, &["-x"]))?;
    // The fixtures lack the holder's container. Without Docker, d2 cannot see that, and the pod stays Running.
    two.kill_engine()?;
    bench.each(Desktop::restart_daemon)?;
    bench.wait_until(SOON, "quorum", || Ok(one.status()?.quorum.then_some(())))?;
    the_lock_holds_until_its_pod_is_deleted(bench)?;
    two.start_engine()?;
    bench.assembled(&[1, 2])?;
    run(bench, &bench.layout().binary, "unpack")?;
    check(bench)?;
    finish_work(bench)?;
    bench.expect_runs("second")
}

#[test]
fn stored_data_opens_and_routes_and_json_keys_remain() {
    on_bench(2, |bench| {
        open_fixtures(bench)?;
        // Some keys appear only after a node's next report.
        bench.wait_until(SOON, "the released API", || {
            api::surface(bench.desktop(1))?.includes_snapshot("api").map(Some)
        })
    });
}

#[test]
#[ignore = "overwrites the fixtures"]
fn write_fixtures() {
    require_released_binary();
    on_bench(2, |bench| {
        let released = &bench.layout().binary;
        bench.desktop(1).start_daemon(&Up::default())?;
        bench.assembled(&[1])?;
        bench.desktop(2).start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        start_work(bench, released)?;
        store(bench, released)?;
        run(bench, released, "pack")?;
        kill_and_pack(RELEASE, bench)
    });
    on_bench(2, |bench| {
        open_fixtures(bench)?;
        api::surface(bench.desktop(1))?.save("api")
    });
}
