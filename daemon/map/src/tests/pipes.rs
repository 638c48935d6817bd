//! Guarded shell lines, run by real shells.

use super::sandbox::install;
use crate::plan::pipes::{changes_outcome, guard};
use std::process::Command;

/// `bad` prints a line and fails. A line, and its output or what its failure says.
const PORTABLE: [(&str, Result<&str, &str>); 36] = [
    ("bad | wc -l", Err("bad failed in a pipe (exit code 3)")),
    ("echo a | A=1 bad | cat | cat", Err("bad failed")),
    ("echo a | grep b | wc -l", Err("set +o pipefail")),
    ("n=\"$(bad | wc -l)\" && echo $n", Err("bad failed")),
    ("n=`bad | wc -l` && echo $n", Err("bad failed")),
    ("for i in 1 2; do bad; done | cat", Err("failed in a pipe")),
    ("echo a | bad", Err("")),
    ("bad | cat; echo more", Err("bad failed")),
    ("/bin/echo \"$(bad | wc -l)\"", Err("bad failed")),
    ("(set -e; false; echo on) | cat", Err("failed in a pipe")),
    ("set -e; { false; echo on; } | cat", Err("failed in a pipe")),
    ("false; echo $? | cat", Ok("1\n")),
    ("bad | cat & wait", Err("bad failed")),
    ("false || for i in $(bad | cat); do :; done; true || true", Err("bad failed")),
    ("if true; then bad | cat; fi", Err("bad failed")),
    ("bad | cat\ntrue || true", Err("bad failed")),
    ("yes | head -1", Ok("y\n")),
    ("yes | head -1 && echo more", Ok("y\nmore\n")),
    ("set -e; yes | cat | head -1; echo more", Ok("y\nmore\n")),
    ("if yes | grep -q y; then echo found; else echo none; fi", Ok("found\n")),
    ("while :; do echo a; done | head -1", Ok("a\n")),
    ("{ yes; } | head -1; (yes) | head -1; ! yes | head -1 || echo b", Ok("y\ny\ny\nb\n")),
    ("{ echo a | grep b || true; } | wc -l", Ok("0\n")),
    ("echo \"$0 $1\" 'a|b' \\| | cat # it's | a comment", Ok("zero one a|b |\n")),
    ("echo $((1 | 2)) ${x:-a|b} $(( (1) << 2 )) | cat", Ok("3 a|b 4\n")),
    ("case b in a|b) yes | head -1;; (c|d) ;; esac | cat", Ok("y\n")),
    ("echo $(case b in a|b) echo c;; esac) | cat", Ok("c\n")),
    ("cat <<E | tr a b\na | 'c\nE\nyes | head -1", Ok("b | 'c\ny\n")),
    ("f() { yes | head -1; }; f | cat", Ok("y\n")),
    ("for x do yes $x | head -1; done", Ok("one\n")),
    ("for x in do done; do echo $x; done | sort", Ok("do\ndone\n")),
    ("if true; then if true; then yes; fi fi | head -1", Ok("y\n")),
    ("echo a >| f; < f cat 2>&1 | cat", Ok("a\n")),
    ("echo a \\\n b |\n cat & wait", Ok("a b\n")),
    ("echo é \"$(yes 'é' | head -1)\" | cat", Ok("é é\n")),
    ("trap 'echo end' EXIT; echo a | cat", Ok("a\nend\n")),
];
/// These need `pipefail`, from the shell itself or from bash.
const WITH_PIPEFAIL: [(&str, Result<&str, &str>); 7] = [
    ("set +o pipefail; echo a | grep b | wc -l", Ok("0\n")),
    ("echo a | grep b | wc -l || echo none", Ok("0\nnone\n")),
    ("bad | cat || exit 4", Err("")),
    ("{ bad | cat; } &&\n echo a || echo b; x=$(bad | cat) || echo c", Ok("part\nb\nc\n")),
    ("if bad | cat; then echo a; elif bad | cat; then echo b; else echo c; fi", Ok("part\npart\nc\n")),
    ("while bad | cat; do :; done; ! bad | cat", Ok("part\npart\n")),
    ("bad | cat; echo $?", Ok("part\n3\n")),
];
const BASH: [(&str, Result<&str, &str>); 5] = [
    ("[[ b =~ ^(a|b)$ && a < b ]] && yes | head -1", Ok("y\n")),
    ("a=(1 2); cat <(yes ${a[1]} | head -1) |& cat; echo $'\\'|' | cat", Ok("2\n'|\n")),
    ("for ((i = 0; i < 2; i++)) do echo $i; done | cat <<< a", Ok("a\n")),
    ("bad | cat; echo ${PIPESTATUS[0]} | cat", Ok("part\n3\n")),
    ("function f { bad | cat; }; f", Err("bad failed")),
];

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

fn run<'a>(
    shell: &str,
    has_bash: bool,
    cases: impl IntoIterator<Item = (&'a str, Result<&'a str, &'a str>)>,
) {
    let dir = tempfile::tempdir().unwrap();
    let [own, tools] = ["own", "tools"].map(|name| dir.path().join(name));
    let system = install(shell, &own);
    install("busybox", &tools);
    let path = format!("{}{}:{}", own.display(), if has_bash { system } else { "" }, tools.display());
    for (line, expected) in cases {
        let line = format!("bad() {{ echo part; return 3; }}; {line}");
        let guarded = guard(&words(&["sh", "-c", &line, "zero", "one"]));
        let mut command = Command::new(own.join("sh"));
        let output = command.args(&guarded[1..]).env("PATH", &path).current_dir(&dir).output().unwrap();
        let [out, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let is_right = match expected {
            Ok(expected) => output.status.success() && out == expected,
            Err(expected) => !output.status.success() && errors.contains(expected),
        };
        assert!(is_right, "{line} under {shell}: {output:?}");
    }
}

#[test]
fn a_failure_in_a_pipe_fails_the_line_and_a_reader_that_stops_does_not() {
    run("dash", false, PORTABLE.into_iter().chain([("bad | cat || exit 4", Err(""))]));
    run("dash", true, PORTABLE.into_iter().chain(WITH_PIPEFAIL));
    run("busybox", false, PORTABLE.into_iter().chain(WITH_PIPEFAIL));
    run("bash", false, PORTABLE.into_iter().chain(WITH_PIPEFAIL).chain(BASH));
}

#[test]
fn bash_in_the_place_of_dash_prints_the_same() {
    run("dash", true, [("echo -n 'a\\tb' {1,2} | cat || true", Ok("a\tb {1,2}"))]);
}

#[test]
fn only_a_shell_line_with_a_pipe_is_changed() {
    for (command, is_guarded, has_new_key) in [
        (&["sh", "-c", "a | b"][..], true, true),
        (&["env", "/bin/bash", "--norc", "-eo", "nounset", "-c", "x=\"$(a | b)\""], true, true),
        (&["bash", "-o", "pipefail", "-c", "a | b"], true, false),
        (&["sh", "-c", "a || awk '/a|b/' \"c|d\""], false, false),
        (&["sh", "-c", "a \"$1\"", "sh", "-c", "a|b"], false, false),
        (&["bash", "run.sh", "-c", "a|b"], false, false),
        (&["python", "-c", "1 | 2"], false, false),
    ] {
        let command = words(command);
        assert_eq!(
            (guard(&command) != command, changes_outcome(&command)),
            (is_guarded, has_new_key),
            "{command:?}"
        );
    }
}

#[test]
fn fuzz_shell_lines() {
    gaggle_fuzz::run(PORTABLE.iter().chain(&BASH).map(|(line, _)| *line), |bytes| {
        let line = String::from_utf8_lossy(bytes);
        let guarded = guard(&words(&["bash", "-c", &line]));
        let mut rest = guarded[2].chars();
        assert!(line.chars().all(|own| rest.any(|c| c == own)), "guarding only adds text: {guarded:?}");
    });
}
