//! How a command is started, and what is kept of it. The tests of `gaggle map` compare more with a pod of its own.

use crate::rig::{Mount, Queue, which, write};
use crate::{Run, codes, shell_tasks, task};
use gaggle_worker::list::{Packed, Task};
use gaggle_worker::settings::MAX_LOG_BYTES;
use gaggle_worker::{journal, paths};
use std::fs;

#[test]
fn an_image_needs_no_shell() {
    let mut run = Run::new();
    fs::remove_file(run.node.at("image/bin/sh")).unwrap();
    fs::copy(which("cat"), run.node.at("image/bin/cat")).unwrap();
    run.mounts.push(Mount { source: "nothing".into(), target: "/usr/bin".into(), is_writable: false });
    let path = "/gaggle/inputs/hash/f";
    let packed = Some(Packed { path: path.into(), content: b"text".into() });
    run.tasks(&[Task { packed, ..task(0, &["cat", path]) }, task(1, &["absent"])], Queue::answer);
    assert_eq!(
        run.outcomes(),
        ["text", "Exit(127): cannot run absent: the image has no such program in its PATH\n"]
    );
}

#[test]
fn a_private_or_executable_result_keeps_its_mode() {
    let run = Run::new();
    let lines =
        ["644", "600", "640", "755"].map(|mode| format!("echo a; chmod {mode} /gaggle/task/output/f"));
    run.lines(&lines.each_ref().map(String::as_str));
    assert_eq!(run.outcomes(), ["a\n", "stored", "stored", "stored"]);
}

#[test]
fn a_task_sees_only_its_own_inputs_and_fails_without_them() {
    let mut run = Run::new();
    write(&run.node.at("stored/d/f"), "");
    run.mounts.push(Mount {
        source: run.node.at("stored"),
        target: paths::STORED.into(),
        is_writable: false,
    });
    let mut tasks = shell_tasks(&[
        "cd /gaggle/inputs; touch a/.new; cat a/f",
        "cd /gaggle/inputs; find * | sort",
        "readlink /gaggle/inputs/*",
        "echo ran",
    ]);
    tasks[0].packed = Some(Packed { path: b"/gaggle/inputs/a/f".into(), content: b"text".into() });
    tasks[1].packed = Some(Packed { path: b"/gaggle/inputs/b/c/g".into(), content: Vec::new() });
    tasks[2].stored = vec!["d".into()];
    tasks[3].stored = vec!["evicted".into()];
    assert_eq!(codes(&run.tasks(&tasks, Queue::answer)), [0]);
    let gone = "Exit(1): its input was removed from the volume to make room; repeat the command\n";
    assert_eq!(run.outcomes(), ["text", "b\nb/c\nb/c/g\n", "/gaggle/stored/d\n", gone]);
}

#[test]
fn a_command_starts_as_in_a_shell() {
    let mut run = Run::new();
    write(&run.node.at("variables"), "export PATH='/tools:/usr/bin'\nexport V='it'\\''s\n'\nexport W=''\n");
    run.mounts.push(Mount {
        source: run.node.at("variables"),
        target: paths::VARIABLES.into(),
        is_writable: false,
    });
    run.settings.has_variables = true;
    // It stays executable without its first line.
    write(&run.node.at("image/tools/plain"), "#!");
    fs::write(run.node.at("image/tools/plain"), r#"echo "$1 $V${W-unset}${GAGGLE_RUN-}$PWD""#).unwrap();
    let signals = ["grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"];
    let commands: [&[&str]; 4] = [&["plain", "a"], &["exit", "3"], &["./given"], &signals];
    run.tasks(
        &Vec::from_iter(commands.iter().enumerate().map(|(index, words)| task(index, words))),
        Queue::answer,
    );
    let refused = "Exit(126): cannot run ./given: Permission denied (os error 13)\n";
    let none = "SigBlk:\t0000000000000000\nSigIgn:\t0000000000000000\n";
    assert_eq!(run.outcomes(), ["a it's\n/home\n", "Exit(3): ", refused, none]);
}

#[test]
fn the_signals_of_a_task_reach_only_itself() {
    let run = Run::new();
    let lines =
        ["kill 1; kill -INT 1; kill -9 1; echo a", "kill -9 -1 2> /dev/null; echo b", "kill 0", "echo c"];
    assert_eq!(codes(&run.lines(&lines)), [0]);
    assert_eq!(run.outcomes(), ["a\n", "b\n", "Exit(143): ", "c\n"]);
}

#[test]
fn logs_are_shown_at_once_and_their_end_is_kept() {
    let run = Run::new();
    let exits =
        run.lines(&["echo quiet", "printf careful > /dev/stderr", "exit 2", "seq 500000 >&2", "touch x"]);
    assert!(exits[0].stdout.starts_with("1: careful\n2: FAILED: Error (exit code 2)\n3: 1\n3: 2\n"));
    assert!(
        exits[0].stdout.contains("\n3: 500000\n4: new file: ./x\n4: FAILED: the command printed nothing")
    );
    let file = run.file(paths::LOGS);
    let logs = Vec::from_iter(journal::logs(&file));
    assert_eq!(logs[..2], [("1", 0, b"careful".into()), ("2", 0, Vec::new())]);
    assert!(logs[2].2.len() == MAX_LOG_BYTES && logs[2].2.ends_with(b"\n499999\n500000\n"));
}

#[test]
fn of_a_flood_of_lines_the_first_and_last_are_shown_and_the_others_counted() {
    let run = Run::new();
    let exits = run.lines(&["seq 2000 >&2", "seq 100000 >&2; printf open >&2; exit 1"]);
    let lines = |task| Vec::from_iter(exits[0].stdout.lines().filter_map(|line| line.strip_prefix(task)));
    assert!(lines("0: ").into_iter().eq((1..=2000).map(|number| number.to_string())));
    let flood = lines("1: ");
    let [numbers @ .., "100000", "open", "FAILED: Error (exit code 1)"] = &flood[..] else {
        panic!("{flood:?}")
    };
    let mut next = 1;
    for line in numbers {
        match line.strip_prefix('[') {
            Some(remark) => next += remark.split(' ').next().unwrap().parse::<u32>().unwrap(),
            None => {
                assert_eq!(line.parse(), Ok(std::mem::replace(&mut next, line.parse::<u32>().unwrap() + 1)))
            }
        }
    }
    assert!(next == 100_000 && numbers.len() < 20_000, "{next} after {} lines", numbers.len());
}

#[test]
fn a_stored_result_replaces_the_old_one() {
    let run = Run::new();
    let at = |path: &str| run.node.at("volume/tasks/0").join(path);
    let old = ["done-old", "log,1", "output/old"];
    old.iter().for_each(|name| write(&at(name), ""));
    let line = "cd /gaggle/task/output; mkdir -p f/d; seq 200000 > f/d/a; ln -s d/a f/link; chmod 0 f/d";
    run.tasks(&[Task { prints_result: false, ..shell_tasks(&[line]).remove(0) }], Queue::answer);
    assert_eq!(run.outcomes(), ["stored"]);
    assert!(at("done-name").exists() && old.iter().all(|name| !at(name).exists()));
    assert!(at("output/f/link").is_symlink() && fs::read(at("output/f/link")).unwrap().len() == 1_288_895);
}

#[test]
fn a_task_has_its_own_time_and_peak() {
    let mut run = Run::new();
    run.settings.timeout_seconds = Some(1);
    run.lines(&["sleep 600 & sleep 600", "echo early"]);
    assert_eq!(run.outcomes(), ["Timeout: ", "early\n"]);
    let run = Run::new();
    run.lines(&["v=$(yes | head -c 20000000)", "echo small"]);
    let peaks = Vec::from_iter(run.records().into_iter().map(|record| record.facts.unwrap().peak_bytes));
    assert!(peaks[0] > Some(20_000_000) && peaks[1] < Some(10_000_000), "{peaks:?}");
}
