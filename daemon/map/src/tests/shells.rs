//! The same tasks through the pods of Workflows and Jobs, alone, in a batch and in a worker, under each shell.

use super::sandbox::{EVERY_PLACE, Ended, Image, reduce, run_in, write};
use super::{plan_of, spec_of};

const ODD: &str = "a 'b' $(c) \\0101 {{d}} %s é";
/// The input's name and content, options, the command, and the outcome. `@` is the directory of the input, which
/// also has `f.d/g`.
type Case = (
    &'static str,
    &'static str,
    &'static [&'static str],
    &'static [&'static str],
    Result<&'static str, &'static str>,
);
const CASES: [Case; 21] = [
    (
        "f",
        "",
        &["--cpu", "1500m", "--limit-threads", "-e", "MKL_NUM_THREADS=7"],
        &["sh", "-c", ": {input}; echo $GAGGLE_CPUS $ROOT_MAX_THREADS $MKL_NUM_THREADS"],
        Ok("f=2 2 7\n"),
    ),
    ("f", "text", &[], &["cat", "{input}"], Ok("f=text")),
    ("f", "", &[], &["cat", "{input}"], Ok("f=")),
    (
        ODD,
        ODD,
        &[],
        &["cp", "{input}", "{output}"],
        Ok("a 'b' $(c) \\0101 {{d}} %s é=a 'b' $(c) \\0101 {{d}} %s é"),
    ),
    ("f", "LARGE", &[], &["sh", "-c", "wc -c < {input}"], Ok("f=5000\n")),
    ("f", "LARGE", &[], &["cat", "{input}"], Ok("f=LARGE")),
    (
        "f",
        "",
        &[],
        &["sh", "-c", ": {input}; echo 1 > {output}.a; echo 2 > {output}.b"],
        Ok("f.a=1\n f.b=2\n"),
    ),
    ("f", "", &[], &["sh", "-c", ": {input}; mkdir {output}; echo 1 > {output}/g"], Ok("f/g=1\n")),
    (
        "f",
        "",
        &["-e", "V=$x\n\\n"],
        &["sh", "-c", "printf '%s|' \"$V\" \"$2\"", "sh", "{input}", "\n"],
        Ok("f=$x\n\\n|\n|"),
    ),
    ("f", "#!/bin/sh\necho ran", &[], &["{input}"], Ok("f=ran\n")),
    (
        "f",
        "text",
        &["--include", "@/f"],
        &["sh", "-c", ": {input}; echo more >> f; cat f"],
        Ok("f=textmore\n"),
    ),
    ("f", "", &[], &["sh", "-c", ": {input}; echo 1 > scratch; cat scratch given"], Ok("f=1\nimage")),
    ("f", "", &[], &["sh", "-c", ": {input}; echo part > {output}; exit 3"], Err("exit code 3")),
    ("f", "text", &["--companion", ".d"], &["sh", "-c", "cat {input} {input}.d/g"], Ok("f=textinner")),
    (
        "f",
        "",
        &["--reference", "@/f.d", "--reference", "@/f.d/g"],
        &["sh", "-c", ": {input}; cat f.d/g g"],
        Ok("f=innerinner"),
    ),
    (
        ODD,
        "text",
        &["--reference", "@"],
        &["sh", "-c", ": \"$1\"; cat ./.tmp*/f.d/g", "sh", "{input}"],
        Ok("a 'b' $(c) \\0101 {{d}} %s é=inner"),
    ),
    (
        "f",
        "text",
        &["--reference", "@/f"],
        &["sh", "-c", ": {input}; [ -L f ] && ! echo more >> f && cat f"],
        Ok("f=text"),
    ),
    ("f", "", &[], &["sh", "-c", ": {input}; mkdir -p __pycache__"], Ok("f=")),
    ("f", "", &[], &["sh", "-c", "yes {input} | head -c 1 && echo $0", "zero"], Ok("f=/zero\n")),
    ("f", "", &[], &["true", "{input}", "{output}"], Err("wrote nothing")),
    ("f", "", &["--timeout", "1"], &["sh", "-c", ": {input}; echo part; sleep 60"], Err("timed out")),
];

fn run_cases(shell: &'static str) {
    let large = |text: &str| text.replace("LARGE", &"x".repeat(5000));
    for (name, content, options, command, expected) in CASES {
        let inputs = tempfile::tempdir().unwrap();
        write(&inputs.path().join(name), large(content));
        write(&inputs.path().join("f.d/g"), "inner");
        let at = inputs.path().to_str().unwrap();
        let words: Vec<_> =
            options.iter().map(|word| word.replace('@', at)).chain([format!("{at}/{name}")]).collect();
        let spec = &spec_of(
            words.iter().map(String::as_str).chain(["-o", "out", "--"]).chain(command.iter().copied()),
        );
        let plan = &plan_of(spec).unwrap();
        for Ended { place, outcome: found, .. } in
            run_in(&EVERY_PLACE, Image { shell, is_writable: false }, spec, plan)
        {
            let is_right = match (&found, expected) {
                (Ok(found), Ok(expected)) => *found == large(expected),
                (Err(found), Err(expected)) => found.contains(expected),
                _ => false,
            };
            assert!(is_right, "{command:?} in {place:?}: {found:?}, not {expected:?}");
        }
    }
}

#[test]
fn tasks_end_alike_in_every_pod_under_dash() {
    run_cases("dash");
}

#[test]
fn tasks_end_alike_in_every_pod_under_bash() {
    run_cases("bash");
}

#[test]
fn tasks_end_alike_in_every_pod_under_busybox() {
    run_cases("busybox");
}

#[test]
fn the_reduce_step_chooses_results_by_suffix() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| format!("{}/{name}", dir.path().display());
    for (second, line, expected) in [
        ("$(a) *.t", "cat {inputs:.t}", Ok("b.t;$(a) *.t;")),
        ("a\n", "cat '{inputs:!.idx}'", Ok("b.t;a\n;")),
        (
            "a",
            "cat {inputs:.t} $(cat {inputs-file:.idx}); wc -l < {inputs-file}",
            Ok("b.t;b.t.idx;a.idx;4\n"),
        ),
        ("a", ": {inputs:.t} {inputs-file}; echo $all $list $path $index", Ok("1 2 3 4\n")),
        ("a", "cat absent {inputs} | wc -c", Err("cat failed in a pipe")),
        ("a", "cat {inputs:.root}", Err("no result matches {inputs:.root}")),
        ("a", "cat {inputs-file:.root}", Err("no result matches")),
        ("a\n", "cat {inputs-file}", Err("line break")),
    ] {
        ["b.t", second].iter().for_each(|name| write(at(name).as_ref(), ""));
        let variables = ["-eall=1", "-elist=2", "-epath=3", "-eindex=4"];
        let words = [&at("b.t"), &at(second), "--reduce", line, "-o", "out", "--", "cat", "{input}"];
        let spec = &spec_of(variables.into_iter().chain(words));
        for shell in ["dash", "bash", "busybox"] {
            let found =
                reduce(Image { shell, is_writable: true }, spec, &plan_of(spec).unwrap(), &["", ".idx"]);
            match expected {
                Ok(content) => assert_eq!(found, Ok(format!("reduced={content}")), "{line} under {shell}"),
                Err(why) => assert!(found.unwrap_err().contains(why), "{line} under {shell}"),
            }
        }
    }
}
