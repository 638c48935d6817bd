//! A volume, a half-done workflow and `map` results of release 47b1b39 open in this build. Later releases' fixtures have
//! the same.

use super::{kill_and_pack, reports_no_damage, require_released_binary, tar};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::SOON;
use std::path::Path;

const RELEASE: &str = "47b1b39";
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

pub(super) fn start_work(bench: &Bench, released: &Path) -> Result<()> {
    script(bench, released, START)?;
    bench.desktop(1).apply(WORKFLOW)?;
    logged(bench, "waiting")
}

pub(super) fn finish_work(bench: &Bench) -> Result<()> {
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
        bench.up_with(&[1], &Up::default())?;
        bench.desktop(2).start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        start_work(bench, &bench.layout().binary)?;
        kill_and_pack(RELEASE, bench)
    });
}
