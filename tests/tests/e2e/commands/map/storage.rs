//! What `gaggle map` stores: inputs as a cache, and results that are pruned.

use super::cases::run;
use gaggle_lab::bench::on_bench;

/// Every input has a copy on d1, whose owner then fills its disk up to the reserve. The others have plenty of room.
const ONE_FULL_DISK: &str = r#"
kubectl label node d1 gaggle.dev/always-on=true; sleep 1
mkdir in; for n in 1 2 3; do head -c 10M /dev/urandom > in/$n; done
on_d1() { gaggle map --image busybox --cpu 100m --volume first --on kubernetes.io/hostname=d1 "$@"; }
cached() { gaggle volume results first -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["cached"]["bytes"] >> 20)'; }
ok on_d1 -o sizes in/* -- wc -c {input}; [ $(cached) = 30 ]
filler=$GAGGLE_DATA_DIR/filler
fallocate -l $(($(df -B1 --output=avail $GAGGLE_DATA_DIR | tail -n 1) - (20 << 20))) $filler
ok on_d1 -o out --param n=1 -- echo {n}; says '1 done'; [ $(cached) -lt 30 ]
has_event() { gaggle get events | grep 'WaitingForSpace.*the disk of node d1'; }; soon has_event
rm $filler; kubectl label node d1 gaggle.dev/always-on-; gaggle delete workflows --all; gaggle volume rm -r first:
"#;

/// The three disks hold about 130 MB twice, and the inputs are 400 MB.
const PASSING: &str = r#"
mkdir in; for n in $(seq 10 49); do head -c 10M /dev/urandom > in/$n; done
(cd in; md5sum *) > sums
sum() { gaggle map --image busybox --cpu 100m "$@" in/* -- sh -c "cd \$(dirname {input}); md5sum \$(basename {input}) # $edit"; }
edit=first; exits 1 sum -o none --detach; says 'the inputs are 400.00 MiB, and the disks hold at most' --detach
ok sum -o out --reduce 'cat {inputs}'; says '40 done'; diff sums out/reduced
edit=second; ok sum -o serial --parallel 1; says '40 done'; cat serial/* | diff sums -
[ -z "$(gaggle volume ls -o json gaggle-map:pins | grep path)" ]

# Another volume needs the room, and the leader evicts the inputs for it. No result goes.
# Only the inputs of the last few tasks are sure to be there: the earlier ones may have made room for them.
cached() { gaggle volume results -o json | python3 -c 'import json, sys; print(json.load(sys.stdin)["cached"]["bytes"] >> 20)'; }
gaggle volume create other; before=$(cached); [ $before -ge 40 ]
# Inputs go at 80% of the room. That changes with the nodes' other files, so files are added for as long as there is room.
gauge() { kubectl get --raw /gaggle/v1/storage | python3 -c "import json, sys; print(eval('$1', json.load(sys.stdin)['fullness']['bytes']))"; }
add() { head -c 10M /dev/urandom > new; soon gaggle volume put new other:$((added += 1)); }
for n in $(seq $(($(gauge 'limit >> 20') * 65 / 1000 + 1))); do add; done
is_evicted() { [ $(cached) -lt 30 ]; }; is_relieved() { is_evicted || [ $(gauge '100 * used // limit') -lt 80 ]; }
soon is_relieved; until is_evicted; do [ $added -lt 30 ]; add; soon is_relieved; done
edit=first; ok sum -o again; says '40 up to date'
"#;

const PRUNED: &str = r#"
for name in ann ben; do gaggle kubeconfig --user $name --role edit -n default > $name.kubeconfig; done
mkdir in; for n in 1 2 3; do seq $n 2000 > in/$n; done
as() { who=$1; shift; gaggle --kubeconfig $who.kubeconfig map --image busybox --volume kept --cpu 100m "$@"; }
results() { gaggle --kubeconfig ann.kubeconfig volume results kept "$@"; }
count() { as ann -o ${out:-counts} --reduce "$1" in/* -- wc -l {input}; }
ok count 'cat {inputs}'; ok as ben -o heads in/* -- head -n 1 {input}
exits 1 as ben -o failed in/1 -- sh -c 'false {input}'
gaggle volume put in/1 kept:inputs/own; gaggle volume put in/1 kept:tasks/own/; gaggle volume put in/1 kept:runs/own; gaggle volume put in/1 kept:pins/own
ok results; says "$PWD/counts" "$PWD/heads" "$PWD/failed" 'ann: ' 'ben: ' 'stay until they are pruned'
exits 2 results --prune; exits 1 results --prune --run absent; says 'no run absent'
ok results --older-than 1h --prune; says 'Pruned 0 B in 0 files'
ok results --user ann --prune --dry-run; says 'Would prune'; never_says heads

# A run reads no Workflow that had finished before it.
reads() { kubectl get --raw /metrics | awk '/^apiserver_request_total/ && /"workflows"/ && /"GET"/ { n += $NF } END { print n }'; }
gaggle get $(gaggle get workflows -o name -l gaggle.dev/map=kept); before=$(reads); [ $before -ge 3 ]
out=fresh ok count 'cat {inputs}'; says '3 up to date'; [ $(reads) = $before ]

# A run that reduces needs the results of an earlier one.
ok as ann -o slow --detach --reduce 'sleep 600; cat {inputs}' in/* -- wc -l {input}
ok results --user ann --prune; says 'stay, since runs that are unfinished'
out=fresher ok count 'wc -l {inputs}'; says '3 up to date'
gaggle delete workflows -l gaggle.dev/map=kept
ok results --user ann --prune; never_says 'stay, since'; ok results; never_says ann; says ben

# What is unchanged in the output directory counts, also for a new reduce step.
ok count 'cat {inputs}'; says '0 done, 3 up to date'; never_says workflow
echo edited > counts/2; ok count 'sort -n {inputs}'; says '1 done, 2 up to date'; [ $(wc -l < counts/reduced) = 3 ]
ok as ben -o heads in/* -- head -n 1 {input}; says '3 up to date'

exits 2 results --keep 90; ok results --keep 1s; says 'once they are 1s old'
is_empty() { results -o json | grep '"runs": \[\]'; }; soon is_empty
ok gaggle volume ls -R kept:; says inputs/own tasks/own/1 runs/own pins/own; never_says output; never_says batches/.*/
ok results --keep forever; says 'stay until'
ok as ben -o heads in/* -- head -n 1 {input}; says '3 up to date'
ok as ben -o new-heads in/* -- head -n 1 {input}; says '3 done'
"#;

/// busybox ignores a failure to write its standard output.
const REFUSED: &str = r#"
gaggle volume create tiny --size 100Ki
exits 1 gaggle map --image busybox --volume tiny -o out --param n=1 -- sh -c 'seq 100000 || true # {n}'
says '1 failed' 'the volume holds at most 100Ki'; [ -z "$(ls out)" ]
"#;

#[test]
fn a_dataset_passes_through_small_disks_and_results_are_pruned() {
    on_bench(3, |bench| {
        bench.each(|node| node.small_disk(140))?;
        bench.up()?;
        run(
            bench.desktop(1),
            &[
                ("one-full-disk", ONE_FULL_DISK),
                ("passing", PASSING),
                ("pruned", PRUNED),
                ("refused", REFUSED),
            ],
        )
    });
}
