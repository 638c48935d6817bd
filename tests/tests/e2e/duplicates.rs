//! Machines that share a host name or a cloned data directory.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::{SOON, pod};
use gaggle_lab::testing::runs::counted_job;
use std::process::Command;

/// Starts a node whose host name is `d1`, and returns the name under which it becomes ready.
fn start_as_d1(bench: &Bench, node: &Desktop) -> Result<String> {
    let logged = node.daemon_log().len();
    let line = format!(
        "echo d1 > /proc/sys/kernel/hostname && exec '{}' up {} --data-dir='{}'",
        bench.layout().binary.display(),
        Up::default().passphrase.unwrap_or_default(),
        node.data_dir().display()
    );
    node.daemon().start(&["sh", "-c", &line], &[])?;
    bench.wait_until(SOON, "the node to be ready", || {
        Ok(node.daemon_log()[logged..]
            .lines()
            .find_map(|line| Some(line.split_once(" is ready")?.0.to_owned())))
    })
}

#[test]
fn the_second_node_with_a_host_name_takes_a_distinct_name() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        ensure!(start_as_d1(bench, one)? == "d1");
        one.run_pod(&pod("sleeper", "sleep 1000"), "Running")?;
        let name = start_as_d1(bench, two)?;
        ensure!(name.starts_with("d1-") && two.daemon_log().contains("--name"), "it is named {name}");
        let created = two.docker("events --since 1h --until 0s --filter type=container")?.ok()?;
        ensure!(
            created.lines().all(|line| line.contains("name=gaggle_trial_")),
            "it ran the other node's pod: {created}"
        );
        one.apply(&counted_job("job", 2, 2))?;
        one.job_succeeded("job", 2)?;
        two.stop_daemon()?;
        ensure!(start_as_d1(bench, two)? == name);
        ensure!(one.list("nodes", "")?.len() == 2);
        bench.expect_runs("job0 job1")
    });
}

/// Clones d1's data directory to the last machine, while all the others form a cluster.
fn clone_is_refused(bench: &Bench, prepare: impl Fn(&Desktop) -> Result<()>) -> Result<()> {
    let all: Vec<usize> = (1..=bench.desktops().len()).collect();
    let (members, original, clone) = (&all[..all.len() - 1], bench.desktop(1), bench.desktop(all.len()));
    bench.up_with(members, &Up::default())?;
    bench.eventually(SOON, "its address file", || Ok(original.data_dir().join("addresses").exists()))?;
    original.kill_daemon()?;
    ensure!(Command::new("cp").arg("-aT").args([original.data_dir(), clone.data_dir()]).status()?.success());
    prepare(clone)?;
    original.restart_daemon()?;
    bench.assembled(members)?;

    clone.restart_daemon()?;
    ensure!(bench.wait_until(SOON, "the clone to stop", || Ok(clone.daemon().exit_code()))? == 1);
    let log = clone.daemon_log();
    ensure!(log.contains(&format!("in use by another daemon at {}", original.address())), "{log}");
    ensure!(log.contains(&format!("move {} away", clone.data_dir().display())), "{log}");
    clone.exec(&format!("mv '{0}' '{0}.copy'", clone.data_dir().display()))?.ok()?;
    clone.start_daemon(&Up::default())?;
    bench.assembled(&all).map(drop)
}

#[test]
fn a_clone_finds_its_key_at_its_former_address() {
    on_bench(2, |bench| clone_is_refused(bench, |_| Ok(())));
}

#[test]
fn full_a_peer_tells_a_clone_that_its_key_is_in_use() {
    on_bench(3, |bench| {
        clone_is_refused(bench, |clone| Ok(std::fs::remove_file(clone.data_dir().join("addresses"))?))
    });
}
