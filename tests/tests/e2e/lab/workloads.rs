//! The built-in workloads pass on a sound cluster, and each checker can fail.

use super::{FILES, in_shell};
use anyhow::{Context, ensure};
use serde_json::Value;

fn checker<'a>(report: &'a Value, name: &str) -> anyhow::Result<&'a Value> {
    let mut checks = report["checks"].as_array().into_iter().flatten();
    checks.find(|check| check["name"] == name).with_context(|| format!("no {name}: {}", report["error"]))
}

#[test]
fn full_one_command_runs_all_workloads_on_a_lab_of_its_own() {
    in_shell(|shell| {
        let only = "--only shutdown,guests,lose-disk";
        shell.ok(&format!(
            "gaggle lab chaos --nodes 3 --guests 1 {only} --seed 2 --minutes 0.8 --report out"
        ))?;
        let report = shell.report("out")?;
        for name in ["writes", "pods", "volumes", "workflows", "map", "service", "reruns"] {
            let summary = checker(&report, name)?["summary"].as_str().unwrap_or_default();
            ensure!(!summary.starts_with("0 ") && !summary.contains("not checked"), "{name}: {summary}");
        }
        ensure!(!shell.lab.exists(), "the lab is left");
        Ok(())
    });
}

#[test]
fn full_every_checker_finds_its_bug() {
    in_shell(|shell| {
        shell.ok("gaggle lab up --nodes 3 --storage-grace 10s")?;
        let sabotage = format!("{FILES}/sabotage.sh");
        let all = "writes,pods,volumes,workflows,map,service";
        let run = format!(
            "gaggle lab chaos --only clock-jump --seed 1 --minutes 0.1 --workload {all} --report out"
        );
        shell.refuses(&format!("{run} -- {sabotage}"), 1, "FAILED")?;
        let report = shell.report("out")?;
        for (name, words) in [
            ("writes", "acknowledged writes of log-0-0 are lost"),
            ("pods", "db-0 ran twice at once"),
            ("volumes", "/4 is missing"),
            ("volumes", "the earlier file 2 is missing"),
            ("volumes", "two holders of the lock counted to 2"),
            ("volumes", "its piece is still on"),
            ("workflows", "a direct run"),
            ("map", "a direct run"),
            ("service", r#"got the answer \"wrong\""#),
            ("reruns", "ran again in again"),
            ("panics", "d2.log:"),
        ] {
            let checker = checker(&report, name)?;
            ensure!(
                checker["passed"] == false && checker.to_string().contains(words),
                "no {words:?} in {checker}"
            );
        }
        Ok(())
    });
}
