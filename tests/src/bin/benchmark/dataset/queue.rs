//! Tiny tasks in workers, which show what the queue itself costs.

use super::{Arguments, DEADLINE, MANY_FILES, TINY_BYTES, make_files, map, peak_kib, restore, run, taskvine};
use anyhow::{Context, Result};
use gaggle_lab::bench::{Bench, Up, eventually};
use gaggle_tests::figures::Figures;
use std::time::Instant;

const WIDE_TASKS: u32 = 1000;

fn revision(bench: &Bench) -> Result<f64> {
    let list = bench.desktop(1).fetch("/api/v1/namespaces/default/configmaps")?;
    Ok(list["metadata"]["resourceVersion"].as_str().context("a list without a revision")?.parse()?)
}

/// The most memory that any daemon has had so far.
fn daemon_mb(bench: &Bench) -> Result<f64> {
    let on = bench.desktops().iter().filter(|node| node.is_on());
    let peaks = on.map(peak_kib).collect::<Result<Vec<_>>>()?;
    Ok(peaks.into_iter().max().unwrap_or_default() as f64 * 1024.0 / 1e6)
}

pub(super) fn many(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    make_files(bench, MANY_FILES, TINY_BYTES)?;
    let vine = taskvine(bench, &arguments.peers, &["md5sum"])?;
    bench.up()?;
    arguments.each_case(|fault| {
        make_files(bench, MANY_FILES, TINY_BYTES)?;
        let before = revision(bench)?;
        let first = map(bench, "", "md5sum", fault)?;
        let changes = revision(bench)? - before;
        let measure = |files| {
            restore(bench)?;
            make_files(bench, files, TINY_BYTES)?;
            anyhow::Ok((map(bench, "", "sha1sum", fault)?, daemon_mb(bench)?))
        };
        let (tenth, tenth_daemon_mb) = measure(arguments.files / 10)?;
        let (all, all_daemon_mb) = measure(arguments.files)?;
        Ok(vec![
            ("5,000 tiny files, seconds", first.seconds),
            ("  TaskVine without containers, seconds", vine[0]),
            ("  rate relative to TaskVine", vine[0] / first.seconds),
            ("  changes to the store per 100 tasks", 100.0 * changes / MANY_FILES as f64),
            ("  ms of the daemons' CPU per task", 1e3 * first.cpu_seconds / MANY_FILES as f64),
            ("more such files, seconds", all.seconds),
            ("  a tenth of them, seconds", tenth.seconds),
            ("  time per file, relative to the tenth", all.seconds / tenth.seconds / 10.0),
            ("  peak MB of the client", all.client_kib * 1024.0 / 1e6),
            ("    per file, relative to the tenth", all.client_kib / tenth.client_kib / 10.0),
            ("  peak MB of the largest daemon", all_daemon_mb),
            ("    per file, relative to the tenth", all_daemon_mb / tenth_daemon_mb / 10.0),
        ])
    })
}

pub(super) fn wide(bench: &Bench, _: &Arguments) -> Result<Vec<Figures>> {
    let all = Vec::from_iter(1..=bench.desktops().len());
    let (three, others) = all.split_at(3);
    bench.up_with(three, &Up::default())?;
    // Only the first run creates the volume.
    time_echoes(bench, "first")?;
    let (on_three, of_three) = time_echoes(bench, "three")?;
    bench.each_of(others, |node| node.start_daemon(&Up::default()))?;
    eventually(DEADLINE, "all nodes to be ready", || {
        Ok(bench.desktop(1).status()?.ready().len() == all.len())
    })?;
    restore(bench)?;
    // By its end, the new nodes have caught up.
    time_echoes(bench, "second")?;
    let (on_all, of_all) = time_echoes(bench, "all")?;
    Ok(vec![vec![
        ("1,000 tiny tasks on many nodes (always with all), seconds", on_all),
        ("  on three, seconds", on_three),
        ("  time relative to three", on_all / on_three),
        ("  workers on many nodes", of_all),
        ("  workers on three", of_three),
    ]])
}

/// The seconds and the workers of a run that shares no result with one of another name.
fn time_echoes(bench: &Bench, name: &str) -> Result<(f64, f64)> {
    let node = bench.desktop(1);
    let line =
        format!("gaggle map --image busybox -e RUN={name} -o {name} --param n=1..{WIDE_TASKS} -- echo {{n}}");
    let began = Instant::now();
    run(bench, node, &line)?;
    let seconds = began.elapsed().as_secs_f64();
    run(bench, node, &format!("seq {WIDE_TASKS} > right; sort -n {name}/* | cmp - right"))?;
    let workflow = node.gaggle("workflow get @latest -o name")?.ok()?;
    let workers = node.list("pods", &format!("-l workflows.argoproj.io/workflow={}", workflow.trim()))?;
    Ok((seconds, workers.len() as f64))
}
