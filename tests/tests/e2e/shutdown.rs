//! Finished work stays finished, and a node that is switched off is remembered.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, on_cluster, poll_for_text};
use gaggle_lab::testing::kube::{SOON, pod, pod_on};
use gaggle_lab::testing::runs::{counted_job, counted_pod};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Leaves a complete Job, a half-done Job and a finished bare pod. Returns the uids of the finished pods.
fn start_work(node: &Desktop) -> Result<BTreeSet<String>> {
    for manifest in [counted_job("done", 1, 1), counted_job("half", 2, 1), counted_pod("once")] {
        node.apply(&manifest)?;
    }
    node.job_succeeded("done", 1)?;
    node.job_succeeded("half", 1)?;
    node.pod_in("once", &["Succeeded"])?;
    node.succeeded_pods()
}

/// Completes the work of [`start_work`], and checks that each piece ran once and kept its pod.
fn finish_work(bench: &Bench, node: &Desktop, finished: &BTreeSet<String>) -> Result<()> {
    bench.eventually(SOON, "the merge to end, and one pod to be left running", || {
        // The unfinished pod of a group that yielded is replaced, and overlaps with its successor for a moment.
        let listed = node.list("pods", "--field-selector status.phase=Running")?;
        ensure!(listed.len() == 1, "{} pods are running", listed.len());
        let mut running = 0;
        for desktop in bench.desktops().iter().filter(|desktop| desktop.daemon().pid().is_some()) {
            let files = desktop.exec(&format!("ls '{}'", desktop.data_dir().display()))?.ok()?;
            ensure!(!files.contains("unmerged"), "{files}");
            running += desktop.docker("ps --no-trunc")?.ok()?.matches("JOB_COMPLETION_INDEX -lt").count();
        }
        ensure!(node.succeeded_pods()?.is_superset(finished), "finished pods are missing");
        Ok(running == 1)
    })?;
    bench.each(|desktop| desktop.daemon().pid().map_or(Ok(()), |_| desktop.unblock_jobs()))?;
    node.job_succeeded("half", 2)?;
    node.job_succeeded("done", 1)?;
    bench.expect_runs("done0 half0 half1 once")
}

#[track_caller]
fn status_says(node: &Desktop, passphrases: &[&str]) -> Result<()> {
    poll_for_text(SOON, passphrases, || node.gaggle("status")?.ok())
}

/// Creates the at-most-once pod `single`, and checks that it waits for d3.
fn at_most_once_pod_waits(node: &Desktop) -> Result<()> {
    status_says(node, &["without the newer state of d3"])?;
    let mut single: Value = serde_json::from_str(&pod("single", "true"))?;
    single["metadata"]["annotations"] = json!({"gaggle.dev/at-most-once": "true"});
    node.apply(&single.to_string())?;
    eventually(SOON, "the pod to say why it waits", || {
        Ok(node.get("pod", "single")?["status"].to_string().contains("resumed without d3"))
    })
}

#[test]
fn the_nodes_that_stopped_first_resume_and_rerun_nothing() {
    on_cluster(3, |bench| {
        let [one, two, three] = [1, 2, 3].map(|index| bench.desktop(index));
        let mut finished = start_work(one)?;
        one.stop_daemon()?;
        two.stop_daemon()?;
        // Only the last node knows of these.
        three.apply(&counted_job("late", 1, 1))?;
        three.kubectl("label node d1 room=12")?.ok()?;
        three.job_succeeded("late", 1)?;
        let late = three.succeeded_pods()?;
        three.stop_daemon()?;

        one.restart_daemon()?;
        status_says(one, &["waiting for d2, d3", "gaggle recover"])?;
        ensure!(!one.status()?.quorum && one.succeeded_pods()? == finished);
        two.restart_daemon()?;
        bench.assembled(&[1, 2])?;
        at_most_once_pod_waits(one)?;
        bench.each_of(&[1, 2], Desktop::unblock_jobs)?;
        one.job_succeeded("half", 2)?;
        finished.extend(one.succeeded_pods()?.into_iter().chain(late));

        three.restart_daemon()?;
        bench.assembled(&[1, 2, 3])?;
        one.pod_in("single", &["Succeeded"])?;
        one.job_succeeded("late", 1)?;
        ensure!(one.succeeded_pods()?.is_superset(&finished), "finished pods are missing");
        ensure!(one.get("node", "d1")?["metadata"]["labels"]["room"] == "12");
        bench.expect_runs("done0 half0 half1 late0 once")
    });
}

#[test]
fn full_a_group_that_yields_hands_over_its_results() {
    on_bench(3, |bench| {
        bench.partition(&[&[1, 2], &[3]])?;
        bench.each(|desktop| desktop.start_daemon(&Up::default()))?;
        bench.assembled(&[1, 2])?;
        bench.assembled(&[3])?;
        let finished = start_work(bench.desktop(3))?;
        bench.heal()?;
        bench.assembled(&[1, 2, 3])?;
        finish_work(bench, bench.desktop(1), &finished)
    });
}

#[test]
fn a_closed_terminal_switches_a_node_off_and_only_down_forgets_it() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        let start = |desktop: &Desktop, hangup: &str, options: &str| {
            let dir = desktop.data_dir();
            let line = format!(
                "exec env --{hangup}-signal=HUP '{}' up {} --data-dir='{}' {options}",
                bench.layout().binary.display(),
                Up::default().passphrase.unwrap_or_default(),
                dir.display()
            );
            desktop.daemon().start(&["sh", "-c", &line], &[])
        };
        // As under nohup.
        start(one, "ignore", "")?;
        start(two, "default", "--cpu 1 --memory 1Gi --label gpu=yes")?;
        bench.assembled(&[1, 2])?;
        one.run_pod(&pod_on("sleeper", Some("d2"), "busybox", "sleep 1000"), "Running")?;
        for edit in ["label node d2 room=12", "cordon d2", "taint node d2 owner=x:NoSchedule"] {
            one.kubectl(edit)?.ok()?;
        }
        bench.each(|desktop| desktop.daemon().signal(Signal::SIGHUP))?;
        ensure!(bench.wait_until(SOON, "d2 to stop", || Ok(two.daemon().exit_code()))? == 0);
        ensure!(two.docker("ps -q")?.ok()?.is_empty(), "containers are left");
        ensure!(two.gaggle("down")?.refused()?.contains("gaggle evict"));
        let alone = bench.assembled(&[1])?;
        ensure!(alone.roster == 1, "{alone:?}");
        status_says(one, &[" off "])?;

        two.restart_daemon()?;
        bench.assembled(&[1, 2])?;
        one.kubectl("wait --for=condition=Ready node/d2")?.ok()?;
        let node = one.get("node", "d2")?;
        let (labels, capacity) = (&node["metadata"]["labels"], &node["status"]["capacity"]);
        ensure!(labels["room"] == "12" && labels["gpu"] == "yes", "{node}");
        ensure!(capacity["cpu"] == "1" && capacity["memory"] == "1048576Ki", "{node}");
        ensure!(
            node["spec"]["unschedulable"] == true && node["spec"]["taints"][0]["key"] == "owner",
            "{node}"
        );

        two.stop_daemon()?;
        one.stop_daemon()?;
        two.restart_daemon()?;
        status_says(two, &["waiting for d1"])?;
        one.restart_daemon()?;
        bench.assembled(&[1, 2])?;
        two.down()?;
        one.gone("node", "d2")
    });
}

#[test]
fn full_results_survive_recover_and_the_merge_after_it() {
    on_cluster(3, |bench| {
        let one = bench.desktop(1);
        one.stop_daemon()?;
        bench.partition(&[&[1], &[2, 3]])?;
        one.restart_daemon()?;
        status_says(one, &["gaggle recover"])?;
        one.gaggle("recover --yes")?.ok()?;
        bench.assembled(&[1])?;
        let finished = start_work(one)?;
        bench.heal()?;
        // Killed with the replica saved and not yet merged.
        bench.eventually(SOON, "the saved replica", || {
            let mut files = std::fs::read_dir(one.data_dir())?.flatten();
            Ok(files.any(|file| file.path().extension() == Some("replica".as_ref())))
        })?;
        one.kill_daemon()?;
        one.restart_daemon()?;
        bench.assembled(&[1, 2, 3])?;
        finish_work(bench, bench.desktop(2), &finished)
    });
}

#[test]
fn full_recover_releases_at_most_once_pods() {
    on_cluster(3, |bench| {
        let one = bench.desktop(1);
        bench.desktops().iter().try_for_each(Desktop::stop_daemon)?;
        bench.each_of(&[1, 2], Desktop::restart_daemon)?;
        bench.assembled(&[1, 2])?;
        at_most_once_pod_waits(one)?;
        one.gaggle("recover --yes")?.ok()?;
        one.pod_in("single", &["Succeeded"])?;
        one.gaggle("evict --yes d3")?.ok()?;
        one.gone("node", "d3")
    });
}

#[test]
fn full_nodes_stop_and_start_in_any_order() {
    on_cluster(3, |bench| {
        let finished = start_work(bench.desktop(1))?;
        // Nodes in one slice stop at the same time.
        let evenings: [&[&[usize]]; 4] =
            [&[&[3], &[2], &[1]], &[&[1, 2, 3]], &[&[1], &[2, 3]], &[&[1, 3], &[2]]];
        for evening in evenings {
            evening.iter().try_for_each(|nodes| bench.each_of(nodes, Desktop::stop_daemon))?;
            bench.each_of(&[1, 3], Desktop::restart_daemon)?;
            eventually(SOON, "two of three to have quorum", || Ok(bench.desktop(3).status()?.quorum))?;
            bench.desktop(2).restart_daemon()?;
            bench.assembled(&[1, 2, 3])?;
        }
        finish_work(bench, bench.desktop(1), &finished)
    });
}

#[test]
fn full_results_in_the_lost_tail_of_an_epoch_are_merged() {
    on_bench(3, |bench| {
        bench.each(|desktop| desktop.start_daemon(&Up::default().arg("--voters=1")))?;
        let before = bench.wait_until(SOON, "three members", || {
            Ok(Some(bench.desktop(1).status()?).filter(|status| status.quorum && status.roster == 3))
        })?;
        let (voter, others) = bench.leader_and_others(&before)?;
        // A non-voting replica is saved every 5 s, so a crash loses its tail. A copy makes the tail longer.
        std::thread::sleep(std::time::Duration::from_secs(6));
        let copy = |node: &Desktop, from: &str, to: &str| {
            std::fs::copy(node.data_dir().join(from), node.data_dir().join(to))
        };
        for node in &others {
            copy(node, "view", "older")?;
        }
        let finished = start_work(voter)?;
        bench.each(Desktop::kill_daemon)?;
        for node in &others {
            copy(node, "older", "view")?;
            std::fs::remove_file(node.data_dir().join("intent.redb"))?;
            node.restart_daemon()?;
        }
        let after = bench.wait_until(SOON, "a new epoch", || {
            Ok(Some(others[0].status()?).filter(|status| status.quorum))
        })?;
        ensure!(after.group == before.group && after.epoch != before.epoch, "{after:?}");
        ensure!(others[0].succeeded_pods()?.is_empty());
        voter.restart_daemon()?;
        finish_work(bench, others[0], &finished)
    });
}

#[test]
fn full_a_node_that_cannot_leave_does_not_wait_for_pods_that_have_ended() {
    on_cluster(3, |bench| {
        let one = bench.desktop(1);
        one.run_pod(&pod_on("finished", Some("d1"), "busybox", "true"), "Succeeded")?;
        bench.desktop(3).power_cut()?;
        status_says(one, &["is working: 2 of 3"])?;
        one.daemon().signal(Signal::SIGTERM)?;
        // Pods may take 45 s.
        one.daemon().wait_end(Duration::from_secs(40))?;
        let log = one.daemon_log();
        ensure!(log.contains("stopping this node's pods") && log.contains("stopped without leaving"));
        Ok(())
    });
}
