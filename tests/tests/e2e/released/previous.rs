//! A volume, a half-done workflow and `map` results of release 47b1b39 survive an upgrade to this build, both in its
//! data directories and in a running cluster. A running cluster of the [latest] release is upgraded in the same way.

use super::{kill_and_pack, latest, reports_no_damage, require_released_binary, tar};
use crate::secrets;
use crate::skim::{finish, root};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::{SOON, deployment};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const RELEASE: &str = "47b1b39";
const BINARY_VARIABLE: &str = "GAGGLE_RELEASED_BINARY";
const BUILT_WITHIN: Duration = Duration::from_secs(3000);
const WORKFLOW: &str = include_str!("../../../workflows/half-done.yaml");

/// The inputs of `map`, and the files in the volume.
const FILES: &str = r#"
rm -rf work; mkdir -p work/tree/sub; cd work
echo one > tree/a; seq 500 > tree/sub/b; : > tree/empty; ln -s a tree/link
printf '#!/bin/sh\n' > tree/run; chmod 755 tree/run
map() { gaggle map --image "$image" -o out --reduce 'cat {inputs} | sort -n' tree/a tree/sub/b -- sh -c 'wc -l < {input}'; }
"#;

/// Results are keyed by the image's ID, which depends on the machine's busybox. So the ID is kept in the cluster.
const START: &str = r#"
gaggle volume create data; gaggle volume put tree data:
image=$(docker image inspect --format '{{.Id}}' busybox)
kubectl create configmap image --from-literal=id="$image"
map
"#;

const CHECK: &str = r#"
mkdir back; gaggle volume get data:tree back; diff -r --no-dereference tree back/tree; test -x back/tree/run
image=$(kubectl get configmap image -o 'jsonpath={.data.id}')
# The line of --reduce had a pipe, so it would run again.
count() { gaggle map --image "$image" -o out "$@" -- sh -c 'wc -l < {input}' | grep "0 done, $# up to date, 0 failed"; }
if gaggle volume ls -R gaggle-map:tasks | grep output/sub/b; then
    count tree/a tree/sub/b; test "$(cat out/a out/sub/b | xargs)" = '1 500'
else
    # Release 47b1b39 hid directories from the command, so its results count only under bare names.
    count tree/a; count tree/sub/b; test "$(cat out/a out/b | xargs)" = '1 500'
fi
"#;

/// Runs a script on d1, with this build of `gaggle`.
fn script(bench: &Bench, binary: &Path, text: &str) -> Result<()> {
    let node = bench.desktop(1);
    node.make_kubeconfig()?;
    let gaggle =
        format!("gaggle() {{ '{}' --data-dir '{}' \"$@\"; }}", binary.display(), node.data_dir().display());
    node.exec(&format!("{gaggle}; set -ex; cd{FILES}{text}"))?.ok().map(drop)
}

#[track_caller]
fn logged(bench: &Bench, text: &str) -> Result<()> {
    bench.wait_until(SOON, &format!("the workflow to log {text:?}"), || {
        // With the fixtures it also reports the attempt whose container is gone, and exits with 1.
        let log = bench.desktop(1).gaggle("workflow logs half-done")?;
        ensure!(log.stdout.contains(text), "{log}");
        Ok(Some(()))
    })
}

pub fn start_work(bench: &Bench, released: &Path) -> Result<()> {
    script(bench, released, START)?;
    bench.desktop(1).apply(WORKFLOW)?;
    logged(bench, "waiting")
}

pub fn finish_work(bench: &Bench) -> Result<()> {
    script(bench, &bench.layout().binary, CHECK)?;
    bench.each(Desktop::unblock_jobs)?;
    bench.desktop(1).gaggle("workflow wait half-done")?.ok()?;
    logged(bench, "first step's log")?;
    logged(bench, "first step's artifact, first step's parameter")?;
    bench.each(reports_no_damage)
}

#[test]
fn data_directories_open_with_their_volume_workflow_and_map_results() {
    on_bench(2, |bench| {
        bench.each(|node| tar(RELEASE, node, &["-x"]))?;
        bench.each(Desktop::restart_daemon)?;
        bench.assembled(&[1, 2])?;
        finish_work(bench)?;
        bench.desktop(2).start_on_volume("reader", "data", "cat tree/link")?;
        ensure!(bench.desktop(2).log_of_succeeded("reader")? == "one\n", "a pod reads other data");
        bench.expect_runs("second")
    });
}

#[test]
#[ignore = "overwrites the fixtures"]
fn write_fixtures() {
    require_released_binary();
    on_bench(2, |bench| {
        bench.desktop(1).start_daemon(&Up::default())?;
        bench.assembled(&[1])?;
        bench.desktop(2).start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        start_work(bench, &bench.layout().binary)?;
        kill_and_pack(RELEASE, bench)
    });
}

/// The program that `variable` names, or a build from the Git history, which is kept in the target directory.
pub fn released_binary(release: &str, variable: &str) -> Result<PathBuf> {
    const BUILD: &str = r#"
        mkdir -p "$1/source"; git archive "$0" | tar -x -C "$1/source"; cd "$1"
        CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
            cargo build --quiet --locked --manifest-path source/Cargo.toml --target-dir build --bin gaggle --workspace
        mv build/debug/gaggle .; rm -r source build"#;
    if let Some(binary) = std::env::var_os(variable) {
        return Path::new(&binary).canonicalize().context(variable.to_owned());
    }
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(release);
    if !dir.join("gaggle").exists() {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-ec", BUILD, release]).arg(&dir).current_dir(root());
        finish(command, BUILT_WITHIN).with_context(|| {
            format!("cannot build commit {release}: fetch the whole Git history, or set {variable}")
        })?;
    }
    Ok(dir.join("gaggle").canonicalize()?)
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

fn start_cluster(bench: &Bench, released: &Path) -> Result<()> {
    bench.each(|node| node.start_daemon_from(released, &Up::default()))?;
    bench.assembled(&[1, 2, 3])?;
    start_work(bench, released)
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
        // As `systemctl restart` does.
        node.daemon().signal(Signal::SIGUSR1)?;
        node.daemon().wait_end(SOON)?;
        node.restart_daemon()?;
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
fn full_a_running_cluster_is_upgraded_node_by_node() -> Result<()> {
    let released = released_binary(RELEASE, BINARY_VARIABLE)?;
    on_bench(3, |bench| {
        start_cluster(bench, &released)?;
        upgrade_node_by_node(bench)
    });
    Ok(())
}

#[test]
fn full_a_cluster_of_the_latest_release_is_upgraded_node_by_node() -> Result<()> {
    let released = released_binary(latest::RELEASE, "GAGGLE_LATEST_BINARY")?;
    on_bench(3, |bench| {
        start_cluster(bench, &released)?;
        latest::store(bench, &released)?;
        upgrade_node_by_node(bench)?;
        latest::the_lock_holds_until_its_pod_is_deleted(bench)?;
        latest::check(bench)
    });
    Ok(())
}

#[test]
fn full_secrets_that_ended_before_or_during_an_upgrade_are_erased() -> Result<()> {
    let released = released_binary(latest::RELEASE, "GAGGLE_LATEST_BINARY")?;
    on_bench(3, |bench| {
        bench.each(|node| node.start_daemon_from(&released, &Up::default()))?;
        bench.assembled(&[1, 2, 3])?;
        let one = bench.desktop(1);
        one.kubectl("create secret generic edited --from-literal=word=ENDED-MARK-")?.ok()?;
        one.kubectl("create secret generic deleted --from-literal=word=ENDED-MARK-")?.ok()?;
        secrets::await_in(bench, one, "ENDED-MARK-", &["intent.redb", "raft/"])?;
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
            upgraded.daemon().signal(Signal::SIGUSR1)?;
            upgraded.daemon().wait_end(SOON)?;
            upgraded.restart_daemon()?;
            bench.assembled(&[1, 2, 3])?;
        }
        secrets::await_erasure(bench, &["ENDED-MARK-"])?;
        let left = one.list("secrets", "")?;
        ensure!(matches!(&left[..], [edited] if edited["data"]["word"] == "bmV3"), "{left:?}");
        Ok(())
    });
    Ok(())
}

#[test]
fn full_files_are_served_once_every_node_is_upgraded() -> Result<()> {
    let released = released_binary(latest::RELEASE, "GAGGLE_LATEST_BINARY")?;
    on_bench(2, |bench| {
        let [new, old] = [1, 2].map(|index| bench.desktop(index));
        new.start_daemon(&Up::default())?;
        old.start_daemon_from(&released, &Up::default())?;
        bench.assembled(&[1, 2])?;
        let line = "map --in-place --image busybox --on kubernetes.io/hostname=d2 -o ~/out /etc/passwd -- cat {input}";
        for (node, why) in [(new, "upgrade or evict d2"), (old, "needs gaggle 0.4.0 or later")] {
            let refused = node.gaggle(line)?;
            ensure!(refused.stderr.contains(why), "{refused}");
        }
        let refused = new.gaggle("rekey --yes")?.refused()?;
        ensure!(refused.contains("before release 0.4: upgrade or evict d2"), "{refused}");
        old.stop_daemon()?;
        old.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        new.gaggle(line)?.ok()?;
        new.exec("cmp /etc/passwd ~/out/passwd")?.ok().map(drop)
    });
    Ok(())
}

#[test]
fn full_volume_features_wait_until_every_node_is_upgraded() -> Result<()> {
    let released = released_binary(RELEASE, BINARY_VARIABLE)?;
    on_bench(2, |bench| {
        let [old, new] = [1, 2].map(|index| bench.desktop(index));
        old.start_daemon_from(&released, &Up::default())?;
        bench.assembled(&[1])?;
        new.start_daemon(&Up::default())?;
        ensure!(bench.assembled(&[1, 2])?.leader.as_deref() == Some("d1"), "the old node must lead");
        new.gaggle("volume create data")?.ok()?;
        let mounts = [old.mount_volume("old", "data")?, new.mount_volume("new", "data")?];
        let run = |node: &Desktop, script: &str| {
            node.exec(&format!("set -e; cd '{}'; {script}", mounts[node.index() - 1].display()))
        };
        run(new, "seq 2000000 > large; seq 500 > small; echo x | dd of=large bs=1 seek=9 conv=notrunc; flock small true")?.ok()?;
        let sums = "md5sum large small";
        ensure!(run(old, sums)?.ok()? == run(new, sums)?.ok()?);
        ensure!(run(new, "ln small link")?.refused()?.contains("not permitted"));
        ensure!(new.gaggle("volume snapshot data")?.refused()?.contains("upgrade or evict"));
        new.gaggle("volume check")?.ok()?;
        bench.wait_until(SOON, "the warnings", || {
            let events = new.gaggle("describe pod new")?.ok()?;
            Ok((events.contains("locks hold only within") && events.contains("cannot create a hard link"))
                .then_some(()))
        })?;

        old.daemon().signal(Signal::SIGUSR1)?;
        old.daemon().wait_end(SOON)?;
        old.restart_daemon()?;
        bench.assembled(&[1, 2])?;
        bench.wait_until(SOON, "a snapshot", || new.gaggle("volume snapshot data")?.ok().map(Some))?;
        run(new, "ln small link")?.ok()?;
        run(old, "echo more >> link; rm small")?.ok()?;
        ensure!(run(new, "tail -n 2 link")?.ok()? == "500\nmore\n");
        Ok(())
    });
    Ok(())
}

#[test]
fn full_a_guest_waits_until_the_leader_is_upgraded() -> Result<()> {
    let released = released_binary(RELEASE, BINARY_VARIABLE)?;
    on_bench(2, |bench| {
        let [host, guest] = [1, 2].map(|index| bench.desktop(index));
        let says = |text: &str| {
            bench.wait_until(SOON, text, || Ok(guest.gaggle("status")?.stdout.contains(text).then_some(())))
        };
        host.start_daemon_from(&released, &Up::default())?;
        bench.assembled(&[1])?;
        guest.start_daemon(&Up::default().arg("--guest"))?;
        says("the leader d1 runs a release without guests")?;
        host.write("meanwhile")?;
        ensure!(host.list("nodes", "")?.len() == 1 && host.status()?.roster == 1);
        host.daemon().signal(Signal::SIGUSR1)?;
        host.daemon().wait_end(SOON)?;
        host.restart_daemon()?;
        says("1 of 1 hosts and 1 guest are up")
    });
    Ok(())
}

/// `gaggle map` runs a new build of this node's on the node `$other`.
const BUILT_HERE: &str = r#"
docker commit -c "ENV BUILD=for-$other" $(docker create busybox) ana:1
ok $program map --image ana:1 --on kubernetes.io/hostname=$other -o out --param n=1 -- sh -c 'echo $BUILD # {n}'
is for-$other out/n-1
"#;

#[test]
fn full_a_run_has_its_own_build_on_nodes_of_both_releases() -> Result<()> {
    let released = released_binary("5dd21d6e", "GAGGLE_0_4_BINARY")?;
    on_bench(2, |bench| {
        let [old, new] = [1, 2].map(|index| bench.desktop(index));
        old.start_daemon_from(&released, &Up::default())?;
        new.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        let on_old = format!("program='{}' other=d2{BUILT_HERE}", released.display());
        crate::commands::script(old, "builds", &on_old)?;
        crate::commands::script(new, "builds", &format!("program=gaggle other=d1{BUILT_HERE}")).map(drop)
    });
    Ok(())
}
