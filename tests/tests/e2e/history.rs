//! Short trials with fixed seeds: what clients were answered while desktops died, judged. The long form is
//! `gaggle lab chaos`.

use anyhow::ensure;
use gaggle_lab::bench::on_bench;
use gaggle_lab::chaos::{Run, WorkloadName};
use gaggle_lab::history::clients::Stop;
use gaggle_lab::history::record::History;
use gaggle_lab::history::tally::Tally;
use gaggle_lab::nemesis::act::fit;
use gaggle_lab::nemesis::plan::plan;
use gaggle_lab::seed::Seed;
use std::path::Path;
use std::time::Duration;

/// How long the faults of a short trial go on.
const SHORT: Duration = Duration::from_secs(25);

fn promises_are_kept(desktops: usize, seed: u64) {
    on_bench(desktops, |bench| {
        let name = format!("history-{desktops}-{seed}-{}", std::process::id());
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        let plan = plan(&Seed::new(seed), desktops, SHORT);
        fit(bench, plan.fitting)?;
        let run = Run::new(seed, plan.steps, vec![WorkloadName::Writes, WorkloadName::Pods], dir.clone());
        let report = run.on(bench, &Stop::default(), &|line| println!("{line}"))?;
        ensure!(report.has_passed(), "{report}\nthe report is in {}", dir.display());
        let tally = Tally::of(&History::read(&dir.join("history.jsonl"))?);
        println!("{tally}");
        // A trial in which little happened shows little; a machine that does much besides makes it slow.
        ensure!(tally.committed > 40 && tally.reads > 40 && tally.events > 100, "too quiet: {tally}");
        std::fs::remove_dir_all(&dir)?;
        Ok(())
    });
}

#[test]
fn three_desktops_keep_their_promises() {
    promises_are_kept(3, 9);
}

#[test]
fn full_five_desktops_keep_their_promises() {
    promises_are_kept(5, 7);
}
