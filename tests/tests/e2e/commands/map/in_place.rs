//! `--in-place` and `gaggle volume serve`. The files are on d1, and the tasks run on the guest d2.

use super::super::all;
use super::cases::run;
use crate::storage::has_direct_reads;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Up, on_bench, poll};
use gaggle_lab::testing::kube::SOON;

/// `gated NAME` waits in a task until `open NAME`. `forge` changes a byte, and keeps the size and the modification time.
const FUNCTIONS: &str = r#"
away=(--in-place --on kubernetes.io/hostname=d2)
gated() { echo "until [ -e /gaggle/stored/$1 ]; do sleep 0.2; done"; }
open() { touch $1; gaggle volume put $1 gaggle-map:inputs/; }
forge() { touch -r $1 then; printf $2 | dd of=$1 bs=1 seek=$3 conv=notrunc; touch -r then $1; }
sent() { awk '$1 == "eth0:" { print $10 }' /proc/net/dev; }
workflow() { grep -o 'map-[a-z0-9]*' ~/said | head -1; }
logged() { gaggle workflow logs "$(workflow)" | grep -- "$1"; }
has_no_claim() { ! gaggle get pvc,pv | grep served; }
"#;

/// The sparse file could be neither hashed nor uploaded in time. The tasks read 22 MB, and read-ahead adds less than half.
const SPARSE_READS: &str = r#"
mkdir data; truncate -s 3T data/huge; head -c 9MiB /dev/urandom > data/small; echo private > data/other; : > data/empty
head -c 3MiB /dev/urandom | dd of=data/huge bs=1M seek=2000000 conv=notrunc iflag=fullblock
gaggle kubeconfig --user ann --role edit -n default > ann
line='{ dd if=$1 bs=1048576 skip=2000000 count=3; head -c 9437184 $1; } | md5sum; ls ${1%/*} | xargs; ! touch $1'
run() { gaggle --kubeconfig ann map --image busybox --cpu 100m "${away[@]}" -o out "$@" data/{huge,small,empty} -- sh -c "$line" sh {input}; }
check() { for name in huge small empty; do is "$(sh -c "${line%%;*}; head -c 9437184 \$1; } | md5sum" sh data/$name; echo $name)" out/$name; done; }
before=$(sent)
ok run; says '3 done'; never_says upload: Warning; check
[ $(($(sent) - before)) -gt 21000000 ]; [ $(($(sent) - before)) -lt 32000000 ]
ok gaggle volume ls -R gaggle-map:inputs; never_says huge; no lists events InputNotShared
ok run; says '3 up to date'
forge data/small x 5000000
ok run; says '1 done, 2 up to date'; check
before=$(sent)
ok run --force; says '3 done'; check; [ $(($(sent) - before)) -lt 8000000 ]
soon has_no_claim
exits 2 run --detach; says 'gaggle volume serve'
gaggle kubeconfig --user val --role view -n default > val
exits 1 gaggle --kubeconfig val map --image busybox --in-place -o out data/small -- cat {input}; says 'the role edit'
"#;

/// Twenty baskets of 170 KB, and `$most` bytes for sending them.
const BASKETS: &str = r#"
head -c 21MB /dev/urandom > a.root
line='for n in $(seq 1 6 120); do dd if=$1 bs=170000 skip=$n count=1 2> /dev/null; done | md5sum'
before=$(sent)
ok map "${away[@]}" -o out a.root -- sh -c "$line" sh {input}; used=$(($(sent) - before))
is "$(sh -c "$line" sh a.root)" out/a.root; echo $used; [ $used -gt 3400000 ]; [ $used -lt $most ]
"#;

/// The command takes a read error for the end of the file, and succeeds.
const CHANGED: &str = r#"
head -c 2MiB /dev/urandom > f
line() { echo "head -c 1 {input} > /dev/null; echo began >&2; $(gated $1); cat {input} | md5sum"; }
start "${away[@]}" -o out f -- sh -c "$(line one)"; soon logged began
forge f x 1500000; open one
ends 1; says 'FAILED f: its input changed during the run'; [ ! -e out/f ]
ok map "${away[@]}" -o out f -- sh -c "$(line one)"; says '1 done'; is "$(md5sum < f)" out/f

# The directory is back when the task ends, so only the mount knows that a read has failed.
mkdir data; head -c 2MiB /dev/urandom > data/g
line="$(gated two); cat {input} | md5sum; $(gated three)"
start "${away[@]}" -o out data/g -- sh -c "$line"; soon says workflow
mv data aside; open two; soon lists events '"g": it changed while it was read'; mv aside data; open three
ends 1; [ ! -e out/g ]
ok map "${away[@]}" -o out data/g -- sh -c "$line"; says '1 done'; is "$(md5sum < data/g)" out/g
"#;

const KILLED: &str = r#"
head -c 1MiB /dev/urandom > f
line="echo began >&2; $(gated four); cat {input} | md5sum"
start "${away[@]}" -o out f -- sh -c "$line"; soon logged began; kill -KILL $run; before=$(pods); open four
soon lists events 'InputOffline.*its source (gaggle map on d1) is not connected'
ok map "${away[@]}" -o out f -- sh -c "$line"; says 'following it' '1 done'; [ $(pods) = $before ]
is "$(md5sum < f)" out/f

# The daemons are killed while this one runs.
head -c 20MiB /dev/urandom > g; : > ~/said
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox "${away[@]}" -o out g -- \
    sh -c "{ head -c 4194304; echo began >&2; $(gated five); cat; } < {input} | md5sum" > ~/said 2>&1
soon logged began
"#;

const AFTER_RESTART: &str = r#"
open five; soon test -s code; cat ~/said; is 0 code; is "$(md5sum < g)" out/g; never_says 'started again'
"#;

/// The source is connected to d2, as a laptop would be, and the pod runs on d1.
const SERVED: &str = r#"
mkdir -p data/sub; echo one > data/a.txt; echo two > "data/sub/b c.txt"; echo private > private; ln -s ../private data/link
gaggle kubeconfig --user bea --role edit -n default --server $guest > bea
serve() { gaggle-client --kubeconfig bea volume serve data raw > log 2>&1 & source=$!; soon grep 'serving .*/data as the volume raw' log; }
serve
ok gaggle volume ls -R raw:; says a.txt 'b c.txt'; never_says link; grep 'data/link is not served' log
ok gaggle volume get raw: copy; is two 'copy/sub/b c.txt'
exits 1 gaggle volume put private raw:; says read-only
exits 1 gaggle volume serve data/sub raw; says "is served from d1:$PWD/data"
exits 1 gaggle volume serve data gaggle-map; says 'is not a served one'
run() { map -o out "$@" 'raw:**/*.txt' -- cat {input}; }
ok run --detach; ok run; says '0 failed'; is one out/a.txt; is two 'out/sub/b c.txt'
forge data/a.txt x 0; ok run; says '1 done, 1 up to date'; is xne out/a.txt

kill $source; wait $source || true; : > log
gaggle volume check > checked || true; grep '0 unreadable' checked
gaggle apply -f - <<END
{apiVersion: batch/v1, kind: Job, metadata: {name: reader}, spec: {template: {spec: {restartPolicy: Never, nodeName: d1,
 securityContext: {runAsUser: 1234, fsGroup: 1234}, volumes: [{name: raw, persistentVolumeClaim: {claimName: raw}}],
 containers: [{name: main, image: busybox, volumeMounts: [{name: raw, mountPath: /raw}],
  command: [sh, -c, "cd /raw && find . -type f | sort | xargs && cat sub/* && ! cat link 2> /dev/null"]}]}}}}
END
soon lists events "reader.*its source (d1:$PWD/data) is not connected"
serve; soon lists jobs 'reader.*Complete'; gaggle logs job/reader > read; is "$(printf './a.txt ./sub/b c.txt\ntwo')" read
ok gaggle volume rm raw; code=0; wait $source || code=$?; [ $code = 1 ]; grep 'the volume raw was deleted' log
"#;

/// A ROOT file bypasses the page cache, and can still be mapped as uproot does it. The pod only keeps the volume mounted.
const MAPPED: &str = r#"
mkdir data; head -c 3MiB /dev/urandom > data/a.root
gaggle kubeconfig --user dan --role edit -n default --server $guest > dan
gaggle-client --kubeconfig dan volume serve data far > log 2>&1 & source=$!; soon grep serving log
gaggle apply -f - <<< "{apiVersion: v1, kind: Pod, metadata: {name: holder}, spec: {nodeName: d1, terminationGracePeriodSeconds: 0,
  volumes: [{name: v, persistentVolumeClaim: {claimName: far}}],
  containers: [{name: main, image: busybox, volumeMounts: [{name: v, mountPath: /v}], command: [sleep, '600']}]}}"
soon lists pods 'holder.*Running'; uid=$(gaggle get pod holder -o yaml | sed -n 's/^  uid: //p' | tr -d '"')
/usr/bin/python3 - "$GAGGLE_DATA_DIR"/storage/mounts/$uid/*/a.root > mapped <<END
import mmap, sys
with open(sys.argv[1], "rb") as file:
    sys.stdout.buffer.write(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
END
cmp mapped data/a.root; gaggle delete pod holder; ok gaggle volume rm far; wait $source || true
"#;

/// On d1 the mount has the files' descriptors.  After a change, a task fails and a server goes on.
const BESIDE: &str = r#"
head -c 30MiB /dev/urandom > f; mkdir data; head -c 2MiB /dev/urandom > data/g
beside=(--in-place --on kubernetes.io/hostname=d1)
looped() { awk '$1 == "lo:" { print $10 }' /proc/net/dev; }
before=$(looped); ok map "${beside[@]}" -o out f -- sh -c 'md5sum < {input}'; is "$(md5sum < f)" out/f; [ $(($(looped) - before)) -lt 15000000 ]
line="{ head -c 1 > /dev/null; echo began >&2; $(gated six); cat; } < {input} | md5sum"
start "${beside[@]}" -o changed f -- sh -c "$line"; soon logged began; forge f x 20000000; open six
ends 1; says 'FAILED f: its input changed during the run'; [ ! -e changed/f ]

gaggle volume serve data near > log 2>&1 & source=$!; soon grep serving log
pod() { echo "{restartPolicy: $1, nodeName: d1, terminationGracePeriodSeconds: 0, volumes: [{name: v, persistentVolumeClaim: {claimName: near}}],
  containers: [{name: main, image: busybox, volumeMounts: [{name: v, mountPath: /v}], command: [sh, -c,
  '{ head -c 1 > /dev/null; echo began; until [ -e /v/go ]; do sleep 0.2; done; cat > /dev/null; } < /v/g; md5sum /v/g; $2']}]}"; }
gaggle apply -f - <<< "{apiVersion: v1, kind: Pod, metadata: {name: task}, spec: $(pod Never true)}"
gaggle apply -f - <<< "{apiVersion: v1, kind: Pod, metadata: {name: server}, spec: $(pod Always 'exec sleep 600')}"
has() { gaggle logs $1 | grep -- "$2"; }
soon has task began; soon has server began; forge data/g x 1500000; touch data/go
soon has server "$(md5sum < data/g | cut -c 1-32)"; has server 'Stale'; lists pods 'server.*Running *0 '
failed() { gaggle get pod task -o yaml > task; grep 'phase: Failed' task; }
soon failed; grep 'changed while it was read' task
gaggle delete pod task server; kill $source
"#;

/// At 4 Mbit/s the upload would take more than three minutes. The file is far below the size that gives the hint at once.
const SLOW_UPLOAD: &str = r#"
gaggle kubeconfig --user cem --role edit -n default --server $guest > cem
head -c 1MiB /dev/urandom > small; head -c 100MiB /dev/urandom > large
tc qdisc add dev eth0 root tbf rate 4mbit burst 32k latency 20ms
ok map --kubeconfig cem -o out small -- md5sum {input}; never_says --in-place
start --kubeconfig cem -o out large -- md5sum {input}; soon says 'This upload will take a while. With --in-place'
tc qdisc del dev eth0 root
ends 0; [ $(grep -c -- --in-place ~/said) = 1 ]; grep $(md5sum < large | cut -c-32) out/large
"#;

fn script(bench: &Bench, name: &str, text: &str) -> Result<()> {
    let text = format!("guest={}{FUNCTIONS}{text}", bench.desktop(2).address());
    run(bench.desktop(1), &[(name, &text)])
}

fn ready(bench: &Bench) -> Result<()> {
    poll(SOON, "both nodes to be ready", || {
        for node in bench.desktops() {
            ensure!(node.status()?.quorum);
            ensure!(
                node.gaggle("get clusterrole edit -o yaml")?.ok()?.contains("persistentvolumeclaims/source")
            );
            ensure!(node.gaggle("get nodes")?.ok()?.matches(" Ready ").count() == 2);
        }
        Ok(Some(()))
    })
}

#[test]
fn tasks_read_files_where_they_are_and_wait_for_their_source() {
    on_bench(2, |bench| {
        bench.desktop(1).start_daemon(&Up::default())?;
        bench.desktop(2).start_daemon(&Up::default().arg("--guest"))?;
        ready(bench)?;
        let restarted = || {
            script(bench, "killed", KILLED)?;
            for node in bench.desktops() {
                node.kill_daemon()?;
                node.restart_daemon()?;
                ready(bench)?;
            }
            script(bench, "killed", AFTER_RESTART)
        };
        let most = if has_direct_reads(bench.desktop(2))? { 5_000_000 } else { 13_600_000 };
        all([
            script(bench, "sparse", SPARSE_READS),
            script(bench, "baskets", &format!("most={most}{BASKETS}")),
            script(bench, "changed", CHANGED),
            restarted(),
            script(bench, "served", SERVED),
            script(bench, "mapped", MAPPED),
            script(bench, "beside", BESIDE),
        ])
    });
}

#[test]
fn full_a_slow_upload_names_the_flag() {
    on_bench(2, |bench| {
        bench.desktop(1).start_daemon(&Up::default())?;
        bench.desktop(2).start_daemon(&Up::default().arg("--guest"))?;
        ready(bench)?;
        script(bench, "slow", SLOW_UPLOAD)
    });
}
