//! Runs the commands of the guides as they are written.

pub(crate) mod first_analysis;
mod page;
mod troubleshooting;

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, on_bench};
use gaggle_lab::testing::kube::SOON;
use page::{blocks, check_shown};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::{Duration, Instant};

const BLOCK_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) fn read_page(name: &str) -> Result<String> {
    Ok(std::fs::read_to_string(crate::skim::root().join("docs").join(name))?)
}

/// Wraps a block so that it behaves as in a user's terminal, where exported variables persist.
/// The test is root already, and its nodes share a file system, so each needs its own data directory.
pub(crate) fn script(node: &Desktop, block: &str) -> String {
    format!(
        "set -e; cd; umask 022; unset KUBECONFIG; touch exports; . ./exports
         sudo() {{ \"$@\"; }}
         export GAGGLE_DATA_DIR='{}'
         {block}
         export -p > exports",
        node.data_dir().display()
    )
}

/// Returns both streams.
fn run_block(node: &Desktop, block: &str) -> Result<String> {
    let began = Instant::now();
    let mut running = node.start(&script(node, &format!("exec 2>&1\n{block}")))?;
    running.end_input();
    let output = running.wait(BLOCK_TIMEOUT)?.with_context(|| format!("timed out: {block}"))?.ok()?;
    println!("{block}\n{output}took {:.1?}", began.elapsed());
    Ok(output)
}

/// Runs every `sh` block on the nodes that its first line names, and returns the output. The `install` suite tests
/// `--service`, which needs systemd, and the `secrets` suite `--ask`, which needs a terminal.
fn run_blocks(bench: &Bench, page: &str) -> Result<String> {
    let mut output = String::new();
    for (language, block) in blocks(page) {
        if language == "text" {
            check_shown(block, &output)?;
        }
        if language != "sh" {
            continue;
        }
        let hosts = block.lines().next().and_then(|line| line.strip_prefix("# On pc"));
        for number in hosts.with_context(|| format!("no `# On pcN` line in {block}"))?.split(" and pc") {
            let node = bench.desktop(number.parse()?);
            if block.contains("gaggle up") {
                let passphrase = crate::secrets::printed_passphrase(bench.desktop(1)).unwrap_or_default();
                let block = block.replace(" --service", "").replace("--ask", &passphrase);
                node.daemon().start(&["bash", "-c", &script(node, &block)], &[])?;
                wait_for_line(bench, node, &format!("pc{number} is ready"))?;
                // A node is ready a moment before the others count it.
                let counted = format!("{number} of {number} node");
                bench.eventually(SOON, &counted, || {
                    Ok(bench.desktop(1).gaggle("status")?.ok()?.contains(&counted))
                })?;
            } else {
                output += &run_block(node, block)?;
            }
        }
    }
    Ok(output)
}

/// Up to the next heading of that level.
fn section<'a>(page: &'a str, heading: &str) -> Result<&'a str> {
    let (_, rest) =
        page.split_once(&format!("\n## {heading}\n")).with_context(|| format!("no section {heading}"))?;
    Ok(rest.split("\n## ").next().unwrap_or(rest))
}

#[track_caller]
pub(crate) fn wait_for_line(bench: &Bench, node: &Desktop, text: &str) -> Result<()> {
    bench.eventually(SOON, text, || Ok(node.daemon_log().contains(text)))
}

#[test]
fn a_lab_is_set_up_and_repaired_as_the_guides_say() {
    on_bench(3, |bench| {
        for node in bench.desktops() {
            node.exec(&format!("mkdir -p ~ && hostname pc{}", node.index()))?.ok()?;
        }
        let first = bench.desktop(1);
        let home = first.dir().join("home");
        symlink(crate::skim::root().join("examples"), home.join("examples"))?;

        // The logins' kubeconfigs must not reach the machine's own /var/lib.
        first
            .exec("mount -t tmpfs -o mode=755 lib /var/lib && echo 'export USER=nobody' > ~/exports")?
            .ok()?;

        run_blocks(bench, &read_page("setting-up-a-lab.md")?)?;
        run_blocks(bench, section(&read_page("images.md")?, "Your own image")?)?;
        let output = run_blocks(bench, section(&read_page("commands.md")?, "Examples")?)?;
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
        troubleshooting::messages_and_remedies_are_real(bench)
    });
}
