//! Each fault by name has its effect, and `heal` undoes it.

use super::in_shell;
use anyhow::{Context, ensure};

/// Shell functions for the effects. They look at d2, mostly from d1.
const HELPERS: &str = r#"
on() { node=$1; shift; timeout 20 gaggle lab exec "$node" -- "$@"; }
address() { gaggle lab status | awk -v node="$1" '$1 == node {print $2}'; }
ping2() { on d1 busybox ping -q -W 1 "$@" "$(address d2)"; }
state() { gaggle lab status | grep -q "^d2 .* $1\$"; }
not_ready() { [ "$(kubectl get node d2 -o jsonpath='{.status.conditions[?(@.type=="Ready")].status}')" != True ]; }
writes() { on d2 sh -c 'dd if=/dev/zero of=$GAGGLE_DATA_DIR/probe bs=1M count=50 && rm $GAGGLE_DATA_DIR/probe'; }
key() { on d1 gaggle status -o json | python3 -c 'import json, sys; print(*[n["id"] for n in json.load(sys.stdin)["nodes"] if n["name"] == "d2"])'; }
"#;

/// A fault, and what holds only while it lasts.
const EFFECTS: [(&str, &str); 20] = [
    ("kill d2", "state 'no daemon' && on d2 docker ps"),
    ("stop d2", "state 'no daemon' && on d1 gaggle status | grep 'd2 .*off'"),
    ("crash d2", "state off && ping2 -c 1"),
    ("power-cut d2", "state off && ! ping2 -c 1"),
    ("power-loss d2", "state off && ! ping2 -c 1"),
    ("shutdown d3 d2 d1", "[ $(gaggle lab status | grep -c ' off$') = 3 ]"),
    ("suspend d2", "state suspended && not_ready"),
    ("partition d2", "! ping2 -c 1 && on d1 busybox ping -c 1 $(address d3)"),
    ("one-way d2 d1", "! ping2 -c 1"),
    ("loss 50", "ping2 -c 20 -i 0.05 | grep -E ' [3-9][0-9]% packet loss'"),
    ("delay 200ms", "ping2 -c 2 | grep -E 'max = [4-9][0-9]{2}\\.'"),
    ("readdress d2", "address d2 | grep '\\.102$' && ping2 -c 1"),
    ("full-disk d2", "writes 2>&1 | grep 'No space left'"),
    ("read-only-disk d2", "writes 2>&1 | grep 'Read-only file system'"),
    ("hang-docker d2", "on d2 timeout 2 docker ps; [ $? = 124 ]"),
    ("stop-docker d2", "state 'no Docker' && not_ready"),
    (
        "clock-jump d2 -3650d",
        "on d2 sh -c 'gaggle run p$$ --image none > /dev/null; gaggle get pod p$$ -o yaml' | grep -v $(date +%Y) | grep creationTimestamp",
    ),
    ("starve d2 5", "on d2 cat /sys/fs/cgroup/cpu.max /sys/fs/cgroup/cpu/cpu.cfs_quota_us | grep ^5000"),
    (
        "slow-disk d2 2",
        "on d2 sh -c 'timeout 3 dd if=/dev/zero of=$GAGGLE_DATA_DIR/probe bs=4k count=10 oflag=dsync; [ $? = 124 ]'",
    ),
    ("lose-disk d2", "state off && [ ! -e $GAGGLE_LAB_DIR/*/d2/disk ]"),
];

#[test]
fn full_every_fault_has_its_effect_and_heals() {
    in_shell(|shell| {
        let helped = |script: &str| format!("set +e; {HELPERS}\n{script}");
        shell.ok("gaggle lab up --nodes 3; echo kept > file; gaggle volume create data; gaggle volume put file data:")?;
        let first_key = shell.ok(&helped("key"))?;
        for (fault, effect) in EFFECTS {
            shell.ok(&format!("gaggle lab fault {fault}"))?;
            let status = shell.ok("gaggle lab status")?;
            ensure!(status.contains(fault.split(' ').next().unwrap_or_default()), "{status}");
            shell.eventually(&helped(effect)).context(fault)?;
            shell.ok("gaggle lab heal")?;
            shell.eventually(&helped(&format!("! {{ {effect}; }}"))).context(fault)?;
        }
        let in_data = |line: &str| format!("gaggle lab exec d2 -- sh -ec 'cd $GAGGLE_DATA_DIR; {line}'");
        shell.ok(&in_data("echo a > synced; sync synced .; echo b > unsynced"))?;
        shell.ok("gaggle lab fault power-loss d2; gaggle lab heal")?;
        shell.ok(&in_data("[ -s synced ]; [ ! -s unsynced ]"))?;
        let last_key = shell.ok(&helped("key"))?;
        ensure!(last_key != first_key && last_key.len() == first_key.len(), "{first_key} became {last_key}");
        ensure!(shell.ok("gaggle volume get data:file -")? == "kept\n");

        shell.ok(
            "gaggle lab fault full-disk d2; gaggle lab fault power-cut d2; gaggle lab fault partition d3",
        )?;
        shell.refuses("gaggle lab fault suspend d2", 1, "d2 is off")?;
        shell.refuses("gaggle lab fault delay 5ms", 1, "cannot be combined")?;
        shell.refuses("gaggle lab fault partition d1 d1,d2", 2, "d1 is named twice")?;
        shell.refuses("gaggle lab fault partition d1", 1, "cannot be combined")?;
        shell.refuses("gaggle lab fault partition all", 2, "no partition")?;
        shell.refuses("gaggle lab chaos", 1, "faults are in effect")?;
        shell.ok("gaggle lab heal")?;
        shell.ok(&helped("writes")).map(drop)
    });
}
