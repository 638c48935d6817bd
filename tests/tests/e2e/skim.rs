//! The analysis that gaggle is for: the same counts as run directly, also when a desktop is lost with its disk half-way.

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Running, Up, eventually, on_bench, poll};
use gaggle_lab::testing::kube::SOON;
use gaggle_lab::testing::shared_volume::volume_pod;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Making the Python environment from nothing downloads some hundred megabytes.
const PREPARED_WITHIN: Duration = Duration::from_secs(600);
const BUILT_WITHIN: Duration = Duration::from_secs(3000);
const SKIMMED_WITHIN: Duration = Duration::from_secs(300);
/// The workflow's tasks besides those for the files.
const OTHER_TASKS: usize = 3;

pub(crate) fn root() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().unwrap_or(own).to_path_buf()
}

pub(crate) fn target_dir() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Beside the binaries, where examples/skim/run keeps it too.
pub(crate) fn scratch() -> PathBuf {
    target_dir().join("skim")
}

pub(crate) fn real_data() -> PathBuf {
    let data = std::env::var_os("GAGGLE_DATA").map_or_else(|| root().join("../shared/data"), PathBuf::from);
    let data = data.join("root");
    assert!(data.is_dir(), "{} not found: set GAGGLE_DATA", data.display());
    data
}

fn python(script: &str, arguments: &[&Path]) -> Command {
    let mut command = Command::new(scratch().join("venv/bin/python"));
    command.arg(root().join("examples/skim").join(script)).args(arguments);
    command
}

pub(crate) fn finish(command: Command, deadline: Duration) -> Result<String> {
    Running::start(command)?.wait(deadline)?.context("it took too long")?.ok()
}

/// Has `scripts/setup` install what this option names, and returns the path that it prints.
pub(crate) fn install(option: &str, deadline: Duration) -> Result<String> {
    let mut setup = Command::new(root().join("scripts/setup"));
    setup.arg(option);
    Ok(finish(setup, deadline)?.trim().to_owned())
}

pub(crate) fn prepare() -> Result<()> {
    let mut command = Command::new(root().join("examples/skim/prepare"));
    command.arg(scratch());
    finish(command, PREPARED_WITHIN).context("preparing Python and its image")?;
    Ok(())
}

/// Starts the example's own `submit` outside the cluster. The nodes see neither its input nor its output.
fn submit(bench: &Bench, data: &Path, work: &Path) -> Result<Running> {
    bench.hide(data)?;
    bench.hide(work)?;
    let first = bench.desktop(1);
    first.make_kubeconfig()?;
    let mut command = bench.visitor(r#"exec "$0" "$@""#)?;
    command
        .arg(root().join("examples/skim/submit"))
        .args([Path::new("--data"), data, Path::new("--work"), work])
        .arg("--image")
        .arg(scratch().join("image.tar"))
        .arg("--gaggle")
        .arg(format!(
            "'{}' --kubeconfig '{}'",
            bench.layout().binary.display(),
            first.kubeconfig_file().display()
        ))
        .args(["--name", "skim"]);
    Running::start(command)
}

/// The results must be those of one process that reads all files itself.
pub(crate) fn same_as_direct(data: &Path, work: &Path) -> Result<String> {
    let direct = work.join("direct");
    let mut command =
        python("skim.py", &[Path::new("direct"), Path::new("--files"), &work.join("files.txt")]);
    command.args([Path::new("--data"), data, Path::new("--out"), &direct]);
    finish(command, SKIMMED_WITHIN)?;
    for part in ["counts.tsv", "histogram.json"] {
        let (here, there) = (std::fs::read(work.join("out").join(part))?, std::fs::read(direct.join(part))?);
        ensure!(here == there, "{part} differs from the direct run's:\n{}", String::from_utf8_lossy(&here));
    }
    let png = std::fs::read(work.join("out/dimuon.png"))?;
    ensure!(png.starts_with(b"\x89PNG") && png.len() > 5000, "the plot is no picture");
    Ok(std::fs::read_to_string(direct.join("counts.tsv"))?)
}

pub(crate) fn generate(bench: &Bench, files: usize) -> Result<(PathBuf, PathBuf)> {
    prepare()?;
    let (data, work) = (bench.layout().dir.join("muons"), bench.layout().dir.join("work"));
    std::fs::create_dir_all(&work)?;
    let mut command = python("generate.py", &[Path::new("--out"), &data]);
    command.args(["--files", &files.to_string(), "--events", "5000"]);
    finish(command, SKIMMED_WITHIN)?;
    Ok((data, work))
}

/// Skims a few files, and compares the result with a direct run.
pub(crate) fn small_run(bench: &Bench) -> Result<()> {
    let (data, work) = generate(bench, 4)?;
    bench.up()?;
    submit(bench, &data, &work)?.wait(SKIMMED_WITHIN)?.context("the skim took too long")?.ok()?;
    same_as_direct(&data, &work).map(drop)
}

fn parts(bench: &Bench) -> Result<usize> {
    Ok(bench.desktop(1).gaggle("volume ls skim:work/out/parts")?.ok()?.matches(".json").count())
}

/// uproot seeks back to rewrite headers as the file grows.
fn uproot_writes_to_a_volume(bench: &Bench) -> Result<()> {
    let first = bench.desktop(1);
    first.gaggle("volume create data")?.ok()?;
    let write = "f = uproot.recreate('/data/a.root'); f.mktree('t', {'x': 'f8'}); \
                 [f['t'].extend({'x': x}) for x in data]; f.close()";
    let read = "assert (uproot.open('/data/a.root')['t']['x'].array(library='np') == data.ravel()).all()";
    for (name, code) in [("write", write), ("read", read)] {
        let code =
            format!("import uproot, numpy; data = numpy.random.default_rng(1).random((12, 100000)); {code}");
        let mut pod = volume_pod(name, first, "data", "")?;
        pod["spec"]["containers"][0]["image"] = "gaggle-skim:1".into();
        pod["spec"]["containers"][0]["command"] = serde_json::json!(["python3", "-c", code]);
        first.apply(&pod.to_string())?;
        first.log_of_succeeded(name)?;
    }
    Ok(())
}

/// It builds gaggle once more, in the profile that a new user gets.
#[test]
fn full_the_readmes_skim_command_survives_a_lost_node() -> Result<()> {
    let mut command = Command::new("bash");
    command.args(["-c", "exec \"$0\" --lose 3 --check 2>&1"]).arg(root().join("examples/skim/run"));
    let said = finish(command, BUILT_WITHIN)?;
    for expected in ["node 3 is off", "36 files: 36 done", "match the direct run", "dimuon.png"] {
        ensure!(said.contains(expected), "no {expected} in {said}");
    }
    Ok(())
}

#[test]
fn full_skim_counts_as_the_direct_run_does() {
    on_bench(3, |bench| {
        let (data, work) = generate(bench, 36)?;
        bench.up()?;
        submit(bench, &data, &work)?.wait(SKIMMED_WITHIN)?.context("the skim took too long")?.ok()?;
        let counts = same_as_direct(&data, &work)?;
        ensure!(counts.lines().count() == 38, "a heading, 36 files, a total: {counts}");
        let left = bench.desktop(2).kubectl("get workflows,pods -o name")?.ok()?;
        ensure!(left.trim().is_empty(), "it cleans up after itself: {left}");
        bench.desktop(2).gone("pvc", "")
    });
}

#[test]
fn skim_survives_a_desktop_that_loses_its_power() {
    on_bench(3, |bench| {
        let (data, work) = generate(bench, 36)?;
        let cluster = bench.up()?;
        // Not the one that submits; the leader if it is another.
        let victim = if cluster.leader.as_deref() == Some("d2") { 2 } else { 3 };
        let skim = submit(bench, &data, &work)?;
        poll(SKIMMED_WITHIN, "a third of the files to be done", || {
            let parts = parts(bench).with_context(|| skim.stderr())?;
            ensure!(parts >= 12, "{parts} parts; it says {}", skim.stderr());
            Ok(Some(()))
        })?;
        bench.desktop(victim).lose_disk()?;
        skim.wait(SKIMMED_WITHIN)?.context("the skim took too long")?.ok()?;
        same_as_direct(&data, &work)?;
        uproot_writes_to_a_volume(bench)?;
        // The skim has deleted its volume.
        poll(SOON, "the volume", || bench.desktop(1).gaggle("volume restore skim")?.ok().map(Some))?;
        ensure!(parts(bench)? == 36);
        crate::storage::backup::a_volume_outlives_all_disks(bench, "skim")
    });
}

#[test]
fn full_skim_repeats_no_task_when_an_owner_comes_and_goes() {
    on_bench(3, |bench| {
        let (data, work) = generate(bench, 36)?;
        let (first, owned) = (bench.desktop(1), bench.desktop(2));
        owned.start_daemon(&owned.with_stand_ins(Up::default().arg("--share=idle"))?)?;
        bench.each_of(&[1, 3], |node| node.start_daemon(&Up::default()))?;
        bench.assembled(&[1, 2, 3])?;
        let follow = "exec docker events --filter event=start --filter label=gaggle.dev/container=main --format '{{.ID}}'";
        let starts: Vec<_> = bench.desktops().iter().map(|node| node.start(follow)).collect::<Result<_>>()?;
        let started = |index: usize| starts[index].stdout().lines().count();
        let skim = submit(bench, &data, &work)?;
        eventually(SKIMMED_WITHIN, "tasks to run on the owner's node", || Ok(started(1) >= 2))?;
        owned.set_owner_present(true)?;
        poll(SKIMMED_WITHIN, "the others to finish the rest around a frozen task", || {
            let pods = first.list("pods", "")?;
            let frozen =
                pods.iter().filter(|pod| pod["status"]["conditions"].to_string().contains("Frozen")).count();
            ensure!(frozen > 0 && parts(bench)? >= 24, "{frozen} frozen; it says {}", skim.stderr());
            Ok(Some(()))
        })?;
        owned.set_owner_present(false)?;
        skim.wait(SKIMMED_WITHIN)?.context("the skim took too long")?.ok()?;
        same_as_direct(&data, &work)?;
        let tasks: usize = (0..3).map(started).sum();
        ensure!(tasks == 36 + OTHER_TASKS, "{tasks} containers were started");
        Ok(())
    });
}

#[test]
#[ignore = "needs GAGGLE_DATA"]
fn full_skim_reads_real_files() {
    let data = real_data();
    on_bench(3, |bench| {
        prepare()?;
        let work = bench.layout().dir.join("work");
        std::fs::create_dir_all(&work)?;
        bench.up()?;
        submit(bench, &data, &work)?.wait(SKIMMED_WITHIN)?.context("the skim took too long")?.ok()?;
        let counts = same_as_direct(&data, &work)?;
        let total = counts
            .lines()
            .last()
            .unwrap_or_default()
            .split('\t')
            .nth(1)
            .unwrap_or_default()
            .parse::<u64>()?;
        ensure!(total > 1000, "CMS Open Data has muons: {counts}");
        // A file with another tree is no failure, but it is said.
        ensure!(
            counts.lines().filter(|line| line.contains("skipped: no tree Events")).count() >= 1,
            "{counts}"
        );
        Ok(())
    });
}

#[test]
#[ignore = "needs GAGGLE_DATA"]
fn full_mapped_skim_reads_real_files() {
    let data = real_data();
    on_bench(3, |bench| {
        prepare()?;
        let (work, first) = (bench.layout().dir.join("work"), bench.desktop(1));
        std::fs::create_dir_all(&work)?;
        bench.up()?;
        bench.hide(&data)?;
        bench.hide(&work)?;
        first.gaggle(&format!("image load '{}'", scratch().join("image.tar").display()))?.ok()?;
        first.make_kubeconfig()?;
        let map = || {
            let mut command = bench.visitor(
                r#"cd "$2" && exec "$0" --kubeconfig "$1" map --image gaggle-skim:1 --output "$4" "$3"/*.root \
                   --include skim.py --include steps.py --reduce 'python3 steps.py merge {output} {inputs}' \
                   -- python3 steps.py select {input} {output}.json"#,
            )?;
            command.args([
                &bench.layout().binary,
                &first.kubeconfig_file(),
                &root().join("examples/skim"),
                &data,
                &work,
            ]);
            let outcome = Running::start(command)?.wait(SKIMMED_WITHIN)?.context("the skim took too long")?;
            println!("{}{}", outcome.stderr, outcome.stdout);
            outcome.ok()
        };
        let pods = || {
            first
                .kubectl("get pods -o jsonpath='{range .items[*]}{.spec.nodeName} {.metadata.uid};{end}'")?
                .ok()
        };
        ensure!(map()?.contains(" 0 up to date, 0 failed"));
        let ran = pods()?;
        ensure!(["d1 ", "d2 ", "d3 "].iter().all(|node| ran.contains(node)), "a node was idle: {ran}");
        ensure!(map()?.contains(": 0 done") && pods()? == ran, "the second run started a container");

        std::fs::rename(work.join("reduced"), work.join("out"))?;
        let list =
            [Path::new("list"), Path::new("--files"), &work.join("files.txt"), Path::new("--data"), &data];
        finish(python("skim.py", &[&list[..], &[Path::new("--out"), &work]].concat()), SKIMMED_WITHIN)?;
        println!("{}", same_as_direct(&data, &work)?);
        Ok(())
    });
}
