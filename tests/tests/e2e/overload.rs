//! A busy cluster gets slower, and nothing else. Commands that wait ride out what does happen to it.

use crate::founding::{again, five_with_three_voters};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{
    Bench, ClusterStatus, Desktop, Image, Outcome, Running, eventually, on_bench, on_cluster, poll,
};
use gaggle_lab::testing::kube::{RECOVERS, SOON};
use nix::libc;
use std::fs;
use std::time::Duration;

const STUCK: &str = "runtime has run nothing for";
const ENDS_WITHIN: Duration = Duration::from_secs(300);

/// Starts a client of the node's daemon, in the node's directory.
fn start(bench: &Bench, node: &Desktop, arguments: &str) -> Result<Running> {
    let (dir, binary, data) = (node.dir(), &bench.layout().binary, node.data_dir());
    node.start(&format!(
        "cd '{}'; GAGGLE_DATA_DIR='{}' exec '{}' {arguments}",
        dir.display(),
        data.display(),
        binary.display()
    ))
}

/// It must succeed without advice that is wrong for a cluster whose majority is up.
fn finish(command: Running) -> Result<Outcome> {
    let outcome = command.wait(ENDS_WITHIN)?.context("the command did not end")?;
    let is_calm =
        ["switch on", "gaggle recover", "Warning"].iter().all(|words| !outcome.stderr.contains(words));
    ensure!(outcome.success() && is_calm, "{outcome:?}");
    Ok(outcome)
}

fn events(node: &Desktop, reason: &str) -> Result<Vec<String>> {
    let listed = node.fetch(&format!("/api/v1/events?fieldSelector=reason%3D{reason}"))?;
    let items = listed["items"].as_array().context("no Events")?;
    Ok(items.iter().map(|event| event["message"].as_str().unwrap_or_default().to_owned()).collect())
}

/// The one Event of this reason, which is also a line in one daemon's log.
fn reported(bench: &Bench, node: &Desktop, reason: &str) -> Result<String> {
    let messages = poll(SOON, reason, || Ok(Some(events(node, reason)?).filter(|all| !all.is_empty())))?;
    let lines: usize =
        bench.desktops().iter().map(|node| node.daemon_log().matches(&messages[0]).count()).sum();
    ensure!(messages.len() == 1 && lines == 1, "{lines} log lines for {messages:?}");
    Ok(messages[0].clone())
}

/// Stops the daemon's main and consensus runtimes during `work`, as a lock that is never released would.
fn while_stuck<T: Send>(node: &Desktop, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let tasks = format!("/proc/{}/task", node.daemon().pid().context("no daemon")?);
    let stop_and_work = move || {
        let mut stopped = 0;
        for task in fs::read_dir(tasks)?.flatten() {
            let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            let id: libc::pid_t = task.file_name().to_string_lossy().parse()?;
            // SAFETY: the calls take only numbers. A thread that has ended meanwhile makes them fail.
            let stop = || unsafe {
                libc::ptrace(libc::PTRACE_SEIZE, id, 0, 0) | libc::ptrace(libc::PTRACE_INTERRUPT, id, 0, 0)
            };
            stopped +=
                usize::from((name.starts_with("tokio-") || name.starts_with("consensus")) && stop() == 0);
        }
        ensure!(stopped >= 3, "only {stopped} threads were stopped");
        work()
    };
    // The threads go on when their tracer ends.
    std::thread::scope(|scope| scope.spawn(stop_and_work).join()).ok().context("the tracer panicked")?
}

/// How often the daemon's Raft thread has had a CPU.
fn raft_time_slices(node: &Desktop) -> Result<u64> {
    let tasks = fs::read_dir(format!("/proc/{}/task", node.daemon().pid().context("no daemon")?))?;
    let slices = tasks.flatten().filter_map(|task| {
        let read = |file: &str| fs::read_to_string(task.path().join(file)).ok();
        read("comm").filter(|name| name.trim() == "raft")?;
        read("schedstat")?.split_whitespace().nth(2)?.parse::<u64>().ok()
    });
    slices.max().context("no Raft thread")
}

fn has_same_leader(node: &Desktop, before: &ClusterStatus) -> Result<()> {
    let now = node.status()?;
    ensure!(
        now.quorum && (&now.epoch, &now.term) == (&before.epoch, &before.term),
        "{before:?} became {now:?}"
    );
    Ok(())
}

#[test]
fn slow_nodes_keep_their_epoch_and_tasks_and_a_stuck_leader_is_replaced() {
    const TASKS: usize = 6;
    on_bench(3, |bench| {
        bench.load(&Image::busybox())?;
        bench.each(Desktop::failing_disk)?;
        let before = bench.up()?;
        let (leader, others) = bench.leader_and_others(&before)?;
        let node = others[0];

        let task = "echo begun >&2; sleep 2; echo {n}";
        let map = start(
            bench,
            node,
            &format!("map --image busybox --cpu 100m --param n=1..{TASKS} -o out -- sh -c '{task}'"),
        )?;
        let scheduled_workers = || {
            anyhow::Ok(events(node, "Scheduled")?.iter().filter(|it| !it.contains("image-trial-")).count())
        };
        eventually(SOON, "the first worker", || Ok(scheduled_workers()? > 0))?;
        bench.each(|node| node.starve(8).and_then(|()| node.slow_disk(Some(5))))?;
        std::thread::sleep(Duration::from_secs(15));
        ensure!(leader.throttled()? > 0, "the leader was never short of CPU");
        bench.each(|node| node.feed().and_then(|()| node.slow_disk(None)))?;
        let said = finish(map)?.stderr;
        ensure!(said.contains(&format!("{TASKS} done")) && !said.contains("started again"), "{said}");
        let before = bench.assembled(&[1, 2, 3]).and_then(|after| {
            ensure!(after.epoch == before.epoch, "{before:?} became {after:?}");
            Ok(after)
        })?;
        // Without the option, it would leave out attempts that were cut off.
        let logs = node.gaggle("workflow logs --follow @latest")?.ok()?;
        ensure!(logs.matches("begun").count() == TASKS, "a task ran twice: {logs}");

        let (leader, others) = bench.leader_and_others(&before)?;
        let elections = events(node, "LeaderElected")?.len();
        while_stuck(leader, || {
            let earlier = raft_time_slices(leader)?;
            std::thread::sleep(Duration::from_secs(8));
            // Without Raft's ticks, only the check of progress would wake the thread, every two seconds.
            let slices = raft_time_slices(leader)? - earlier;
            ensure!(slices > 12, "Raft does not run on its own thread, which woke {slices} times");
            has_same_leader(others[0], &before)?;
            eventually(RECOVERS, "another leader", || {
                let now = others[0].status()?;
                ensure!(now.epoch == before.epoch, "{before:?} became {now:?}");
                Ok(now.quorum && now.leader != before.leader)
            })
        })?;
        ensure!(leader.daemon_log().contains(STUCK));
        let cause = format!("the previous leader, {}, is reachable", leader.name());
        eventually(SOON, "the election's Event", || {
            let all = events(others[0], "LeaderElected")?;
            Ok(all.len() > elections && all.iter().any(|message| message.contains(&cause)))
        })?;
        bench.assembled(&[1, 2, 3]).map(drop)
    });
}

/// Task N waits for the file N in the volume. All run on the client's node, whose Docker stays up.
#[test]
fn commands_ride_out_a_restart_an_election_and_a_new_epoch() {
    on_bench(5, |bench| {
        bench.load(&Image::busybox())?;
        let first = five_with_three_voters(bench)?;
        let node =
            bench.desktops().iter().find(|node| !first.voters.contains(&node.name())).context("all vote")?;
        let gates = node.dir().join("gates");
        fs::create_dir(&gates)?;
        let task = "sh -c 'until [ -e /gates/{n} ]; do sleep 0.2; done; echo {n}'";
        let place = format!(
            "--cpu 100m --on kubernetes.io/hostname={} --mount '{}:/gates'",
            node.name(),
            gates.display()
        );
        let map =
            start(bench, node, &format!("map --image busybox {place} --param n=1..4 -o out -- {task}"))?;
        let name = poll(SOON, "the workflow", || {
            let listed = node.fetch("/apis/argoproj.io/v1alpha1/namespaces/default/workflows")?;
            Ok(listed["items"][0]["metadata"]["name"].as_str().map(str::to_owned))
        })?;
        let waits = [
            format!("workflow wait {name}"),
            format!("workflow watch {name}"),
            format!("wait workflow/{name} --for=jsonpath={{.status.phase}}=Succeeded --timeout=10m"),
        ];
        let waits =
            waits.iter().map(|arguments| start(bench, node, arguments)).collect::<Result<Vec<_>>>()?;
        // Each result arrives while later tasks still wait.
        let release = |task: usize| {
            fs::write(gates.join(task.to_string()), "")?;
            eventually(RECOVERS, &format!("result {task}"), || {
                Ok(fs::read_dir(node.dir().join("out"))?.count() >= task)
            })
        };
        release(1)?;

        fs::write(gates.join("2"), "")?;
        node.kill_daemon()?;
        node.start_daemon(&again())?;
        release(2)?;

        let leader = bench.named(&node.status()?.leader.context("no leader")?)?;
        leader.kill_daemon()?;
        let elected = reported(bench, node, "LeaderElected")?;
        ensure!(
            elected.contains(&format!("the previous leader, {}, is unreachable", leader.name())),
            "{elected}"
        );
        leader.start_daemon(&again())?;
        let healed = poll(RECOVERS, "five nodes and three live voters", || {
            let now = node.status()?;
            Ok((now.quorum && now.ready().len() == 5 && now.voters.len() == 3).then_some(now))
        })?;
        ensure!(healed.epoch == first.epoch, "{first:?} became {healed:?}");

        let mut lost = healed.voters.iter().map(|name| bench.named(name)).collect::<Result<Vec<_>>>()?;
        lost.retain(|voter| voter.index() != node.index());
        lost.truncate(2);
        bench.each_of(&Vec::from_iter(lost.iter().map(|voter| voter.index())), Desktop::kill_daemon)?;
        let begun = reported(bench, node, "GroupFoundedAnew")?;
        ensure!(begun.contains("only 1 of 3 voters are reachable"), "{begun}");
        lost.iter().try_for_each(|voter| voter.start_daemon(&again()))?;
        release(3)?;
        release(4)?;
        ensure!(finish(map)?.stderr.contains("4 done"));
        waits.into_iter().try_for_each(|wait| finish(wait).map(drop))
    });
}

/// Nobody can take over from it, so it has to notice by itself that it can work again.
#[test]
fn full_a_lone_node_leads_again_after_it_was_stuck() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        while_stuck(node, || {
            eventually(RECOVERS, "the warning", || Ok(node.daemon_log().contains(STUCK)))?;
            std::thread::sleep(Duration::from_secs(3));
            Ok(())
        })?;
        bench.assembled(&[1])?;
        reported(bench, node, "QuorumLost").map(drop)
    });
}
