//! docs/first-analysis.md, with packages from the real indexes.

use super::page::{blocks, check_shown};
use super::{read_page, script};
use crate::commands::map::packages::set_up;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::on_bench;
use gaggle_tests::package_proxy::PackageProxy;
use std::time::Duration;

const BLOCK_TIMEOUT: Duration = Duration::from_secs(900);

/// Does what the page says. `run` runs a script in the user's home directory, and returns its standard output.
pub(crate) fn follow(page: &str, proxy: &PackageProxy, run: impl Fn(&str) -> Result<String>) -> Result<()> {
    let mut output = String::new();
    for (language, text) in blocks(page) {
        match language {
            "python" => {
                let name = text.split(' ').nth(1).context("no name")?;
                run(&format!("cat > zpeak/{name} << 'END'\n{text}END"))?;
            }
            "text" => check_shown(text, &output)?,
            _ => {
                let enter = if text.contains("cd zpeak") { "" } else { "cd zpeak" };
                output = run(&format!("exec 2>&1; export {}; {enter}\n{text}cd", proxy.variable()))?;
                println!("{text}{output}");
            }
        }
    }
    run("head -c 4 zpeak/results/reduced.png | grep -aq PNG; [ $(wc -c < zpeak/results/reduced.png) -gt 5000 ]")
        .context("the plot is no picture")?;
    let histogram = run("cat zpeak/results/run-12.root.txt")?;
    let peak = histogram.lines().zip(60..).max_by_key(|(count, _)| count.parse::<u32>().ok());
    ensure!(peak.is_some_and(|(_, gev)| gev == 91), "{histogram}");
    Ok(())
}

#[test]
fn full_the_first_analysis_runs_as_written() -> Result<()> {
    set_up("--installers")?;
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        std::fs::create_dir_all(node.dir().join("home"))?;
        follow(&read_page("first-analysis.md")?, &PackageProxy::start(bench)?, |block| {
            node.start(&script(node, block))?.wait(BLOCK_TIMEOUT)?.context("timed out")?.ok()
        })
    });
    Ok(())
}
