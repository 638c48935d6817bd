//! Two logins of a lab: neither is root, and neither reaches the other's work until it is shared.

use crate::commands::script;
use crate::guide::read_page;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, on_bench, on_cluster};
use std::collections::BTreeSet;
use std::process::Command;

/// A file of this directory.
fn read(name: &str) -> Result<String> {
    Ok(std::fs::read_to_string(crate::skim::root().join("tests/tests/e2e/people").join(name))?)
}

/// Gives the node a `/var/lib` of its own, with the program and the two homes.
fn prepare(node: &Desktop) -> Result<()> {
    let text = r#"
        mount -t tmpfs -o mode=755 lib /var/lib; umask 022
        mkdir /var/lib/bin; touch /var/lib/bin/gaggle; mount --bind "$(command -v gaggle)" /var/lib/bin/gaggle
        for login in nobody daemon; do install -d -m 700 -o $login /var/lib/$login; done"#;
    script(node, "people", text).map(drop)
}

fn run(node: &Desktop, text: &str) -> Result<()> {
    script(node, "people", &(read("prelude.sh")? + text)).map(drop)
}

/// The paths under `/gaggle/v1` in the daemon's source.
fn routes_in_source() -> Result<BTreeSet<String>> {
    let mut grep = Command::new("grep");
    grep.args(["-rohE", "--include=*.rs", "--exclude-dir=tests", r#""/gaggle/v1/[a-z{}/-]*[a-z]""#]);
    let found = String::from_utf8(grep.arg(crate::skim::root().join("daemon")).output()?.stdout)?;
    let route = |line: &str| line.trim_matches('"').replace("{namespace}", "{}");
    Ok(found.lines().map(route).collect())
}

#[test]
fn every_route_of_the_daemon_is_judged() -> Result<()> {
    let routes = routes_in_source()?;
    ensure!(routes.contains("/gaggle/v1/status"), "the search finds nothing: {routes:?}");
    let judged = read("judged.txt")?;
    let judged: BTreeSet<&str> = judged.split_whitespace().collect();
    let new: Vec<_> = routes.iter().filter(|route| !judged.contains(route.as_str())).collect();
    ensure!(new.is_empty(), "decide in judged.txt what a login may do with {new:?}");
    Ok(())
}

/// Ben has built, run and loaded images of the same name.
const ANN_AGAIN: &str = r#"
ok ann gaggle map --image analysis:1 -o cuts in -- cat /notes '{input}'; says '0 done, 1 up to date'
ok docker run --rm --network none analysis:1 cat /notes; says ann-marker
"#;

#[test]
fn logins_are_not_root_and_are_kept_apart() {
    on_cluster(2, |bench| {
        let guide = read_page("setting-up-a-lab.md")?;
        let grant =
            guide.lines().find(|line| line.contains("--login $USER")).context("no --login in the guide")?;
        let [one, two] = [1, 2].map(|index| bench.desktop(index));
        for node in [one, two] {
            prepare(node)?;
            run(node, &format!("for USER in $ann $ben; do {grant}; done"))?;
        }
        std::fs::write(two.dir().join("home/people/judged.txt"), read("judged.txt")?)?;
        run(one, &read("ann.sh")?)?;
        for part in ["routes.sh", "apart.sh", "images.sh", "not_root.sh"] {
            run(two, &read(part)?)?;
        }
        run(one, ANN_AGAIN)?;
        run(one, &read("sharing.sh")?)
    });
}

/// What two logins of 0.4.0 have: the role `edit` in `default`, and runs there. `$old` is the program that they used.
const BEFORE_UPGRADE: &str = r#"
mkdir -p /run/site; echo site > /run/site/file
echo dataset > f; $old volume create data; $old volume put f data:; kubectl annotate pvc data gaggle.dev/shared-with-
ann sh -c 'echo ann-marker > in'; ann $old map --image busybox -o out in -- cat {input}
build service:1 service; ann $old run service --image service:1 -- sleep 600
build thesis:1 ann-marker
gaggle wait pod/service --for=condition=Ready
"#;

#[test]
fn logins_of_the_last_release_are_moved_apart_by_one_command() {
    on_cluster(1, |bench| {
        let node = bench.desktop(1);
        prepare(node)?;
        let grants = r#"
            old=gaggle; gaggle allow-mount /run/site
            for login in $ann $ben; do gaggle kubeconfig --login $login -n default; done
            kubectl annotate rolebindings --all gaggle.dev/whole-access-"#;
        run(node, &[grants, BEFORE_UPGRADE, MOUNTED_RUN, "gaggle allow-mount --remove /run/site"].concat())?;
        run(node, &read("upgrade.sh")?)
    });
}

const MOUNTED_RUN: &str =
    "ben $old map --image busybox --mount /run/site -o out --param n=file -- cat /run/site/{n}\n";

#[test]
fn full_logins_of_a_cluster_of_the_last_release_are_moved_apart() -> Result<()> {
    let released = crate::released::running::released_binary()?;
    on_bench(1, |bench: &Bench| {
        let node = bench.desktop(1);
        node.start_daemon_from(&released, &Default::default())?;
        bench.assembled(&[1])?;
        prepare(node)?;
        let grants = format!(
            "old=/var/lib/bin/old; touch $old; mount --bind '{}' $old
             for login in $ann $ben; do $old kubeconfig --login $login; done",
            released.display()
        );
        run(node, &[&grants, BEFORE_UPGRADE, MOUNTED_RUN].concat())?;
        crate::released::running::upgrade(node)?;
        bench.assembled(&[1])?;
        run(node, &read("upgrade.sh")?)
    });
    Ok(())
}
