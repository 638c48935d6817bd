//! `gaggle backup` and `gaggle restore`.

use super::{at_home, contains};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Image, Up, on_cluster, poll, poll_for_text};
use gaggle_lab::testing::kube::SOON;

const OBJECTS: &str = r#"
    kubectl create namespace lab; kubectl -n lab create secret generic key --from-literal=word=goose
    kubectl create deployment web --image busybox --replicas 0; kubectl expose deployment web --port 80
    kubectl create cronjob nightly --image busybox --schedule '0 0 31 2 *' -- true
    kubectl create job held --image busybox --dry-run=client -o json -- true | kubectl patch --local -f - -p '{"spec": {"suspend": true}}' -o json | kubectl create -f -
    kubectl label serviceaccount default edited=yes"#;

/// Files as only a pod writes them: with owners, hard links, holes, and extents of odd sizes.
const FILES: &str = r#"
    mkdir -p odd/empty; cd odd; seq 1000 > a; seq 2000 >> a; ln a b; ln -s a c; : > nothing; printf x > "$(printf 'l\351\n.')"
    dd if=a of=sparse bs=1M seek=20 2> /dev/null; chown -h 7:8 a c empty; chmod 2750 empty; chmod 4711 a"#;
const DESCRIBE: &str = "cd odd; stat -c '%n %a %u:%g %h %s %Y' . *";

/// Backs the cluster up, erases the disks of all nodes that are on, and restores it on the first.
pub(crate) fn a_volume_outlives_all_disks(bench: &Bench, volume: &str) -> Result<()> {
    let node = bench.desktop(1);
    let dir = bench.layout().dir.join("backups");
    let run = |script: &str| {
        node.make_kubeconfig()?;
        at_home(node, &format!("mkdir -p '{0}'; cd '{0}'\n{script}", dir.display()))
    };
    run(OBJECTS)?.ok()?;
    run("gaggle backup usb")?.ok()?;
    node.start_on_volume("odd", volume, &format!("({FILES}); {DESCRIBE}"))?;
    let described = node.log_of_succeeded("odd")?;
    let list = format!("gaggle volume ls -R {volume} -o json");
    run(&format!("{list} > listed; gaggle volume get {volume}: before"))?.ok()?;
    contains(run("gaggle backup usb")?.ok()?, "KiB copied")?;
    contains(run("gaggle backup usb")?.ok()?, "; 0 B copied")?;
    ensure!(run(&format!("gaggle volume snapshots {volume} -o json"))?.json()? == serde_json::json!([]));
    contains(run("gaggle backup unmounted/usb")?.refused()?, "mount its disk")?;

    bench.each(|node| if node.is_on() { node.lose_disk() } else { Ok(()) })?;
    node.on()?;
    let offline = |script: &str| at_home(node, &format!("cd '{}'; {script}", dir.display()));
    ensure!(offline("gaggle restore usb --list")?.ok()?.lines().count() == 3);
    let extract = format!(
        "gaggle restore usb --to out; diff -r --no-dereference before out/default/{volume}; cat out/objects.json"
    );
    contains(offline(&extract)?.ok()?, "Z29vc2U=")?;
    let only = format!("gaggle restore usb --to one --only {volume}:odd/a >&2; find one -type f");
    ensure!(offline(&only)?.ok()? == format!("one/default/{volume}/odd/a\n"));
    let damage = "gaggle restore usb --verify; cp -r usb bad; truncate -s 9 $(ls -S bad/pieces/*/* | head -n 1); gaggle restore bad --verify";
    contains(offline(damage)?.refused()?, "is damaged")?;

    node.load(&bench.image(&Image::busybox())?)?;
    bench.up_with(&[1], &Up::default())?;
    run("gaggle restore usb")?.ok()?;
    // A second restore adds only what has become unreadable.
    let files = run(&list)?.json()?;
    let parts = files.as_array().into_iter().flatten().flat_map(|file| file["parts"].as_array()).flatten();
    let largest = parts.filter(|part| part[1].is_string()).max_by_key(|part| part[0].as_u64());
    let remove = format!("rm $GAGGLE_DATA_DIR/storage/pieces/{}", largest.context("no pieces")?[1]);
    // A small piece gets its file a moment after it was stored.
    poll(SOON, "the piece's file", || run(&remove)?.ok().map(Some))?;
    poll_for_text(SOON, &["\nunreadable"], || Ok(node.gaggle(&format!("volume check {volume}"))?.stdout))?;
    contains(run("gaggle restore usb")?.ok()?, "objects: 0 created")?;
    run(&format!(
        "{list} | diff - listed; gaggle volume get {volume}: after; diff -r --no-dereference before after"
    ))?
    .ok()?;
    let objects = "kubectl -n lab get secret key -o yaml; kubectl get deployment/web service/web cronjob/nightly job/held; kubectl get sa -l edited=yes -o name";
    let objects = run(objects)?.ok()?;
    ensure!(objects.contains("Z29vc2U=") && objects.contains("serviceaccount/default"), "{objects}");
    ensure!(node.list("pods", "")?.is_empty(), "a finished pod ran again");
    node.start_on_volume("check", volume, DESCRIBE)?;
    let restored = node.log_of_succeeded("check")?;
    ensure!(restored == described, "{restored}is not\n{described}");

    // The new cluster has the old one's passphrase, and still leaves its backups alone.
    run("gaggle backup usb; gaggle backup usb")?.ok()?;
    contains(run("gaggle backup usb --prune --keep 1")?.ok()?, "backups kept: 4")?;
    contains(run("gaggle restore usb")?.refused()?, "several clusters")?;
    Ok(())
}

#[test]
fn damaged_backups_are_noticed_restored_repaired_and_pruned() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        node.make_kubeconfig()?;
        crate::commands::script(node, "backup", include_str!("backup.sh")).map(drop)
    });
}
