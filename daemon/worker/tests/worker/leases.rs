//! A worker records and reports each task once, and only while it holds the lease.

use crate::rig::Queue;
use crate::{Run, codes, shell_tasks};
use gaggle_worker::paths;
use gaggle_worker::protocol::{Ask, Reply};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

/// Whether the running task is older than those that end at once.
fn is_long(ask: &Ask) -> bool {
    ask.running.is_some_and(|running| running.micros >= 200_000)
}

/// A task that ends once the test creates the file `go` in the submission's directory.
const WAITING: &str = "until [ -e /gaggle/batch/go ]; do sleep 0.05; done; echo long";

fn release(run: &Run) {
    fs::write(run.node.at("volume/batch/go"), "").unwrap();
}

#[test]
fn a_lost_answer_loses_and_repeats_no_task() {
    let run = Run::new();
    let mut asks = 0;
    let exits = run.tasks(&shell_tasks(&["echo a", "sleep 0.3; echo b", "echo c"]), |queue, ask| {
        assert!(ask.ended.len() <= run.records().len(), "a task is reported before its commit");
        asks += 1;
        queue.answer(ask).filter(|_| asks % 3 == 0)
    });
    assert_eq!(codes(&exits), [0]);
    assert_eq!(run.outcomes(), ["a\n", "b\n", "c\n"]);
}

#[test]
fn nothing_is_recorded_while_the_leader_is_silent() {
    let run = Run::new();
    let mut leased: Option<Instant> = None;
    let tasks = shell_tasks(&["sleep 2.1; seq 5000"]);
    run.tasks(&tasks, |queue, ask| match leased.map(|at| at.elapsed()) {
        None => {
            leased = Some(Instant::now());
            queue.answer(ask)
        }
        Some(silence) if silence < Duration::from_secs(3) => {
            assert!(run.records().is_empty() && !run.node.at("volume/tasks/0").exists());
            None
        }
        Some(_) => queue.answer(ask),
    });
    assert_eq!(run.outcomes(), ["stored"]);
}

#[test]
fn a_long_task_holds_up_neither_earlier_nor_later_ones() {
    let run = Run::new();
    let mut has_given_back = false;
    let exits = run.tasks(&shell_tasks(&["echo early", WAITING, "echo late"]), |queue, ask| {
        let reply = queue.answer(ask);
        if is_long(ask) && queue.open.len() == 2 && ask.holding == queue.open[..1] {
            has_given_back = true;
            release(&run);
        }
        reply
    });
    assert!(has_given_back && codes(&exits) == [0]);
    assert_eq!(run.outcomes(), ["early\n", "long\n", "late\n"]);
}

#[test]
fn a_revoked_task_is_killed_and_not_recorded() {
    let run = Run::new();
    let tasks = shell_tasks(&["touch left; sleep 600", "ls"]);
    let exits = run.tasks(&tasks, |queue, ask| {
        let revoked = queue.open.extract_if(.., |lease| lease.offset == 0 && is_long(ask)).collect();
        Some(Reply { revoked, ..queue.answer(ask)? })
    });
    assert_eq!(codes(&exits), [0]);
    assert_eq!(run.outcomes(), ["given\n"]);
}

#[test]
fn a_dismissed_worker_finishes_only_its_running_task() {
    let run = Run::new();
    let exits = run.tasks(&shell_tasks(&[WAITING, "echo next"]), |queue, ask| {
        let reply = queue.answer(ask)?;
        let is_dismissed = is_long(ask) && queue.open.len() == 2;
        if is_dismissed {
            release(&run);
        }
        Some(Reply { is_dismissed: is_dismissed || reply.is_dismissed, ..reply })
    });
    assert_eq!(codes(&exits), [0, 0]);
    assert_eq!(run.outcomes(), ["long\n", "next\n"]);
}

#[test]
fn a_stopped_worker_keeps_what_is_finished_and_drops_what_runs() {
    let run = Run::new();
    let tasks =
        shell_tasks(&["echo done", "trap 'echo part; exit 0' TERM; touch /gaggle/batch/begun; sleep 600"]);
    let mut is_stopped = false;
    let exits = run.tasks(&tasks, |queue, ask| {
        if !is_stopped && run.node.at("volume/batch/begun").exists() {
            let line = format!("kill {}", run.node.first_process());
            is_stopped = Command::new("sh").args(["-c", &line]).status().unwrap().success();
        }
        queue.answer(ask)
    });
    assert_eq!(codes(&exits), [143]);
    assert_eq!(run.outcomes(), ["done\n"]);
}

#[test]
fn a_task_that_cannot_be_recorded_is_not_reported() {
    let run = Run::new();
    fs::create_dir_all(run.node.at("volume/batch").join(paths::files_of("pc1", 0) + paths::JOURNAL)).unwrap();
    let exits = run.tasks(&shell_tasks(&["echo a"]), |queue, ask| {
        assert_eq!(ask.ended, []);
        Queue::answer(queue, ask)
    });
    assert!(codes(&exits) == [1] && exits[0].stderr.contains("cannot store the journal"), "{exits:?}");
}

#[test]
fn a_counted_failure_is_reported_before_the_next_task_begins() {
    let mut run = Run::new();
    run.settings.counts_failures = true;
    run.tasks(&shell_tasks(&["echo a", "exit 1", "echo never"]), |queue, ask| {
        if ask.ended.iter().any(|ended| ended.failure.is_some()) {
            queue.open.clear();
        }
        queue.answer(ask)
    });
    assert_eq!(run.outcomes(), ["a\n", "Exit(1): "]);
}
