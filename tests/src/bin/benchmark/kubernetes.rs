//! `kubernetes`: the same work on a gaggle cluster of one node and on a Kubernetes of one node.

use anyhow::{Context, Result};
use clap::Args;
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, Up};
use gaggle_tests::figures::{Figures, spread};
use gaggle_tests::kubernetes::Kubernetes;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

const DEADLINE: Duration = Duration::from_secs(900);
const SETTLE: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(20);
const PODS: u32 = 40;
/// Lets about ten containers run at a time on two cores.
const CPU: &str = "190m";

/// The name of each `gaggle map`, its files, their size, and its options.
const MAPS: [(&str, u64, u64, &str); 3] = [
    ("map, 40 tiny files, s", 40, 100, ""),
    ("map, 16 files of 16 MiB, s", 16, 16 << 20, ""),
    ("map, 5,000 tiny files in 10 batches, s", 5000, 100, "--batch 500"),
];

/// Measures start-up, idle cost, short pods and `gaggle map`. Each round has new clusters, which run one after the other.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The gaggle binary; by default the one built beside this program.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// The directory that `scripts/setup --kubernetes` prints.
    #[arg(long)]
    programs: PathBuf,
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

/// A cluster that is ready.
struct Subject<'a> {
    bench: &'a Bench,
    kubeconfig: PathBuf,
    start: Duration,
    /// The beginnings of its programs' names.
    programs: &'a [&'a str],
}

pub(crate) fn main(arguments: Arguments) -> Result<()> {
    let Arguments { binary, programs, rounds } = arguments;
    let mut results = Vec::new();
    for round in 1..=rounds {
        eprintln!("round {round} of {rounds}");
        let bench = Bench::new(BenchConfig { binary: binary.clone(), ..BenchConfig::desktops(1) })?;
        results.push(compare(&bench, &programs).with_context(|| bench.report())?);
    }
    for (index, (name, _)) in results[0].0.iter().enumerate() {
        let pairs = || results.iter().map(|(ours, theirs)| (ours[index].1, theirs[index].1));
        println!(
            "{name}: gaggle {}; Kubernetes {}; ratio {}",
            spread(pairs().map(|(ours, _)| ours)),
            spread(pairs().map(|(_, theirs)| theirs)),
            spread(pairs().map(|(ours, theirs)| ours / theirs))
        );
    }
    Ok(())
}

fn compare(bench: &Bench, programs: &Path) -> Result<(Figures, Figures)> {
    let node = bench.desktop(1);
    let kubernetes = Kubernetes::new(bench, programs, node)?;
    node.load(&bench.image(&Image::busybox())?)?;
    kubernetes.push_images(node)?;

    let began = Instant::now();
    node.start_daemon(&Up::default())?;
    bench.assembled(&[1])?;
    let start = began.elapsed();
    node.make_kubeconfig()?;
    let ours =
        Subject { bench, kubeconfig: node.kubeconfig_file(), start, programs: &["gaggle"] }.measure()?;

    node.crash()?;
    node.on_without_engine()?;
    let began = Instant::now();
    let _running = kubernetes.start(node)?;
    let kubeconfig = kubernetes.state.join("admin.conf");
    let theirs = Subject { bench, kubeconfig, start: began.elapsed(), programs: &["kube", "etcd"] };
    theirs.create_claim(&kubernetes.state.join("disk"))?;
    Ok((ours, theirs.measure()?))
}

impl Subject<'_> {
    fn node(&self) -> &Desktop {
        self.bench.desktop(1)
    }

    /// Returns the seconds that a script takes, in the node's home directory.
    fn run(&self, script: &str) -> Result<f64> {
        let gaggle = self.bench.layout().binary.display();
        let kubeconfig = self.kubeconfig.display();
        let script = format!(
            "set -e; cd; export KUBECONFIG='{kubeconfig}'; gaggle() {{ '{gaggle}' --kubeconfig \"$KUBECONFIG\" \"$@\"; }}; {script}"
        );
        let began = Instant::now();
        self.node().start(&script)?.wait(DEADLINE)?.context("it took too long")?.ok()?;
        Ok(began.elapsed().as_secs_f64())
    }

    fn create_claim(&self, disk: &Path) -> Result<()> {
        let size = json!({"storage": "10Gi"});
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk"},
                "spec": {"accessModes": ["ReadWriteMany"], "capacity": size, "hostPath": {"path": disk}}},
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "gaggle-map"},
                "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": size}}},
        ]});
        self.run(&format!("mkdir -m 777 '{}'; echo '{objects}' | kubectl create -f -", disk.display()))
            .map(drop)
    }

    fn measure(&self) -> Result<Figures> {
        sleep(SETTLE);
        let before = self.node().usage_of(self.programs)?;
        sleep(IDLE);
        let after = self.node().usage_of(self.programs)?;
        let engine = self.node().usage_of(&["dockerd", "containerd"])?;
        let mut figures = vec![
            ("start until Ready, s", self.start.as_secs_f64()),
            ("idle memory, MiB", after.resident_mib),
            ("the same with the container engine", after.resident_mib + engine.resident_mib),
            ("idle CPU, % of a core", (after.cpu_seconds - before.cpu_seconds) / IDLE.as_secs_f64() * 100.0),
        ];
        // This one fetches the image.
        self.job("first", 1)?;
        figures.push(("a Job of 40 short pods, s", self.job("short", PODS)?));
        for (index, (name, count, bytes, options)) in MAPS.into_iter().enumerate() {
            self.run(&format!(
                "rm -rf in out; mkdir in; head -c {} /dev/urandom | split -a 4 -b {bytes} - in/; sync -f .",
                count * bytes
            ))?;
            let line =
                format!("gaggle map --image user:1 --cpu {CPU} {options} -o out in/* -- sha1sum {{input}}");
            figures.push((name, self.run(&line)?));
            self.run(r#"[ "$(cat out/* | cut -c -40)" = "$(sha1sum in/* | cut -c -40)" ]"#)?;
            if index == 0 {
                figures.push(("the same again, with nothing to do", self.run(&line)?));
            }
        }
        eprintln!("  {figures:.1?}");
        Ok(figures)
    }

    fn job(&self, name: &str, pods: u32) -> Result<f64> {
        let container = json!({"name": "main", "image": "user:1", "command": ["true"], "resources": {"requests": {"cpu": CPU}}});
        let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
        let spec = json!({"completions": pods, "parallelism": pods, "template": template});
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec});
        self.run(&format!(
            "echo '{job}' | kubectl create -f -; kubectl wait --for condition=complete --timeout 10m job/{name}"
        ))
    }
}
