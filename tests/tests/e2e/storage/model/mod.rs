//! Three pods run seeded random operations on a volume, while daemons are killed and garbage is collected. Between
//! rounds, all nodes are switched off and on in a random order.

mod common;
mod local;

use super::{pieces, with_grace};
use anyhow::{Context, Result, ensure};
use common::Pod;
use gaggle_lab::bench::{Bench, Up, eventually, on_bench};
use gaggle_lab::seed::Seed;
use gaggle_lab::testing::kube::SOON;
use local::{PIECE, Twins, compare};
use std::collections::HashSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

const GRACE: Duration = Duration::from_secs(10);
/// Per pod and round.
const STEPS: usize = 80;
/// A daemon is killed when the first pod reaches these steps.
const KILLS: [usize; 2] = [15, 45];

struct Run<'a> {
    bench: &'a Bench,
    seed: Seed,
    up: Up,
    /// The local twins of the pods' directories.
    local: &'a Path,
    data: Vec<u8>,
}

impl Run<'_> {
    /// Starts a pod on each node, and returns their mounts.
    fn mount(&self, round: usize) -> Result<Vec<PathBuf>> {
        let mounts = Mutex::new(vec![PathBuf::new(); 3]);
        self.bench.each(|node| {
            let mount =
                node.inside(&node.mount_volume(&format!("round-{round}-{}", node.name()), "data")?)?;
            mounts.lock().ok().context("poisoned")?[node.index() - 1] = mount;
            Ok(())
        })?;
        Ok(mounts.into_inner()?)
    }

    /// Returns how many of the operations in the pod's own directory succeeded.
    fn work(&self, pod: &mut Pod, round: usize, mount: &Path, kill: &mpsc::SyncSender<()>) -> Result<usize> {
        let mut random = self.seed.part("pod", 3 * round + pod.index);
        let own = format!("own-{}", pod.index);
        let mut twins = Twins::new(self.local.join(&own), mount.join(&own))?;
        let mut succeeded = 0;
        for step in 0..STEPS {
            if pod.index == 0 && KILLS.contains(&step) {
                kill.send(())?;
            }
            let stepped = twins.step(&mut random, &self.data[STEPS * round + step..], GRACE);
            let stepped = stepped.and_then(|did| pod.step(&mut random, mount).map(|()| did));
            succeeded += usize::from(
                stepped.with_context(|| format!("round {round}, pod {}, step {step}", pod.index))?,
            );
        }
        Ok(succeeded)
    }

    fn round(&self, round: usize, pods: &mut [Pod], mounts: &[PathBuf]) -> Result<usize> {
        let (kill, kills) = mpsc::sync_channel(0);
        let started = std::sync::Barrier::new(pods.len() + 1);
        std::thread::scope(|scope| {
            let workers = pods.iter_mut().zip(mounts).map(|(pod, mount)| {
                let kill = kill.clone();
                let started = &started;
                scope.spawn(move || {
                    // With a shared table, each process that another thread starts would inherit and flush the open files.
                    let unshared = nix::sched::unshare(nix::sched::CloneFlags::CLONE_FILES);
                    started.wait();
                    unshared?;
                    self.work(pod, round, mount, &kill)
                })
            });
            let workers: Vec<_> = workers.collect();
            drop(kill);
            started.wait();
            for (number, ()) in (KILLS.len() * round..).zip(kills) {
                let (leader, others) = self.bench.leader_and_others(&self.bench.assembled(&[1, 2, 3])?)?;
                let victim = [leader, others[0], others[1]][number % 3];
                victim.kill_daemon()?;
                victim.start_daemon(&self.up)?;
            }
            workers.into_iter().map(|worker| worker.join().ok().context("a pod's thread panicked")?).sum()
        })
    }

    fn night(&self, round: usize) -> Result<()> {
        let mut random = self.seed.part("night", round);
        self.bench.assembled(&[1, 2, 3])?;
        self.bench.desktop(1).kubectl("delete pods --all --grace-period=1 --wait=false")?.ok()?;
        let order = random.shuffled(vec![1, 2, 3]);
        order[..2].iter().try_for_each(|index| self.bench.desktop(*index).stop_daemon())?;
        let check = self.bench.desktop(order[2]).gaggle("volume check")?;
        ensure!(check.stdout.contains(" 0 unreadable"), "after {order:?} stopped: {check}");
        self.bench.desktop(order[2]).stop_daemon()?;
        random
            .shuffled(order)
            .into_iter()
            .try_for_each(|index| self.bench.desktop(index).start_daemon(&self.up))?;
        self.bench.assembled(&[1, 2, 3]).map(drop)
    }

    fn stored(&self) -> HashSet<OsString> {
        let copies = self.bench.desktops().iter().flat_map(pieces).flatten();
        copies.filter_map(|copy| copy.file_name().map(Into::into)).collect()
    }
}

fn run(bench: &Bench, seed: u64, rounds: usize, durability: &str) -> Result<()> {
    let local = tempfile::tempdir_in(&bench.layout().dir)?;
    let mut random = Seed::new(seed);
    let run = Run {
        bench,
        seed: Seed::new(seed),
        up: with_grace(GRACE.as_secs()),
        local: local.path(),
        data: (0..65_521).map(|_| random.below(256) as u8).collect::<Vec<_>>().repeat(PIECE / 60_000),
    };
    bench.up_with(&[1, 2, 3], &run.up)?;
    bench.desktop(1).gaggle(&format!("volume create data --durability {durability}"))?.ok()?;
    let mut pods: Vec<Pod> = (0..3).map(Pod::new).collect();
    let mut mounts = run.mount(0)?;
    let mut succeeded = run.round(0, &mut pods, &mounts)?;
    let early = run.stored();
    for round in 1..rounds {
        run.night(round)?;
        mounts = run.mount(round)?;
        succeeded += run.round(round, &mut pods, &mounts)?;
    }
    ensure!(succeeded > 3 * rounds * STEPS / 2, "only {succeeded} operations did something");
    mounts.iter().try_for_each(|mount| std::fs::File::open(mount)?.sync_all())?;
    eventually(SOON, "garbage to be collected", || Ok(!early.is_subset(&run.stored())))?;

    bench.assembled(&[1, 2, 3])?;
    let order = random.shuffled(vec![0, 1, 2]);
    bench.desktop(order[0] + 1).lose_disk()?;
    let survivor = &mounts[order[1]];
    let compared = (0..3)
        .map(|index| format!("own-{index}"))
        .map(|own| compare(&run.local.join(&own), &survivor.join(&own)));
    ensure!(compared.sum::<Result<usize>>()? > 5);
    common::check(&pods, survivor)
}

#[test]
fn pods_share_a_volume_like_a_local_directory_while_daemons_are_killed() {
    on_bench(3, |bench| run(bench, 1, 2, "close"));
}

fn run_for_long(durability: &str) {
    on_bench(3, |bench| {
        let seed = std::env::var("GAGGLE_SEED").map_or(Ok(2), |seed| seed.parse())?;
        run(bench, seed, 8, durability).with_context(|| format!("seed {seed}"))
    });
}

#[test]
fn full_pods_share_a_volume_for_long() {
    run_for_long("close");
}

#[test]
fn full_pods_share_a_volume_that_is_durable_at_fsync() {
    run_for_long("fsync");
}
