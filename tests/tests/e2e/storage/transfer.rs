//! `gaggle volume`.

use super::{at_home, contains};
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, poll};
use gaggle_lab::testing::kube::SOON;

const MAKE_TREE: &str = r#"
    mkdir -p in/sub/empty; head -c 20000000 /dev/urandom > in/big; : > in/nothing; ln -s /etc/passwd in/link
    echo a > 'in/sub/a b%41&?#+ü:.txt'; echo b > "in/$(printf 'latin\351\nline')"; echo true > in/run; chmod +x in/run"#;
const DESCRIBE: &str = "{ find in -printf '%p %y %l\n'; find in -type f -executable; find in -type f -exec md5sum {} +; } | LC_ALL=C sort | od -c";

pub(super) fn a_tree_goes_in_and_comes_out(bench: &Bench) -> Result<()> {
    let (from, to) = (bench.desktop(1), bench.desktop(3));
    at_home(from, MAKE_TREE)?.ok()?;
    for (change, summary) in [
        ("", "6 copied (19.07 MiB), 0 already"),
        ("", "0 copied (0 B), 6 already"),
        ("touch -r in/run then; echo exit > in/run; touch -r then in/run", "1 copied (5 B), 5 already"),
    ] {
        contains(at_home(from, &format!("{change}\ngaggle volume put in data"))?.ok()?, summary)?;
        contains(at_home(to, "gaggle volume get data:in")?.ok()?, summary)?;
        ensure!(at_home(from, DESCRIBE)?.ok()? == at_home(to, DESCRIBE)?.ok()?, "the trees differ");
    }
    contains(to.gaggle("volume ls")?.ok()?, "19.07 MiB")?;
    contains(to.gaggle("volume ls -R data")?.ok()?, "in/sub/empty/")?;
    let renamed =
        "gaggle volume put in/run data:x/y; gaggle volume get data:x/y z; gaggle volume get data:x/ w
                   gaggle volume get data: all; cmp z in/run; cmp w/y z; cmp all/x/y z";
    at_home(from, renamed)?.ok()?;
    for (command, why) in [
        ("rm data:in", "--recursive"),
        ("rm data", "not empty"),
        ("get data:absent", "no such file"),
        ("put in/run absent:", "gaggle volume create absent"),
        ("put absent data:", "cannot read absent"),
        ("put in/run all/in/run data:", "would both become"),
        ("create other --size 5GB", "20Gi"),
    ] {
        contains(at_home(from, &format!("gaggle volume {command}"))?.refused()?, why)?;
    }
    to.gaggle("volume rm -r data:in data:x")?.ok()?;
    ensure!(from.gaggle("volume ls data -o json")?.json()? == serde_json::json!([]));
    Ok(())
}

pub(super) fn no_path_leads_outside(bench: &Bench) -> Result<()> {
    let node = bench.desktop(2);
    let prepare = "mkdir -p tree/dir outside out; echo new > tree/dir/f; echo new > tree/g; echo old > outside/g
                   ln -s ~/outside tree/link; gaggle volume put tree data; ln -s ../outside out/dir; ln -s ../outside/g out/g";
    at_home(node, prepare)?.ok()?;
    contains(at_home(node, "gaggle volume put tree/g data:../g")?.refused()?, "cannot contain")?;
    contains(at_home(node, "gaggle volume get data:tree/link/g -")?.refused()?, "not a directory")?;
    contains(at_home(node, "gaggle volume get data:tree/ out")?.refused()?, "out/dir")?;
    at_home(node, "rm out/dir; gaggle volume get data:tree/ out; cmp out/g tree/g")?.ok()?;
    ensure!(at_home(node, "cat outside/*")?.ok()? == "old\n", "get wrote outside its target");
    Ok(())
}

pub(super) fn access_follows_rbac(bench: &Bench) -> Result<()> {
    let (node, server) = (bench.desktop(2), bench.desktop(1).address());
    for role in ["view", "edit"] {
        at_home(node, &format!("gaggle kubeconfig --user {role}er --server {server} > {role}"))?.ok()?;
        node.kubectl(&format!("create rolebinding {role} --clusterrole {role} --user {role}er"))?.ok()?;
    }
    let run =
        |role: &str, command: &str| at_home(node, &format!("gaggle --kubeconfig {role} volume {command}"));
    poll(SOON, "the bindings", || run("edit", "ls data")?.ok().map(Some))?;
    for command in ["put tree/g data:g", "get data:g -", "rm data:g"] {
        contains(run("view", command)?.refused()?, "Forbidden")?;
        contains(run("edit", &format!("-n kube-system {command}"))?.refused()?, "Forbidden")?;
        run("edit", command)?.ok()?;
    }
    Ok(())
}
