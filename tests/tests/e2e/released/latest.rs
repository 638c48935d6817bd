//! What b063d6f6 and 5dd21d6e stored opens in this build: a lock, hard links, a snapshot, a backup, and the results,
//! journals and receipts of `map`. The latter's cluster has changed its key, and also shows its [API](super::surface::api).

use super::previous::{finish_work, start_work};
use super::surface::api;
use super::{kill_and_pack, require_released_binary, tar};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::SOON;
use std::path::{Path, PathBuf};

/// Release 0.4.0.
pub(super) const RELEASE: &str = "5dd21d6e";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/released/latest.sh");
const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");

/// Runs a function of `latest.sh` on d1, with this `gaggle`.
fn run(bench: &Bench, binary: &Path, function: &str) -> Result<()> {
    let node = bench.desktop(1);
    node.make_kubeconfig()?;
    let mut command = node.command(&["bash", SCRIPT])?;
    command.args(function.split(' '));
    command.env("program", binary).env("GAGGLE_DATA_DIR", node.data_dir()).env("fixtures", FIXTURES);
    crate::skim::finish(command, 3 * SOON).map(drop)
}

/// Stores all that [`check`] reads. A pod on d2 holds a lock.
pub(super) fn store(bench: &Bench, released: &Path) -> Result<()> {
    run(bench, released, "store")?;
    let node = bench.desktop(2);
    let lock = node.mount_volume("holder", "data")?.join("lock");
    // The image has no `cluster`. The child keeps the locked file open until the node ends.
    node.exec(&format!("exec 9> '{}'; flock 9 && setsid -f sleep 3600 > /dev/null 2>&1", lock.display()))?
        .ok()
        .map(drop)
}

pub(super) fn the_lock_holds_until_its_pod_is_deleted(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let lock = node.mount_volume("rival", "data")?.join("lock");
    let cluster =
        |options: &str| node.exec(&format!("flock {options} -E 9 '{}' true; echo $?", lock.display()))?.ok();
    ensure!(cluster("-n")? == "9\n", "the lock of the released build is lost");
    node.kubectl("delete pod holder --force")?.ok()?;
    ensure!(cluster("-w 30")? == "0\n", "the lock outlasts its pod");
    Ok(())
}

pub(super) fn check(bench: &Bench) -> Result<()> {
    run(bench, &bench.layout().binary, "check")
}

fn open_fixtures(bench: &Bench, release: &str) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    bench.each(|node| tar(release, node, &["-x"]))?;
    // The fixtures lack the holder's container. Without Docker, d2 cannot see that, and the pod stays Running.
    two.kill_engine()?;
    bench.each(Desktop::restart_daemon)?;
    bench.eventually(SOON, "quorum", || Ok(one.status()?.quorum))?;
    the_lock_holds_until_its_pod_is_deleted(bench)?;
    two.start_engine()?;
    bench.assembled(&[1, 2])?;
    run(bench, &bench.layout().binary, &format!("unpack {release}"))?;
    finish_work(bench)?;
    bench.expect_runs("second")
}

fn former_passphrase(bench: &Bench) -> Result<PathBuf> {
    let file = bench.desktop(1).dir().join("former");
    std::fs::write(&file, Up::default().passphrase.unwrap_or_default())?;
    Ok(file)
}

#[test]
fn stored_data_of_0_3_opens() {
    on_bench(2, |bench| {
        open_fixtures(bench, "b063d6f6")?;
        check(bench)
    });
}

#[test]
fn stored_data_opens_and_routes_and_json_keys_remain() {
    on_bench(2, |bench| {
        open_fixtures(bench, RELEASE)?;
        let rekey = format!("rekey --yes --new-passphrase-file '{}'", former_passphrase(bench)?.display());
        let refused = bench.desktop(1).gaggle(&rekey)?.refused()?;
        ensure!(refused.contains("has or had this passphrase"), "{refused}");
        // Some keys appear only after a node's next report.
        bench.wait_until(SOON, "the released API", || {
            api::surface(bench.desktop(1))?.includes_snapshot("api").map(Some)
        })?;
        check(bench)
    });
}

#[test]
#[ignore = "overwrites the fixtures"]
fn write_fixtures() {
    require_released_binary();
    on_bench(2, |bench| {
        let released = &bench.layout().binary;
        bench.up_with(&[1], &Up::default())?;
        bench.desktop(2).start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        crate::rekey::rekey(bench.desktop(1))?;
        bench.assembled(&[1, 2])?;
        start_work(bench, released)?;
        store(bench, released)?;
        run(bench, released, &format!("pack {RELEASE}"))?;
        kill_and_pack(RELEASE, bench)
    });
    on_bench(2, |bench| {
        open_fixtures(bench, RELEASE)?;
        api::surface(bench.desktop(1))?.save("api")
    });
}
