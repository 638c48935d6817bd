//! The parts that read their files with `--in-place`.

use super::{
    Arguments, DEADLINE, Fault, LARGE_BYTES, LARGE_FILES, LINK_MEGABITS, MIB, make_files, map, peak_kib, run,
    sent_mib, taskvine,
};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Up, poll};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::figures::Figures;
use std::path::Path;
use std::time::{Duration, Instant};

/// With links of 50 Mbit/s, this is the ratio of nine cores to a gigabit.
const CPU_PERCENT: u32 = 45;
const SCALE_MEGABITS: u32 = 50;
const SCALE_FILES: u64 = 16;
const SCALE_MIB: u64 = 64;
const XROOTD_PORT: u16 = 1094;
const SPARSE_FILES: u64 = 800;

/// The seconds that a script takes on the first node.
pub(super) fn timed(bench: &Bench, script: &str) -> Result<f64> {
    let began = Instant::now();
    run(bench, bench.desktop(1), script).map(|_| began.elapsed().as_secs_f64())
}

pub(super) fn scale(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    let source = bench.desktop(1);
    let skim = arguments.skim.as_ref().context("this part needs --skim")?;
    std::fs::write(source.dir().join("home/skim.py"), include_str!("skim.py"))?;
    let python = skim.join("venv/bin/python");
    run(bench, source, &format!("'{}' skim.py write in {SCALE_FILES} {SCALE_MIB}", python.display()))?;
    bench.each(|node| node.load(&skim.join("image.tar")))?;
    run(bench, source, "sync -f .")?;
    bench.shape_links(SCALE_MEGABITS)?;
    bench.each(|node| node.starve(CPU_PERCENT))?;
    let alone = timed(
        bench,
        "docker run --rm -v $HOME:/data -w /data --entrypoint sh gaggle-skim:1 \
         -ec 'for file in in/*; do python3 skim.py $file; done' > alone",
    )?;
    eprintln!("  one node: {alone:.1} s");
    let remote = arguments.xrootd.as_deref().map(|prefix| over_xrootd(bench, prefix)).transpose()?;
    let cpu = format!("{}m", 10 * CPU_PERCENT);
    bench.up_with(&[1, 2, 3, 4], &Up::default().arg("--cpu").arg(&cpu))?;
    let measure = || {
        let before = sent_mib(bench.desktops())?;
        let line = format!(
            "gaggle map --in-place --cpu {cpu} --image gaggle-skim:1 --include skim.py -o out in/* -- python3 skim.py {{input}}"
        );
        let seconds = timed(bench, &line)?;
        let sent = sent_mib(bench.desktops())? - before;
        run(bench, source, "cat out/* | cmp - alone; echo '# edited' >> skim.py")
            .context("the results differ")?;
        anyhow::Ok((seconds, 100.0 * sent / (SCALE_FILES * SCALE_MIB) as f64))
    };
    let first = measure()?;
    let second = measure()?;
    let mut figures = vec![
        ("the skim on one node, seconds", alone),
        ("on four, first run, seconds", first.0),
        ("  speed-up", alone / first.0),
        ("  bytes sent, in % of the dataset", first.1),
        ("after an edit of the script, seconds", second.0),
        ("  speed-up", alone / second.0),
        ("  bytes sent, in % of the dataset", second.1),
    ];
    if let Some((seconds, sent)) = remote {
        figures.extend([
            ("over XRootD, speed-up", alone / seconds),
            ("  speed of the first run relative to that", seconds / first.0),
            ("  bytes sent, in % of the dataset", sent),
        ]);
    }
    Ok(vec![figures])
}

/// What a physicist would set up instead: a server on the first node, and a loop over a quarter of the files on each.
/// Returns the seconds, and the bytes sent in % of the dataset.
fn over_xrootd(bench: &Bench, prefix: &Path) -> Result<(f64, f64)> {
    let source = bench.desktop(1);
    let prefix = prefix.display();
    // It refuses to run as root, and nobody else may enter the node's home.
    let serve = format!(
        "exec unshare --mount sh -ec 'mount -t tmpfs xrootd /tmp; mkdir /tmp/in; mount --bind ~/in /tmp/in; cd /tmp; exec \"$@\"' \
         sh '{prefix}/bin/xrootd' -R nobody -p {XROOTD_PORT} /tmp/in"
    );
    let _server = source.start(&serve)?;
    poll(SOON, "XRootD", || {
        source.exec(&format!("ss -Hltn sport = {XROOTD_PORT} | grep ."))?.ok().map(Some)
    })?;
    // `sent_mib` needs the daemons, which are not started yet.
    let sent_mib = || {
        let of = |node| {
            anyhow::Ok(
                run(bench, node, "cat /sys/class/net/eth0/statistics/tx_bytes")?.trim().parse::<f64>()?,
            )
        };
        anyhow::Ok(bench.desktops().iter().map(of).sum::<Result<f64>>()? / MIB as f64)
    };
    let before = sent_mib()?;
    let began = Instant::now();
    bench.each(|node| {
        std::fs::write(node.dir().join("home/skim.py"), include_str!("skim.py"))?;
        let share = SCALE_FILES as usize / bench.desktops().len();
        let numbers = (node.index() - 1) * share..node.index() * share;
        let names = Vec::from_iter(numbers.map(|number| format!("{number:02}"))).join(" ");
        let url = format!("root://{}:{XROOTD_PORT}//tmp/in", source.address());
        // The image is made of this machine's files, but lacks a library of the client.
        let line = format!(
            "library=/lib/$(uname -m)-linux-gnu/librt.so.1; docker run --rm --network host -v $library:$library:ro \
             -v $HOME:/data -v '{prefix}/client:/client' -e PYTHONPATH=/client -w /data \
             --entrypoint sh gaggle-skim:1 -ec 'for name in {names}; do python3 skim.py {url}/$name.root; done' > remote"
        );
        run(bench, node, &line).map(drop)
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let sent = sent_mib()? - before;
    let results =
        bench.desktops().iter().map(|node| run(bench, node, "cat remote")).collect::<Result<String>>()?;
    ensure!(results == run(bench, source, "cat alone")?, "the results over XRootD differ");
    Ok((seconds, 100.0 * sent / (SCALE_FILES * SCALE_MIB) as f64))
}

pub(super) fn whole(bench: &Bench, _: &Arguments) -> Result<Vec<Figures>> {
    make_files(bench, 8, 512 * MIB)?;
    run(bench, bench.desktop(1), "cat in/* > /dev/null")?;
    let direct = timed(bench, "ls in/* | xargs -n 1 -P $(nproc) busybox md5sum")?;
    bench.up()?;
    let ours = map(bench, "--in-place", "md5sum", Fault::None)?;
    Ok(vec![vec![
        ("4 GiB read whole on one node, seconds", ours.seconds),
        ("  xargs, seconds", direct),
        ("  relative to xargs", ours.seconds / direct),
    ]])
}

pub(super) fn linked(bench: &Bench, arguments: &Arguments) -> Result<Vec<Figures>> {
    make_files(bench, LARGE_FILES, LARGE_BYTES)?;
    bench.shape_links(LINK_MEGABITS)?;
    let vine = taskvine(bench, &arguments.peers, &["md5sum"])?;
    run(bench, bench.desktop(1), "sync -f .")?;
    bench.up()?;
    let ours = map(bench, "--in-place", "md5sum", Fault::None)?;
    Ok(vec![vec![
        ("in place, first run, seconds", ours.seconds),
        ("  TaskVine, seconds", vine[0]),
        ("  relative to TaskVine", ours.seconds / vine[0]),
        ("  MiB sent", ours.sent_mib),
    ]])
}

/// Runs a line on the first node to its end. Returns the seconds until its directory `output` had a result.
pub(super) fn until_first_result(bench: &Bench, line: &str, output: &str) -> Result<f64> {
    let source = bench.desktop(1);
    let results = source.dir().join("home").join(output);
    let began = Instant::now();
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| run(bench, source, line));
        while !worker.is_finished()
            && began.elapsed() < DEADLINE
            && !std::fs::read_dir(&results)?
                .flatten()
                .any(|file| !file.file_name().as_encoded_bytes().starts_with(b"."))
        {
            std::thread::sleep(Duration::from_millis(20));
        }
        let seconds = began.elapsed().as_secs_f64();
        worker.join().ok().context("the run panicked")?.map(|_| seconds)
    })
}

/// The seconds until the first result over sparse files of this size, and the client's peak memory.
fn first_result(bench: &Bench, bytes: u64) -> Result<(f64, f64)> {
    let source = bench.desktop(1);
    // A file that has just been written is read only after three seconds.
    let make = format!(
        "mkdir in-{bytes} out-{bytes}; cd in-{bytes}; seq {SPARSE_FILES} | xargs truncate -s {bytes}; sleep 5"
    );
    run(bench, source, &make)?;
    let line =
        format!("gaggle map --in-place --image busybox -o out-{bytes} in-{bytes}/* -- tail -c 10 {{input}}");
    let seconds = until_first_result(bench, &line, &format!("out-{bytes}"))?;
    let results = source.dir().join(format!("home/out-{bytes}"));
    ensure!(std::fs::read_dir(&results)?.count() as u64 == SPARSE_FILES, "results are missing");
    Ok((seconds, run(bench, source, "cat peak")?.trim().parse()?))
}

pub(super) fn sparse(bench: &Bench, _: &Arguments) -> Result<Vec<Figures>> {
    bench.up()?;
    // The first run also creates the volume.
    run(bench, bench.desktop(1), "gaggle map --image busybox -o warm --param n=1..8 -- echo {n}")?;
    let (tiny, _) = first_result(bench, 100)?;
    let (large, client_kib) = first_result(bench, 5_000_000_000)?;
    let daemon_kib = bench.desktops().iter().map(peak_kib).collect::<Result<Vec<_>>>()?.into_iter().max();
    Ok(vec![vec![
        ("800 sparse files of 5 GB, seconds to the first result", large),
        ("  relative to 800 tiny files", large / tiny),
        ("  peak MB of the client", client_kib * 1024.0 / 1e6),
        ("  peak MB of the largest daemon", daemon_kib.unwrap_or_default() as f64 * 1024.0 / 1e6),
    ]])
}
