//! One node with Docker's containerd image store beside nodes with its classic one. They give one image different IDs.

mod builds;
mod layers;
mod login;

use crate::images::publish;
use crate::skim::install;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Desktop, eventually, on_bench, poll, poll_for_text};
use gaggle_lab::testing::kube::{SOON, pod_on};
use gaggle_tests::layers::enter;
use nix::sys::signal::Signal;
use std::time::Duration;

const INSTALLED_WITHIN: Duration = Duration::from_secs(400);

/// Returns its directory.
pub(crate) fn install_new_docker() -> Result<String> {
    install("--new-docker", INSTALLED_WITHIN)
}

pub(crate) fn switch_engine(node: &Desktop, new_docker: &str) -> Result<()> {
    node.engine().signal(Signal::SIGTERM)?;
    node.engine().wait_end(SOON)?;
    node.start_engine_from(Some(new_docker))
}

/// `build TAG` builds the current directory with BuildKit. It adds an attestation, as `docker build` does.
const BUILD: &str = r#"
build() {
    tar -c . | curl -sSf --unix-socket /var/run/docker.sock -H 'Content-Type: application/x-tar' --data-binary @- \
        "http://docker/build?version=2&t=$1&buildargs=%7B%22BUILDKIT_ATTEST_PROVENANCE%22:%22mode=min%22%7D" | grep moby.image.id
}
image_id() { docker image inspect --format '{{.Id}}' "$1"; }
"#;

#[test]
fn map_runs_images_of_buildkit_on_the_containerd_store() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(2, |bench| {
        switch_engine(bench.desktop(1), &new_docker)?;
        bench.up()?;
        builds::only_a_changed_build_outdates_results(bench)?;
        builds::a_run_keeps_its_build(bench)?;
        layers::rebuilds_travel_between_the_stores(bench)?;
        login::a_private_image_needs_the_users_own_login(bench)
    });
    Ok(())
}

#[test]
fn full_equal_digests_are_one_build_in_both_stores() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(3, |bench| {
        let [client, classic, new] = [1, 2, 3].map(|index| bench.desktop(index));
        switch_engine(new, &new_docker)?;
        let registry = bench.registry()?;
        let [both, copied, left, later, again] = ["both", "copied", "left", "later", "again"]
            .map(|name| format!("{}/{name}:1", registry.address()));
        [&both, &copied, &left, &later, &again].into_iter().try_for_each(|name| publish(client, name, 1))?;
        bench.up()?;
        for (node, name) in [(classic, &both), (new, &both), (new, &left)] {
            node.docker(&format!("pull {name}"))?.ok()?;
            enter(node, name)?;
        }
        let run = |pod: &str, node: &str, image: &str| {
            client.run_pod(&pod_on(pod, Some(node), image, "test -s /noise"), "Succeeded").map(drop)
        };

        run("first", "d2", &copied)?;
        run("later", "d2", &later)?;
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

        let always = pod_on("always", Some("d3"), &copied, "true").replace("IfNotPresent", "Always");
        client.run_pod(&always, "Succeeded")?;
        let saved: u64 = new.exec(&format!("docker save {copied} | wc -c"))?.ok()?.trim().parse()?;
        ensure!(saved > 1 << 20, "after a pull, the copy is saved as {saved} bytes");

        // The id of the classic store is no digest.
        let path = format!("/gaggle/v1/namespaces/default/image-builds?name={later}");
        let before = new.fetch(&path)?["builds"].take();
        new.docker(&format!("pull {later}"))?.ok()?;
        run("later-3", "d3", &later)?;
        let after = new.fetch(&path)?["builds"].take();
        ensure!(before == after, "a pull changed the build from {before} to {after}");

        // A manual pull over a copy leaves an image without blobs. The node gets a whole one again, and passes it on.
        run("again", "d2", &again)?;
        run("again-3", "d3", &again)?;
        new.docker(&format!("pull {again}"))?.ok()?;
        run("pulled-3", "d3", &again)?;
        client.kubectl("delete pod again")?.ok()?;
        poll(SOON, "the other copy to be removed", || {
            Ok(classic.docker(&format!("rmi {again}"))?.ok().ok())
        })?;
        let sent = registry.blobs_sent().len();
        run("again-1", "d1", &again)?;
        ensure!(registry.blobs_sent().len() == sent, "{:?}", registry.blobs_sent());

        new.power_cut()?;
        run("left", "d2", &left)
    });
    Ok(())
}

#[test]
fn full_a_full_containerd_disk_is_reported_and_its_fetched_images_are_removed() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(2, |bench| {
        let node = bench.desktop(2);
        let root = node.dir().join("containerd");
        node.engine().signal(Signal::SIGTERM)?;
        node.engine().wait_end(SOON)?;
        // Docker mounts its data root anew, which would hide a mount below it.
        let moved = "mkdir containerd; mount -t tmpfs -o size=100m tmpfs containerd; rm -rf docker/containerd; ln -s ../containerd docker";
        node.exec(&format!("set -e; cd '{}'; {moved}", node.dir().display()))?.ok()?;
        node.start_engine_from(Some(&new_docker))?;
        bench.up()?;
        node.run_pod(&pod_on("first", Some("d2"), "busybox", "true"), "Succeeded")?;
        node.kubectl("delete pod first")?.ok()?;
        let has_busybox = || Ok::<_, anyhow::Error>(node.docker("images")?.ok()?.contains("busybox"));
        ensure!(has_busybox()?);

        let filler = root.join("filler");
        node.exec(&format!("head -c 100M /dev/zero > '{}'", filler.display()))?.refused()?;
        // containerd needs some space to remove an image.
        node.exec(&format!("truncate -s -1M '{}'", filler.display()))?.ok()?;
        poll_for_text(SOON, &["short of disk: containerd root"], || node.kubectl("describe node d2")?.ok())?;
        eventually(SOON, "the fetched image to be removed", || Ok(!has_busybox()?))
    });
    Ok(())
}
