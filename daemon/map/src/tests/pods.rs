//! What the worker's program does in a pod without a queue, besides running its tasks.

use super::sandbox::{BATCH, DRY_RUN, Image, JOB, Node, Place, Pod, contents, prepare, write};
use super::{plan_of, spec_of};
use crate::manifest::pod::DATA;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// The first pod of a run of this line, with the values of `n` in reverse order.
fn first_pod(place: Place, values: &str, line: &str) -> (Node, Pod) {
    let spec = &spec_of(["--param", values, "-o", "out", "--", "sh", "-c", line]);
    prepare(Image { shell: "busybox", is_writable: true }, spec, &plan_of(spec).unwrap(), place)
}

fn results(node: &Node) -> String {
    contents(&node.at(DATA).join("tasks"))
}

#[test]
fn a_later_pod_of_a_batch_runs_only_what_is_left() {
    let line = "echo ran >&2; case {n}$GAGGLE_ATTEMPT in 20) exit 3;; 30) kill -9 $$;; esac; echo";
    let (node, pod) = first_pod(BATCH, "n=3,2,1", line);
    let run = |attempt: &str| {
        let mut pod = pod.clone();
        pod.variables.push(("GAGGLE_ATTEMPT".into(), attempt.into()));
        let exit = node.run(&pod);
        let ran = exit.stdout.lines().filter_map(|line| line.strip_suffix(": ran"));
        (exit.code, Vec::from_iter(ran).join(" "))
    };
    assert_eq!(run("0"), (1, "n=1 n=2 n=3".into()));
    // After an eviction the attempt is the same, and its failures stand.
    assert_eq!(run("0"), (1, String::new()));
    assert_eq!(run("1"), (0, "n=2 n=3".into()));
    assert_eq!(run("1"), (0, String::new()));
}

#[test]
fn a_second_pod_of_a_job_leaves_the_result_of_the_first() {
    let (node, pod) = first_pod(JOB, "n=1", "echo {n} >&2; cat /proc/sys/kernel/random/uuid");
    let first = (node.run(&pod).stdout, results(&node));
    assert!(
        first.0 == "1\n" && first.1.contains("/done-name=") && !first.1.contains(".attempts"),
        "{first:?}"
    );
    let second = node.run(&pod);
    assert_eq!((second.code, second.stdout, results(&node)), (0, String::new(), first.1));
}

#[test]
fn a_task_that_is_told_to_stop_is_not_done() {
    for place in [DRY_RUN, JOB] {
        let (node, pod) = first_pod(place, "n=1", "trap 'exit 0' TERM; echo {n} > {output}; sleep 60 & wait");
        fs::create_dir_all(node.at(DATA).join("tasks")).unwrap();
        let exit = std::thread::scope(|scope| {
            let running = scope.spawn(|| node.run(&pod));
            while !results(&node).contains("n-1=1") {
                assert!(!running.is_finished(), "{:?}", running.join());
                std::thread::sleep(Duration::from_millis(20));
            }
            assert!(Command::new("kill").arg(node.first_process().to_string()).status().unwrap().success());
            running.join().unwrap()
        });
        assert!(exit.code == 143 && !results(&node).contains("done-"), "{place:?}: {exit:?}");
    }
}

#[test]
fn nothing_of_an_earlier_attempt_stays_in_a_result() {
    let (node, pod) = first_pod(DRY_RUN, "n=1", "echo {n}");
    let own = &pod.mounts.iter().find(|mount| mount.target == gaggle_worker::paths::TASK).unwrap().source;
    ["done-other", "output/n-1.old", "output/.hidden"].iter().for_each(|name| write(&own.join(name), "old"));
    assert_eq!(node.run(&pod).code, 0);
    assert!(!results(&node).contains("old") && results(&node).contains("n-1=1"), "{}", results(&node));
}

/// A webhook can give all containers of a pod one process namespace.
#[test]
fn beside_other_processes_a_task_is_awaited_and_only_its_own_are_killed() {
    let beside = |line| {
        let (node, mut pod) = first_pod(JOB, "n=1", line);
        let first = r#"sleep 60 & "$@"; code=$?; kill -0 $! && echo spared; exit $code"#;
        pod.words.splice(..0, ["sh", "-c", first, "sh"].map(String::from));
        let exit = node.run(&pod);
        (exit.code, exit.stdout, results(&node).contains("n-1=late"))
    };
    assert_eq!(beside("(sleep 0.3; echo late) & : {n}"), (0, "spared\n".into(), true));
    assert_eq!(beside("(sleep 0.3; echo late) & exit {n}"), (1, "spared\n".into(), false));
}
