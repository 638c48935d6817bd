//! Debian's Redis and etcd: a sound application passes, and an unsound one fails.

use super::{FILES, Shell, in_shell};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs;

const REDIS_TESTS: &str = "--client 'sh examples/chaos/client.sh' -- sh examples/chaos/check.sh";

/// Writes and reads a key in each member, without retries.
const ETCD_CHECK: &str = r#"set -e
now=$(date +%s%N)
[ ! -e last ] || [ "$(kubectl exec etcd-0 -- etcdctl get key --print-value-only)" = "$(cat last)" ]
kubectl exec etcd-1 -- etcdctl put key "$now"
[ "$(kubectl exec etcd-2 -- etcdctl get key --print-value-only)" = "$now" ]
echo "$now" > last"#;

/// Its pod is ready for two seconds in four.
const BLINKING: &str = r#"{apiVersion: apps/v1, kind: Deployment, metadata: {name: blink}, spec: {
  selector: {matchLabels: {app: blink}}, template: {metadata: {labels: {app: blink}}, spec: {containers: [{
    name: main, image: blink, command: [sleep, "999"],
    readinessProbe: {periodSeconds: 1, failureThreshold: 1, exec: {command: [sh, -c, "[ $(( $(date +%s) % 4 )) -lt 2 ]"]}}}]}}}}"#;

/// Debian's `redis-server` is a link to the other program.
fn build_redis(shell: &Shell) -> Result<()> {
    shell
        .ok(&format!("{FILES}/image.sh redis redis-cli redis-check-aof redis-check-rdb=redis-server"))
        .map(drop)
}

/// The first command of the manual.
fn manuals_command() -> Result<String> {
    let page = crate::guide::read_page("chaos.md")?;
    let block = page.split("```").nth(1).and_then(|block| block.strip_prefix("sh\n"));
    Ok(block.context("no command")?.to_owned())
}

/// Writes a schedule with one step for each fault, and returns the options that replay it.
fn replay(shell: &Shell, name: &str, faults: &[&str], hold_s: u32) -> Result<String> {
    let steps: Vec<Value> = faults.iter().map(|fault| json!({"faults": [fault], "hold_s": hold_s})).collect();
    fs::write(shell.home.join(format!("{name}.json")), json!({"schedule": steps}).to_string())?;
    Ok(format!("gaggle lab chaos --replay {name}.json --report {name} --settle 1s"))
}

#[test]
fn redis_passes_only_if_it_syncs_every_write() {
    in_shell(|shell| {
        build_redis(shell)?;
        shell.ok("gaggle lab up --nodes 3")?;
        let faults = ["isolate-pods app=redis", "power-loss all"];
        shell.ok(&format!(
            "{} -f examples/chaos/app.yaml {REDIS_TESTS}",
            replay(shell, "sound", &faults, 4)?
        ))?;
        let report = shell.report("sound")?;
        let isolation = &report["faults"][0];
        ensure!(isolation["injected"] == "isolate-pods default/redis-0", "{isolation}");
        ensure!(isolation["downtime_s"].as_f64() > Some(3.0), "{isolation}");
        ensure!(report["faults"][1]["check"].to_string().contains("notes are there"), "{report}");
        let page = shell.ok("cat sound/report.html")?;
        ensure!(page.contains(">redis-0</text>") && page.contains("down for "), "{page}");
        let log = shell.ok("cat sound/pods/default_redis-0_redis.log")?;
        ensure!(log.matches("Ready to accept connections").count() >= 2, "{log}");
        shell.ok("grep 'Pod default/redis-0 Started' sound/events.txt")?;
        let replayed = shell.ok("gaggle lab chaos --replay sound --dry-run")?;
        ensure!(replayed == "  4.0 s  isolate-pods app=redis\n  4.0 s  power-loss d1 d2 d3\n", "{replayed}");

        shell.ok("gaggle exec redis-0 -- redis-cli -e config set appendfsync no")?;
        let unsound = replay(shell, "unsound", &["power-loss all"], 0)?;
        shell.refuses(&format!("{unsound} {REDIS_TESTS}"), 1, "acknowledged notes are lost")
    });
}

#[test]
fn full_the_manuals_command_passes_and_fails_with_redis_default() {
    in_shell(|shell| {
        build_redis(shell)?;
        shell.ok(&manuals_command()?)?;
        ensure!(!shell.lab.exists(), "the lab is left");
        let report = shell.report("chaos-*")?;
        for kind in ["power-loss", "kill-pods", "pause-pods", "isolate-pods"] {
            ensure!(report["schedule"].to_string().contains(kind), "no {kind} in {}", report["schedule"]);
        }
        // One power loss may come just after the fsync of its second.
        shell.ok("sed 's/fsync always/fsync everysec/' examples/chaos/app.yaml > everysec.yaml")?;
        let unsound = replay(shell, "unsound", &["power-loss all"; 12], 0)?;
        shell.refuses(
            &format!("{unsound} --nodes 3 -f everysec.yaml {REDIS_TESTS}"),
            1,
            "acknowledged notes are lost",
        )
    });
}

#[test]
fn full_a_failure_names_its_pod_and_keeps_its_log() {
    in_shell(|shell| {
        build_redis(shell)?;
        shell.ok(
            "gaggle lab up --nodes 3; sed 's/fsync always/fsync allways/' examples/chaos/app.yaml > typo.yaml",
        )?;
        let never_ready = "gaggle lab chaos -f typo.yaml --recover-within 30s --report typo";
        shell.refuses(never_ready, 1, "and the exit code 1")?;
        shell.ok("grep allways typo/pods/default_redis-0_redis.log; gaggle delete statefulset redis")?;

        let apply = "-f examples/chaos/app.yaml";
        shell.refuses(
            &format!("gaggle lab chaos {apply} --pods app=redsi"),
            1,
            "no running pod has the labels",
        )?;
        let paused = replay(shell, "paused", &["pause-pods app=redis", "kill-pods app=redis"], 8)?;
        shell.refuses(&format!("{paused} --max-downtime 5s {REDIS_TESTS}"), 1, "more than --max-downtime")?;
        let report = shell.report("paused")?;
        ensure!(report["error"].is_null() && report["faults"][1]["replicas_back_s"].is_f64(), "{report}");

        let node = shell.ok("kubectl get pod redis-0 -o jsonpath={.spec.nodeName}")?;
        let erased = replay(shell, "erased", &[&format!("lose-disk {node}")], 1)?;
        let words = format!("fault 1 erased the local claim default/data-redis-0 on {node}");
        shell.refuses(&format!("{erased} {REDIS_TESTS}"), 1, &words)?;
        shell.ok("[ $(grep -c 'Ready to accept' erased/pods/default_redis-0_redis.log) -ge 2 ]").map(drop)
    });
}

#[test]
fn full_pods_that_do_not_stay_ready_fail_only_with_settle() {
    in_shell(|shell| {
        shell.ok(&format!("{FILES}/image.sh blink"))?;
        fs::write(shell.home.join("blink.yaml"), BLINKING)?;
        shell.ok("gaggle lab up --nodes 3; mkdir -p blink/pods; touch blink/pods/my_own_notes.log
            echo '--- a new container, on d1' > blink/pods/default_old_main.log")?;
        fs::write(shell.home.join("steps.yaml"), "schedule: [{faults: [delay 5ms], hold_s: 0}]")?;
        let chaos = "gaggle lab chaos -f blink.yaml --replay steps.yaml --recover-within 20s --report blink";
        let said = shell.ok(&format!("{chaos} 2>&1"))?;
        let warning = said.lines().find(|line| line.contains("Warning: the cluster does not stay healthy"));
        ensure!(warning.is_some_and(|line| line.contains("blink")), "{said}");
        shell.ok("[ ! -e blink/pods/default_old_main.log ]; [ -e blink/pods/my_own_notes.log ]")?;
        shell.refuses(&format!("{chaos} --settle 5s"), 1, "is not healthy")
    });
}

#[test]
fn full_etcd_passes_ten_seeds() {
    in_shell(|shell| {
        let setup = crate::skim::root().join("scripts/setup");
        let programs = shell.ok(&format!("{} --etcd", setup.display()))?;
        shell.ok(&format!("{FILES}/image.sh etcd:3 {0}/etcd {0}/etcdctl", programs.trim()))?;
        fs::write(shell.home.join("check.sh"), ETCD_CHECK)?;
        shell.ok("gaggle lab up --nodes 3 --guests 1")?;
        for seed in 1..=10 {
            shell.ok(&format!(
                "gaggle lab chaos -f {FILES}/etcd.yaml --seed {seed} --minutes 0.7 --pods app=etcd --add power-loss \
                 --skip lose-disk -- sh check.sh"
            ))?;
        }
        Ok(())
    });
}
