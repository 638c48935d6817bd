//! Programs in pods on a mounted volume.

use super::{at_home, contains, eventually_says};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, on_cluster};
use gaggle_lab::testing::kube::SOON;
use gaggle_lab::testing::shared_volume::volume_pod;
use serde_json::json;

const FIO: &str = "fio --verify=crc32c --verify_fatal=1 --verify_state_save=0 --thread --minimal --size=10m";
const FIO_JOBS: &str =
    "--name=random --rw=randwrite --bs=16k --name=mapped --rw=write --bs=1m --ioengine=mmap";

/// Runs a script as an ordinary user, with the machine's programs.
fn run_with_tools(node: &Desktop, name: &str, script: &str) -> Result<String> {
    let mut pod = volume_pod(name, node, "data", &format!("set -e; mkdir -p tools; cd tools\n{script}"))?;
    let spec = &mut pod["spec"];
    spec["securityContext"] = json!({"runAsUser": 1000, "runAsGroup": 1000});
    for dir in ["/usr", "/lib", "/lib64"].into_iter().filter(|dir| std::path::Path::new(dir).exists()) {
        spec["volumes"]
            .as_array_mut()
            .context("volumes")?
            .push(json!({"name": dir[1..], "hostPath": {"path": dir}}));
        let mounts = spec["containers"][0]["volumeMounts"].as_array_mut().context("mounts")?;
        mounts.push(json!({"name": dir[1..], "mountPath": dir, "readOnly": true}));
    }
    node.apply(&pod.to_string())?;
    node.log_of_succeeded(name)
}

/// One node writes and another checks, so that no cache can hide a fault.
pub(super) fn ordinary_programs_work(bench: &Bench) -> Result<()> {
    let fio = format!("{FIO} {FIO_JOBS} > /dev/null");
    let tar_and_git = "
        mkdir -p src/a; seq 50000 > src/a/long; echo short > src/b; ln -s a/long src/c; ln src/b src/a/h; chmod -R g+w src
        /usr/bin/tar cf src.tar src; mkdir repo; /usr/bin/tar xpf src.tar -C repo; cd repo; git init -q --template=
        git add .; git -c user.name=test -c user.email=test@example.invalid commit -qm one; git repack -adq
        cd ..; git clone -q --template= repo clone; /usr/bin/cp -a src copy; echo more >> copy/b";
    let sqlite = r#"
        sqlite3 db 'create table t(x)' 'insert into t select value from generate_series(1, 20000)'
        sqlite3 db 'pragma journal_mode=wal'
        for x in 1 2 3; do sqlite3 db '.timeout 50000' "insert into t values ($x)" & done; wait"#;
    for (name, script) in [("fio", &*fio), ("git", tar_and_git), ("sqlite", sqlite)] {
        run_with_tools(bench.desktop(2), name, script)?;
    }
    let check = format!(
        "{FIO} --verify_only {FIO_JOBS} > /dev/null; /usr/bin/tar df src.tar -C repo
        git -C repo fsck --strict; git -C repo status --short; git -C repo log --format=%s; stat -c %u:%g db
        sqlite3 db 'pragma integrity_check' 'select count(*) from t'
        git -C clone fsck --strict; git -C clone status --short; stat -c %h repo/src/b copy/b; cat copy/a/h"
    );
    let log = run_with_tools(bench.desktop(3), "check", &check)?;
    ensure!(log == "one\n1000:1000\nok\n20003\n2\n2\nshort\nmore\n", "{log}");
    Ok(())
}

/// Fast enough for a lease on the directory. Some files change after their time was set.
const SERIES: &str = r#"
import hashlib, os
os.mkdir("series"); os.chdir("series")
digest = hashlib.md5()
for number in range(60):
    name = str(number)
    content = os.urandom(1000)
    file = os.open(name, os.O_CREAT | os.O_EXCL | os.O_WRONLY)
    os.write(file, content); os.utime(file)
    if number % 3 == 0:
        os.pwrite(file, b"x" * 10, 0); content = b"x" * 10 + content[10:]
    os.close(file)
    if number % 2 == 0:
        assert os.stat(name).st_size == 1000, name
    digest.update(content)
print(digest.hexdigest() + "  -")
print(os.stat(".").st_mtime_ns)
"#;

/// A pod's `close` may return before its node's replica shows the file.
pub(super) fn a_series_of_small_files_is_seen_at_once(bench: &Bench) -> Result<()> {
    let (leader, others) = bench.leader_and_others(&bench.assembled(&[1, 2, 3])?)?;
    let written = others[0].mount_volume("series-writer", "data")?;
    let read = leader.mount_volume("series-reader", "data")?;
    let shown =
        others[0].exec_with(&format!("cd '{}'; /usr/bin/python3 -", written.display()), SERIES)?.ok()?;
    let check = "cd series; cat $(seq 0 59) | md5sum; stat -c %.9Y . | tr -d .";
    let found = leader.exec(&format!("cd '{}'; {check}", read.display()))?.ok()?;
    ensure!(found == shown, "{found} instead of {shown}");
    leader.kubectl("delete pod series-writer series-reader --grace-period=1 --wait=false")?.ok().map(drop)
}

/// The lines are long and many enough for their extents to be joined.
pub(super) fn parallel_appends_lose_no_line(bench: &Bench) -> Result<()> {
    let script = "touch ready-$HOSTNAME; until [ $(ls ready-* | wc -l) = 3 ]; do sleep 0.1; done
                  for i in $(seq 40); do printf '%s %0300d\n' $HOSTNAME $i >> lines; done";
    bench.each(|node| node.start_on_volume(&node.name(), "data", script))?;
    bench.each(|node| node.log_of_succeeded(&node.name()).map(drop))?;
    let text = bench.desktop(1).gaggle("volume get data:lines -")?.ok()?;
    for name in ["d1", "d2", "d3"] {
        let expected = (1..=40).map(|number| format!("{name} {number:0300}"));
        ensure!(text.lines().filter(|line| line.starts_with(name)).eq(expected), "lines of {name} are lost");
    }
    let listed = bench.desktop(1).gaggle("volume ls data:lines -o json")?.json()?;
    ensure!(listed[0]["parts"].as_array().is_some_and(|parts| parts.len() <= 64), "not joined: {listed}");
    Ok(())
}

/// The pod neither syncs nor waits before it ends.
pub(super) fn durability_at_the_end_loses_no_file(bench: &Bench) -> Result<()> {
    let [writer, reader] = [2, 3].map(|index| bench.desktop(index));
    contains(writer.gaggle("volume create quick --durability never")?.refused()?, "\"close\" or \"fsync\"")?;
    writer.gaggle("volume create quick --durability fsync")?.ok()?;
    contains(writer.kubectl("annotate pvc quick gaggle.dev/copies=1")?.refused()?, "from 2 to 9")?;
    let script = "mkdir /src; seq 200000 | awk '{ f = \"/src/\" (1000 + int(($1 - 1) / 500)); print > f; if ($1 % 500 == 0) close(f) }'
                  tar c -C / src | tar x; diff -r /src src
                  for i in 1 2 3; do echo $i >> one; echo $i > two; done; cat one two; mv two three; touch done";
    writer.start_on_volume("unpacker", "quick", script)?;
    let log = writer.log_of_succeeded("unpacker")?;
    ensure!(log == "1\n2\n3\n3\n", "{log}");
    let compare = "gaggle volume get quick: quick >&2; cd quick; seq 200000 > all; cat src/* | cmp - all; cat one three done";
    ensure!(at_home(reader, compare)?.ok()? == "1\n2\n3\n3\n");
    contains(reader.gaggle("volume check quick")?.ok()?, "403 checked, 0 unreadable, 0 short of copies")
}

#[test]
fn full_a_python_environment_is_made_on_one_node_and_used_on_another() {
    on_cluster(2, |bench| {
        bench.desktop(1).gaggle("volume create data")?.ok()?;
        let run = |index: usize, script: &str| {
            let node = bench.desktop(index);
            let mount = node.mount_volume(&node.name(), "data")?;
            let running = node.start(&format!("set -e; cd '{}'; {script}", mount.display()))?;
            running.wait(10 * SOON)?.context("it took too long")?.ok()
        };
        run(1, "/usr/bin/python3 -m venv env; env/bin/python -m pip uninstall --yes setuptools")?;
        let list = run(2, "env/bin/python -m pip list --disable-pip-version-check")?;
        ensure!(list.contains("pip ") && !list.contains("setuptools"), "{list}");
        Ok(())
    });
}

pub(super) fn a_full_volume_stops_the_writer(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    node.gaggle("volume create small --size 1Mi")?.ok()?;
    contains(at_home(node, "gaggle volume put in/big small:")?.refused()?, "holds at most 1Mi")?;
    node.start_on_volume("full", "small", "dd if=/dev/zero of=f bs=64k count=32; rm f")?;
    contains(node.log_of_succeeded("full")?, "No space left on device")?;
    eventually_says(node, "describe pod full", "VolumeFull")?;

    // Each write fits, but the second close does not, and awk ignores that.
    let careless = r#"awk 'BEGIN { printf "%700000s", "a" > "a"; printf "%700000s", "b" > "b"; fflush("") }'; touch done; exit 0"#;
    node.start_on_volume("careless", "small", careless)?;
    let status = node.pod_in("careless", &["Succeeded", "Failed"])?["status"].take();
    ensure!(status["phase"] == "Failed", "a lost write went unnoticed: {status}");
    ensure!(!node.gaggle("volume ls small")?.ok()?.contains("done"), "a marker stands beside a lost file");
    contains(status.to_string(), "could not be saved")
}
