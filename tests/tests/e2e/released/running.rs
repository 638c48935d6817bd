//! A running cluster of the latest release is upgraded node by node, and a node of an older one is refused.

use super::latest::{self, RELEASE};
use super::previous::{finish_work, start_work};
use crate::secrets;
use crate::skim::{finish, root};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::{SOON, deployment};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const BINARY_VARIABLE: &str = "GAGGLE_RELEASED_BINARY";
const BUILT_WITHIN: Duration = Duration::from_secs(3000);

/// The program that [`BINARY_VARIABLE`] names, or a build from the Git history, which is kept in the target directory.
pub(crate) fn released_binary() -> Result<PathBuf> {
    const BUILD: &str = r#"
        mkdir -p "$1/source"; git archive "$0" | tar -x -C "$1/source"; cd "$1"
        CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
            cargo build --quiet --locked --manifest-path source/Cargo.toml --target-dir build --bin gaggle --workspace
        mv build/debug/gaggle .; rm -r source build"#;
    if let Some(binary) = std::env::var_os(BINARY_VARIABLE) {
        return Path::new(&binary).canonicalize().context(BINARY_VARIABLE);
    }
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(RELEASE);
    if !dir.join("gaggle").exists() {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-ec", BUILD, RELEASE]).arg(&dir).current_dir(root());
        finish(command, BUILT_WITHIN).with_context(|| {
            format!("cannot build commit {RELEASE}: fetch the whole Git history, or set {BINARY_VARIABLE}")
        })?;
    }
    Ok(dir.join("gaggle").canonicalize()?)
}

/// Restarts the daemon with this build, as `systemctl restart` does.
pub(crate) fn upgrade(node: &Desktop) -> Result<()> {
    node.daemon().signal(Signal::SIGUSR1)?;
    node.daemon().wait_end(SOON)?;
    node.restart_daemon()
}

/// The running containers of all pods.
fn containers(bench: &Bench) -> Result<Vec<String>> {
    let list = |node: &Desktop| node.docker("ps --quiet --filter label=gaggle.dev/container=main")?.ok();
    bench.desktops().iter().map(list).collect()
}

/// Every node commits a write, and its pod appends to a file through the mount that the released build made.
fn every_node_writes(bench: &Bench, round: usize) -> Result<()> {
    let mut names = Vec::new();
    for node in bench.desktops() {
        let name = format!("round-{round}-{}", node.name());
        node.write(&name)?;
        let next = bench.desktop(node.index() % 3 + 1);
        next.in_pod(&format!("on-{}", node.name()), &format!("echo {name} >> /data/rounds"))?;
        names.push(name);
    }
    bench.everywhere(&[1, 2, 3], &names)?;
    let lines = bench.desktop(1).in_pod("on-d1", "cat /data/rounds")?;
    ensure!(lines.lines().count() == 3 * (round + 1), "after round {round}: {lines}");
    Ok(())
}

fn upgrade_node_by_node(bench: &Bench) -> Result<()> {
    let one = bench.desktop(1);
    let before = bench.assembled(&[1, 2, 3])?;
    one.apply(&deployment("web", 3))?;
    bench.each(|node| node.mount_volume(&format!("on-{}", node.name()), "data").map(drop))?;
    one.replicas("web", 3, SOON)?;
    let running = containers(bench)?;
    every_node_writes(bench, 0)?;

    // The leader is second, so that it leads an upgraded node and its successor leads an old one or is one.
    let (leader, others) = bench.leader_and_others(&one.status()?)?;
    for (upgraded, node) in [others[0], leader, others[1]].into_iter().enumerate() {
        upgrade(node)?;
        let after = bench.assembled(&[1, 2, 3])?;
        ensure!(after.group == before.group && after.epoch == before.epoch, "{before:?} became {after:?}");
        every_node_writes(bench, upgraded + 1)?;
        ensure!(containers(bench)? == running, "upgrading {} replaced a container", node.name());
    }
    finish_work(bench)?;
    one.kubectl("scale deployment web --replicas=4")?.ok()?;
    one.replicas("web", 4, SOON)?;
    bench.expect_runs("first second")
}

#[test]
fn full_a_cluster_of_the_latest_release_is_upgraded_node_by_node() -> Result<()> {
    let released = released_binary()?;
    on_bench(3, |bench| {
        bench.each(|node| node.start_daemon_from(&released, &Up::default()))?;
        bench.assembled(&[1, 2, 3])?;
        start_work(bench, &released)?;
        latest::store(bench, &released)?;
        upgrade_node_by_node(bench)?;
        latest::the_lock_holds_until_its_pod_is_deleted(bench)?;
        latest::check(bench)
    });
    Ok(())
}

#[test]
fn full_secrets_that_ended_before_or_during_an_upgrade_are_erased() -> Result<()> {
    let released = released_binary()?;
    on_bench(3, |bench| {
        bench.each(|node| node.start_daemon_from(&released, &Up::default()))?;
        bench.assembled(&[1, 2, 3])?;
        let one = bench.desktop(1);
        one.kubectl("create secret generic edited --from-literal=word=ENDED-MARK-")?.ok()?;
        one.kubectl("create secret generic deleted --from-literal=word=ENDED-MARK-")?.ok()?;
        secrets::await_in(one, "ENDED-MARK-", &["intent.redb", "raft/"])?;
        one.kubectl("delete secret deleted")?.ok()?;
        let edit = |node: &Desktop, value: &str| {
            node.kubectl(&format!(r#"patch secret edited -p '{{"stringData":{{"word":"{value}"}}}}'"#))?.ok()
        };
        for upgraded in bench.desktops() {
            for node in bench.desktops() {
                edit(node, "ENDED-MARK-")?;
                node.kubectl("create secret generic deleted --from-literal=word=ENDED-MARK-")?.ok()?;
                node.kubectl("delete secret deleted")?.ok()?;
                edit(node, "new")?;
            }
            upgrade(upgraded)?;
            bench.assembled(&[1, 2, 3])?;
        }
        secrets::await_erasure(bench, &["ENDED-MARK-"])?;
        let left = one.list("secrets", "")?;
        ensure!(matches!(&left[..], [edited] if edited["data"]["word"] == "bmV3"), "{left:?}");
        Ok(())
    });
    Ok(())
}

/// `gaggle map` runs a new build of this node's on the node `$other`.
const BUILT_HERE: &str = r#"
docker commit -c "ENV BUILD=for-$other" $(docker create busybox) ana:1
ok $program map --image ana:1 --on kubernetes.io/hostname=$other -o out --param n=1 -- sh -c 'echo $BUILD # {n}'
is for-$other out/n-1
"#;

/// The command of the released `$program` is killed while its batches run.
const BATCHES_BEGUN: &str = r#"
given=(map --image busybox --cpu 100m --batch 1 --parallel 1 -o out --param n=1,2 -- sh -c 'sleep 100; echo {n}')
script() { gaggle volume ls -R gaggle-map:batches | grep -o '[^ ]*/batch-2\.sh$'; }
$program "${given[@]}" & old=$!; soon script; kill -KILL $old
ok gaggle "${given[@]:0:1}" --detach "${given[@]:1}"; says 'is still at work'
gaggle volume rm gaggle-map:batches/$(script)
exits 1 gaggle "${given[@]}"; says 'waits for inputs that only release 0.4.0 can send' 'gaggle workflow terminate map-'
"#;

#[test]
fn full_a_run_has_its_own_build_on_nodes_of_both_releases() -> Result<()> {
    let released = released_binary()?;
    on_bench(2, |bench| {
        let [old, new] = [1, 2].map(|index| bench.desktop(index));
        old.start_daemon_from(&released, &Up::default())?;
        new.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        let on_old = format!("program='{}' other=d2{BUILT_HERE}", released.display());
        crate::commands::script(old, "builds", &on_old)?;
        crate::commands::script(new, "builds", &format!("program=gaggle other=d1{BUILT_HERE}"))?;
        crate::commands::script(new, "batches", &format!("program='{}'{BATCHES_BEGUN}", released.display()))
            .map(drop)
    });
    Ok(())
}

#[test]
fn full_an_invitation_outlasts_the_upgrade() -> Result<()> {
    let released = released_binary()?;
    on_bench(2, |bench| {
        let [host, guest] = [1, 2].map(|index| bench.desktop(index));
        host.start_daemon_from(&released, &Up::default())?;
        bench.assembled(&[1])?;
        let line =
            format!("'{}' --data-dir '{}' invite --guests", released.display(), host.data_dir().display());
        let said = host.exec(&line)?.ok()?;
        let code = said.split_whitespace().skip_while(|word| *word != "--invitation").nth(1);
        upgrade(host)?;
        bench.assembled(&[1])?;
        guest.start_daemon(&Up::passphrase(code.context("no code")?).arg("--invitation").arg("--guest"))?;
        says(bench, host, "1 of 1 hosts and 1 guest are up")
    });
    Ok(())
}

fn says(bench: &Bench, node: &Desktop, text: &str) -> Result<()> {
    bench.wait_until(SOON, text, || {
        let status = node.gaggle("status")?;
        ensure!(status.stdout.contains(text), "{status}");
        Ok(Some(()))
    })
}

fn as_older(up: Up) -> Up {
    Up { environment: vec![("GAGGLE_IDENTIFY_AS".into(), "0.3.0".into())], ..up }
}

#[test]
fn a_node_before_0_4_is_refused_by_name_until_it_is_upgraded() {
    on_bench(3, |bench| {
        let [one, two, old] = [1, 2, 3].map(|index| bench.desktop(index));
        bench.up_with(&[3], &as_older(Up::default()))?;
        one.start_daemon(&Up::default())?;
        says(bench, one, &format!("refuses {}, whose release is older than 0.4.0", old.address()))?;
        // Longer than a new node looks for a cluster.
        std::thread::sleep(Duration::from_secs(15));
        ensure!(!one.status()?.quorum, "the new node has a cluster of its own");
        upgrade(old)?;
        two.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2, 3])?;

        old.kill_daemon()?;
        old.start_daemon(&as_older(Up::bare()))?;
        says(bench, one, "refuses d3, whose release is older than 0.4.0. Install this release")?;
        says(bench, one, "working: 2 of 3 nodes are up")?;
        one.write("meanwhile")?;
        ensure!(!old.kubectl("get configmap meanwhile")?.success(), "the old node follows the cluster");
        upgrade(old)?;
        bench.assembled(&[1, 2, 3])?;
        bench.everywhere(&[1, 2, 3], &["meanwhile".to_owned()])?;
        ensure!(!one.gaggle("status")?.stdout.contains("refuses"));
        Ok(())
    });
}
