//! `gaggle down`: what it erases, and the last copies that it keeps.

use crate::commands::script;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::testing::kube::SOON;

const FILL: &str = r#"
gaggle apply -f - <<< '{apiVersion: v1, kind: Secret, metadata: {name: dummy}, stringData: {key: confidential}}'
gaggle apply -f - <<< '{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: db},
  spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}'
gaggle volume create data --copies 3; echo confidential > patients; gaggle volume put patients data:
"#;

/// The files in a node's data directory.
fn files(node: &Desktop) -> Result<String> {
    let list =
        format!("cd '{}'; find . -type f -printf '%P\\n' | LC_ALL=C sort | xargs", node.data_dir().display());
    Ok(node.exec(&list)?.ok()?.trim().to_owned())
}

fn says(said: &str, words: &str) -> Result<()> {
    ensure!(said.contains(words), "{words:?} is missing from {said}");
    Ok(())
}

fn another_machine_erases_a_node(bench: &Bench) -> Result<()> {
    let [one, three] = [1, 3].map(|index| bench.desktop(index));
    three.gaggle("kubeconfig --login nobody")?.ok()?;
    three.start_on_volume("reader", "data", "cat patients; trap exit TERM; sleep 600 & wait")?;
    three.pod_in("reader", &["Running"])?;
    let cluster = one.status()?.cluster;

    let remote = format!("kubeconfig --server {} > ~/d3; gaggle down --kubeconfig ~/d3", three.address());
    says(&one.gaggle(&remote)?.ok()?, "erased this node's keys and data")?;
    three.daemon().wait_end(SOON)?;
    ensure!(files(three)? == "lock options.json", "{}", files(three)?);
    three.exec("! ls /var/lib/gaggle-logins/* && ! docker ps --all --quiet | grep .")?.ok()?;
    three
        .exec("docker image inspect busybox && ! docker images | grep -E 'gaggle.internal/(ns|all)/'")?
        .ok()?;
    says(&three.gaggle("down")?.ok()?, "nothing to do")?;

    // Its service would start at the next boot, and then its next owner tries.
    let as_service =
        three.exec(&format!("GAGGLE_SERVICE=1 gaggle up --data-dir '{}'", three.data_dir().display()))?;
    ensure!(as_service.code == 78 && files(three)? == "lock options.json", "{as_service}");
    three.restart_daemon()?;
    ensure!(bench.assembled(&[3])?.cluster != cluster, "it rejoined without the passphrase");
    three.gaggle("get secret dummy")?.refused()?;
    three.kill_daemon()
}

fn a_local_volume_stays_without_the_key(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    two.start_on_volume("writer", "db", "echo precious > rows")?;
    two.log_of_succeeded("writer")?;
    let volume = two.field("pvc", "db", "/spec/volumeName")?;
    says(&two.down_keeping_data()?, "but kept the local volume")?;
    let kept = format!("cluster.json lock options.json pods/volumes/{volume}/rows remembered.json");
    ensure!(files(two)? == kept, "{}", files(two)?);
    says(&two.gaggle("up")?.refused()?, "rejoin with `gaggle up --ask`")?;
    says(&two.gaggle("down")?.refused()?, "still has the last copy")?;
    says(&two.gaggle("up orbit-canal-seven-lantern-otter-maple")?.refused()?, "belongs to another cluster")?;

    bench.assembled(&[1])?;
    let (passphrase, _) = crate::rekey::rekey(one)?;
    two.start_daemon(&Up::passphrase(&passphrase))?;
    bench.assembled(&[1, 2])?;
    one.apply(&gaggle_lab::testing::shared_volume::volume_pod("again", two, "db", "cat rows")?.to_string())?;
    says(&one.log_of_succeeded("again")?, "precious")
}

fn a_node_that_cannot_leave_erases_nothing(bench: &Bench) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    two.stop_daemon()?;
    says(&two.gaggle("down")?.refused()?, "nothing was erased: no daemon runs")?;
    says(&one.down_keeping_data()?, "nothing was erased: no other host is on")?;
    bench.each_of(&[1, 2], Desktop::restart_daemon)?;
    bench.assembled(&[1, 2])?;
    two.gaggle("get secret dummy")?.ok()?;
    says(&one.gaggle("volume get data:patients -")?.ok()?, "confidential")
}

#[test]
fn down_erases_keys_and_data_but_no_last_copy() {
    on_bench(3, |bench| {
        bench.desktop(3).exec("mount -t tmpfs tmpfs /var/lib")?.ok()?;
        bench.up()?;
        script(bench.desktop(3), "fill", FILL)?;
        another_machine_erases_a_node(bench)?;
        a_local_volume_stays_without_the_key(bench)?;
        a_node_that_cannot_leave_erases_nothing(bench)
    });
}

#[test]
fn full_down_keeps_the_pieces_that_no_other_node_could_take() {
    on_bench(2, |bench| {
        let [leaves, stays] = [1, 2].map(|index| bench.desktop(index));
        stays.small_disk(80)?;
        bench.up_with(&[1], &Up::default())?;
        script(
            leaves,
            "put",
            "gaggle volume create data; head -c 100M /dev/urandom > f; gaggle volume put f data:",
        )?;
        let pieces = || Ok::<_, anyhow::Error>(files(leaves)?.matches("storage/pieces/").count());
        let all = pieces()?;
        stays.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;

        says(&leaves.down_keeping_data()?, "of volume default/data")?;
        let kept = files(leaves)?;
        ensure!((1..all).contains(&pieces()?), "of {all} pieces: {kept}");
        let others =
            Vec::from_iter(kept.split(' ').filter(|file| !file.starts_with("storage/pieces/"))).join(" ");
        ensure!(
            others == "cluster.json lock node.key options.json remembered.json storage/last-copies.json",
            "{others}"
        );

        leaves.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        script(leaves, "put", "gaggle volume get data:f - | cmp - f").map(drop)
    });
}

#[test]
fn full_down_without_quorum_keeps_a_hosts_state_and_erases_a_guest() {
    on_bench(4, |bench| {
        let [one, three, guest] = [1, 3, 4].map(|index| bench.desktop(index));
        bench.up_with(&[1, 2, 3], &Up::default())?;
        guest.start_daemon(&Up::default().arg("--guest"))?;
        bench.wait_until(SOON, "the guest", || guest.gaggle("get node d4")?.ok().map(Some))?;
        three.make_kubeconfig()?;
        bench.partition(&[&[1, 2], &[3], &[4]])?;
        three.loses_quorum(SOON)?;

        guest.down()?;
        ensure!(files(guest)? == "lock options.json", "{}", files(guest)?);
        three.kubectl("create configmap offline")?.ok()?;
        says(&three.down_keeping_data()?, "nothing was erased")?;
        bench.heal()?;
        three.restart_daemon()?;
        bench.wait_until(SOON, "the offline write", || one.get("configmap", "offline").map(Some)).map(drop)
    });
}
