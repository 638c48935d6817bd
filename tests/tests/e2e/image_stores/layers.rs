//! Transfers of only the missing layers, counted on the wire.

use super::{BUILD, install_new_docker, switch_engine};
use crate::commands::script;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, on_cluster};
use gaggle_lab::testing::kube::SOON;
use gaggle_tests::layers::{add_layer, bytes_to_run, enter};

const IMAGE: &str = "big:1";
/// Where the cluster keeps it.
const TAG: &str = "gaggle.internal/ns/default/big:1";
const BASE_KILOBYTES: u32 = 10_000;
const BASE_BYTES: u64 = 1000 * BASE_KILOBYTES as u64;
const FELL_BACK: &str = "asking for the whole image";

/// Builds with BuildKit, which compresses layers. The image has the file `/NAME`.
fn build(node: &Desktop, name: &str) -> Result<()> {
    let text = format!(
        r#"{BUILD}
        [ -e noise ] || head -c {BASE_BYTES} /dev/urandom > noise
        cp "$(command -v busybox)" .; echo 1 > {name}
        printf '%s\n' 'FROM scratch' 'COPY busybox /bin/' 'RUN --network=none ["/bin/busybox", "--install", "-s", "/bin"]' \
            'COPY noise /' 'COPY {name} /' > Dockerfile
        build {IMAGE}"#
    );
    script(node, "layers", &text)?;
    enter(node, IMAGE)
}

fn grow(node: &Desktop, name: &str) -> Result<()> {
    add_layer(node, TAG, IMAGE, name, 100)
}

/// Returns the bytes that the node has received, and checks that it can save the whole image.
fn copy(node: &Desktop, name: &str) -> Result<u64> {
    let bytes = bytes_to_run(node, IMAGE, name)?;
    println!("{name}: {bytes} bytes to {}", node.name());
    let saved: u64 = node.exec(&format!("docker save {TAG} | wc -c"))?.ok()?.trim().parse()?;
    ensure!(saved > BASE_BYTES, "{name}: {} saves only {saved} bytes", node.name());
    Ok(bytes)
}

fn copies_whole(node: &Desktop, name: &str) -> Result<()> {
    let bytes = copy(node, name)?;
    ensure!(bytes > BASE_BYTES, "{name}: {} received only {bytes} bytes", node.name());
    Ok(())
}

fn copies_little(node: &Desktop, name: &str) -> Result<()> {
    let bytes = copy(node, name)?;
    ensure!(bytes < BASE_BYTES / 10, "{name}: {} received {bytes} bytes", node.name());
    ensure!(!node.daemon_log().contains(FELL_BACK), "{name}: a partial copy failed");
    Ok(())
}

/// d1 has the containerd store, and d2 the classic one.
pub(super) fn rebuilds_travel_between_the_stores(bench: &Bench) -> Result<()> {
    let [new, classic] = [1, 2].map(|index| bench.desktop(index));
    build(new, "first")?;
    copies_whole(classic, "first")?;
    build(new, "second")?;
    copies_little(classic, "second")?;
    grow(classic, "third")?;
    copies_little(new, "third")
}

#[test]
fn full_a_partial_copy_is_passed_on_whole_and_in_part() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(4, |bench| {
        let [one, two, classic, late] = [1, 2, 3, 4].map(|index| bench.desktop(index));
        bench.each_of(&[1, 2], |node| switch_engine(node, &new_docker))?;
        bench.up()?;
        build(one, "first")?;
        copies_whole(two, "first")?;
        copies_whole(classic, "first")?;
        build(one, "second")?;
        copies_little(two, "second")?;
        let id = |node: &Desktop| node.docker(&format!("image inspect -f '{{{{.Id}}}}' {TAG}"))?.ok();
        ensure!(id(one)? == id(two)?, "a copy within the containerd store has another id");

        grow(classic, "third")?;
        copies_little(two, "third")?;
        classic.stop_daemon()?;
        bytes_to_run(late, IMAGE, "third")?;
        copies_little(one, "third")?;

        classic.restart_daemon()?;
        bench.assembled(&[1, 2, 3, 4])?;
        grow(late, "fourth")?;
        copies_little(classic, "fourth")
    });
    Ok(())
}

#[test]
fn full_confined_nodes_receive_only_missing_layers_of_shared_images() -> Result<()> {
    let new_docker = install_new_docker()?;
    on_bench(3, |bench| {
        let host = bench.desktop(1);
        switch_engine(bench.desktop(2), &new_docker)?;
        bench.up_with(&[1], &Up::default())?;
        add_layer(host, "busybox", IMAGE, "first", BASE_KILOBYTES)?;
        let private = host.dir().join("private.tar");
        host.docker(&format!("tag {IMAGE} private:1"))?.ok()?;
        host.docker(&format!("save -o '{}' private:1", private.display()))?.ok()?;
        bench.each_of(&[2, 3], |node| {
            node.load_own(&private)?;
            node.start_daemon(&Up::default().arg("--confine"))
        })?;
        bench.assembled(&[1, 2, 3])?;
        [2, 3].into_iter().try_for_each(|index| copies_whole(bench.desktop(index), "first"))?;
        grow(host, "second")?;
        [2, 3].into_iter().try_for_each(|index| copies_little(bench.desktop(index), "second"))
    });
    Ok(())
}

/// The receiver loses its image after it has named the layers, while the archive is on a slow link.
#[test]
fn full_a_failed_partial_copy_is_repeated_whole() {
    on_cluster(2, |bench| {
        let [holder, node] = [1, 2].map(|index| bench.desktop(index));
        add_layer(holder, "busybox", IMAGE, "first", BASE_KILOBYTES)?;
        copies_whole(node, "first")?;
        node.kubectl("delete pod first-d2")?.ok()?;
        add_layer(holder, IMAGE, IMAGE, "second", 2000)?;
        holder.exec("tc qdisc add dev eth0 root tbf rate 2mbit burst 16kb latency 50ms")?.ok()?;
        std::thread::scope(|scope| {
            let copied = scope.spawn(|| copies_whole(node, "second"));
            let fetches = || node.daemon_log().matches("fetching an image from another node").count();
            eventually(SOON, "the second transfer", || Ok(fetches() > 1))?;
            node.docker(&format!("image rm {TAG}"))?.ok()?;
            holder.exec("tc qdisc del dev eth0 root")?.ok()?;
            copied.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        ensure!(node.daemon_log().contains(FELL_BACK), "the first attempt did not fail");
        Ok(())
    });
}
