//! Who belongs, who is alive, and who is removed for good.

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, on_bench};
use gaggle_lab::testing::kube::{RECOVERS, SOON};
use std::time::{Duration, Instant};

/// What a daemon logs when it takes another one for dead.
const DEAD: &str = "a member is unreachable";

/// How often this desktop has taken another one for dead since it was started.
fn deaths(desktop: &Desktop) -> usize {
    desktop.daemon_log().matches(DEAD).count()
}

#[test]
fn a_starved_desktop_is_not_taken_for_dead_and_takes_nobody_for_dead() {
    const STARVES: Duration = Duration::from_secs(20);
    on_bench(3, |bench| {
        let cluster = bench.up()?;
        let (_, others) = bench.leader_and_others(&cluster)?;
        let victim = others[0].index();
        let witness = bench.desktop(if victim == 1 { 2 } else { 1 });
        let before: Vec<usize> = bench.desktops().iter().map(deaths).collect();
        // What is left of one CPU is fought over.
        let starved = bench.desktop(victim);
        let busy = [starved.start("while :; do :; done")?, starved.start("while :; do :; done")?];
        let waited = starved.throttled()?;
        starved.starve(3)?;
        let end = Instant::now() + STARVES;
        while Instant::now() < end {
            let seen = witness.status()?;
            ensure!(seen.ready().len() == 3, "while it starves: {seen:?}");
        }
        let waited = starved.throttled()? - waited;
        ensure!(waited > STARVES.as_millis() as u64 / 200, "it was not starved: it waited {waited} times");
        starved.feed()?;
        drop(busy);
        bench.assembled(&[1, 2, 3])?;
        let after: Vec<usize> = bench.desktops().iter().map(deaths).collect();
        ensure!(after == before, "somebody was taken for dead: {before:?}, then {after:?}");
        Ok(())
    });
}

#[test]
fn full_a_suspended_desktop_is_dead_to_others_and_takes_nobody_for_dead_when_it_wakes() {
    on_bench(3, |bench| {
        let cluster = bench.up()?;
        let (_, others) = bench.leader_and_others(&cluster)?;
        let victim = others[0].index();
        let witness = bench.desktop(if victim == 1 { 2 } else { 1 });
        let (sleeper, before) = (bench.desktop(victim), deaths(bench.desktop(victim)));
        sleeper.suspend()?;
        bench.eventually(SOON, "the others to miss it", || {
            let seen = witness.status()?;
            Ok(seen.ready().len() == 2)
        })?;
        sleeper.resume()?;
        bench.assembled(&[1, 2, 3])?;
        ensure!(deaths(sleeper) == before, "it took others for dead: {}", sleeper.daemon_log());
        Ok(())
    });
}

#[test]
fn full_a_dead_desktop_and_a_living_one_are_evicted_for_good() {
    on_bench(4, |bench| {
        let cluster = bench.up()?;
        let leader = bench.desktops().iter().find(|desktop| Some(desktop.name()) == cluster.leader);
        let leader = leader.map(Desktop::index).unwrap_or(1);
        let others: Vec<usize> = (1..=4).filter(|index| *index != leader).collect();
        let (dead, living, witness) =
            (bench.desktop(others[0]), bench.desktop(others[1]), bench.desktop(others[2]));
        witness.run_replicas("web", 6)?;

        let asked = witness.gaggle(&format!("evict {}", dead.name()))?;
        ensure!(asked.code == 2, "nobody can be asked: {asked:?}");
        dead.power_cut()?;
        witness.gaggle(&format!("evict --yes {}", dead.name()))?.ok()?;
        runs_without(witness, &dead.name())?;
        dead.boot()?;
        dead.daemon().wait_end(SOON)?;
        let log = dead.daemon_log();
        ensure!(log.contains("was evicted from the cluster") && log.contains("--data-dir"), "{log}");

        // Its pods' containers are gone, and so is it, without anybody touching it.
        bench.assembled(&[leader, living.index(), witness.index()])?;
        witness.gaggle(&format!("evict --yes {}", living.name()))?.ok()?;
        living.daemon().wait_end(RECOVERS)?;
        let log = living.daemon_log();
        ensure!(log.contains("was evicted from the cluster"), "{log}");
        runs_without(witness, &living.name())?;
        let left = living.docker("ps --format '{{.Command}}'")?.ok()?;
        ensure!(!left.contains("sleep 100000"), "its containers still run: {left}");

        // With a new key it is a new node.
        std::fs::remove_dir_all(living.data_dir())?;
        std::fs::create_dir_all(living.data_dir())?;
        living.start_daemon(&gaggle_lab::bench::Up::default())?;
        bench.assembled(&[leader, living.index(), witness.index()])?;
        Ok(())
    });
}

/// Six replicas run, none on the evicted desktop, which is on no list.
fn runs_without(witness: &Desktop, name: &str) -> Result<()> {
    let nodes = witness.kubectl("get nodes --no-headers")?.ok()?;
    ensure!(!nodes.contains(name), "{name} is still on the roster: {nodes}");
    witness.recovers("web", 6, |node| node != name)
}
