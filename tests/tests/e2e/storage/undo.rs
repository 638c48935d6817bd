//! Snapshots, and volumes that were deleted.

use super::{at_home, contains, eventually_says};
use anyhow::{Result, ensure};
use gaggle_lab::bench::Bench;
use gaggle_lab::testing::kube::SOON;

pub(super) fn snapshots_and_deleted_volumes_are_restored(bench: &Bench) -> Result<()> {
    let node = bench.desktop(1);
    let run = |script: &str| {
        at_home(node, &format!("mkdir -p undo; cd undo; v() {{ gaggle volume \"$@\"; }}\n{script}"))
    };
    // The snapshot shares the large file, which fits the volume only once.
    run("mkdir -p t/sub; head -c 700000 /dev/urandom > t/large; echo one > t/sub/a; echo two > t/b; ln -s b t/link
         v create lab --size 1Mi; v put t/ lab:; v ls -R lab -o json > listed; v snapshot lab monday
         v rm -r lab:large lab:sub; echo new > b; v put b lab:; v put b lab:extra
         v get lab@monday: old; diff -r t old")?
    .ok()?;
    contains(run("v snapshots lab")?.ok()?, "monday")?;
    ensure!(
        run("v restore --discard lab@monday:sub/a >&2; v get lab:sub/a -; v get lab:b -")?.ok()?
            == "one\nnew\n"
    );
    let undo = run("v restore lab@monday; v ls -R lab -o json | cmp - listed")?.ok()?;
    let before =
        undo.split_whitespace().find(|word| word.starts_with("lab@before-restore")).unwrap_or_default();
    ensure!(run(&format!("v get {before}:extra -; v rm {before} >&2"))?.ok()? == "new\n", "{undo}");
    for (command, why) in [
        ("snapshot lab monday", "exists already"),
        ("snapshot lab a/b", "cannot name a snapshot"),
        ("put b lab@monday:", "cannot be changed"),
        ("rm lab@monday:b", "cannot be changed"),
        ("restore lab@tuesday", "no snapshot"),
        ("restore lab@monday:absent", "no such file"),
        ("restore lab", "lab@SNAPSHOT"),
    ] {
        contains(run(&format!("v {command}"))?.refused()?, why)?;
    }

    run("v rm -r lab")?.ok()?;
    eventually_says(node, "volume ls --deleted", "lab")?;
    let deleted = node.gaggle("volume ls --deleted -o json")?.json()?;
    let handle =
        deleted.as_array().into_iter().flatten().find(|one| one["name"] == "lab").map(|one| &one["volume"]);
    let claim = serde_json::json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "thief", "namespace": "kube-public"},
        "spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Mi"}}, "volumeName": handle},
    });
    node.apply(&claim.to_string())?;
    eventually_says(node, "describe pvc thief -n kube-public", "it does not exist")?;
    node.kubectl(&format!("delete pvc thief -n kube-public --timeout {}s", SOON.as_secs()))?.ok()?;
    contains(run("v create lab; v restore lab")?.refused()?, "--as NAME")?;
    run("v restore lab --as back; v get back: new; diff -r t new; v get back@monday:b - | cmp - t/b")?
        .ok()?;
    ensure!(!node.gaggle("volume ls --deleted")?.ok()?.contains("lab"));
    Ok(())
}
