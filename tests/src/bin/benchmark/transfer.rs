//! `transfer`: the speed of shared volumes and image transfers, each beside a baseline from the same run.

use anyhow::{Context, Result};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, Running, Up, eventually, poll};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_tests::layers::{add_layer, bytes_to_run};
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const LINK_MEGABITS: u32 = 1000;
const SMALL_FILES: usize = 2000;
const DEADLINE: Duration = Duration::from_secs(900);

/// Measures transfers between three test nodes on links of 1 Gbit/s.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The size of the large file; 0 leaves it out.
    #[arg(long, default_value_t = 2000)]
    file_mb: u32,
    /// The size of the image; 0 leaves it out.
    #[arg(long, default_value_t = 3000)]
    image_mb: u32,
    /// Whether to time `put` and `get` of many files.
    #[arg(long, default_value_t = true, action = clap::ArgAction::Set)]
    copies: bool,
    /// Measure only how fast a guest reads the large file through a relay.
    #[arg(long)]
    relayed: bool,
    /// Measure only the bytes that each node receives after a rebuild has added 1 MB to an image, in both of Docker's stores.
    #[arg(long, requires = "new_docker")]
    rebuild: bool,
    /// The size of that image.
    #[arg(long, default_value_t = 1000)]
    rebuild_mb: u32,
    /// The directory that `scripts/setup --new-docker` prints.
    #[arg(long)]
    new_docker: Option<String>,
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, file_mb, image_mb, copies, relayed, rebuild, rebuild_mb, new_docker } = arguments;
    if rebuild {
        return [None, new_docker.as_deref()]
            .into_iter()
            .try_for_each(|engine| rebuilt_image(binary.clone(), engine, rebuild_mb));
    }
    let bench = Bench::new(BenchConfig { binary, ..BenchConfig::desktops(3) })?;
    bench.load(&Image::busybox())?;
    bench.shape_links(LINK_MEGABITS)?;
    if relayed {
        return relayed_read(&bench, file_mb);
    }
    bench.up()?;
    let idle: Vec<u64> = bench.desktops().iter().map(memory).collect();
    std::thread::scope(|scope| {
        let work = scope.spawn(|| {
            bench.desktop(1).gaggle("volume create data")?.ok()?;
            if file_mb > 0 {
                large_file(&bench, file_mb)?;
            }
            small_files(&bench)?;
            if copies {
                many_copies(&bench)?;
            }
            if image_mb > 0 { image(&bench, image_mb) } else { Ok(()) }
        });
        let mut extra = 0;
        while !work.is_finished() {
            let nodes = bench.desktops().iter().zip(&idle);
            extra = nodes.map(|(node, idle)| memory(node).saturating_sub(*idle)).fold(extra, u64::max);
            std::thread::sleep(Duration::from_millis(200));
        }
        println!("extra memory of daemon and mount process, peak on any node: {} MB", extra / 1_000_000);
        work.join().ok().context("the measurement panicked")?
    })
}

/// Resident bytes.
fn memory(node: &Desktop) -> u64 {
    let resident = |pid: u32| {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse::<u64>().ok()
    };
    [node.daemon().pid(), node.mount_process()].into_iter().flatten().filter_map(resident).sum::<u64>() * 1024
}

/// Runs a script in a node's home directory and returns the seconds that it took.
fn time(node: &Desktop, script: &str) -> Result<f64> {
    let began = Instant::now();
    node.start(&format!("set -e; cd; {script}"))?.wait(DEADLINE)?.context("it took too long")?.ok()?;
    Ok(began.elapsed().as_secs_f64())
}

fn report(what: &str, seconds: f64, baseline: &str, baseline_seconds: f64) {
    let speed = baseline_seconds / seconds;
    println!("{what}: {seconds:.2} s; {baseline}: {baseline_seconds:.2} s; relative speed {speed:.2}");
}

fn listen(node: &Desktop, port: u16, script: &str) -> Result<Running> {
    let server = node.start(&format!("cd; {script}"))?;
    poll(SOON, "the server", || node.exec(&format!("ss -Hltn sport = {port} | grep ."))?.ok().map(Some))?;
    Ok(server)
}

fn large_file(bench: &Bench, megabytes: u32) -> Result<()> {
    let [writer, holder, reader] = [1, 2, 3].map(|index| bench.desktop(index));
    // The reader is off during the write, so that it gets no copy.
    reader.stop_daemon()?;
    let written = writer.mount_volume("writer", "data")?;
    time(writer, &format!("head -c {megabytes}MB /dev/urandom > big; sync -f ."))?;
    let _sink = listen(holder, 9000, "socat -b 262144 -u TCP-LISTEN:9000 /dev/null")?;
    let tcp = time(writer, &format!("socat -b 262144 -u OPEN:big TCP:{}:9000", holder.address()))?;
    let write = time(writer, &format!("dd if=big of='{}/big' bs=1M", written.display()))?;
    report("write with its second copy", write, "plain TCP", tcp);

    reader.restart_daemon()?;
    bench.assembled(&[1, 2, 3])?;
    let read = |dir: PathBuf| format!("dd if='{}/big' of=/dev/null bs=1M", dir.display());
    let first = read(reader.mount_volume("reader", "data")?);
    report("cold read", time(reader, &first)?, "plain TCP", tcp);
    // The write through the volume may have pushed the file out of the page cache.
    time(writer, &read(".".into()))?;
    let local = time(writer, &read(".".into()))?;
    report("cached read, same pod", time(reader, &first)?, "local file in the page cache", local);
    let second = read(reader.mount_volume("second-reader", "data")?);
    report("cached read, new pod", time(reader, &second)?, "local file in the page cache", local);
    Ok(())
}

/// The one host has the files. Each is read once, so that no cache has it.
fn relayed_read(bench: &Bench, megabytes: u32) -> Result<()> {
    let [host, relay, reader] = [1, 2, 3].map(|index| bench.desktop(index));
    let shows = |text: &str| eventually(SOON, text, || Ok(reader.gaggle("status")?.stdout.contains(text)));
    let gaggle = |node: &Desktop, line: &str| {
        format!("gaggle --data-dir '{}' volume {line}", node.data_dir().display())
    };
    host.start_daemon(&Up::default())?;
    [relay, reader].iter().try_for_each(|guest| guest.start_daemon(&Up::default().arg("--guest")))?;
    shows("2 guests are up")?;
    host.gaggle("volume create data")?.ok()?;
    for name in ["direct", "relayed"] {
        time(
            host,
            &format!(
                "head -c {megabytes}MB /dev/urandom > f; {}; rm f; sync",
                gaggle(host, &format!("put f data:{name}"))
            ),
        )?;
    }
    let direct = time(reader, &gaggle(reader, "get data:direct - > /dev/null; sync"))?;
    bench.isolate(&[1, 3])?;
    shows("Without d2")?;
    let relayed = time(reader, &gaggle(reader, "get data:relayed - > /dev/null; sync"))?;
    report("read through a relay", relayed, "direct", direct);
    Ok(())
}

fn make_files(node: &Desktop, dir: &str, count: usize) -> Result<()> {
    time(node, &format!("mkdir {dir}; head -c {} /dev/urandom | split -a 4 -b 4000 - {dir}/", count * 4000))
        .map(drop)
}

/// The writer is not the leader, which is the slower case. The time includes the wait for the last commit.
fn small_files(bench: &Bench) -> Result<()> {
    let (server, others) = bench.leader_and_others(&bench.assembled(&[1, 2, 3])?)?;
    let writer = others[0];
    make_files(writer, "small", SMALL_FILES)?;
    time(writer, "tar cf small.tar small; mkdir ssh; sync -f .")?;
    let _sftp =
        listen(server, 9001, "socat TCP-LISTEN:9001,nodelay EXEC:/usr/lib/openssh/sftp-server,nofork")?;
    time(writer, &format!("sshfs -o directport=9001 {}: ssh", server.address()))?;
    let sshfs = time(writer, "tar xf small.tar -C ssh; umount ssh")?;
    for durability in ["close", "fsync"] {
        writer.gaggle(&format!("volume create {durability} --durability {durability}"))?.ok()?;
        let mount = writer.mount_volume(durability, durability)?;
        // New content, or the second volume would share the pieces of the first.
        time(writer, "rm -r small")?;
        make_files(writer, "small", SMALL_FILES)?;
        time(writer, "tar cf small.tar small; sync -f .")?;
        let unpack = time(writer, &format!("tar xf small.tar -C '{0}'; sync '{0}'", mount.display()))?;
        report(
            &format!("unpacking {SMALL_FILES} small files, durable at {durability}"),
            unpack,
            "sshfs without encryption",
            sshfs,
        );
    }
    Ok(())
}

fn many_copies(bench: &Bench) -> Result<()> {
    let [from, to] = [1, 3].map(|index| bench.desktop(index));
    let gaggle = |node: &Desktop, words: &str| {
        time(
            node,
            &format!(
                "'{}' --data-dir '{}' volume {words}",
                bench.layout().binary.display(),
                node.data_dir().display()
            ),
        )
    };
    let mut per_file = Vec::new();
    for count in [SMALL_FILES, 10 * SMALL_FILES] {
        make_files(from, &format!("files-{count}"), count)?;
        time(from, "sync -f .")?;
        let put = gaggle(from, &format!("put files-{count} data:"))?;
        time(to, "sync -f .")?;
        let get = gaggle(to, &format!("get data:files-{count} ."))?;
        per_file.push([put, get].map(|seconds| 1000.0 * seconds / count as f64));
    }
    for (index, verb) in ["put", "get"].into_iter().enumerate() {
        let [few, many] = [0, 1].map(|run| per_file[run][index]);
        println!(
            "{verb}, per file: {many:.2} ms at {} files, {few:.2} ms at {SMALL_FILES}; ratio {:.2}",
            10 * SMALL_FILES,
            many / few
        );
    }
    Ok(())
}

fn image(bench: &Bench, megabytes: u32) -> Result<()> {
    let (source, targets) = (bench.desktop(1), [2, 3]);
    let fill = format!("dd if=/dev/urandom of=/big bs=1000000 count={megabytes}");
    time(
        source,
        &format!("docker run --name big busybox {fill}; docker commit big big:1; docker rm big; sync -f ."),
    )?;

    let began = Instant::now();
    bench.each_of(&targets, |node| {
        let load = listen(node, 9002, "socat -b 262144 -u TCP-LISTEN:9002 - | docker load")?;
        time(source, &format!("docker save big:1 | socat -b 262144 -u - TCP:{}:9002", node.address()))?;
        load.wait(DEADLINE)?.context("it took too long")?.ok().map(drop)
    })?;
    let piped = began.elapsed().as_secs_f64();
    bench.each_of(&targets, |node| time(node, "docker rmi big:1; sync -f .").map(drop))?;

    let began = Instant::now();
    gaggle_tests::layers::enter(source, "big:1")?;
    bench.each_of(&targets, |node| {
        node.apply(&pod_on(&node.name(), Some(&node.name()), "big:1", "exec sleep 3600"))?;
        time(node, &format!("kubectl wait --for=condition=Ready --timeout=900s pod/{}", node.name()))
            .map(drop)
    })?;
    report("an image to two nodes", began.elapsed().as_secs_f64(), "docker save into docker load", piped);
    Ok(())
}

/// Counts all that arrives at a node from the creation of a pod to its end, including the cluster's own traffic.
fn rebuilt_image(binary: Option<PathBuf>, new_docker: Option<&str>, megabytes: u32) -> Result<()> {
    let bench = Bench::new(BenchConfig { binary, ..BenchConfig::desktops(3) })?;
    let busybox = bench.image(&Image::busybox())?;
    bench.each(|node| {
        node.engine().signal(Signal::SIGTERM)?;
        node.engine().wait_end(SOON)?;
        node.start_engine_from(new_docker)?;
        node.load(&busybox)
    })?;
    bench.shape_links(LINK_MEGABITS)?;
    bench.up()?;
    let source = bench.desktop(1);
    let targets = [2, 3].map(|index| bench.desktop(index));
    let store = if new_docker.is_some() { "containerd" } else { "classic" };
    let copy = |node: &Desktop, file: &str| {
        let began = Instant::now();
        bytes_to_run(node, "big:1", file).map(|bytes| (bytes as f64 / 1e6, began.elapsed().as_secs_f64()))
    };
    add_layer(source, "busybox", "big:1", "first", 1000 * megabytes)?;
    let first = targets.iter().map(|node| copy(node, "first")).collect::<Result<Vec<_>>>()?;
    add_layer(source, "big:1", "big:1", "second", 1000)?;
    for (node, (whole, whole_seconds)) in targets.into_iter().zip(first) {
        let (part, seconds) = copy(node, "second")?;
        println!(
            "{store} store, {} after a rebuild: {part:.2} MB in {seconds:.1} s, {:.2}% of the image's {megabytes} MB; \
             first copy: {whole:.0} MB in {whole_seconds:.1} s",
            node.name(),
            100.0 * part / f64::from(megabytes)
        );
    }
    Ok(())
}
