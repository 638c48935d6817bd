//! gaggle on a stock Debian 13, with systemd and cgroup v2, in the virtual machine of `scripts/vm`.

mod desktop;
mod first_analysis;
mod guest;

use crate::skim::{finish, prepare, real_data, root, same_as_direct, scratch};
use anyhow::{Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Enough to build the image, and for an emulated CPU that is tens of times slower than the host's.
const ENDS_WITHIN: Duration = Duration::from_secs(3600);

/// Runs a script in the guest, in `dir`, with this build's `gaggle`, `bench` and `e2e` on its PATH.
fn in_guest(dir: &Path, script: &str) -> Result<String> {
    let bench = Path::new(env!("CARGO_BIN_EXE_bench"));
    let gaggle = std::env::var_os("GAGGLE_BINARY").map_or_else(|| bench.with_file_name("gaggle"), Into::into);
    fs::create_dir(dir.join("bin"))?;
    fs::copy(gaggle, dir.join("bin/gaggle"))?;
    fs::copy(bench, dir.join("bin/bench"))?;
    fs::copy(std::env::current_exe()?, dir.join("bin/e2e"))?;
    let script = format!("test -e /sys/fs/cgroup/cgroup.controllers; cp bin/* /usr/local/bin; {script}");
    let mut command = Command::new(root().join("scripts/vm"));
    command.arg(dir).args(["bash", "-ec", &script]);
    finish(command, ENDS_WITHIN)
}

#[test]
#[ignore = "needs GAGGLE_DATA"]
fn full_the_skim_reads_real_files() -> Result<()> {
    prepare()?;
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let data = dir.path().join("data");
    fs::create_dir(&data)?;
    for name in ["nanoAOD_2015_CMS_Open_Data_ttbar.root", "nano_dimuon.root"] {
        fs::copy(real_data().join(name), data.join(name))?;
    }
    for name in ["submit", "skim.py", "skim.yaml"] {
        fs::copy(root().join("examples/skim").join(name), dir.path().join(name))?;
    }
    fs::copy(scratch().join("image.tar"), dir.path().join("image.tar"))?;
    in_guest(
        dir.path(),
        r#"bench up --desktops 2 --hide /mnt --run '/mnt/submit --data /mnt/data --work /mnt/work --image /mnt/image.tar \
           --gaggle "gaggle --kubeconfig $KUBECONFIG"'"#,
    )?;
    let counts = same_as_direct(&data, &dir.path().join("work"))?;
    ensure!(
        counts.lines().count() == 4 && !counts.contains("skipped"),
        "a heading, two files, a total: {counts}"
    );
    Ok(())
}

#[test]
fn full_a_lab_has_the_machines_images_and_leaves_nothing() -> Result<()> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let script = r#"
        # As on a desktop with systemd-resolved, and with settings that the nodes' engines must not read.
        ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
        mkdir -p /etc/docker; echo '{"live-restore": false}' > /etc/docker/daemon.json
        systemctl start docker
        tar -c -C /usr bin/busybox | docker import - own:1
        gaggle lab up --nodes 1
        export KUBECONFIG=/var/lib/gaggle-lab/lab.kubeconfig
        gaggle lab fault power-cut d1
        gaggle lab heal
        gaggle run hello --attach --image own:1 -- /bin/busybox echo from the lab
        gaggle run idle --image own:1 -- /bin/busybox sleep 9999
        soon() { for _ in $(seq 120); do "$@" && return; sleep 1; done; "$@"; }
        has_run() { gaggle get pod idle | grep -E "Running +$1"; }
        is_in_state() { grep "^State:.$1" /proc/$(pidof busybox)/status; }
        soon has_run 0
        gaggle lab fault pause-pods run=idle; soon is_in_state T; gaggle lab heal; soon is_in_state S
        gaggle lab fault isolate-pods run=idle; gaggle lab heal
        gaggle lab fault kill-pods run=idle; gaggle lab heal; soon has_run 1
        gaggle lab fault power-loss d1; gaggle lab heal; soon has_run 2
        gaggle lab fault suspend d1
        gaggle lab down
        ! ls -d /var/lib/gaggle-lab && ! ls -d /sys/fs/cgroup/gagglelab-* && [ -z "$(ip netns)" ]"#;
    let output = in_guest(dir.path(), script)?;
    ensure!(output.contains("from the lab\n") && output.contains("the lab is removed"), "{output}");
    Ok(())
}

/// The server squashes root, so only the user's own rights can open the files. The client would cache attributes for ten
/// minutes, and the edit on the server's side keeps the size and the modification time.
#[test]
fn full_map_reads_in_place_through_nfs() -> Result<()> {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let script = r#"
        set -x
        ip link add lan type dummy; ip address add 10.9.0.1/24 dev lan; ip link set lan up; ip route add default dev lan
        systemctl start docker
        mkdir -p /tmp/image/bin; cp /usr/bin/busybox /tmp/image/bin
        for name in sh rm mkdir cat md5sum; do ln -s busybox /tmp/image/bin/$name; done
        tar -c -C /tmp/image . | docker import - busybox
        useradd -m ann; mkdir -p /srv/data /nfs
        head -c 3MiB /dev/urandom > /srv/data/a; echo b > /srv/data/b; echo c > /srv/data/c
        chown ann /srv/data/{a,b}; chmod 600 /srv/data/*
        modprobe -a nfsd nfsv4; mountpoint -q /proc/fs/nfsd || mount -t nfsd nfsd /proc/fs/nfsd
        exportfs -o rw,root_squash,fsid=0,no_subtree_check 127.0.0.1:/srv
        rpc.mountd -N 3 > /dev/null 2>&1; rpc.nfsd -N 3 -G 10 -L 10 2
        mount -t nfs4 -o vers=4.2,actimeo=600 127.0.0.1:/ /nfs
        if cat /nfs/data/b; then exit 1; fi
        gaggle up > /tmp/log 2>&1 &
        is_ready() { gaggle get clusterrole edit -o yaml | grep /source && gaggle get nodes | grep ' Ready '; }
        for _ in $(seq 120); do is_ready && break; sleep 1; done
        cd ~ann; gaggle kubeconfig --user ann --role edit -n default > config; chown ann config
        map() { runuser -u ann -- gaggle --kubeconfig config map --image busybox --in-place -o out "$@" -- md5sum {input}; }
        is_right() { for name in a b; do grep $(md5sum < /srv/data/$name | cut -c-32) out/$name; done; }
        map /nfs/data/{a,b}; is_right
        touch -r /srv/data/a then; printf forged | dd of=/srv/data/a bs=1 seek=2000000 conv=notrunc; touch -r then /srv/data/a
        map /nfs/data/{a,b}; is_right
        if map /nfs/data/c 2> refused; then exit 1; fi
        grep 'Permission denied' refused; test ! -e out/c"#;
    let output = in_guest(dir.path(), script)?;
    ensure!(output.contains("2 done") && output.contains("1 done, 1 up to date"), "{output}");
    Ok(())
}

#[test]
fn full_faults_that_use_cgroups_work() -> Result<()> {
    const TESTS: [&str; 3] = [
        "faults::a_leader_that_loses_its_power_is_replaced",
        "membership::full_a_suspended_desktop_is_dead_to_others_and_takes_nobody_for_dead_when_it_wakes",
        "membership::a_starved_desktop_is_not_taken_for_dead_and_takes_nobody_for_dead",
    ];
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let output = in_guest(dir.path(), &format!("e2e --exact {}", TESTS.join(" ")))?;
    ensure!(output.contains(&format!("ok. {} passed", TESTS.len())), "a test was renamed: {output}");
    Ok(())
}
