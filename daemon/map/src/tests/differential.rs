//! Command lines give the same result directly, in a pod, in a worker and in a batch. Otherwise the task fails with the
//! cause, or is marked. The worker's own tests have more tasks that leave something behind.

use super::sandbox::{
    BATCH, DRY_RUN, Ended, Image, JOB, Place, WITHOUT_WORKERS, WORKERS, contents, install, run_in, write,
};
use super::{plan_of, spec_of};
use crate::plan::Mark;
use std::fs::{self, File};
use std::process::Command;

const INPUT: &str = "pear,3\napple,10\npear,3\nfig\\t,7\nno line end";

/// For `sh -c`.
const LINES: [&str; 29] = [
    "wc -l < {input}",
    "sort {input} | uniq -c | sort -rn",
    "sort -t, -k2n -o {output} {input}",
    "cut -d, -f2 {input} | xargs",
    "grep -c absent {input} || true",
    r"sed 's/\(.*\),/$\1;/' {input}",
    r"tr a '\000' < {input}",
    "gzip -n < {input} > {output}.gz",
    "gzip < {input} | gzip -d > {output}",
    "while IFS=, read -r a b; do echo $((b * 2)); done < {input}",
    "cat - {input}",
    "cat {input} > /dev/stdout",
    "cat {input} >> {output}; cat {input} >> {output}",
    "cp {input} {output}.tmp && mv {output}.tmp {output}",
    "cat {input} > {output}; ln {output} {output}.same",
    "dd if={input} of={output} bs=1 seek=5000",
    "mkdir -p {output}/a/b; cat {input} | tee {output}/.hidden > {output}/a/b/c",
    "mkdir d {output}; cat {input} > d/x; tar -c d | tar -xC {output}; rm -r d",
    "t=$(mktemp); trap 'cat $t; rm $t' EXIT; cat {input} > $t",
    "yes | head -n 3 | cat - {input}",
    "seq 30000; cat {input}",
    "seq 200000; seq 30000 >&2; cat {input} > {output}",
    "exec 3> {output} 4< {input}; cat <&4 >&3",
    "exec > {output} 2>&1; cat {input}; echo error >&2",
    "{ cat absent {input} || true; } | wc -c",
    "sort {input} > {output}.a & wc -c < {input} > {output}.b & wait",
    "(sleep 0.3; cat {input}) &",
    "echo early > {output}; (sleep 0.3; cat {input} > {output}.late) &",
    "(sleep 2.5; cat {input}) | gzip -n > {output}.gz &",
];

/// These leave files in the working directory, so in a batch they need `--clean-workdir`.
const LITTERING: [&str; 5] = [
    "cat {input} >> hits; wc -l < hits",
    "cat {input} >> .hits; ls -A; cat .hits given",
    "mkdir work && cd work && cat {input} > x && chmod 500 . && cat x; chmod 700 .",
    "[ -e cache ] || sort {input} > cache; cat cache",
    "set -C; cat {input} > new && cat new",
];

/// The kinds of a task's own pod differ only in how it starts and ends, so each shell takes one.
fn own_pod(shell: &str) -> Place {
    match shell {
        "dash" => JOB,
        "bash" => DRY_RUN,
        _ => WITHOUT_WORKERS,
    }
}

/// The task's own pod comes first.
fn in_pods(shell: &'static str, inputs: &[&str], options: &[&str], command: &[&str]) -> Vec<Ended> {
    in_places(&[own_pod(shell), WORKERS, BATCH], shell, inputs, options, command)
}

/// The task of the input `f`, which a worker or a batch runs after that of `earlier`.
fn in_places(
    places: &[Place],
    shell: &'static str,
    inputs: &[&str],
    options: &[&str],
    command: &[&str],
) -> Vec<Ended> {
    let dir = tempfile::tempdir().unwrap();
    write(&dir.path().join("f"), INPUT);
    write(&dir.path().join("earlier"), "other,1\n");
    let paths: Vec<_> = inputs.iter().map(|name| format!("{}/{name}", dir.path().display())).collect();
    let words = [options, &["-o", "out", "--"], command].concat();
    let spec = &spec_of(paths.iter().map(String::as_str).chain(words));
    run_in(places, Image { shell, is_writable: true }, spec, &plan_of(spec).unwrap())
}

/// It waits until every process has closed standard error.
fn directly(shell: &str, words: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| format!("{}/{path}", dir.path().display());
    write(at("f").as_ref(), INPUT);
    write(at("home/given").as_ref(), "image");
    fs::create_dir(at("out")).unwrap();
    let mut command = Command::new(words[0]);
    command.env("PATH", at("bin") + install(shell, at("bin").as_ref())).current_dir(at("home"));
    command.args(
        words[1..].iter().map(|word| word.replace("{input}", &at("f")).replace("{output}", &at("out/f"))),
    );
    if !words.concat().contains("{output}") {
        command.stdout(File::create(at("out/f")).unwrap());
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{words:?}: {output:?}");
    contents(at("out").as_ref())
}

fn compare(shell: &'static str) {
    let substitution =
        (shell != "dash").then_some("tee >(sleep 0.3; wc -c > {output}.size) < {input} > {output}");
    for line in LINES.into_iter().chain(substitution).chain(LITTERING) {
        let command = ["sh", "-c", line];
        let expected = directly(shell, &command);
        let run = |places: &[Place], options: &[&str]| {
            in_places(places, shell, &["f", "earlier"], options, &command)
        };
        let tidying = Vec::from_iter(LITTERING.contains(&line).then_some("--clean-workdir"));
        for Ended { place, outcome, facts } in
            run(&[own_pod(shell), WORKERS], &[]).into_iter().chain(run(&[BATCH], &tidying))
        {
            assert!(
                outcome.as_ref() == Ok(&expected),
                "{line} in {place:?}: {outcome:.300?}, not {expected:.300}"
            );
            assert!(
                facts.is_some_and(|facts| facts.node == "pc1" && !facts.has(Mark::FoundFiles)),
                "{line} in {place:?}"
            );
        }
    }
    let variables = Vec::from_iter(('a'..='z').map(|name| format!("--env={name}={name}")));
    let variables = Vec::from_iter(variables.iter().map(String::as_str));
    let line = format!(": {{input}}; echo {}", String::from_iter(('a'..='z').flat_map(|name| ['$', name])));
    for ended in in_pods(shell, &["f"], &variables, &["sh", "-c", &line]) {
        assert_eq!(ended.outcome.unwrap(), "f=abcdefghijklmnopqrstuvwxyz\n");
    }
    for ended in in_pods(shell, &["f"], &[], &["echo", r"a\nb", "{input}"]) {
        assert!(ended.outcome.unwrap().starts_with(r"f=a\nb /"));
    }
}

/// Here the cgroup is a plain directory, in which the command stands in for the kernel.
fn check_failures(shell: &'static str) {
    for (line, cause) in [
        ("echo oom_kill 1 > /sys/fs/cgroup/memory.events; cat {input}", "ran out of memory"),
        ("while cat {input}; do sleep 0.5; done > {output} &", "still running after 10 s"),
        ("cat {input}; kill -9 $$", "exit code 137"),
        ("cat absent {input} | wc -c", "exit code 1"),
        ("cp {input} histos.root", "printed nothing"),
        ("cp {input} given", "printed nothing"),
    ] {
        for ended in in_pods(shell, &["f"], &[], &["sh", "-c", line]) {
            assert!(ended.outcome.as_ref().is_err_and(|why| why.contains(cause)), "{line}: {ended:?}");
        }
    }
}

fn check_allowed_kills(shell: &'static str) {
    let killed = "echo oom_kill 1 > /sys/fs/cgroup/memory.events; cat {input}";
    let run = |line: &str| in_pods(shell, &["f"], &["--allow-oom-kills"], &["sh", "-c", line]);
    for ended in run(killed) {
        assert!(ended.outcome.is_ok() && ended.facts.as_ref().unwrap().has(Mark::LostProcess), "{ended:?}");
    }
    for ended in run(&format!("{killed}; exit 1")) {
        assert!(ended.outcome.as_ref().is_err_and(|why| why.contains("ran out of memory")), "{ended:?}");
    }
}

fn check_marks(shell: &'static str) {
    for (line, expected) in [
        ("echo progress; cat {input} > {output}", None),
        (
            "sleep 1; kill $(grep -lsx tail /proc/[0-9]*/comm | cut -d/ -f3) 2> /dev/null || true; seq 99999 && cat {input} > {output}",
            None,
        ),
        ("echo careful >&2; wc -c < {input}", Some(Mark::WroteErrors)),
        (": {input}", Some(Mark::Silent)),
        ("cat {input} >> /tmp/hits; wc -l < /tmp/hits", Some(Mark::FoundFiles)),
        ("cat {input} >> hits; wc -l < hits", Some(Mark::FoundFiles)),
        ("cat {input} >> .hits; wc -l < .hits", Some(Mark::FoundFiles)),
        // Release 0.3.0 documents that a batch shares both directories.
        ("[ -e /tmp/ready ] || { echo 1 > tool; : > /tmp/ready; }; cat tool {input}", Some(Mark::FoundFiles)),
        ("cat {input} >> given; cat given", Some(Mark::FoundFiles)),
    ] {
        let ended = in_pods(shell, &["f", "earlier"], &[], &["sh", "-c", line]);
        assert_eq!(ended[1].outcome, ended[0].outcome, "{line}: a worker differs from a new container");
        for Ended { place, outcome, facts } in ended {
            assert!(outcome.is_ok(), "{line} in {place:?}: {outcome:?}");
            let expected = expected.filter(|mark| *mark != Mark::FoundFiles || place == BATCH);
            for mark in [Mark::WroteErrors, Mark::Silent, Mark::FoundFiles, Mark::NoLog] {
                assert_eq!(
                    facts.as_ref().unwrap().has(mark),
                    expected == Some(mark),
                    "{line} in {place:?}: {mark:?}"
                );
            }
        }
    }
}

/// The failures and the marks mostly wait.
fn under(shell: &'static str) {
    std::thread::scope(|scope| {
        scope.spawn(|| check_failures(shell));
        scope.spawn(|| check_marks(shell));
        check_allowed_kills(shell);
        compare(shell);
    });
}

#[test]
fn done_means_whole_under_dash() {
    under("dash");
}

#[test]
fn done_means_whole_under_bash() {
    under("bash");
}

#[test]
fn done_means_whole_under_busybox() {
    under("busybox");
}
