//! Runs that get through failures by themselves, and say what became of each task. Kubernetes runs the public scripts too.

use super::cases::{prelude, run, without_workers};
use anyhow::Result;
use gaggle_lab::bench::{Bench, on_bench, on_cluster};
use std::time::Duration;

/// `report EXPRESSION` asserts something about the tasks `t` of the report `r`.
const REPORT: &str = r#"
report() { python3 -c "import json; r = json.load(open('report.json')); t = r['tasks']; assert $1, r"; }
"#;

/// Runs a script in two directories, with `$batch` empty and set. It is in the keys, so the two share no result.
pub(crate) fn with_and_without_batches(script: &str) -> String {
    format!(
        r#"{REPORT}
for batch in '' --batch=3; do mkdir run$batch; cd run$batch; batch="$batch -e BATCH=$batch"
{script}
cd ..; done
"#
    )
}

/// Task 1 loses a process to the OOM killer, task 2 leaves a link, and task 3 needs shared memory.
pub(crate) const WHOLE: &str = r#"
line='case {n} in 1) tail /dev/zero | gzip > {output};; 2) echo 2 > /dev/shm/r; ln -s /dev/shm/r {output};;
    3) dd if=/dev/zero of=/dev/shm/x bs=1M count=70 && echo $GAGGLE_CPUS > {output};; esac'
run() { map -o out $batch -m 128m "$@" --param n=1..3 -- sh -c "$line"; }
exits 1 run --allow-fails 2 --reduce 'tail /dev/zero | cat - {inputs}'
says '1 done, 0 up to date, 2 failed' 'FAILED n=2: n-2 is a link to /dev/shm/r' 'more than 128Mi' 'n=3 succeeded, but wrote to'
for name in n=1 --reduce; do grep "FAILED $name: .*\(out of memory\|OOMKilled\).*\[node d" ~/said; done
[ "$(ls out)" = n-3 ]; is 1 out/n-3
"#;

/// With cgroup v2, Kubernetes would kill the whole container.
const SURVIVED: &str = r#"
ok map -o out $batch -m 128m --allow-oom-kills --param n=1 -- sh -c 'tail /dev/zero || echo {n}'
says 'n=1 succeeded, but lost a process'; is 1 out/n-1
"#;

/// A dataset gains a day with a corrupt file.
pub(crate) const DATASET: &str = r#"
mkdir -p data/day1 data/day2; echo 1 > 'data/day1/a b'; echo 2 > data/day1/c
echo 'echo reading; grep "[0-9]" "$1" > "$2.n" || { echo corrupt >&2; exit 4; }; echo index > "$2.i"' > count.sh
run() { map -o out $batch --include count.sh --reduce 'xargs cat < {inputs-file:.n}' "$@" data/*/* -- sh -c 'sh count.sh {input} {output}'; }
ok run --first 1; says 'trying 1 of 2 tasks'; [ ! -e out/reduced ]; echo notes > out/mine; echo edited > 'out/a b.i'
echo x > data/day2/d
exits 3 run --relative-to data --allow-fails 1 --logs logs --report report.json
says '1 file outdated: the results have other names' 'moved to out/.outdated: a b.n' 'moved to out/.replaced/' 'lacks 1 file'
tail -n 1 ~/said | grep '2 done, 0 up to date, 1 failed'; grep -x data/day2/d out/reduced.missing; [ "$(xargs < out/reduced)" = '1 2' ]
grep corrupt logs/day2/d.log; report "t[2]['status'] == 'failed' and 'exit code 4' in t[2]['error'] and t[2]['node']"
echo 3 > data/day2/d; rm -r logs
ok run --relative-to data --prune --logs logs --report report.json
says 'the input changed (data/day2/d)' '1 done, 2 up to date'; is edited out/.replaced/*/'a b.i'
[ "$(ls out | xargs)" = 'day1 day2 mine reduced' ]; [ "$(xargs < out/reduced)" = '1 2 3' ]; is reading 'logs/day1/a b.log'
report "t[1]['status'] == 'upToDate' and t[1]['attempts'] == 1 and t[1]['node'] and t[1]['seconds'] >= 0 and r['image']['digests']"
report "'$(sha256sum out/day1/c.n)' in [f['sha256'] + '  ' + f['path'] for f in t[1]['results']]"
exits 2 run --report count.sh; says 'not an earlier report'
echo 'case $1 in *c) sleep 1000;; esac; wcc' > count.sh
start -o out $batch --cpu 100m --include count.sh data/*/* -- sh -c 'sh count.sh {input} {output}'
soon says '3 files outdated: count.sh changed' 'first failure: data/day' 'wcc: not found'; interrupt
"#;

/// The result of an input would have the name of the reduced one.
const SAME_NAME: &str = r#"
echo own > reduced
exits 1 map -o out --reduce 'wc -l < {inputs}' reduced -- cat {input}; says 'and --reduce both gave a result named reduced'
ok map -o out --reduce 'wc -l < {inputs} > {output}.n' reduced -- cat {input}; says '1 up to date'; is own out/reduced; is 1 out/reduced.n
"#;

pub(crate) const SHELL: &str = r#"
echo one > 1; echo two > 2; echo calib > extra; echo key > key
exits 7 map -o out --include extra --secret key -e V=set --shell ./2 1 2 -- wc {input} \
    <<< 'echo $V $(cat "$input" extra /run/secrets/key); echo result > "$output" && exit 7; exit'
says 'set two calib key' 'wc /gaggle/inputs/'; [ ! -e out/2 ]; soon no lists pods map-shell; soon no lists secrets map-shell
"#;

/// Every task fails on the node `$faulty`. Each node has one place, and the other holds its first task until three have failed.
/// `put_input` copies a file to the inputs in the volume.
pub(crate) const FAULTY: &str = r#"
cpus=$(kubectl get node $faulty -o 'jsonpath={.status.allocatable.cpu}'); gate=go$RANDOM$RANDOM
line="[ \$GAGGLE_NODE != $faulty ] && until [ -e /gaggle/inputs/$gate -o -e /gaggle/stored/$gate ]; do sleep 0.2; done && echo {n}"
run() { start -o out $batch --cpu $((cpus * 600))m "$@" -- sh -c "$line"; }
run --param n=1..6 --report report.json; soon says 'first failure'; soon grep '[3-5] failed' ~/said; touch $gate; put_input $gate; ends 0
says '6 done' "started again (after failing on $faulty)" "that other nodes finished"; report "max(x['attempts'] for x in t) == 2"
run --param n=1..8 --on "kubernetes.io/hostname!=$faulty"; ends 0; never_says failure
"#;

/// With a pod for each task. First d2 fails all but the task that d1 holds. Then a task has only one node.
const RETRIED: &str = r#"
nodes() { kubectl get pods -l workflows.argoproj.io/workflow=$(grep -oP '^workflow \K[^:]+' ~/said) -o 'jsonpath={..nodeName}' | xargs -n1 | sort | xargs; }
cpus=$(kubectl get node d2 -o 'jsonpath={.status.allocatable.cpu}')
start -o out --retries 2 --cpu $((cpus * 600))m --param n=1..4 \
    -- sh -c '[ $GAGGLE_NODE = d1 ] && until [ -e /gaggle/inputs/go ]; do sleep 0.2; done && sleep 1 && echo {n}'
ran_on() { [ "$(nodes)" = "$*" ]; }
soon ran_on d1 d2 d2 d2; touch go; gaggle volume put go gaggle-map:inputs/go
ends 0; says 'd2 gets no more tasks'; ran_on d1 d1 d1 d1 d2 d2 d2; lists 'workflows -o yaml' 'avoid-nodes: d2'
exits 1 map -o out --retries 1 --on kubernetes.io/hostname=d2 --param n=1 -- false {n}; ran_on d2 d2
"#;

/// Only its Workflow knows whether a pod has stored all its files.
const UNCOLLECTED: &str = r#"
name=$(map -o late --detach --param n=1 -- echo {n}); gaggle workflow wait $name; gaggle delete workflow $name
ok map -o late --param n=1 -- echo {n}; says "$name was deleted before" '1 done, 0 up to date' 'Each task gets a container'
exits 2 map -o late --detach --max-fails 1 --param n=2 -- echo {n}; says 'leave out --detach'
exits 2 map -o late --detach --memory auto --param n=2 -- echo {n}; says 'leave out --detach'
"#;

/// No command watches while d2 fails every task, and d1 holds its first until three have failed.
const UNATTENDED: &str = r#"
cpus=$(kubectl get node d2 -o 'jsonpath={.status.allocatable.cpu}')
line='[ $GAGGLE_NODE = d1 ] && until [ -e /gaggle/stored/alone ]; do sleep 0.2; done && seq {n}'
name=$(gaggle map --image busybox -o out --detach --param n=1,2,3,4,5,9000 --reduce 'cat {inputs} | wc -l' --cpu $((cpus * 600))m -- sh -c "$line")
has_failed() { [ $(gaggle workflow get $name | grep -c '✖ n=') -ge 3 ]; }; soon has_failed
touch alone; gaggle volume put alone gaggle-map:inputs/
ok gaggle workflow wait $name; ok gaggle workflow cp $name got; is 9015 got/reduced; seq 9000 | cmp - got/n-9000; is 1 got/n-1

name=$(map -o out --detach --max-fails 2 --parallel 1 --param n=1..500 -- sh -c 'echo {n}; [ {n} -lt 100 ]')
exits 1 gaggle workflow wait $name; says '--max-fails is reached'
gaggle workflow get $name > tree; [ $(grep -c '✖ n=' tree) = 2 ]; [ $(grep -c 'not run' tree) = 399 ]
"#;

/// No command watches while one task outgrows its memory and another fails. That one succeeds after a retry.
const DETACHED_NIGHT: &str = r#"
line='[ {mib} != 3 -o -e /gaggle/stored/mended ] && dd if=/dev/zero bs={mib}M count=1 | { head -c 1 > /dev/null; sleep 1.2; } && echo {mib}'
run() { map -o out -m auto --allow-fails 1 --reduce 'cat {inputs} | xargs; head -c 9 /dev/urandom | md5sum' "$@" -- sh -c "$line"; }
ok run --param mib=20; name=$(run --detach --param mib=20,150,3)
exits 1 gaggle workflow wait $name; says '1 of 3 tasks failed'; gaggle workflow logs $name | grep 'mib=150: .*runs again with more'
exits 1 gaggle workflow cp $name got; says '1 of 4 results are missing'; [ "$(head -n 1 got/reduced)" = '20 150' ]; grep -x mib=3 got/reduced.missing
exits 3 run --param mib=20,150,3; says '2 up to date, 1 failed' 'lacks 1 task'; diff -r got out
touch mended; gaggle volume put mended gaggle-map:inputs/; gaggle workflow retry $name; ok gaggle workflow wait $name
ok gaggle workflow cp $name all; [ "$(head -n 1 all/reduced)" = '20 150 3' ]
ok run --param mib=20,150,3; says '3 up to date'; cmp all/reduced out/reduced; [ ! -e out/reduced.missing ]
"#;

/// The task is frozen for longer than its time limit. Then a Workflow is gone before its result is collected, but the journal is not.
const FROZEN: &str = r#"
start -o out --timeout 20 --on kubernetes.io/hostname=d1 --param n=1 -- sh -c 'for i in 1 2 3 4 5 6 7 8; do sleep 1; done; echo {n}'
soon lists pods 'map-.*Running'; gaggle pause; soon says 'has frozen its tasks'; sleep 21; gaggle resume; ends 0
name=$(map -o late --detach --param n=1,9000 -- seq {n}); gaggle workflow wait $name; gaggle delete workflow $name
ok map -o late --param n=1,9000 -- seq {n}; says '0 done, 2 up to date'
"#;

#[test]
fn full_a_freeze_uses_up_no_time_limit() {
    on_cluster(1, |bench| run(bench.desktop(1), &[("frozen", FROZEN)]));
}

/// A task holds so many MiB for two seconds.
pub(crate) const MEMORY: &str = r#"
run() { map -o out $batch -m auto "$@" -- sh -c 'dd if=/dev/zero bs={mib}M count=1 | { head -c 1; sleep 2; }'; }
ok run --param mib=20 -e EDIT=1
ok run --param mib=20,150 --report report.json; says 'with 128Mi of memory' '1 task started again (with more memory)'; never_says failure
report "[x['attempts'] for x in t] == [1, 2] and 150 <= t[1]['peakMemoryBytes'] / 2**20 < 170"
"#;

fn faulty() -> String {
    format!("faulty=d2; put_input() {{ gaggle volume put $1 gaggle-map:inputs/$1; }}{FAULTY}")
}

fn run_with_reports(bench: &Bench, named: &[(&str, &str)]) -> Result<()> {
    let node = bench.desktop(1);
    super::super::scripts_after(node, &(prelude(node)? + REPORT), named)
}

/// On two nodes.
pub(crate) fn runs_get_through_and_account_for_their_tasks(bench: &Bench) -> Result<()> {
    run_with_reports(
        bench,
        &[
            ("whole", WHOLE),
            ("survived", SURVIVED),
            ("dataset", DATASET),
            ("name", SAME_NAME),
            ("shell", SHELL),
            ("faulty", &faulty()),
            ("unattended", UNATTENDED),
            ("night", DETACHED_NIGHT),
            ("memory", MEMORY),
        ],
    )
}

#[test]
fn each_task_gets_a_pod_where_a_node_cannot_run_workers() {
    on_bench(2, |bench| {
        without_workers(bench)?;
        run_with_reports(
            bench,
            &[
                ("whole", WHOLE),
                ("survived", SURVIVED),
                ("dataset", DATASET),
                ("faulty", &faulty()),
                ("retried", RETRIED),
                ("uncollected", UNCOLLECTED),
                ("memory", MEMORY),
            ],
        )
    });
}

/// Each input has its number and the MiB that its task needs. The mount of d3 has failed.
const NIGHT: &str = r#"
mkdir in; for n in $(seq 101 300); do echo $n $((n <= 200 || n % 20 ? 50 : 200)) | gzip > in/$n; done; truncate -s 15 in/177 in/255
echo 'cat /run/site/tag > /dev/null; gzip -t $1; set -- $(zcat $1)
    dd if=/dev/zero bs=$2M count=1 2> /dev/null | { head -c 1 > /dev/null; sleep 1.2; }; echo $(($1 * $1))' > task.sh
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --mount /run/site --include task.sh \
    --memory auto --allow-fails 2 --reduce 'xargs cat < {inputs-file}' in/* -- sh -e task.sh {input} > log 2>&1
until [ -s code ] || { [ $(ls out | wc -l) -ge 40 ] && lists 'pods -o wide' 'Running.* d4 '; }; do sleep 1; done
"#;

const MORNING: &str = r#"
until [ -s code ]; do sleep 2; done; cp log ~/said; cat log; is 3 code
says '198 done, 0 up to date, 2 failed' 'FAILED in/177' 'FAILED in/255' 'd3 failed' 'started again (on d4' '5 files started again (with more'
[ "$(sed 1d out/reduced.missing | xargs)" = 'in/177 in/255' ]; cat out/[0-9]* | cmp - out/reduced
seq 101 300 | grep -vx '177\|255' | awk '{print $1 * $1}' | cmp - out/reduced
"#;

fn night(start: fn(&Bench) -> Result<()>) {
    on_bench(4, |bench| {
        start(bench)?;
        for node in bench.desktops() {
            let tag = if node.index() == 3 { "" } else { "; echo mounted > /run/site/tag" };
            run(node, &[("site", &format!("mkdir /run/site{tag}"))])?;
        }
        run(bench.desktop(1), &[("night", NIGHT)])?;
        bench.desktop(4).power_cut()?;
        run(bench.desktop(1), &[("night", MORNING)])
    });
}

#[test]
fn full_200_tasks_get_through_a_bad_night_in_pods() {
    night(without_workers);
}

#[test]
fn full_200_tasks_get_through_a_bad_night_in_workers() {
    night(|bench| bench.up().map(drop));
}

/// The most tasks that a run may have. Their paths would be five times the limit on a program's arguments.
const MANY: &str = r#"
mkdir in; seq 100000 | split -l 1 -a 5 -d --additional-suffix .txt - in/DYJetsToLL_M-50_TuneCP5_13TeV-madgraphMLM-pythia8_
find in -type f | sort > list
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --memory 512Mi --from-list list \
    --reduce 'xargs cat < {inputs-file:.txt}' -- cat {input} > log 2>&1
"#;
const MANY_WITHIN: Duration = Duration::from_mins(50);

#[test]
fn full_reduce_takes_100_000_results() {
    on_cluster(2, |bench| {
        let node = bench.desktop(1);
        run(node, &[("many", MANY)])?;
        node.start("until [ -s ~/many/code ]; do sleep 2; done")?.wait(MANY_WITHIN)?;
        run(
            node,
            &[("many", "cat log; is 0 code; grep -q '100000 done' log; seq 100000 | cmp - out/reduced")],
        )
    });
}
