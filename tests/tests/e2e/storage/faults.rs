//! Volumes and logs through lost disks, corruption, partitions and shutdowns.

use super::{at_home, contains, eventually_says, pieces, with_grace};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, on_cluster, poll};
use gaggle_lab::testing::kube::SOON;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;

#[track_caller]
fn await_copies(bench: &Bench, wanted: usize) -> Result<()> {
    bench.wait_until(SOON, &format!("{wanted} copies of pieces"), || {
        let found: Vec<_> = bench.desktops().iter().flat_map(pieces).flatten().collect();
        ensure!(found.len() == wanted, "{found:?}");
        Ok(Some(()))
    })
}

/// The bytes of each piece on a node, by name.
fn piece_sizes(node: &Desktop) -> Result<BTreeMap<OsString, u64>> {
    let paths = pieces(node)?;
    paths
        .iter()
        .map(|path| Ok((path.file_name().context("no name")?.into(), path.metadata()?.len())))
        .collect()
}

/// Makes a node's copies look as if nothing had touched them for a month.
fn age_copies(node: &Desktop) -> Result<()> {
    at_home(node, "touch -d '30 days ago' $GAGGLE_DATA_DIR/storage/pieces/*")?.ok().map(drop)
}

/// Writes random bytes to a file of the volume and returns their checksum.
fn put(node: &Desktop, name: &str) -> Result<String> {
    at_home(
        node,
        &format!("head -c 100000 /dev/urandom > f; gaggle volume put f data:{name} >&2; md5sum < f"),
    )?
    .ok()
}

fn checksum(node: &Desktop, name: &str) -> Result<String> {
    at_home(node, &format!("gaggle volume get data:{name} - > f; md5sum < f"))?.ok()
}

#[test]
fn files_and_logs_survive_corruption_and_a_lost_disk() {
    on_bench(3, |bench| {
        bench.up_with(&[1, 2, 3], &with_grace(10))?;
        let (first, lost) = (bench.desktop(1), bench.desktop(3));
        first.gaggle("volume create data")?.ok()?;

        let sum = put(first, "rots")?;
        let holder = || {
            bench
                .desktops()
                .iter()
                .find(|node| pieces(node).is_ok_and(|all| all.len() == 1))
                .context("no copy")
        };
        let read = holder()?;
        fs::write(&pieces(read)?[0], vec![0; 100_000])?;
        ensure!(checksum(read, "rots")? == sum, "a corrupt piece was served");
        await_copies(bench, 2)?;
        poll(SOON, "the repair's record", || first.gaggle("volume check")?.ok().map(Some))?;

        let unread = holder()?;
        let copy = pieces(unread)?.remove(0);
        let intact = fs::read(&copy)?;
        fs::write(&copy, vec![0; 100_000])?;
        age_copies(unread)?;
        bench.eventually(SOON, "the scrub to replace a corrupt copy", || {
            let copies = bench.desktops().iter().flat_map(pieces).flatten();
            Ok(copies.filter(|copy| fs::read(copy).is_ok_and(|bytes| bytes == intact)).count() == 2)
        })?;
        first.gaggle("volume rm data:rots")?.ok()?;

        first.mount_volume("orphan", "data")?;
        kill(Pid::from_raw(first.mount_process().context("no mount process")? as i32), Signal::SIGKILL)?;
        contains(first.pod_in("orphan", &["Failed"])?["status"].to_string(), "DisruptionTarget")?;

        lost.start_on_volume("talker", "data", "seq 500; printf '%040000d\nlast' 1")?;
        let log =
            (1..=500).map(|line| format!("{line}\n")).collect::<String>() + &format!("{:040000}\nlast", 1);
        ensure!(first.log_of_succeeded("talker")? == log);
        let log_bytes = poll(SOON, "the log to be stored", || {
            let bytes = first.gaggle("status -o json")?.json()?["storage"]["logs"]["bytes"].as_u64();
            Ok(bytes.filter(|bytes| *bytes > 40_000))
        })?;
        lost.docker("container prune --force")?.ok()?;
        ensure!(lost.kubectl("logs talker")?.ok()? == log, "the log went with its container");

        lost.start_on_volume(
            "writer",
            "data",
            "dd if=/dev/urandom of=/f bs=1000000 count=20; dd if=/f of=result bs=1M; md5sum < /f > sum",
        )?;
        first.pod_in("writer", &["Succeeded"])?;
        let held = lost.mount_volume("locker", "data")?;
        let at_once =
            r#"{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": 0}"#;
        first
            .kubectl(&format!(r#"patch pod locker -p '{{"spec": {{"tolerations": [{at_once}]}}}}'"#))?
            .ok()?;
        let holder =
            lost.start(&format!("flock '{}/lock' sh -c 'echo locked; sleep 600'", held.display()))?;
        holder.wait_for("locked", SOON)?;
        let lock = first.mount_volume("successor", "data")?.join("lock");
        first.exec(&format!("! flock -n '{}' true", lock.display()))?.ok()?;
        lost.lose_disk()?;
        eventually_says(first, "status", "volume default/data: 19.07 MiB lacks a second copy; switch on d3")?;
        first
            .exec(&format!("flock -w 60 '{}' true", lock.display()))?
            .ok()
            .context("a lock outlived its node")?;
        ensure!(checksum(first, "result")? == first.gaggle("volume get data:sum -")?.ok()?);
        ensure!(first.kubectl("logs talker")?.ok()? == log, "the log went with its node");
        ensure!(first.kubectl("logs talker --tail 1")?.ok()? == "last");

        // The result and the log are repaired, and the removed file is collected.
        eventually(SOON, "the repair", || Ok(!first.gaggle("status")?.ok()?.contains("second copy")))?;
        // The number of pieces varies, because a periodic commit during the write ends one early.
        bench.wait_until(SOON, "one copy of each on both nodes, and nothing else", || {
            let own = piece_sizes(first)?;
            let other = piece_sizes(bench.desktop(2))?;
            ensure!(own == other && own.values().sum::<u64>() == 20_000_000 + log_bytes, "{own:?} {other:?}");
            Ok(Some(()))
        })
    });
}

#[test]
fn full_files_survive_a_split_cluster_and_a_night() {
    on_cluster(3, |bench| {
        let [first, second, apart] = [1, 2, 3].map(|index| bench.desktop(index));
        first.gaggle("volume create data")?.ok()?;
        let mut files = vec![("before".to_owned(), put(first, "before")?)];
        for node in [first, apart] {
            put(node, &format!("removed-on-{}", node.name()))?;
        }
        let mount = apart.mount_volume("idle", "data")?;

        bench.partition(&[&[1, 2], &[3]])?;
        apart.loses_quorum(SOON)?;
        let waiting = format!("timeout --foreground -s KILL 1 mkdir '{}/waits'; echo $?", mount.display());
        ensure!(apart.exec(&waiting)?.ok()? == "137\n", "without quorum a write waits, and can be killed");
        poll(SOON, "d3 to recover", || apart.gaggle("recover --yes")?.ok().map(Some))?;
        let mut versions = Vec::new();
        for node in [first, apart] {
            files.push((node.name(), put(node, &node.name())?));
            versions.push(put(node, "both")?);
            node.gaggle(&format!("volume rm data:removed-on-{}", node.name()))?.ok()?;
        }
        bench.heal()?;
        bench.assembled(&[1, 2, 3])?;
        eventually_says(second, "describe pvc data", "VolumeMergeConflict")?;
        let merged = at_home(
            second,
            "gaggle volume get data: all >&2; md5sum < all/both; cat all/.merged-*/both | md5sum",
        )?
        .ok()?;
        ensure!(versions.iter().all(|sum| merged.contains(sum)), "a version is lost: {versions:?}, {merged}");
        ensure!(!second.gaggle("volume ls data")?.ok()?.contains("removed"), "a removed file has returned");

        first.stop_daemon()?;
        second.stop_daemon()?;
        files.push(("late".to_owned(), put(apart, "late")?));
        apart.stop_daemon()?;
        bench.each_of(&[1, 2], Desktop::restart_daemon)?;
        eventually(SOON, "two nodes to resume", || Ok(first.status()?.quorum))?;
        files.push(("early".to_owned(), put(first, "early")?));
        apart.restart_daemon()?;
        eventually_says(first, "volume ls data", "late")?;
        for (name, sum) in files {
            ensure!(checksum(first, &name)? == sum, "{name} differs");
        }
        Ok(())
    });
}

#[test]
fn a_leaving_node_hands_over_its_last_copies_and_a_full_disk_is_reported() {
    on_bench(2, |bench| {
        let (leaves, stays) = (bench.desktop(1), bench.desktop(2));
        stays.small_disk(80)?;
        bench.up_with(&[1], &Up::default())?;
        leaves.gaggle("volume create data")?.ok()?;
        let sum = put(leaves, "only")?;
        contains(leaves.gaggle("status")?.ok()?, "lacks a second copy")?;
        stays.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        leaves.down()?;
        ensure!(checksum(stays, "only")? == sum && !leaves.data_dir().join("storage").exists());

        // A deleted volume is kept until its space is needed.
        let upload = |name: &str, megabytes: u32| {
            let script = format!(
                "gaggle volume create {name}; head -c {megabytes}M /dev/urandom > f; gaggle volume put f {name}:"
            );
            at_home(stays, &script)?.ok()
        };
        upload("old", 30)?;
        stays.gaggle("volume rm -r old")?.ok()?;
        eventually_says(stays, "volume ls --deleted", "old")?;
        upload("new", 40)?;
        contains(stays.gaggle("volume restore old")?.refused()?, "no deleted volume is named old")?;
        ensure!(checksum(stays, "only")? == sum, "a piece in use was deleted");

        stays.start_on_volume("filler", "data", "! dd if=/dev/urandom of=f bs=1M count=100")?;
        contains(stays.log_of_succeeded("filler")?, "No space left on device")?;
        eventually_says(stays, "describe pod filler", "the disk of node d2 is nearly full")
    });
}

#[test]
fn full_deleted_volumes_and_logs_are_collected() {
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        bench.up_with(&[1], &with_grace(4))?;
        node.gaggle("volume create data")?.ok()?;
        node.start_on_volume("writer", "data", "seq 1000 | tee f")?;
        node.log_of_succeeded("writer")?;
        await_copies(bench, 2)?;
        at_home(node, "gaggle delete pod writer; gaggle volume rm -r data")?.ok()?;
        await_copies(bench, 0)?;
        eventually(SOON, "the idle mount process to exit", || Ok(node.mount_process().is_none()))
    });
}

#[test]
fn full_a_power_cut_leaves_no_marker_without_its_output() {
    on_cluster(3, |bench| {
        let [reader, writer] = [1, 3].map(|index| bench.desktop(index));
        let program = "import os, sys; os.dup2(os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), 1); os.write(1, os.urandom(3000000))";
        bench.shape_links(50)?;
        let mut writers = Vec::new();
        for volume in ["close", "fsync"] {
            reader.gaggle(&format!("volume create {volume} --durability {volume}"))?.ok()?;
            let mount = writer.mount_volume(volume, volume)?;
            writers.push(writer.start(&format!(
                "cd '{}'; for i in $(seq 999); do /usr/bin/python3 -c '{program}' $i && touch $i.done; done",
                mount.display()
            ))?);
        }
        ["close", "fsync"]
            .iter()
            .try_for_each(|volume| eventually_says(reader, &format!("volume ls {volume}"), "3.done"))?;
        writer.power_cut()?;
        eventually_says(reader, "status", "2 of 3 nodes")?;
        poll(SOON, "quorum", || reader.write("after").map(Some))?;
        let sizes = "for v in close fsync; do gaggle volume get $v: $v >&2; done; for f in */*.done; do wc -c < ${f%.done}; done";
        let sizes = at_home(reader, sizes)?.ok()?;
        ensure!(sizes.lines().count() >= 6 && sizes.lines().all(|size| size == "3000000"), "{sizes}");
        Ok(())
    });
}

#[test]
fn full_an_upload_may_take_longer_than_garbage_is_kept() {
    on_bench(2, |bench| {
        bench.up_with(&[1, 2], &with_grace(8))?;
        bench.shape_links(50)?;
        let upload = "gaggle volume create data >&2; head -c 160MB /dev/urandom > f; gaggle volume put f data: >&2; md5sum < f";
        let sum = at_home(bench.desktop(1), upload)?.ok()?;
        ensure!(bench.desktops().iter().flat_map(pieces).flatten().count() == 40, "copies were collected");
        ensure!(checksum(bench.desktop(2), "f")? == sum);
        Ok(())
    });
}

/// The guest's grace period is the longer one, so to it no time has passed, as after a sleep in which its clock stood still.
#[test]
fn full_a_guest_stores_again_what_was_collected_while_it_slept() {
    on_bench(2, |bench| {
        let [host, guest] = [1, 2].map(|index| bench.desktop(index));
        host.start_daemon(&with_grace(8))?;
        guest.start_daemon(&Up::default().arg("--guest"))?;
        eventually_says(guest, "status", "1 guest are up")?;
        bench.shape_links(50)?;
        let sum =
            at_home(guest, "gaggle volume create data >&2; head -c 100MB /dev/urandom > f; md5sum < f")?
                .ok()?;
        let data_dir = guest.data_dir();
        let upload = guest.start(&format!(
            "cd; gaggle volume put --data-dir '{}' f data: & echo $! > pid; wait $!",
            data_dir.display()
        ))?;
        poll(SOON, "a first piece on the host", || Ok(pieces(host)?.pop()))?;
        at_home(guest, "kill -STOP $(cat pid)")?.ok()?;
        await_copies(bench, 0)?;
        bench.shape_links(10_000)?;
        at_home(guest, "kill -CONT $(cat pid)")?.ok()?;
        upload.wait(SOON)?.context("the upload does not end")?.ok()?;
        guest.power_cut()?;
        ensure!(checksum(host, "f")? == sum);
        Ok(())
    });
}
