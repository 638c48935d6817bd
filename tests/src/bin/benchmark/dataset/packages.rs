//! `gaggle map --packages`, beside `pip install` and beside `--image`.

use super::in_place::{timed, until_first_result};
use super::{Arguments, run};
use anyhow::Result;
use gaggle_lab::bench::Bench;
use gaggle_tests::figures::Figures;
use gaggle_tests::package_proxy::PackageProxy;

const LISTS: [&str; 2] = ["uproot numpy", "uproot hist matplotlib"];
const TASKS: &str = "--param n=1..6 -- python -c 'import uproot; print({n})'";

pub(super) fn packages(bench: &Bench, _: &Arguments) -> Result<Vec<Figures>> {
    let proxy = PackageProxy::start(bench)?;
    bench.up()?;
    let node = bench.desktop(1);
    let settings = format!("export {}", proxy.variable());
    let mut seconds = Vec::new();
    for (index, list) in LISTS.iter().enumerate() {
        run(bench, node, &format!("printf '%s\\n' {list} > {index}.txt; mkdir out-{index}; sync"))?;
        let install = format!("venv-{index}/bin/pip install --quiet --no-cache-dir -r {index}.txt");
        let pip = timed(bench, &format!("{settings}; /usr/bin/python3 -m venv venv-{index}; {install}"))?;
        run(bench, node, "sync")?;
        let line = format!("{settings}; gaggle map --packages {index}.txt -o out-{index} {TASKS}");
        seconds.push([until_first_result(bench, &line, &format!("out-{index}"))?, pip]);
    }
    run(bench, node, &format!("gaggle map --packages 1.txt -o out-1 --report report {TASKS}; sync"))?;
    let image = run(bench, node, "grep -o 'gaggle.internal/env/[^\"]*' report")?;
    let options = ["--packages 1.txt".to_owned(), format!("--image {}", image.trim())];
    let mut later = [0.0; 2];
    // The first two runs bring the image to all nodes.
    for (position, which) in [0, 1, 0, 1, 1, 0, 0, 1, 1, 0].into_iter().enumerate() {
        let took = timed(bench, &format!("gaggle map {} --force -o later-{which} {TASKS}", options[which]))?;
        later[which] += if position < 2 { 0.0 } else { took };
    }
    Ok(vec![vec![
        ("a new cluster's first requirements.txt, seconds to the first result", seconds[0][0]),
        ("  relative to pip", seconds[0][0] / seconds[0][1]),
        ("a second requirements.txt, seconds to the first result", seconds[1][0]),
        ("  relative to pip", seconds[1][0] / seconds[1][1]),
        ("a later run, time relative to --image", later[0] / later[1]),
    ]])
}
