//! The packages, `cargo install`, and the node as a systemd service.

use crate::skim;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Running, Up, on_cluster, with_bench};
use gaggle_lab::testing::kube::{SOON, deployment, is_ready};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const BUILT_WITHIN: Duration = Duration::from_secs(3000);
const INSTALLED: [&str; 5] = [
    "bin/gaggle",
    "share/man/man1/gaggle.1.gz",
    "share/man/man1/gaggle-up.1.gz",
    "share/bash-completion/completions/gaggle",
    "share/fish/vendor_completions.d/gaggle.fish",
];

fn checkout() -> Result<PathBuf> {
    Ok(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize()?)
}

/// Runs a script in `dir`, with the checkout as `$1` and `argument` as `$2`.
fn shell(dir: &Path, script: &str, argument: &Path) -> Result<String> {
    let mut command = Command::new("bash");
    command.args(["-ec", script, "install"]).arg(checkout()?).arg(argument).current_dir(dir);
    Running::start(command)?.wait(BUILT_WITHIN)?.context("it took too long")?.ok()
}

/// Packages the binary under test into `dir`.
pub(crate) fn package(dir: &Path) -> Result<()> {
    package_with(dir, "--no-image")
}

pub(crate) fn package_with(dir: &Path, options: &str) -> Result<()> {
    let built = std::env::current_exe()?.with_file_name("../gaggle");
    let binary = std::env::var_os("GAGGLE_BINARY").map_or(built, PathBuf::from);
    shell(dir, &format!(r#""$1/scripts/package" --binary "$2" --out . {options}"#), &binary).map(drop)
}

fn skim_with(binary: PathBuf) {
    with_bench(BenchConfig { binary: Some(binary), ..BenchConfig::desktops(2) }, |bench| {
        bench.hide(&checkout()?)?;
        skim::small_run(bench)
    });
}

#[test]
fn without_apt_the_setup_names_what_is_missing_and_then_goes_on() -> Result<()> {
    let script = r#"
        mkdir bin
        for directory in ${PATH//:/ }; do cp -ns "$directory"/* bin 2> /dev/null || true; done
        # Without cargo, neither command can get far.
        rm -f bin/apt*; mv bin/{cargo,curl,chromium} .
        export PATH=$PWD/bin
        for command in examples/skim/run scripts/test; do
            if "$1/$command" 2>&1; then exit 1; fi
        done
        mv cargo curl bin; "$1/scripts/setup" --skim
        mv chromium bin; "$1/scripts/setup""#;
    let dir = tempfile::tempdir()?;
    let said = shell(dir.path(), script, dir.path())?;
    let named: Vec<_> =
        said.lines().filter_map(|line| line.split_once(" (on Debian")).map(|it| it.0.trim()).collect();
    ensure!(named == ["curl", "curl", "chromium"] && said.contains("repeat the command"), "{said}");
    Ok(())
}

#[test]
fn full_the_deb_and_the_tarball_install_and_run_the_skim() -> Result<()> {
    let dir = tempfile::tempdir()?;
    package(dir.path())?;
    let install = r#"
        mkdir -p root/var/lib/dpkg local && touch root/var/lib/dpkg/status
        dpkg --root="$PWD/root" --log=dpkg.log --force-depends --force-script-chrootless --install gaggle_*.deb
        tar -xf gaggle-*.tar.gz --strip-components=1 -C local
        cmp root/usr/bin/gaggle local/bin/gaggle
        if command -v micromamba; then
            for prefix in root/usr local; do $prefix/lib/gaggle/uv --version; $prefix/lib/gaggle/micromamba --version; done
            diff -r root/usr/lib/gaggle local/lib/gaggle
        fi
        dpkg-deb --field gaggle_*.deb Depends
        dpkg --root="$PWD/root" --log=dpkg.log --force-depends --install gaggle-client_*.deb
        root/usr/bin/gaggle-client map --help
        zcat local/share/man/man1/gaggle-up.1.gz
        . local/share/bash-completion/completions/gaggle
        COMP_WORDS=(gaggle doc) COMP_CWORD=1; _gaggle gaggle doc gaggle; echo "completes to ${COMPREPLY[*]}""#;
    let said = shell(dir.path(), install, dir.path())?;
    for expected in ["libc6", "nftables", r"\-\-service", "completes to doctor"] {
        ensure!(said.contains(expected), "no {expected} in {said}");
    }
    for (prefix, zsh) in [("root/usr", "vendor-completions"), ("local", "site-functions")] {
        for file in INSTALLED.into_iter().chain([format!("share/zsh/{zsh}/_gaggle").as_str()]) {
            ensure!(dir.path().join(prefix).join(file).is_file(), "no {file} in {prefix}");
        }
    }
    skim_with(dir.path().join("root/usr/bin/gaggle"));
    Ok(())
}

/// The root has only busybox, for the packages' scripts.
#[test]
fn full_the_rpms_install_upgrade_and_remove_the_service() -> Result<()> {
    let dir = tempfile::tempdir()?;
    package(dir.path())?;
    let install = r#"
        set -x; units=root/etc/systemd/system; mkdir -p root/{bin,run/systemd/system} $units local
        cp "$(command -v busybox)" root/bin; for tool in sh grep rm; do ln -s busybox root/bin/$tool; done
        printf '#!/bin/sh\necho "$@" >> /calls\n' > root/bin/systemctl; chmod +x root/bin/systemctl
        in_root() { rpm --root "$PWD/root" --dbpath /rpm --nodeps "$@"; }
        in_root --install gaggle-[0-9]*.rpm gaggle-client-*.rpm
        tar -xf gaggle-*.tar.gz --strip-components=1 -C local; diff -r local root/usr --exclude gaggle-client
        root/usr/bin/gaggle up --help; root/usr/bin/gaggle-client map --help
        rpm -qp --requires gaggle-[0-9]*.rpm > needs; grep nftables needs; grep 'libc.so.6(GLIBC_' needs
        [ -z "$(rpm -qp --requires gaggle-client-*.rpm | grep nftables)" ]; [ ! -e root/calls ]

        echo 'ExecStart="/usr/bin/gaggle" up' > $units/gaggle.service
        in_root --reinstall gaggle-[0-9]*.rpm; [ "$(cat root/calls)" = 'try-restart gaggle.service' ]; [ -e $units/gaggle.service ]
        in_root --erase gaggle gaggle-client; grep -x 'stop gaggle.service' root/calls
        [ -z "$(find root/etc root/usr -name 'gaggle*')" ]"#;
    shell(dir.path(), install, dir.path()).map(drop)
}

/// It installs the last commit, not the working tree.
#[test]
fn full_cargo_install_from_git_runs_the_skim() -> Result<()> {
    let dir = tempfile::tempdir()?;
    // Cargo does not look for changes in its own Git checkouts, and would reuse the build of an earlier commit.
    let install = r#"target=${CARGO_TARGET_DIR:-$1/target}/install
        cargo clean --quiet --locked --workspace --manifest-path "$1/Cargo.toml" --target-dir "$target"
        cargo install --color never --locked --debug --git "file://$1" --rev "$(git -C "$1" rev-parse HEAD)" gaggle \
            --root . --target-dir "$target" 2>&1"#;
    let log = shell(dir.path(), install, dir.path())?;
    ensure!(log.contains("Compiling gaggle v"), "cargo reused an earlier build: {log}");
    let installed = shell(dir.path(), "ls bin", dir.path())?;
    ensure!(installed.trim() == "gaggle", "{installed}");
    skim_with(dir.path().join("bin/gaggle"));
    Ok(())
}

/// Starts a Deployment with its one pod on d2. Returns what must not change.
fn start_work(bench: &Bench) -> Result<String> {
    let one = bench.desktop(1);
    let mut manifest: serde_json::Value = serde_json::from_str(&deployment("web", 1))?;
    manifest["spec"]["template"]["spec"]["nodeSelector"] =
        serde_json::json!({"kubernetes.io/hostname": "d2"});
    one.apply(&manifest.to_string())?;
    work(bench)
}

/// The pod and its containers, once it is ready.
fn work(bench: &Bench) -> Result<String> {
    bench.assembled(&[1, 2, 3])?;
    let uid = bench.wait_until(SOON, "one ready pod", || {
        let pods = bench.desktop(1).list("pods", "-l app=web")?;
        Ok((pods.len() == 1 && is_ready(&pods[0])).then(|| pods[0]["metadata"]["uid"].to_string()))
    })?;
    Ok(uid + &bench.desktop(2).docker("ps -q --filter label=gaggle.dev/pod-uid")?.ok()?)
}

#[test]
fn a_daemon_that_announces_its_restart_keeps_its_pods() {
    on_cluster(3, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        let before = start_work(bench)?;
        two.daemon().signal(Signal::SIGUSR1)?;
        ensure!(bench.wait_until(SOON, "d2 to stop", || Ok(two.daemon().exit_code()))? == 0);
        // Well past the time after which a crashed node's pods are replaced.
        std::thread::sleep(Duration::from_secs(6));
        ensure!(one.status()?.nodes[1].role == "gone");
        two.restart_daemon()?;
        ensure!(work(bench)? == before, "the pod was replaced");
        Ok(())
    });
}

fn main_pid(node: &Desktop) -> Result<String> {
    node.exec("systemctl show --value --property MainPID gaggle")?.ok()
}

#[test]
fn full_the_service_survives_restart_upgrade_and_reboot() -> Result<()> {
    let dir = tempfile::tempdir()?;
    package(dir.path())?;
    with_bench(BenchConfig { switched_on: false, ..BenchConfig::desktops(3) }, |bench| {
        let (one, two, three) = (bench.desktop(1), bench.desktop(2), bench.desktop(3));
        bench.each_of(&[1, 3], Desktop::on)?;
        two.on_with_systemd()?;
        shell(dir.path(), r#"cp gaggle_*.deb "$2""#, &two.dir().join("home/gaggle.deb"))?;
        let install = || two.exec("dpkg --force-depends --install ~/gaggle.deb")?.ok();
        install()?;
        ensure!(one.gaggle("up --service")?.refused()?.contains("needs systemd"));
        bench.up_with(&[1, 3], &Up::default())?;

        let up = |rest: &str| {
            two.exec(&format!("/usr/bin/gaggle up --service --data-dir {} {rest}", two.data_dir().display()))
        };
        let mistaken = up("marble-tunnel-orchard-velvet-harbor-quiz")?;
        ensure!(mistaken.success() && mistaken.stderr.contains("no other node found"), "{mistaken}");
        let passphrase = Up::default().passphrase.unwrap_or_default();
        ensure!(
            up(&format!("--label room=12 {passphrase}"))?.ok()?.contains("d2 is ready, in a cluster of 3")
        );
        let verified = two.exec("systemd-analyze verify /etc/systemd/system/gaggle.service")?;
        ensure!(verified.success() && !verified.stderr.contains("gaggle.service"), "{verified}");
        let search =
            format!("grep -rlF -D skip {passphrase} /etc/systemd/system {}", two.data_dir().display());
        // The daemon may remove a file under grep, which then exits with 2.
        let mut found = String::new();
        bench.eventually(Duration::from_secs(20), "a complete search for the passphrase", || {
            let searched = two.exec(&search)?;
            found += &searched.stdout;
            Ok(searched.code < 2)
        })?;
        ensure!(found.is_empty(), "the passphrase is in {found}");
        two.load(&bench.image(&gaggle_lab::bench::Image::busybox())?)?;

        let before = start_work(bench)?;
        ensure!(up("marble-tunnel-orchard-velvet-harbor-quiz")?.refused()?.contains("another cluster"));
        let restart = || two.exec("systemctl restart gaggle")?.ok();
        let again = || up("")?.ok();
        let ways: [(&str, &dyn Fn() -> Result<String>); 3] =
            [("restart", &restart), ("upgrade", &install), ("up", &again)];
        for (way, act) in ways {
            let pid = main_pid(two)?;
            act()?;
            ensure!(work(bench)? == before && main_pid(two)? != pid, "after {way}");
        }

        two.exec("systemctl stop docker gaggle")?.ok()?;
        ensure!(bench.assembled(&[1, 3])?.roster == 2, "d2 was not switched off");
        two.crash()?;
        two.on_with_systemd()?;
        work(bench)?;
        ensure!(three.get("node", "d2")?["metadata"]["labels"]["room"] == "12");

        let rekey = || {
            let passphrase = crate::rekey::rekey(one)?.0;
            bench.each(|node| Ok(_ = std::fs::remove_file(node.kubeconfig_file())))?;
            anyhow::Ok(passphrase)
        };
        let before = work(bench)?;
        rekey()?;
        ensure!(work(bench)? == before, "the rekey replaced the pod");
        for is_invited in [false, true] {
            two.exec("systemctl stop gaggle")?.ok()?;
            let mut secret = rekey()?;
            if is_invited {
                secret = one.gaggle("invite --host")?.ok()?.replace("sudo gaggle up --service", "");
            }
            two.exec("systemctl start gaggle")?.ok()?;
            ensure!(up(&secret)?.ok()?.contains("d2 is ready, in a cluster of 3"));
        }

        two.gaggle("down")?.ok()?;
        let no_unit = "! ls /etc/systemd/system/gaggle.service && ! systemctl is-active gaggle";
        two.exec(no_unit)?.ok()?;
        ensure!(up("")?.ok()?.contains("Created a new cluster"), "the node kept its key");
        two.exec(&format!("dpkg --remove gaggle && {no_unit}"))?.ok()?;
        Ok(())
    });
    Ok(())
}
