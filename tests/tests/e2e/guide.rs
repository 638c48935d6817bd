//! Runs the commands of docs/getting-started.md as they are written.

use anyhow::{Context, Result, ensure};
use gaggle_tests::bench::{Bench, Desktop, on_bench};
use gaggle_tests::kube::SOON;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::time::Duration;

const BLOCK_TIMEOUT: Duration = Duration::from_secs(180);

/// Wraps a block so that it behaves as in a user's terminal, where exported variables persist.
/// The test is root already, and its nodes share a file system, so each needs its own data directory.
pub fn script(node: &Desktop, block: &str) -> String {
    format!(
        "set -e; cd; umask 022; unset KUBECONFIG; touch exports; . ./exports
         sudo() {{ \"$@\"; }}
         export GAGGLE_DATA_DIR='{}'
         {block}
         export -p > exports",
        node.data_dir().display()
    )
}

/// Runs every `sh` block on the nodes that its first line names, and returns the output.
fn run_blocks(bench: &Bench, page: &str) -> Result<String> {
    let mut output = String::new();
    for rest in page.split("```sh\n").skip(1) {
        let (block, _) = rest.split_once("```").context("unclosed code block")?;
        let hosts = block.lines().next().and_then(|line| line.strip_prefix("# On pc"));
        for number in hosts.with_context(|| format!("no `# On pcN` line in {block}"))?.split(" and pc") {
            let node = bench.desktop(number.parse()?);
            if block.contains("gaggle up") {
                let log = bench.desktop(1).daemon_log();
                let passphrase = log.lines().find_map(|line| line.strip_prefix("  gaggle up "));
                let block = block.replace("PASSPHRASE", passphrase.unwrap_or_default());
                node.daemon().start(&["bash", "-c", &script(node, &block)], &[])?;
                wait_for_line(bench, node, &format!("pc{number} is ready"))?;
            } else {
                let mut running = node.start(&script(node, block))?;
                running.end_input();
                output +=
                    &running.wait(BLOCK_TIMEOUT)?.with_context(|| format!("timed out: {block}"))?.ok()?;
            }
        }
    }
    Ok(output)
}

#[track_caller]
pub fn wait_for_line(bench: &Bench, node: &Desktop, text: &str) -> Result<()> {
    bench.wait_until(SOON, text, || Ok(node.daemon_log().contains(text).then_some(())))
}

#[test]
fn the_getting_started_commands_work_as_written() {
    on_bench(3, |bench| {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for node in bench.desktops() {
            node.exec(&format!("mkdir -p ~ && hostname pc{}", node.index()))?.ok()?;
        }
        let first = bench.desktop(1);
        let home = first.dir().join("home");
        symlink(root.join("examples"), home.join("examples"))?;

        let output = run_blocks(bench, &std::fs::read_to_string(root.join("docs/getting-started.md"))?)?;
        for index in 0..12 {
            let line = format!("{index} squared is {}", index * index);
            ensure!(output.contains(&line), "{line:?} is missing from {output}");
        }
        for file in [".kube/gaggle", "ann.kubeconfig", "ben.kubeconfig"] {
            let mode = home.join(file).metadata()?.permissions().mode();
            ensure!(mode & 0o077 == 0, "{file} has mode {mode:o}");
        }

        // The default output is short and names nodes, not peer IDs.
        wait_for_line(bench, first, "pc2 joined")?;
        wait_for_line(bench, first, "pc3 left")?;
        for node in bench.desktops() {
            let log = node.daemon_log();
            println!("{log}");
            ensure!(log.lines().count() <= 20 && !log.contains("12D3Koo"), "noisy output: {log}");
        }
        Ok(())
    });
}
