//! `gaggle map` beside `xargs` on the same cores, for tasks of several shapes.

use super::in_place::timed;
use super::{Arguments, run};
use anyhow::{Context, Result};
use gaggle_lab::bench::Bench;
use gaggle_tests::figures::Figures;

const MUON_FILES: u32 = 120;

pub(super) fn uproot(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    let source = bench.desktop(1);
    let skim = arguments.skim.as_ref().context("this part needs --skim")?;
    let python = skim.join("venv/bin/python");
    let python = python.display();
    std::fs::write(source.dir().join("home/muons.py"), include_str!("muons.py"))?;
    run(bench, source, &format!("'{python}' muons.py write in {MUON_FILES}; mkdir direct"))?;
    bench.each(|node| node.load(&skim.join("image.tar")))?;
    run(bench, source, "sync -f .")?;
    let xargs = |at_once: &str| {
        // As in the image. Idle threads of OpenBLAS would spin.
        let xargs = format!("OPENBLAS_NUM_THREADS=1 xargs -P {at_once} -I @");
        timed(bench, &format!("ls in | {xargs} sh -c '\"$0\" muons.py in/@ > direct/@' '{python}'"))
    };
    let direct = xargs("$(nproc)")?;
    let crowded = xargs(&places(bench))?;
    bench.up()?;
    let line = "gaggle map --image gaggle-skim:1 --include muons.py -o out in/* -- python3 muons.py {input}";
    let ours = timed(bench, line)?;
    run(bench, source, "diff -r direct out").context("the results differ")?;
    Ok(vec![vec![
        ("120 uproot tasks, seconds", ours),
        ("  xargs, seconds", direct),
        ("  relative to xargs", ours / direct),
        ("  relative to xargs with as many at a time", ours / crowded),
    ]])
}

/// For a shell: how many tasks the cluster runs at a time. Each node offers all cores.
fn places(bench: &Bench) -> String {
    format!("$(($(nproc) * {}))", bench.desktops().len())
}

/// The seconds that so many tasks of a shell line take with these options of `gaggle map`, and their ratio to `xargs`.
fn compare(bench: &Bench, options: &str, count: u32, line: &str) -> Result<[f64; 2]> {
    let source = bench.desktop(1);
    run(bench, source, "rm -rf direct out; mkdir direct; sync -f .")?;
    let places = places(bench);
    let direct = timed(
        bench,
        &format!("seq {count} | xargs -P {places} -I {{n}} busybox sh -c '({line}) > direct/n-{{n}}' 2> log"),
    )?;
    let map = format!("map {options} --image busybox -o out --param n=1..{count} -- sh -c '{line}'");
    let ours = timed(bench, &format!("'{}' {map}", bench.layout().binary.display()))?;
    run(bench, source, "diff -r direct out").context("the results differ")?;
    Ok([ours, ours / direct])
}

pub(super) fn shapes(bench: &Bench, _: &Arguments) -> Result<Vec<Figures>> {
    bench.up()?;
    let source = bench.desktop(1);
    source.make_kubeconfig()?;
    let on_node = &format!("--data-dir '{}'", source.data_dir().display());
    let over_tls = &format!("--kubeconfig '{}'", source.kubeconfig_file().display());
    let results = compare(bench, on_node, 60, "seq {n} 1000000")?;
    let logs = compare(bench, on_node, 300, "seq 150000 >&2; echo {n}")?;
    let long = compare(bench, on_node, 18, "sleep 12; echo {n}")?;
    let laptop = compare(bench, over_tls, 2000, "echo {n}")?;
    let local = compare(bench, "--local --data-dir ~/local", 2000, "echo {n}")?;
    Ok(vec![vec![
        ("60 results of 7 MB, seconds", results[0]),
        ("  relative to xargs", results[1]),
        ("300 logs of 1 MB, seconds", logs[0]),
        ("  relative to xargs", logs[1]),
        ("18 tasks of 12 s, seconds", long[0]),
        ("  relative to xargs", long[1]),
        ("2,000 tiny tasks with a kubeconfig, seconds", laptop[0]),
        ("  relative to xargs", laptop[1]),
        ("2,000 tiny tasks with --local, seconds", local[0]),
        ("  relative to xargs", local[1]),
    ]])
}
