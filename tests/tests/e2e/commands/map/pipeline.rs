//! Runs whose tasks start while their inputs are still being uploaded.

use super::cases::{run, without_workers};
use anyhow::Result;
use gaggle_lab::bench::{Bench, on_bench};

/// `is_waiting`: the cluster knows of the task whose input is missing. `ran_once`: no task was repeated.
const PODS: &str = r#"
is_waiting() { lists 'pods -o yaml' 'does not exist yet'; }
ran_once() { [ $(pods) = 2 ]; }
"#;

const WORKERS: &str = r#"
is_waiting() { lists 'workflows -o jsonpath={.items[0].status.progress}' '^1/2$'; }
ran_once() { [ $(gaggle get workflows -o name | wc -l) = 1 ] && [ $(attempts) = 2 ]; }
"#;

/// On the slow link, the large file would take minutes.
const BEGIN: &str = r#"
echo 1 > a; head -c 300MB /dev/urandom > b
start -o out a b -- md5sum {input}
has_result() { for minute in 1 2; do soon test -s out/a && return; done; }
has_result; no sh -c 'gaggle volume ls -R gaggle-map:inputs | grep /b$'
soon is_waiting
kill -KILL $run
"#;

/// The kept hash is then falsified: only a run that does not read the file can believe it. No hash is kept of a
/// file that has changed within three seconds.
const CONTINUE: &str = r#"
sums() { map -o out a b -- md5sum {input}; }
is_settled() { [ $(($(date +%s) - $(stat -c %Z b))) -gt 3 ]; }; soon is_settled
ok sums; says 'following it' '0 failed'; ran_once
[ "$(cut -c-32 out/a out/b)" = "$(md5sum a b | cut -c-32)" ]
key() { map --dry-run -o out b -- md5sum {input} | grep inputs/; }
note=$(echo ~/.cache/gaggle/hashes/*)
ln -sf "$(readlink $note | sed 's/[^ ]*$/00000000000000000000/')" $note; key | grep /00000000000000000000/
touch -r b then; printf x | dd of=b conv=notrunc; touch -r then b; key | no grep /00000000000000000000/
"#;

fn kill_during_upload(start: fn(&Bench) -> Result<()>, functions: &str) {
    on_bench(2, |bench| {
        let script = |text| run(bench.desktop(1), &[("pipeline", &format!("{functions}{text}"))]);
        start(bench)?;
        bench.shape_links(20)?;
        script(BEGIN)?;
        bench.shape_links(1000)?;
        script(CONTINUE)
    });
}

#[test]
fn full_map_starts_tasks_during_the_upload_and_resumes_it() {
    kill_during_upload(without_workers, PODS);
}

#[test]
fn full_map_starts_workers_during_the_upload_and_resumes_it() {
    kill_during_upload(|bench| bench.up().map(drop), WORKERS);
}
