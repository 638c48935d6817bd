//! One node with Docker's containerd image store beside nodes with its classic one. They give one image different IDs.

use crate::images::publish;
use crate::skim::{finish, root};
use anyhow::{Result, ensure};
use gaggle_tests::bench::{Desktop, on_bench, poll};
use gaggle_tests::kube::{SOON, pod_on};
use nix::sys::signal::Signal;
use std::process::Command;
use std::time::Duration;

const INSTALLED_WITHIN: Duration = Duration::from_secs(400);

/// Returns its directory.
pub fn install_new_docker() -> Result<String> {
    let mut setup = Command::new(root().join("scripts/setup"));
    setup.arg("--new-docker");
    Ok(finish(setup, INSTALLED_WITHIN)?.trim().to_owned())
}

pub fn switch_engine(node: &Desktop, new_docker: &str) -> Result<()> {
    node.engine().signal(Signal::SIGTERM)?;
    node.engine().wait_end(SOON)?;
    node.start_engine_from(Some(new_docker))
}

#[test]
fn full_equal_digests_are_one_build_in_both_stores() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(3, |bench| {
        let [client, classic, new] = [1, 2, 3].map(|index| bench.desktop(index));
        switch_engine(new, &new_docker)?;
        let registry = bench.registry()?;
        let [both, copied, left] =
            ["both", "copied", "left"].map(|name| format!("{}/{name}:1", registry.address()));
        [&both, &copied, &left].into_iter().try_for_each(|name| publish(client, name, 1))?;
        for (node, name) in [(classic, &both), (new, &both), (new, &left)] {
            node.docker(&format!("pull {name}"))?.ok()?;
        }
        bench.up()?;
        let run = |pod: &str, node: &str, image: &str| {
            client.apply(&pod_on(pod, Some(node), image, "test -s /noise"))?;
            client.pod_in(pod, &["Succeeded"]).map(drop)
        };

        run("first", "d2", &copied)?;
        let sent = registry.blobs_sent().len();
        for (index, node) in ["d3", "d2", "d3"].into_iter().enumerate() {
            run(&format!("both-{index}"), node, &both)?;
            run(&format!("copied-{index}"), node, &copied)?;
        }
        ensure!(registry.blobs_sent().len() == sent, "{:?}", registry.blobs_sent());
        poll(SOON, "one build of each image", || {
            let listed = client.gaggle("image ls")?.ok()?;
            ensure!([&both, &copied, &left].iter().all(|name| listed.contains(*name)), "{listed}");
            ensure!(!listed.contains("outdated"), "{listed}");
            Ok(Some(()))
        })?;

        new.power_cut()?;
        run("left", "d2", &left)
    });
    Ok(())
}
