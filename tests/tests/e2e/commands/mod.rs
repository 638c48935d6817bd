//! gaggle's own commands, typed as people type them.

pub(crate) mod logins;
mod manifests;
pub(crate) mod map;
mod verbs;
mod which_cluster;

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop};
use std::time::{Duration, Instant};

const SCRIPT_SECONDS: u64 = 480;

/// `ok` and `exits CODE` run a command and keep its output for `says`. `is TEXT FILE` compares a file. `soon` repeats.
const PRELUDE: &str = r#"
exits() { wanted=$1; shift; code=0; (set +x; "$@") > ~/said 2>&1 || code=$?; cat ~/said; [ $code = $wanted ]; }
ok() { exits 0 "$@"; }
says() { for words do grep -qF -- "$words" ~/said || return 1; done; }
is() { cat "$2"; [ "$(cat "$2")" = "$1" ]; }
soon() { for try in $(seq 200); do if "$@" 2> /dev/null; then return; fi; sleep 0.2; done; "$@"; }
pods() { gaggle get pods -o name 2> /dev/null | wc -l; }
attempts() { rm -rf ~/journals; gaggle volume get gaggle-map:batches ~/journals > /dev/null 2>&1; find ~/journals -name '*.journal' -exec grep -H '^>' {} + | sort -u | wc -l; }
exec 2>&1
set -ex
"#;

/// Runs a script in a directory of its own, where `gaggle` talks to the node's daemon.
pub(crate) fn script(node: &Desktop, name: &str, text: &str) -> Result<String> {
    script_within(node, name, text, SCRIPT_SECONDS)
}

fn script_within(node: &Desktop, name: &str, text: &str, seconds: u64) -> Result<String> {
    let data = node.data_dir();
    let text = format!(
        "export GAGGLE_DATA_DIR='{}'; mkdir -p ~/{name}; cd ~/{name}\n{PRELUDE}{text}",
        data.display()
    );
    // A script that hangs is ended from inside, so that its trace is kept.
    let seconds = std::env::var("GAGGLE_SCRIPT_SECONDS").map_or(Ok(seconds), |text| text.parse())?;
    let command = node.command(&["timeout", &seconds.to_string(), "bash", "-c", &text])?;
    crate::skim::finish(command, 2 * Duration::from_secs(seconds)).map_err(|error| {
        // The whole script and trace follow, and a log that is cut short would lose their end.
        let end = last_lines(&format!("{error:#}"), 20);
        error.context(format!("the script {name} ended with\n{end}\n"))
    })
}

pub(crate) fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<_> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

/// Runs all scripts, and then reports the ends of those that failed.
fn scripts(node: &Desktop, named: &[(&str, &str)]) -> Result<()> {
    scripts_after(node, "", named)
}

/// Like [`scripts`], with these first lines in each.
fn scripts_after(node: &Desktop, first: &str, named: &[(&str, &str)]) -> Result<()> {
    let failures = named.iter().filter_map(|(name, text)| {
        let started = Instant::now();
        let said = script(node, name, &format!("{first}{text}")).err().map(|error| format!("{error:#}"));
        println!("{name}: {:.1?}", started.elapsed());
        Some(format!("== {name}\n{}", last_lines(&said?, 40)))
    });
    let failures: Vec<_> = failures.collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Fails with every error, so that one run shows them all.
pub(crate) fn all(results: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let failures: Vec<_> =
        results.into_iter().filter_map(|result| Some(format!("{:#}", result.err()?))).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

pub(crate) fn verbs_and_manifests_work_as_in_kubectl(bench: &Bench) -> Result<()> {
    all([manifests::side_by_side(bench.desktop(1)), verbs::check(bench)])
}
