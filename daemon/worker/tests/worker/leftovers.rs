//! A task cannot tell that its container was used before.

use crate::rig::{Image, Mount, write};
use crate::{Run, codes};
use std::ops::RangeInclusive;

/// Prints a checksum of all that a task could find, then the processes and the System V objects.
const SURVEY: &str = "places='/home /tmp /user /dev /app /volume /gaggle/task /gaggle/inputs /gaggle/work'
    { find $places -printf '%p %y %m\\n' | sort; cat given /app/mod.py /volume/old; } 2>&1 | cksum
    set -- /proc/[0-9]*; echo $#; cat /proc/sysvipc/* | wc -l";

/// How many containers two tasks take.
type Containers = RangeInclusive<usize>;
const REUSED: Containers = 1..=1;
const REPLACED: Containers = 2..=2;
/// A node that is not root cannot look into a closed directory.
const EITHER: Containers = 1..=2;

fn prepared(mut run: Run) -> Run {
    write(&run.node.at("image/app/mod.py"), "code");
    write(&run.node.at("image/app/data/table"), "rows");
    run.mounts.push(Mount { source: "volume".into(), target: "/volume".into(), is_writable: true });
    run
}

fn check(new: impl Fn() -> Run, table: &[(&str, Containers)]) {
    let fresh = prepared(new());
    fresh.lines(&[SURVEY]);
    for (line, containers) in table {
        let run = prepared(new());
        let exits = run.lines(&[&format!("set -e; {line}; echo done"), SURVEY]);
        let outcomes = run.outcomes();
        assert!(outcomes[0] == "done\n" || line.contains("exit 1"), "{line}: {outcomes:?}");
        assert_eq!(outcomes[1..], fresh.outcomes(), "{line}");
        assert!(
            containers.contains(&exits.len()) && exits.iter().all(|exit| exit.code == 0),
            "{line}: {exits:?}"
        );
    }
}

#[test]
fn added_files_and_processes_are_removed() {
    check(
        Run::new,
        &[
            (":", REUSED),
            ("touch new .hidden ..more ~/.history", REUSED),
            ("mkdir -p /tmp/.a/b/c ~/.cache/d; touch /tmp/.a/b/c/e /app/data/new; mkfifo /tmp/pipe", REUSED),
            ("ln -s /app /tmp/link; ln -s /app /dev/shm/link", REUSED),
            (
                "touch /dev/shm/.a /dev/new /volume/.b /gaggle/task/.c /gaggle/inputs/.d /gaggle/work/.e",
                REUSED,
            ),
            ("mkdir -p /dev/shm/a/b; chmod 0 /dev/shm/a/b /dev/shm/a", REUSED),
            ("mkdir -p /tmp/a/b; chmod 0 /tmp/a/b /tmp/a", EITHER),
            ("setsid sleep 60 & exit 1", REUSED),
            ("(sleep 0.1; touch /tmp/late) & :", REUSED),
            ("mkdir /tmp/__pycache__; touch /tmp/mod.py /tmp/__pycache__/mod.cpython-313.pyc", REUSED),
        ],
    );
}

#[test]
fn any_other_change_costs_the_container() {
    check(
        Run::new,
        &[
            ("echo more >> given", REPLACED),
            ("chmod 600 given", REPLACED),
            ("rm given", REPLACED),
            ("chmod 700 /app", REPLACED),
            ("rm -r /app/data; mkdir /app/data", REPLACED),
            ("rm /dev/stdout", REPLACED),
            ("chmod 700 /volume", REPLACED),
            ("ipcmk -Q > /dev/null", REPLACED),
            ("cd /tmp; seq 5001 | xargs touch", REPLACED),
            ("echo oom_kill 1 > /sys/fs/cgroup/memory.events; exit 1", REPLACED),
        ],
    );
}

#[test]
fn directories_that_earlier_tasks_left_alone_are_still_checked() {
    let quiet = "sleep 0.05; echo done";
    for (line, containers) in [("touch /dev/shm/a /volume/b /gaggle/work/c", 1), ("chmod 700 /dev/shm", 2)] {
        let run = prepared(Run::new());
        let exits = run.lines(&[SURVEY, quiet, quiet, &format!("{line}; echo done"), SURVEY]);
        assert_eq!((exits.len(), &run.outcomes()[4]), (containers, &run.outcomes()[0]), "{line}");
    }
}

#[test]
fn the_working_directory_is_made_anew() {
    let with_includes = || {
        let mut run = Run::new();
        write(&run.node.at("volume/include/given"), "included");
        write(&run.node.at("volume/include/sub/tool"), "#!/bin/sh");
        run.settings.has_includes = true;
        run
    };
    let lines = ["printf INCLUDED > given", "chmod 644 sub/tool", "rm -r sub", "touch sub/.new; chmod 0 sub"];
    check(with_includes, &lines.map(|line| (line, REUSED)));
    let mirrored = || Run::of(Image { shell: "dash", is_writable: false });
    check(
        mirrored,
        &["touch new ../new", "rm given; echo other > given", "rm -r $PWD"].map(|line| (line, REUSED)),
    );
}

#[test]
fn what_python_compiles_from_the_image_and_what_a_mount_gets_stays() {
    let mut run = prepared(Run::new());
    run.settings.mounts.push("/volume".into());
    let first =
        "cd /app; mkdir __pycache__; touch new.py __pycache__/new.x.pyc __pycache__/mod.x.pyc /volume/kept";
    assert_eq!(codes(&run.lines(&[first, "echo /app/*.py /app/__pycache__/* /volume/*"])), [0]);
    assert_eq!(run.outcomes()[1], "/app/mod.py /app/__pycache__/mod.x.pyc /volume/kept\n");
}
