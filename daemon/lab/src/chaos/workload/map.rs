//! One `gaggle map` after another, typed on a random node, and repeated on another whenever it fails or dies.
//!
//! A result is its input's hash and a random word. Each run is repeated once more after it has succeeded, so a task
//! that ran again shows as a result that has changed.
//!
//! Every other run reads its files in place. After its first command, one of them is rewritten with the same size and
//! modification time. Such a run stays on one node, since its keys name the host.

use super::{Ending, Findings, Scene, Workload, repeated, sha256};
use crate::bench::Running;
use crate::history::fixture::{self, IMAGE};
use anyhow::{Context, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// Stored inline, in a pack, as one piece, and large enough for data locality.
const INPUT_BYTES: [usize; 4] = [100, 20_000, 300_000, 1_500_000];
const TASK: &str = r#"sleep 1; sha256sum < "$1" | cut -c 1-64; cat /proc/sys/kernel/random/uuid"#;
const POLL: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Map;

/// The different results that were downloaded for each input.
type Results = BTreeMap<String, BTreeSet<String>>;

impl Workload for Map {
    fn run(&self, scene: &Scene, ending: &Ending) -> Result<Findings> {
        let dir = fixture::evidence(scene.cluster.bench, "map")?;
        let mut seed = scene.seed("map");
        let mut violations = Vec::new();
        let mut rounds = 0_u32;
        let mut failures = 0;
        while rounds == 0 || !ending.faults.wait(PAUSE) {
            rounds += 1;
            let mut hashes = BTreeMap::new();
            for size in INPUT_BYTES {
                let name = format!("round-{rounds}-{size}");
                let content = repeated(&name, size);
                fs::write(dir.join(&name), &content)?;
                hashes.insert(name, sha256(&content));
            }
            let home = (rounds.is_multiple_of(2)).then(|| *seed.pick(&scene.cluster.nodes()));
            let mut is_forgery_due = home.is_some();
            let mut results = Results::new();
            let mut successes = 0;
            let mut last_failure = String::new();
            while successes < 2 {
                ending.check_time(&format!("run {rounds}")).with_context(|| last_failure.clone())?;
                let node = home.unwrap_or_else(|| *seed.pick(&scene.cluster.nodes()));
                let attempt = attempt(scene, node, home.is_some(), &dir, &hashes, ending);
                let downloaded = collect(&dir.join("out"), &hashes, &mut results)?;
                if std::mem::take(&mut is_forgery_due) {
                    violations.extend(judge(&hashes, &results));
                    let name = format!("round-{rounds}-{}", INPUT_BYTES[INPUT_BYTES.len() - 1]);
                    hashes.insert(name.clone(), forge(&dir.join(&name))?);
                    results.remove(&name);
                }
                if let Err(error) = attempt {
                    last_failure = format!("{error:#}");
                    failures += 1;
                    std::thread::sleep(POLL);
                    continue;
                }
                successes += 1;
                if downloaded != hashes.len() {
                    violations.push(format!(
                        "run {rounds} succeeded with {downloaded} of {} results",
                        hashes.len()
                    ));
                }
            }
            violations.extend(judge(&hashes, &results));
            hashes.keys().try_for_each(|name| fs::remove_file(dir.join(name)))?;
        }
        let summary =
            format!("{rounds} runs of {} tasks; {failures} commands failed or died", INPUT_BYTES.len());
        Ok(Findings { summary, violations })
    }
}

fn attempt(
    scene: &Scene,
    node: usize,
    is_in_place: bool,
    dir: &Path,
    inputs: &BTreeMap<String, String>,
    ending: &Ending,
) -> Result<()> {
    let mut command = scene.cluster.gaggle(node, &["map"])?;
    command.args(is_in_place.then_some("--in-place"));
    // A task may fail on a full disk.
    command.args(["--image", IMAGE, "--cpu", "100m", "--retries", "10", "--output"]).arg(dir.join("out"));
    command.args(inputs.keys().map(|name| dir.join(name))).args(["--", "sh", "-c", TASK, "sh", "{input}"]);
    command.env("XDG_CACHE_HOME", dir.join("cache")).stdin(Stdio::null());
    let mut running = Running::start(command)?;
    while !running.has_ended() {
        ending.check_time("the command").with_context(|| running.stderr())?;
        std::thread::sleep(POLL);
    }
    running.wait(Duration::ZERO)?.context("no outcome")?.ok().map(drop)
}

/// Changes a file's content and nothing else that a program can set. Returns the new hash.
fn forge(path: &Path) -> Result<String> {
    let before = fs::metadata(path)?;
    let content = repeated("forged", before.len().try_into()?);
    let mut file = fs::File::options().write(true).open(path)?;
    file.write_all(&content)?;
    file.set_modified(before.modified()?)?;
    Ok(sha256(&content))
}

/// Takes the results out of the directory, so that the next command downloads them again. Returns their number.
fn collect(out: &Path, inputs: &BTreeMap<String, String>, results: &mut Results) -> Result<usize> {
    let mut count = 0;
    for name in inputs.keys().filter(|name| out.join(name).exists()) {
        let text = String::from_utf8_lossy(&fs::read(out.join(name))?).into_owned();
        results.entry(name.clone()).or_default().insert(text);
        fs::remove_file(out.join(name))?;
        count += 1;
    }
    Ok(count)
}

fn judge(hashes: &BTreeMap<String, String>, results: &Results) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, versions) in results {
        let is_right = |text: &&String| matches!(text.lines().collect::<Vec<_>>()[..], [hash, _] if hash == hashes[name]);
        if let Some(wrong) = versions.iter().find(|text| !is_right(text)) {
            violations
                .push(format!("the result of {name} is {wrong:?}, and a direct run gives {}", hashes[name]));
        } else if versions.len() > 1 {
            violations.push(format!("the task of {name} ran again after its result had been downloaded"));
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_is_right_and_never_changes() {
        let verdict = |versions: &[&str]| {
            let versions = versions.iter().map(ToString::to_string).collect();
            judge(&[("a".into(), "hash".into())].into(), &[("a".into(), versions)].into()).concat()
        };
        assert_eq!(verdict(&["hash\nx\n", "hash\nx\n"]), "");
        assert!(verdict(&["hash\nx\n", "hash\ny\n"]).contains("ran again"));
        assert!(verdict(&["other\nx\n"]).contains("a direct run"));
        assert!(verdict(&["hash\n"]).contains("a direct run"));
    }
}
