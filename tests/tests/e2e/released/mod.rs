//! Data directories written by earlier releases open in this build: e7928d8 here, 47b1b39 in [`previous`], and
//! b063d6f6 and 5dd21d6e in [`latest`].
//!
//! Each release has the fixtures of a voter (d1) and a non-voting replica (d2), both killed. Their keys are
//! those of a test cluster. The module's `write_fixtures` made them, with a build of that commit:
//!
//! ```text
//! GAGGLE_BINARY=/path/to/old/gaggle cargo test --workspace --test e2e -- --ignored --exact released::write_fixtures
//! ```

mod latest;
mod lock;
mod previous;
pub(crate) mod running;
mod surface;

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::{RECOVERS, SOON, deployment};
use gaggle_lab::testing::runs::{counted_job, counted_pod};
use std::process::Command;

const RELEASE: &str = "e7928d8";

/// Runs `tar` between a node's data directory and its fixture.
fn tar(release: &str, desktop: &Desktop, arguments: &[&str]) -> Result<()> {
    let fixture = format!("{}/fixtures/{release}-{}.tar.gz", env!("CARGO_MANIFEST_DIR"), desktop.name());
    std::fs::create_dir_all(desktop.data_dir())?;
    let status = Command::new("tar")
        .current_dir(desktop.data_dir())
        .args(["-zf", &fixture])
        .args(arguments)
        .status()?;
    ensure!(status.success(), "tar failed on {fixture}");
    Ok(())
}

fn kill_and_pack(release: &str, bench: &Bench) -> Result<()> {
    // The replica is saved every 5 s, peers every 10 s.
    std::thread::sleep(std::time::Duration::from_secs(11));
    bench.each(Desktop::kill_daemon)?;
    // Both hold tokens, and are written again at the start.
    bench.each(|desktop| tar(release, desktop, &["-c", "--exclude=admin.kubeconfig", "--exclude=pods", "."]))
}

fn require_released_binary() {
    assert!(std::env::var_os("GAGGLE_BINARY").is_some(), "set GAGGLE_BINARY to the released build");
}

fn reports_no_damage(node: &Desktop) -> Result<()> {
    let log = node.daemon_log();
    ensure!(!log.contains("damaged") && !log.contains("unreadable"), "{log}");
    Ok(())
}

#[test]
fn data_directories_of_the_release_open() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        bench.each(|desktop| tar(RELEASE, desktop, &["-x"]))?;
        two.restart_daemon()?;
        // Alone, it can only know this from its saved replica.
        two.job_succeeded("done", 2)?;
        one.restart_daemon()?;
        bench.assembled(&[1, 2])?;
        ensure!(one.get("configmap", "kept")?["data"]["a"] == "kept");
        ensure!(one.get("node", "d2")?["metadata"]["labels"]["room"] == "12");
        two.kubectl("scale deployment web --replicas=2")?.ok()?;
        one.replicas("web", 2, RECOVERS)?;
        ensure!(one.succeeded_pods()?.len() == 3, "finished pods are missing");
        bench.each(reports_no_damage)?;
        bench.expect_runs("")
    });
}

#[test]
#[ignore = "overwrites the fixtures"]
fn write_fixtures() {
    require_released_binary();
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        bench.up_with(&[1], &Up::default())?;
        two.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        one.write("kept")?;
        one.kubectl("label node d2 room=12")?.ok()?;
        for manifest in [deployment("web", 1), counted_job("done", 2, 2), counted_pod("once")] {
            one.apply(&manifest)?;
        }
        two.replicas("web", 1, SOON)?;
        two.job_succeeded("done", 2)?;
        two.pod_in("once", &["Succeeded"])?;
        kill_and_pack(RELEASE, bench)
    });
}
