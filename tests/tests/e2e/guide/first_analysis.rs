//! docs/first-analysis.md, with packages from the real indexes.

use super::page::{blocks, check_shown};
use super::{read_page, script};
use crate::commands::map::packages::set_up;
use anyhow::{Context, Result, ensure};
use gaggle_tests::bench::on_bench;
use gaggle_tests::package_proxy::PackageProxy;
use std::fs;
use std::time::Duration;

const BLOCK_TIMEOUT: Duration = Duration::from_secs(900);

#[test]
fn full_the_first_analysis_runs_as_written() -> Result<()> {
    set_up("--installers")?;
    on_bench(1, |bench| {
        let proxy = PackageProxy::start(bench)?;
        let node = bench.desktop(1);
        let dir = node.dir().join("home/zpeak");
        fs::create_dir_all(&dir)?;
        let mut output = String::new();
        for (language, text) in blocks(&read_page("first-analysis.md")?) {
            match language {
                "python" => fs::write(dir.join(text.split(' ').nth(1).context("no name")?), text)?,
                "text" => check_shown(text, &output)?,
                _ => {
                    let enter = if text.contains("cd zpeak") { "" } else { "cd zpeak" };
                    let block = format!("exec 2>&1; export {}; {enter}\n{text}cd", proxy.variable());
                    output =
                        node.start(&script(node, &block))?.wait(BLOCK_TIMEOUT)?.context("timed out")?.ok()?;
                    println!("{text}{output}");
                }
            }
        }
        let plot = fs::read(dir.join("results/reduced.png"))?;
        ensure!(plot.starts_with(b"\x89PNG") && plot.len() > 5000, "the plot is no picture");
        let histogram = fs::read_to_string(dir.join("results/run-12.root.txt"))?;
        let peak = histogram.lines().zip(60..).max_by_key(|(count, _)| count.parse::<u32>().ok());
        ensure!(peak.is_some_and(|(_, gev)| gev == 91), "{histogram}");
        Ok(())
    });
    Ok(())
}
