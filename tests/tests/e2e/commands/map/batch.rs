//! `gaggle map --batch`.

use super::cases::run;
use anyhow::Result;
use gaggle_lab::bench::{Bench, on_cluster};

/// Small and large inputs, and results that are packed and stored, with names that a shell could misread.
const SAME_RESULTS: &str = r#"
mkdir -p in/a; : > in/empty; head -c 4096 /dev/urandom > "in/it's \"a\" \$(b) *"; head -c 2000 /dev/urandom > "in/-$(printf 'x\351\ny')"
head -c 4097 /dev/urandom > in/a/large; echo tree > in/tree; echo program > in/program; echo 1 > calib
line='cat "$1" > "$2.x"; [ ! -s "$1" ] || echo "$1 $2 $V $(cat calib; ls)" >> "$2.x"; echo 2 > calib; touch left
    case $1 in *tree) mkdir "$2.d"; ln -s nowhere "$2.d/link";; *program) chmod +x "$2.x";; esac'
run() { map --include calib -e "V='{{v}}" --reduce '{ cat {inputs} 2> /dev/null || true; } | md5sum' "$@" in/a/* in/[!a]* -- sh -c "$line" sh {input} {output}; }
before=$(pods)
ok run -o batched --batch 3; says '6 files in 2 batches' '6 done, 0 up to date, 0 failed' 'upload: 7 copied'
[ $(pods) = $((before + 3)) ]; [ -x batched/program.x ]
ok run -o single --volume single; diff -r --no-dereference batched single
ok run -o again; says '0 done, 6 up to date'; diff -r --no-dereference batched again
ok run -o again --volume single --batch auto; says '0 done, 6 up to date'
"#;

const OWN_ENDS: &str = r#"
line='case {n} in 2) top -b > /dev/null & seq 30 >&2; exit 3;; 3) top -b > /dev/null & sleep 100;; 4) exit;; 5) [ -e /tmp/1 ] || exit 9;; esac
    ! pidof top || exit 8; touch /tmp/{n}; echo log of {n}; head -c8 /dev/urandom > {output}'
run() { map -o out --batch 6 --timeout 5 "$@" --param n=1..6 -- sh -c "$line"; }
exits 1 run; says '3 done, 0 up to date, 3 failed' 'FAILED n=2: Error (exit code 3)' '    30' 'FAILED n=3: timed out' 'FAILED n=4: the command wrote nothing'
never_says '    20'; [ "$(ls out | xargs)" = 'n-1 n-5 n-6' ]
ok gaggle workflow logs "$(grep -o 'map-[a-z0-9]*' ~/said | head -1)"; says '== n=5: 0' 'log of 5'
before=$(pods)
exits 1 run --retries 1; says '0 done, 3 up to date, 3 failed'; [ $(pods) = $((before + 2)) ]
random() { map -o random --batch 2 "$@" -- sh -c 'echo {n}; head -c8 /dev/urandom'; }
ok random --param n=1,2; cp -r random first
ok random --param n=1 --force; says '1 done'; no cmp random/n-1 first/n-1; cp random/n-1 first/n-1; rm -r random
ok random --param n=1,2; says '2 up to date'; diff -r random first
exits 1 map -o out --batch 9 --max-fails 1 --param n=1..3 -- sh -c '[ {n} != 1 ] && sleep 100'; says '1 failed, 2 not run'; never_says uploaded
exits 2 map -o out --batch 0 --param n=1 -- echo {n}; says 'write auto'
"#;

/// The image's user is not root.
const DETACHED: &str = r#"
docker create --name plain busybox; docker commit -c 'USER 1000' plain user:1; image=user:1
run() { map -o out --batch 2 --parallel 1 "$@" --param n=1,9000,2,3 -- sh -c 'sleep 1; touch here; seq {n}'; }
before=$(pods)
ok run --detach; ok run; says '0 failed'; [ $(pods) = $((before + 2)) ]
seq 9000 | cmp - out/n-9000; is 1 out/n-1
"#;

/// Images of this machine's own shells and GNU coreutils.
const SHELLS: &str = r#"
head -c 2000 /dev/urandom > small; head -c 9000 /dev/urandom > large; echo slow > slow; echo bad > bad
for shell in dash bash; do
    mkdir -p $shell/bin; cp "$(command -v $shell)" $shell/bin/sh
    for tool in base64 cat cp cut head ln mkdir rm sleep tail; do cp /bin/$tool $shell/bin; done
    cp --parents $(ldd $shell/bin/* | grep -o '[[:space:]]/[^ ]*' | sort -u) $shell
    tar -C $shell -c . | docker import - $shell:1; image=$shell:1
    exits 1 map -o $shell.out --batch 4 --timeout 5 small slow bad large -- \
        sh -c 'case {input} in *slow) sleep 100;; *bad) exit 200;; esac; cat {input}'
    says '2 done, 0 up to date, 2 failed' 'FAILED slow: timed out' 'FAILED bad: Error (exit code 200)'
    cmp small $shell.out/small; cmp large $shell.out/large
    ok gaggle workflow logs "$(grep -o 'map-[a-z0-9]*' ~/said | head -1)"; never_says Killed
done
"#;

pub(crate) fn batches_give_each_task_its_own_result(bench: &Bench) -> Result<()> {
    run(
        bench.desktop(1),
        &[("same", SAME_RESULTS), ("ends", OWN_ENDS), ("later", DETACHED), ("shells", SHELLS)],
    )
}

/// Each file has one copy on d1, and one on d2 or d3. The inputs alternate between those two.
const BESIDE_INPUTS: &str = r#"
head -c 48M /dev/urandom | split -b 1M - f; gaggle volume create data; gaggle volume put f* data:
kubectl get --raw '/api/v1/namespaces/default/persistentvolumeclaims/data/files?depth=1' > listing
stored_on() { grep -F "\"holders\":[\"d1\",\"$1\"]" listing | cut -d '"' -f 4 | head -n 2; }
names=$(paste <(stored_on d2) <(stored_on d3)); kubectl cordon d1
ok map -o out --batch 2 $(printf 'data:%s ' $names) -- sh -ec 'test -s {input}; hostname'; says '4 files in 2 batches'
node_of() { kubectl get pod "$(cat out/$1)" -o 'jsonpath={.spec.nodeName} '; }
[ "$(for name in $names; do node_of $name; done)" = 'd2 d3 d2 d3 ' ]
"#;

/// Each task prints its pod's address. The third hangs in a container that has run the second.
const HELD: &str = r#"
kubectl cordon d1 d2
line='[ {n} != 3 ] || [ ! -e /tmp/2 ] || sleep 1000; touch /tmp/{n}; hostname -i'
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --batch 4 --param n=1..4 \
    -- sh -c "$line" > log 2>&1
soon test -s out/n-2; cp -r out first
lists 'pods -o yaml' 'tolerationSeconds: 0'
"#;

/// Until its connection times out, a dead node would hold up every question about images, such as the last of a run.
const CONTINUED: &str = r#"
soon lists 'node d3' NotReady; exits 1 gaggle image rm absent:1; says 'd3 may still have'; never_says 'd3 keeps'
kubectl uncordon d1 d2
soon test -s code || soon test -s code || soon test -s code; cp log ~/said; cat log; is 0 code
says '4 done' 'unfinished tasks started again (on d3: '; grep 'download: 4 copied .*, 0 already' log
cmp out/n-1 first/n-1; cmp out/n-2 first/n-2; no cmp out/n-2 out/n-3; cmp out/n-3 out/n-4
name=$(grep -o 'map-[a-z0-9]*' log | head -1); gaggle volume get gaggle-map:batches all
[ "$(cat $(find all -path "*/$name/*.journal") | grep : | sort -u | wc -l)" = 4 ]
"#;

/// Leaves the only copy of the file named in `lone` on d3, which is off.
const LONE_COPY: &str = r#"
lone=$(grep -F '"holders":["d1","d3"]' listing | tail -n 1)
rm $GAGGLE_DATA_DIR/storage/pieces/$(grep -oE '[0-9a-f]{64}' <<< "$lone")
is_noticed() { gaggle volume check data | grep '1 unreadable'; }; soon is_noticed
cut -d '"' -f 4 <<< "$lone" > lone
"#;

/// That file is an input in the middle of a batch.
const UNREACHABLE_INPUT: &str = r#"
name=$(cat lone); others=($(ls f?? | grep -vx $name))
start -o waits --batch 48 $(printf 'data:%s ' ${others[@]::20} $name ${others[@]:20}) -- md5sum {input}
soon says "$name is on nodes that are off: switch on d3"; interrupt
"#;

/// The scheduler does not know that the task reads that file. After a read error, `wc` would still succeed.
const WAITING_READ: &str = r#"
name=$(cat lone); other=$(ls f?? | grep -vxm1 $name)
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o counted --batch 2 data:$other \
    -- sh -c "test -s {input}; cat /gaggle/volumes/data/$name | wc -c" > log 2>&1
soon grep -F "waiting in batch-1: \"$name\" is on nodes that are off: switch on d3" log
"#;

const FINISHED_READ: &str = r#"
soon test -s code || soon test -s code; cat log; is 0 code; is 1048576 counted/*
"#;

/// More tasks time out in a read than a mount has background requests. Only a pod without the annotation gets an error.
const LONG_OUTAGE: &str = r#"
name=$(cat lone); other=$(ls f?? | grep -vxm1 $name)
gaggle apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: plain}, spec: {restartPolicy: Never,
 containers: [{name: main, image: busybox, command: [cat, /data/$name], volumeMounts: [{name: data, mountPath: /data}]}],
 volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]}}
END
exits 1 map -o late --batch 30 --timeout 2 data:$other --param n=0..20 -- sh -c \
    "[ {n} = 20 ] || dd if=/gaggle/volumes/data/$name of=/dev/null bs=32k skip={n}; [ {n} = 20 ] && md5sum {input}"
says '1 done, 0 up to date, 20 failed' 'timed out'
for try in 1 2 3 4; do soon lists 'pod plain' Error && break; done; gaggle logs plain | grep 'Input/output error'
sleep 15; [ ! -e code ]
"#;

#[test]
fn full_a_task_waits_in_a_read_through_a_long_outage() {
    on_cluster(3, |bench| {
        run(bench.desktop(1), &[("beside", BESIDE_INPUTS), ("beside", "kubectl uncordon d1")])?;
        bench.desktop(3).power_cut()?;
        run(bench.desktop(1), &[("beside", LONE_COPY), ("beside", WAITING_READ), ("beside", LONG_OUTAGE)])?;
        bench.desktop(3).boot()?;
        run(bench.desktop(1), &[("beside", FINISHED_READ)])
    });
}

#[test]
fn a_batch_runs_beside_its_inputs_and_goes_on_where_its_lost_node_left_off() {
    on_cluster(3, |bench| {
        run(bench.desktop(1), &[("beside", BESIDE_INPUTS), ("held", HELD)])?;
        bench.desktop(3).power_cut()?;
        run(bench.desktop(1), &[("held", CONTINUED), ("beside", LONE_COPY)])?;
        run(bench.desktop(1), &[("beside", UNREACHABLE_INPUT), ("beside", WAITING_READ)])?;
        bench.desktop(3).boot()?;
        run(bench.desktop(1), &[("beside", FINISHED_READ)])
    });
}
