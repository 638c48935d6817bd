//! Where copies go, and what stays readable while nodes are switched off.

use super::{at_home, contains, eventually_says, has_direct_reads};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, on_cluster, poll, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use gaggle_lab::testing::shared_volume::volume_pod;
use std::collections::BTreeSet;

/// For each file in a directory, the nodes that have its pieces. All its pieces must be on the same ones.
fn holders(bench: &Bench, path: &str) -> Result<Vec<BTreeSet<usize>>> {
    let listed = bench.desktop(1).gaggle(&format!("volume ls {path} -o json"))?.json()?;
    let of_file = |file: &serde_json::Value| {
        let of_part = |part: &serde_json::Value| -> BTreeSet<usize> {
            let has = |node: &&Desktop| {
                let copy = node.data_dir().join("storage/pieces").join(part[1].as_str().unwrap_or("none"));
                node.inside(&copy).is_ok_and(|copy| copy.exists())
            };
            bench.desktops().iter().filter(has).map(Desktop::index).collect()
        };
        let mut sets: BTreeSet<_> = file["parts"].as_array().into_iter().flatten().map(of_part).collect();
        ensure!(sets.len() == 1, "the pieces of {} are on {sets:?}", file["path"]);
        sets.pop_first().context("no pieces")
    };
    listed.as_array().into_iter().flatten().map(of_file).collect()
}

fn random_files(dir: &str, count: usize) -> String {
    format!("mkdir {dir}; head -c {}KB /dev/urandom | split -b 100KB - {dir}/", 100 * count)
}

fn uploads_are_spread(bench: &Bench) -> Result<()> {
    let [one, two, full] = [1, 2, 4].map(|index| bench.desktop(index));
    // 62 MB are left, of which 60 are the owner's.
    let fill =
        "cd $GAGGLE_DATA_DIR; fallocate -l $(($(df -B1 --output=avail . | tail -n 1) - 65000000)) filler";
    at_home(full, fill)?.ok()?;
    let upload = format!(
        "{}; head -c 70MB /dev/urandom > in/large; gaggle volume put in data:",
        random_files("in", 30)
    );
    at_home(full, &format!("gaggle volume create data; {upload}; rm $GAGGLE_DATA_DIR/filler"))?.ok()?;
    let files = holders(bench, "data:in")?;
    let counts = [1, 2, 3].map(|node| files.iter().filter(|nodes| nodes.contains(&node)).count());
    ensure!(counts.iter().sum::<usize>() == 62 && counts.iter().all(|count| *count >= 8), "{files:?}");

    one.kubectl("label node d1 gaggle.dev/always-on=true")?.ok()?;
    at_home(two, &format!("{}; gaggle volume put steady data:", random_files("steady", 20)))?.ok()?;
    let files = holders(bench, "data:steady")?;
    ensure!(files.len() == 20 && files.iter().all(|nodes| nodes.contains(&1)), "{files:?}");

    at_home(
        two,
        "gaggle volume create safe --copies 3; head -c 9MB /dev/urandom > f; gaggle volume put f safe:",
    )?
    .ok()?;
    Ok(())
}

/// Starts a pod on any node, which says that it reads a file of the volume `data`.
fn start_reader(node: &Desktop, name: &str, file: &str) -> Result<()> {
    let mut pod = volume_pod(name, node, "data", &format!("head -c 3 {file}"))?;
    pod["spec"]["nodeSelector"].take();
    // Without a request, a holder is preferred only for as many pods as it has CPUs.
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = "10m".into();
    pod["metadata"]["annotations"]["gaggle.dev/reads"] = format!("/data/{file}").into();
    node.apply(&pod.to_string()).map(drop)
}

fn tasks_run_beside_their_input(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let holders = holders(bench, "data:in/large")?.remove(0);
    let names = ["near-1", "near-2", "near-3"];
    names.iter().try_for_each(|name| start_reader(node, name, "in/large"))?;
    for name in names {
        let pod = node.pod_in(name, &["Succeeded"])?;
        let ran_on = bench.named(pod["spec"]["nodeName"].as_str().unwrap_or_default())?.index();
        ensure!(holders.contains(&ran_on), "{name} ran on d{ran_on}, but its input is on {holders:?}");
    }
    Ok(())
}

/// Prints a digest of so many parts of the file `in/large`, of a size and at a distance.
const READ_PARTS: &str = r#"
import hashlib, os, sys
count, size, distance = map(int, sys.argv[1:])
file = os.open("in/large", os.O_RDONLY)
print(hashlib.md5(b"".join(os.pread(file, size, index * distance) for index in range(count))).hexdigest())
"#;

/// Reads baskets as uproot does, and prints their digest. With an argument it uses a shared memory map instead.
const READ_BASKETS: &str = r#"
import hashlib, mmap, sys
def basket(index):
    with open("large.root", "rb") as file:
        source = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) if sys.argv[1:] else file
        source.seek(22_000_001 + index * 5_000_000)
        return source.read(170_000)
print(hashlib.md5(b"".join(map(basket, range(9)))).hexdigest())
"#;

fn baskets_are_fetched_without_read_ahead(bench: &Bench, reader: &Desktop, mount: &str) -> Result<()> {
    let baskets = |node: &Desktop, dir: &str, how: &str| {
        let read =
            format!("cd {dir}; mv in/large large.root; /usr/bin/python3 - {how}; mv large.root in/large");
        node.exec_with(&format!("set -e; {read}"), READ_BASKETS)?.ok()
    };
    let expected = baskets(bench.desktop(4), "~", "")?;
    let before = reader.traffic()?.received;
    ensure!(baskets(reader, mount, "")? == expected, "the baskets differ");
    let fetched = reader.traffic()?.received - before;
    let bytes = 9 * 170_000;
    let most = if has_direct_reads(reader)? { bytes * 3 / 2 } else { bytes * 4 };
    ensure!((bytes..most).contains(&fetched), "{fetched} bytes arrived for {bytes} in baskets");
    ensure!(baskets(reader, mount, "mapped")? == expected, "the mapped baskets differ");
    Ok(())
}

fn only_what_is_read_is_fetched(bench: &Bench) -> Result<()> {
    let holders = holders(bench, "data:in/large")?.remove(0);
    let reader = bench.desktop((1..=3).find(|index| !holders.contains(index)).context("all nodes hold it")?);
    let mount = reader.mount_volume("sparse", "data")?;
    // First, since the read-ahead of the sequential reader outlasts it.
    baskets_are_fetched_without_read_ahead(bench, reader, &format!("'{}'", mount.display()))?;
    // The sequential reader goes on in pieces that are partly here, and stops before the file's end.
    for (count, size, distance, most) in [(14, 100_000, 5_000_000, 3), (200, 100_000, 100_000, 2)] {
        let read = |node: &Desktop, dir: &str| {
            node.exec_with(&format!("cd {dir}; /usr/bin/python3 - {count} {size} {distance}"), READ_PARTS)?
                .ok()
        };
        let before = reader.traffic()?.received;
        let digest = read(reader, &format!("'{}'", mount.display()))?;
        let fetched = reader.traffic()?.received - before;
        ensure!(digest == read(bench.desktop(4), "~")?, "parts at a distance of {distance} differ");
        let bytes = count * size;
        ensure!((bytes / 2..most * bytes).contains(&fetched), "{fetched} bytes arrived for {bytes} read");
    }
    Ok(())
}

/// The last commit of a program that leaves its output to the kernel takes two seconds.
fn a_marker_does_not_overtake_its_output(bench: &Bench) -> Result<()> {
    let [writer, reader] = [1, 2].map(|index| bench.desktop(index));
    let written = writer.mount_volume("writer", "data")?;
    let read = reader.mount_volume("reader", "data")?;
    bench.shape_links(50)?;
    for (name, end) in [("exits", ""), ("killed", "os.kill(os.getpid(), 9)")] {
        let wait =
            format!("cd '{}'; until [ -e {name}.done ]; do sleep 0.05; done; wc -c < {name}", read.display());
        let waiting = reader.start(&wait)?;
        let program = format!(
            "import os; os.dup2(os.open('{name}', os.O_WRONLY | os.O_CREAT), 1); os.write(1, os.urandom(12000000)); {end}"
        );
        writer
            .exec(&format!(
                "cd '{}'; /usr/bin/python3 -c \"{program}\"; touch {name}.done",
                written.display()
            ))?
            .ok()?;
        let size = waiting.wait(SOON)?.context("no marker")?.ok()?;
        ensure!(
            size == "12000000\n",
            "beside the marker, the output of the program that {name} had {size} bytes"
        );
    }
    bench.shape_links(10_000)
}

#[test]
fn data_stays_readable_while_nodes_are_switched_off() {
    on_bench(4, |bench| {
        let [one, two, three, four] = [1, 2, 3, 4].map(|index| bench.desktop(index));
        four.small_disk(600)?;
        bench.up()?;
        uploads_are_spread(bench)?;
        tasks_run_beside_their_input(bench)?;
        a_marker_does_not_overtake_its_output(bench)?;
        poll(SOON, "the third copy", || one.gaggle("volume check")?.ok().map(Some))?;
        ensure!(holders(bench, "safe")?[0].len() == 3);
        only_what_is_read_is_fetched(bench)?;
        one.kubectl("delete pod writer reader sparse --grace-period=1 --wait=false")?.ok()?;

        bench.each_of(&[2, 3], Desktop::stop_daemon)?;
        let cluster = bench.assembled(&[1, 4])?;
        let check = one.gaggle("volume check data")?;
        ensure!(!check.success() && check.stdout.contains("55 checked, 0 unreadable"), "{check}");
        at_home(four, "gaggle volume get data:in back; diff -r in back/in")?.ok()?;
        ensure!([two, three].iter().all(|node| !node.daemon_log().contains("no running node has a copy")));

        // The only copy of a file is on a node that is off.
        let (leader, other) = if cluster.leader.as_deref() == Some("d1") { (one, four) } else { (four, one) };
        let put = "gaggle volume put lone data:";
        let hash =
            at_home(leader, &format!("seq 99999 > lone; {put} >&2; gaggle volume ls data:lone -o json"))?
                .json()?;
        other.stop_daemon()?;
        at_home(leader, &format!("rm $GAGGLE_DATA_DIR/storage/pieces/{}", hash[0]["parts"][0][1]))?.ok()?;
        poll_for_text(SOON, &[&format!("unreadable {} data:lone", other.name())], || {
            let check = leader.gaggle("volume check data:lone")?.stdout;
            Ok(check.split_whitespace().collect::<Vec<_>>().join(" "))
        })?;
        contains(at_home(leader, put)?.ok()?, "1 copied")?;
        at_home(leader, "gaggle volume get data:lone - | cmp - lone")?.ok()?;

        leader.stop_daemon()?;
        let reset =
            "printf 'yes\\nno\\n' | /usr/bin/python3 -c \"import pty; pty.spawn(['gaggle', 'reset'])\"";
        let asked = at_home(leader, reset)?.ok()?;
        contains(asked.clone(), "of volume default/data")?;
        ensure!(
            asked.contains("that data stays")
                && at_home(leader, "ls $GAGGLE_DATA_DIR/storage/pieces | grep -q .")?.success(),
            "{asked}"
        );
        let restart = || {
            three.restart_daemon()?;
            poll(SOON, "d3 to start", || three.status().map(Some))
        };
        // It reaches no other node, but does not know that they are off.
        restart()?;
        three.stop_daemon()?;
        contains(three.daemon_log(), "no running node has a copy")?;
        ensure!(!leader.daemon_log().contains("no running node has a copy"), "the last node warns in vain");
        restart()?;
        three.kill_daemon()?;
        contains(three.gaggle("reset --yes")?.stderr, "did not stop cleanly")?;
        let reset = two.gaggle("reset --yes")?;
        ensure!(reset.success() && !reset.stderr.contains("last"), "d2 had handed over its copies: {reset}");
        Ok(())
    });
}

#[test]
fn full_a_slow_handover_takes_the_newest_files_and_map_sends_the_rest_again() {
    on_bench(2, |bench| {
        let [stops, stays] = [1, 2].map(|index| bench.desktop(index));
        bench.up_with(&[1], &Up::default())?;
        let map = "gaggle map --image busybox -o out in/1? -- md5sum {input}";
        let files =
            "mkdir in; for i in $(seq 10 99); do yes $i | head -c 1MB > in/$i; touch -d @$i in/$i; done";
        bench.each(|node| at_home(node, files)?.ok().map(drop))?;
        at_home(stops, &format!("gaggle volume create data; gaggle volume put in data:; {map}"))?.ok()?;
        bench.shape_links(10)?;
        stays.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        stops.stop_daemon()?;
        contains(stops.daemon_log(), "stopped handing over volume data after 30 s")?;
        contains(stops.daemon_log(), "MiB of volume default/data")?;
        bench.assembled(&[2])?;
        let check = stays.gaggle("volume check data")?.stdout;
        let unreadable = check.lines().filter(|line| line.starts_with("unreadable"));
        let unreadable: Vec<u32> = unreadable.flat_map(|line| line[line.len() - 2..].parse()).collect();
        ensure!(unreadable.len() > 30 && unreadable.iter().all(|number| *number < 90), "{check}");

        let copy = "gaggle map --image busybox -o copies in/1? -- cp {input} {output}";
        at_home(stays, &format!("{copy}; cat in/1? > all; cat copies/* | cmp - all"))?.ok()?;

        let number =
            unreadable.iter().find(|number| **number >= 20).context("map has sent all files again")?;
        start_reader(stays, "patient", &format!("in/{number}"))?;
        eventually_says(stays, "describe pod patient", "is on nodes that are off: switch on d1")?;
        stops.restart_daemon()?;
        ensure!(stays.log_of_succeeded("patient")? == format!("{number}\n"));
        Ok(())
    });
}

/// The large file takes 40 s, which is four scans, and the replica shows nothing of it meanwhile.
#[test]
fn full_third_copies_wait_for_the_upload_of_a_large_file() {
    on_cluster(5, |bench| {
        let one = bench.desktop(1);
        at_home(one, "gaggle volume create data; seq 99999 > first; head -c 250MB /dev/urandom > large")?
            .ok()?;
        bench.shape_links(50)?;
        at_home(one, "gaggle volume put first data:; gaggle volume put large data:")?.ok()?;
        let copies = |path: &str| anyhow::Ok(Vec::from_iter(holders(bench, path)?.iter().map(BTreeSet::len)));
        ensure!(copies("data:first")? == [2]);
        bench.shape_links(10_000)?;
        eventually(SOON, "the third copies", || Ok(copies("data")? == [3, 3]))
    });
}
