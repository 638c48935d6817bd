//! The workers of `gaggle map`, and the queue that leases them their tasks.

use anyhow::Result;
use gaggle_lab::bench::{Bench, Desktop, on_cluster};

/// The first four are about the run in `~/said`. `gated NAME` waits in a task until `open NAME`.
const FUNCTIONS: &str = r#"
workflow() { grep -m1 -oP '^workflow \K[^:]+' ~/said; }
workers() { gaggle get pods -l workflows.argoproj.io/workflow=$(workflow) -o name | wc -l; }
logs() { gaggle workflow logs $(workflow) "$@"; }
progress() { gaggle get workflow $(workflow) -o 'jsonpath={.status.progress}'; }
gated() { echo "until [ -e /gaggle/stored/$1 ]; do sleep 0.2; done"; }
open() { touch $1; gaggle volume put $1 gaggle-map:inputs/; }
"#;

fn run(node: &Desktop, named: &[(&str, &str)]) -> Result<()> {
    super::super::scripts_after(node, &(super::cases::prelude(node)? + FUNCTIONS), named)
}

/// Small and large inputs, and results that are packed and stored, with names that a shell could misread.
const SAME_RESULTS: &str = r#"
mkdir -p in/a; : > in/empty; head -c 4096 /dev/urandom > "in/it's \"a\" \$(b) *"; head -c 2000 /dev/urandom > "in/-$(printf 'x\351\ny')"
head -c 4097 /dev/urandom > in/a/large; echo tree > in/tree; echo program > in/program; echo 1 > calib
line='cat "$1" > "$2.x"; [ ! -s "$1" ] || echo "$1 $2 $V $(cat calib; ls)" >> "$2.x"; echo 2 > calib; touch left
    case $1 in *tree) mkdir "$2.d"; ln -s nowhere "$2.d/link";; *program) chmod +x "$2.x";; esac'
run() { map --include calib -e "V='{{v}}" --reduce '{ cat {inputs} 2> /dev/null || true; } | md5sum' "$@" in/a/* in/[!a]* -- sh -c "$line" sh {input} {output}; }
ok run -o batched --batch 3 --parallel 2; says "workflow $(workflow): 6 files" '6 done, 0 up to date, 0 failed' 'upload: 7 copied'
never_says ' batches'; [ $(workers) -le 3 ]; [ -x batched/program.x ]
ok gaggle workflow cp $(workflow) fetched; diff -r --no-dereference batched fetched
ok run -o single --volume single; diff -r --no-dereference batched single
ok run -o again; says '0 done, 6 up to date'; diff -r --no-dereference batched again
ok run -o again --volume single; says '0 done, 6 up to date'
"#;

/// A task that saw the files of earlier ones would count their lines too. Only a change to the image costs a pod.
const ISOLATED: &str = r#"
for i in 1 2 3 4; do seq $i > $i.txt; done
count() { rm -rf top; ok map -o top --parallel 1 "$@" *.txt -- sh -ec "$line"; [ "$(cat top/* | xargs)" = '1 2 3 4' ]; }
for file in histos.txt '$HOME/.cache/.histos' /tmp/a/b/c/histos /dev/shm/histos; do
    line="mkdir -p \$(dirname $file); cat {input} >> $file; wc -l < $file"
    count; says '4 done'; [ $(workers) = 1 ]
done
count; says '4 up to date'
line='cat {input} >> /etc/group; grep -cx "[0-9]" /etc/group'
count --clean-workdir; says '4 done'; [ $(workers) = 4 ]
"#;

/// All tasks run in one container.
const OWN_ENDS: &str = r#"
line='case {n} in 2) top -b > /dev/null & seq 30 >&2; exit 3;; 3) top -b > /dev/null & sleep 100;; 4) exit;; 5) [ ! -e /tmp/1 ] || exit 9;; esac
    ! pidof top || exit 8; touch /tmp/{n}; echo log of {n}; head -c8 /dev/urandom > {output}'
run() { map -o out --parallel 1 --timeout 5 "$@" --param n=1..6 -- sh -c "$line"; }
exits 1 run; says '3 done, 0 up to date, 3 failed' 'FAILED n=2: Error (exit code 3)' '    30' 'FAILED n=3: timed out' 'FAILED n=4: the command wrote nothing'
never_says '    20'; [ "$(ls out | xargs)" = 'n-1 n-5 n-6' ]
[ $(workers) = 1 ]; logs > log; grep -x 'n=5: log of 5' log
exits 1 run --retries 1; says '0 done, 3 up to date, 3 failed'; [ $(workers) -le 2 ]; [ $(logs | grep -cx 'n=2: FAILED: Error (exit code 3)') = 2 ]
random() { map -o random "$@" -- sh -c 'echo {n}; head -c8 /dev/urandom'; }
ok random --param n=1,2; cp -r random first
ok random --param n=1 --force; says '1 done'; no cmp random/n-1 first/n-1; cp random/n-1 first/n-1; rm -r random
ok random --param n=1,2; says '2 up to date'; diff -r random first
exits 1 map -o out --max-fails 1 --param n=1..3 -- sh -c '[ {n} != 1 ] && sleep 100'; says '1 failed, 2 not run'; never_says uploaded
ok map -o flood --param n=1 -- sh -c 'seq 9000 >&2; echo {n}'; logs > log; seq -f 'n=1: %g' 9000 | cmp - log
exits 2 map -o out --batch 0 --param n=1 -- echo {n}; says 'write auto'
"#;

/// The image's user is not root.
const DETACHED: &str = r#"
docker create --name plain busybox; docker commit -c 'USER 1000' plain user:1; image=user:1
run() { map -o out --parallel 1 "$@" --param n=1,9000,2,3 -- sh -c 'sleep 1; touch here; seq {n}'; }
workflows() { gaggle get workflows -o name | wc -l; }; before=$(workflows)
ok run --detach; ok run; says '0 failed'; [ $(workflows) = $((before + 1)) ]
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
    exits 1 map -o $shell.out --timeout 5 small slow bad large -- \
        sh -c 'case {input} in *slow) sleep 100;; *bad) exit 200;; esac; cat {input}'
    says '2 done, 0 up to date, 2 failed' 'FAILED slow: timed out' 'FAILED bad: Error (exit code 200)'
    cmp small $shell.out/small; cmp large $shell.out/large
    logs > log; grep 'bad: FAILED: Error (exit code 200)' log; no grep Killed log
done
"#;

/// The image has one static program.
const NO_SHELL: &str = r#"
mkdir -p root/bin; cp "$(command -v busybox)" root/bin/wc; tar -C root -c . | docker import - bare:1; image=bare:1; seq 3 > f
exits 1 map -o out --reduce 'wc {inputs}' f -- wc -l {input}; says 'cannot run `sh` in the image'
ok map -o out f -- wc -l {input}; says '1 done'; grep '^3 ' out/f
"#;

/// A second run has one task that is up to date, one that fails, one that waits at a gate, and one that waits for its turn.
const BY_FILE: &str = r#"
mkdir in; echo a > 'in/a b'; seq 9000 > in/.large; echo bad > in/bad; echo slow > in/slow; echo z > in/z
line='echo reading $(head -n 1 "$1") >&2; case $1 in *bad) exit 3;; *slow) '"$(gated shown)"';; esac; cat "$1"'
run() { map -o out --parallel 1 --relative-to in "$@" -- sh -c "$line" sh {input}; }
ok run 'in/a b' in/.large
name=$(run --detach 'in/a b' in/.large in/bad in/slow in/z)
shows() { gaggle workflow get $name > tree; cat tree; for row do grep -- "$row" tree || return; done; }
soon shows 'Progress: *2/5' '✔ a b .* d1 .*up to date' '✖ bad .* d1 .*exit code 3' '● slow .* d1 ' '◷ z'; no grep 'worker(' tree
for file in 'a b:a' .large:1 bad:bad slow:slow; do
    gaggle workflow logs $name "${file%:*}" > log; is "${file%:*}: reading ${file#*:}" log
done
ok gaggle workflow logs $name z; says 'z has not started'
exits 1 gaggle workflow logs $name typo; says 'has no task or pod typo'
exits 1 gaggle workflow cp $name got; says '3 of 5 results are missing' 'workflow wait'; cmp in/.large got/.large; is a 'got/a b'
open shown; exits 1 gaggle workflow wait $name; says '1 of 5 tasks failed'
echo mine > got/z; exits 1 gaggle workflow cp $name got; says 'got/z exists'; is mine got/z; rm got/z
exits 1 gaggle workflow cp $name got; says '1 of 5 results are missing'; rm in/bad; diff -r in got
gaggle delete pods -l workflows.argoproj.io/workflow=$name
[ "$(gaggle workflow logs $name | sort | xargs)" = 'bad: reading bad slow: reading slow z: reading z' ]

gaggle kubeconfig --user val --role view -n default > val
ok gaggle --kubeconfig val workflow logs $name z; says 'z: reading z'
ok gaggle --kubeconfig val workflow logs $name; says 'slow: reading slow'
path=/apis/argoproj.io/v1alpha1/namespaces/default/workflows/$name
key=$(kubectl get --raw "$path/tasks?name=z" | grep -oP '"key":"\K\w+'); [ $(kubectl get --raw $path/artifacts/tasks/$key) = z ]
exits 1 kubectl --kubeconfig val get --raw $path/artifacts/tasks/$key; says Forbidden

gaggle volume create stock; gaggle volume put in/z stock:
name=$(map -o out --detach stock:z -- cat {input}); gaggle workflow wait $name
exits 1 gaggle workflow cp $name other; says 'may have changed'; [ ! -e other/z ]
"#;

pub(crate) fn each_task_has_its_own_result(bench: &Bench) -> Result<()> {
    run(
        bench.desktop(1),
        &[
            ("same", SAME_RESULTS),
            ("isolated", ISOLATED),
            ("ends", OWN_ENDS),
            ("later", DETACHED),
            ("shells", SHELLS),
            ("bare", NO_SHELL),
            ("files", BY_FILE),
        ],
    )
}

/// The fourth task fails for a passing reason.
const RETRIED_RUN: &str = r#"
mkdir notes
run() { map -o out --mount $PWD/notes:/notes:rw --param n=1..6 -- sh -c 'echo {n} >> /notes/ran; [ {n} != 4 -o -e /notes/mended ] && echo {n}'; }
exits 1 run; says '5 done, 0 up to date, 1 failed'; soon lists "workflow $(workflow)" Failed; [ $(progress) = 5/6 ]
touch notes/mended; gaggle workflow retry $(workflow); soon lists "workflow $(workflow)" Succeeded; [ $(progress) = 6/6 ]
ok run; says '0 failed'; is 4 out/n-4; [ "$(sort notes/ran | xargs)" = '1 2 3 4 4 5 6' ]
"#;

/// The waits are 2 s and 6 s, and the clocks here count whole seconds.
const WAITING_RETRIES: &str = r#"
mkdir notes
ok map -o out --retries 2 --mount $PWD/notes:/notes:rw --param n=1 -- sh -c 'date +%s >> /notes/{n}; wc -l < /notes/{n} | grep 3'
at=($(cat notes/1)); [ $((at[1] - at[0])) -ge 1 ]; [ $((at[2] - at[1])) -ge 5 ]
"#;

/// One worker fills the node, and has ten minutes of work.
const SHARED: &str = r#"
cpus=$(gaggle get node d1 -o 'jsonpath={.status.allocatable.cpu}')
for user in ann ben; do gaggle kubeconfig --user $user --role edit -n default > $user; done
start --kubeconfig ann -o long --cpu $cpus --param a=1..600 -- sh -c 'sleep 1; echo {a}'; soon test -s long/a-2
timeout 15 gaggle map --kubeconfig ben --image busybox -o short --cpu $cpus --param b=1 -- echo {b}; is 1 short/b-1
soon test -s long/a-$(($(ls long | wc -l) + 3)); never_says failure; interrupt
"#;

/// The changes grow with the number of workers and with time.
const FEW_WRITES: &str = r#"
revision() { kubectl get --raw /api/v1/namespaces/default/configmaps | python3 -c 'import json, sys; print(json.load(sys.stdin)["metadata"]["resourceVersion"])'; }
before=$(revision); ok map -o out --parallel 2 --param n=1..2000 -- echo {n}; changes=$(($(revision) - before))
says '2000 done'; sort -n out/* | cmp - <(seq 2000); [ $changes -gt 0 ]; [ $changes -lt 1000 ]
soon lists "workflow $(workflow)" Succeeded; [ $(progress) = 2000/2000 ]
"#;

/// On one node.
pub(crate) fn the_queue_retries_shares_and_writes_little(bench: &Bench) -> Result<()> {
    run(
        bench.desktop(1),
        &[("again", RETRIED_RUN), ("waits", WAITING_RETRIES), ("writes", FEW_WRITES), ("shared", SHARED)],
    )
}

/// Each file has one copy on d1, and one on d2 or d3. The inputs alternate between those two, which have one worker each. Their
/// tasks keep in step, since an idle worker would soon take the other's.
const BESIDE_INPUTS: &str = r#"
head -c 48M /dev/urandom | split -b 1M - f; gaggle volume create data; gaggle volume put f* data:
kubectl get --raw '/api/v1/namespaces/default/persistentvolumeclaims/data/files?depth=1' > listing
stored_on() { grep -F "\"holders\":[\"d1\",\"$1\"]" listing | cut -d '"' -f 4 | head -n 2; }
names=$(paste <(stored_on d2) <(stored_on d3)); kubectl cordon d1
cpus=$(kubectl get node d2 -o 'jsonpath={.status.allocatable.cpu}')
start -o out --cpu $((cpus * 600))m $(printf 'data:%s ' $names) -- sh -ec "test -s {input}; echo begun >&2; $(gated both); sleep 2; echo \$GAGGLE_NODE"
have_begun() { [ $(logs | grep -c begun) = 2 ]; }; soon have_begun; open both; ends 0; says '4 files: 4 done'
[ "$(cd out; cat $names | xargs)" = 'd2 d3 d2 d3' ]
"#;

/// Each task prints its pod's address. The third hangs on d3.
const HELD: &str = r#"
kubectl cordon d1 d2
line='[ {n} != 3 ] || [ $GAGGLE_NODE != d3 ] || sleep 1000; hostname -i'
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --parallel 1 --param n=1..4 \
    -- sh -c "$line" > log 2>&1
soon test -s out/n-2; cp -r out first
soon grep 'slowest: n=3' log
"#;

/// Until its connection times out, a dead node would hold up every question about images, such as the last of a run.
const CONTINUED: &str = r#"
soon lists 'node d3' NotReady; exits 1 gaggle image rm absent:1; says 'd3 may still have'; never_says 'd3 keeps'
kubectl uncordon d1 d2
soon test -s code || soon test -s code || soon test -s code; cp log ~/said; cat log; is 0 code
says '4 done' '1 task started again (on d3: its node does not answer): n=3'; grep 'download: 4 copied .*, 0 already' log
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

/// That file is an input in the middle of the list, and holds up no other.
const UNREACHABLE_INPUT: &str = r#"
name=$(cat lone); others=($(ls f?? | grep -vx $name))
start -o waits $(printf 'data:%s ' ${others[@]::20} $name ${others[@]:20}) -- md5sum {input}
soon says "\"$name\" is on nodes that are off: switch on d3"
has_others() { [ "$(ls waits | xargs)" = "${others[*]}" ]; }; soon has_others; interrupt
"#;

/// The queue does not know that the task reads that file. After a read error, `wc` would still succeed.
const WAITING_READ: &str = r#"
name=$(cat lone); other=$(ls f?? | grep -vxm1 $name)
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o counted data:$other \
    -- sh -c "test -s {input}; cat /gaggle/volumes/data/$name | wc -c" > log 2>&1
soon grep "waiting in [^ ]*: \"$name\" is on nodes that are off: switch on d3" log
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
exits 1 map -o late --parallel 1 --timeout 2 data:$other --param n=0..20 -- sh -c \
    "[ {n} = 20 ] || dd if=/gaggle/volumes/data/$name of=/dev/null bs=32k skip={n}; [ {n} = 20 ] && md5sum {input}"
says '1 done, 0 up to date, 20 failed' 'timed out'
for try in 1 2 3 4; do soon lists 'pod plain' Error && break; done; gaggle logs plain | grep 'Input/output error'
sleep 15; [ ! -e code ]
"#;

/// The first task lasts until after the election, and the others go on throughout.
const BEFORE_ELECTION: &str = r#"
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --cpu 100m --parallel 4 --param n=1..400 \
    -- sh -c "echo begun >&2; [ {n} != 1 ] || $(gated elected); sleep 0.1; echo {n}" > log 2>&1
soon test -s out/n-40; ls out > committed; [ $(wc -l < committed) -lt 300 ]
"#;

const AFTER_ELECTION: &str = r#"
has_others() { [ $(ls out | wc -l) = 399 ]; }; soon has_others || soon has_others; open elected
soon test -s code; cp log ~/said; cat log; is 0 code; says '400 done, 0 up to date, 0 failed'
for n in $(seq 400); do echo out/n-$n; done | xargs cat | cmp - <(seq 400)
logs --follow | grep -oP '^n=\K\d+(?=: begun)' | sed 's/^/n-/' | sort > begun; uniq -d begun > repeated
grep -x n-1 begun; no grep -x n-1 repeated; no grep -xFf committed repeated
"#;

fn outlast_the_leaders_daemon(bench: &Bench) -> Result<()> {
    let (leader, _) = bench.leader_and_others(&bench.assembled(&[1, 2, 3])?)?;
    run(bench.desktop(1), &[("election", BEFORE_ELECTION)])?;
    leader.kill_daemon()?;
    leader.restart_daemon()?;
    bench.assembled(&[1, 2, 3])?;
    run(bench.desktop(1), &[("election", AFTER_ELECTION)])
}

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
fn workers_run_beside_their_inputs_and_outlast_a_lost_node_and_an_election() {
    on_cluster(3, |bench| {
        run(bench.desktop(1), &[("beside", BESIDE_INPUTS), ("held", HELD)])?;
        bench.desktop(3).power_cut()?;
        run(bench.desktop(1), &[("held", CONTINUED), ("beside", LONE_COPY)])?;
        run(bench.desktop(1), &[("beside", UNREACHABLE_INPUT), ("beside", WAITING_READ)])?;
        bench.desktop(3).boot()?;
        run(bench.desktop(1), &[("beside", FINISHED_READ)])?;
        outlast_the_leaders_daemon(bench)
    });
}
