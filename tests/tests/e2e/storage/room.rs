//! Full disks: who is refused, who is warned, and when deleted data gives way.

use crate::commands::script;
use gaggle_lab::bench::{Up, on_bench};
use gaggle_tests::year;
use std::time::Duration;

/// Ann's pod writes until it is refused. The grace period is the default one, of 20 minutes.
const RUNAWAY: &str = r#"
gaggle invite --users 2 --output accounts > /dev/null; set -- accounts/*; ann=$1; ben=$2
as() { who=$1; shift; gaggle --kubeconfig $who "$@"; }
stored() { du -sm $GAGGLE_DATA_DIR/storage/pieces | cut -f1; }
fill() {
    as $ann apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {restartPolicy: Never, volumes: [{name: v, persistentVolumeClaim: {claimName: out}}],
 containers: [{name: c, image: busybox, volumeMounts: [{name: v, mountPath: /out}],
 command: [sh, -c, 'n=0; while dd if=/dev/urandom of=/out/\$n bs=1M count=5; do n=\$((n + 1)); done']}]}}
END
    has_ended() { as $ann get pod $1 | grep -E 'Completed|Error|Failed'; }; soon has_ended $1
}
fair_disks() { kubectl --kubeconfig $GAGGLE_DATA_DIR/admin.kubeconfig annotate namespace kube-system gaggle.dev/fair-disks$1; }
fair_disks =false
ok gaggle status; [ $(grep -c '^!' ~/said) = 0 ]
# Enough tasks that a run's pins and notes are not stored inline.
for n in 1 2 3 4 5; do echo $n > early$n; done; ok as $ben map --image busybox -o before early? -- wc -c {input}
as $ann volume create out --size 1Gi; fill unfair
ok as $ann describe pod unfair; says 'is nearly full; remove files'; [ $(grep -c 'kept for' ~/said) = 0 ]

# No piece fits. Finished results are downloaded at once, and a new run waits until another volume has made room.
head -c 10M /dev/zero > $GAGGLE_DATA_DIR/ballast
ok as $ben map --image busybox -o again early[1-4] -- wc -c {input}; says '4 up to date' 'will not know of this one'
[ $(grep -c waiting ~/said) = 0 ]; cmp before/early1 again/early1
as $ben map --image busybox -o after early? -- wc -l {input} > waited 2>&1 & waiting=$!
submission_pins() { as $ben volume ls -o json gaggle-map:pins > pins; grep -o 'map-[^"]*pin"' pins | sort; }
soon grep 'the disks are full; waiting' waited; submission_pins > old-pins
# The pin of one task is inline, so it is stored, and the upload waits.
head -c 1M /dev/urandom > late; as $ben map --image busybox -o uploaded late -- wc -c {input} > sent 2>&1 & sending=$!
soon grep 'the disks are full; waiting' sent; [ $(submission_pins | comm -13 old-pins - | wc -l) = 1 ]
as $ann volume rm -r out:; wait $waiting; wait $sending; grep '5 done' waited; grep 1048576 uploaded/late
rm $GAGGLE_DATA_DIR/ballast
fair_disks -
fill first; [ $(stored) -gt 100 ]
ok as $ann describe pod first; says 'kept for namespaces that store less'

head -c 2M /dev/urandom > input
ok as $ben map --image busybox -o counted input -- wc -c {input}; says '1 done'
as $ben volume create own --size 1Gi; head -c 25M /dev/urandom > large; ok as $ben volume put large own:
ok gaggle status; says 'the disks for shared volumes are' 'The largest users:' '/out (' 'gaggle volume rm'
gaggle doctor > ~/said || true; says 'WARN  volumes  the disks for shared volumes are'
ok as $ben map --image busybox -o counted input -- wc -c {input}; says '% full' 'other namespaces ('
[ $(grep -c '/out' ~/said) = 0 ]

# Nobody writes, and the disk is freed all the same.
as $ann volume rm -r out:; is_free() { [ $(stored) -lt 40 ]; }; soon is_free
ok gaggle status; [ $(grep -c '^!' ~/said) = 0 ]

# A write does not wait for that, also if the data went with its volume, or was never committed.
fill second; as $ann delete pods --all; as $ann volume rm -r out; soon sh -c "! gaggle get pv | grep /out"
head -c 70M /dev/urandom > larger; ok as $ben volume put larger own:
as $ben volume rm own:larger; head -c 300M /dev/urandom > largest
exits 1 as $ben volume put largest own:; says 'is nearly full'
head -c 70M /dev/urandom > larger; ok as $ben volume put larger own:
for name in large larger; do as $ben volume get own:$name - | cmp - $name; done
"#;

/// Each step needs the room of what the one before has deleted.
const DELETED: &str = r#"
as $ben volume rm -r own:
as $ann workflow submit --wait - <<END
{apiVersion: argoproj.io/v1alpha1, kind: Workflow, metadata: {name: large}, spec: {entrypoint: main, templates: [{name: main,
 container: {image: busybox, command: [sh, -c, 'head -c 100000000 /dev/urandom > /tmp/f']}, outputs: {artifacts: [{name: f, path: /tmp/f}]}}]}}
END
as $ann workflow delete large; head -c 100M /dev/urandom > hundred
soon as $ben volume put hundred own:

# A pod reads the rest of a deleted file, on a disk that was full meanwhile.
as $ben apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: reader}, spec: {restartPolicy: Never, volumes: [{name: v, persistentVolumeClaim: {claimName: own}}],
 containers: [{name: c, image: busybox, workingDir: /v, volumeMounts: [{name: v, mountPath: /v}],
 command: [sh, -c, 'exec 3< hundred; rm hundred; echo removed; until [ -e go ]; do sleep 0.2; done; md5sum <&3']}]}}
END
has_said() { as $ben logs reader | grep -F "$1"; }; soon has_said removed
head -c 100M /dev/urandom > next; exits 1 as $ben volume put next own:; says 'is nearly full'
touch go; as $ben volume put go own:; soon has_said "$(md5sum < hundred)"
soon as $ben volume put next own:
"#;

/// Ann's claim asks for more than she may store.
const LIMITED: &str = r#"
as $ben volume rm -r own:; gaggle invite --users 1 --storage 30Mi --files 300 --output accounts
as $ann volume create out --size 1Gi; fill limited
ok as $ann describe pod limited; says 'attendee-01 may hold 30Mi bytes'
as $ann volume rm -r out:; mkdir many; (cd many; seq 301 | xargs touch)
exits 1 as $ann volume put many out:; says 'may hold 300 files'
exits 1 as $ann map --image busybox --volume out -o none input -- wc -c {input}; says 'files that its namespace allows it'
as $ann volume rm -r out:
for n in $(seq 8); do head -c 6M /dev/urandom > part$n; done
ok as $ann map --image busybox -o parts part? -- wc -c {input}; says '8 done'
"#;

#[test]
fn a_runaway_writer_is_refused_first_and_its_deleted_files_give_way() {
    on_bench(2, |bench| {
        bench.each(|node| node.small_disk(250))?;
        bench.up()?;
        script(bench.desktop(1), "runaway", &[RUNAWAY, DELETED, LIMITED].concat()).map(drop)
    });
}

/// Snapshots reach the limit fastest.
const FILES: &str = r#"
mkdir many more; (cd many; seq 9990 | xargs touch); (cd more; seq 10300 | xargs touch); for n in 1 2 3 4 5 6; do echo $n > f$n; done
count() { timeout 100 gaggle map --image busybox -o ${out:-out} "$@" -- wc -l {input}; }
ok count f1; gaggle volume create other; gaggle volume put many other:
for n in $(seq 23); do gaggle volume snapshot other s$n; done
ok gaggle status; says '95% of its limit of files' 'The largest users: default/other (239,784)'
exits 1 gaggle volume put more other:; says 'its limit of 250000 files' 'the 4 GiB of memory that node'
ok count f1; says '1 up to date' 'of its limit of files'
gaggle volume rm $(seq -f other:many/%g 30)
exits 1 count f[1-6]; says 'of its limit of files' 'default/other ('

echo '{apiVersion: v1, kind: Namespace, metadata: {name: small}}' | gaggle apply -f -
out=small ok count -n small f[1-6]; says '6 done'
gaggle volume rm other@s1; ok count f[1-6]; says '0 failed'
"#;

const MORE_MEMORY: &str = r#"
is_roomy() { ! gaggle status | grep 'limit of files'; }; soon is_roomy
for n in $(seq 24 32); do gaggle volume snapshot other s$n; done
ok gaggle status; says 'of 500,000)' 'the 8 GiB of memory that node'
"#;

#[test]
fn full_the_limit_of_files_is_announced_and_spares_smaller_namespaces() {
    on_bench(1, |bench| {
        let node = bench.desktop(1);
        bench.up_with(&[1], &Up::default().arg("--memory=4Gi"))?;
        script(node, "files", FILES)?;
        node.stop_daemon()?;
        node.start_daemon(&Up::default().arg("--memory=8Gi"))?;
        // An unoptimised build takes a minute or two to load and replay the records of 250,000 files.
        bench.eventually(Duration::from_mins(4), "quorum", || Ok(node.status()?.quorum))?;
        bench.assembled(&[1])?;
        script(node, "files", MORE_MEMORY).map(drop)
    });
}

#[test]
fn full_a_year_of_daily_use_levels_off() {
    on_bench(year::NODES, |bench| {
        let samples = year::run(bench, 300, Duration::from_secs(4))?;
        year::check_level(&samples).map(drop)
    });
}
