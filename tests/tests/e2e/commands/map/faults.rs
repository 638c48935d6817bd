//! Runs that lose a node or quorum, or wait for a registry that never answers.

use super::cases::run;
use crate::skim::root;
use anyhow::Context;
use gaggle_lab::bench::on_cluster;
use gaggle_lab::testing::kube::SOON;

/// Starts the command of the example's README in the background.
const SWEEP: &str = r#"
cp -r "$example"/. .
command=$(sed -n '/^gaggle map/,/[^\\]$/p' README.md)
mkdir ~/sweep-state; setsid -f bash -c "$command; echo \$? > ~/sweep-state/code" > ~/sweep-state/said 2>&1
soon grep 'workflow pi-' ~/sweep-state/said
"#;

const SWEPT: &str = r#"
has_ended() { for minute in 1 2 3 4; do soon test -s ~/sweep-state/code && return; done; }
has_ended; cp ~/sweep-state/said ~/said; cat ~/said; is 0 ~/sweep-state/code
says '12 tasks: 12 done' 'started again (on d3: '
is "$(bash -c "$(grep '^for seed' README.md)")" out/reduced
"#;

/// The first command usually starts before the node has noticed the loss. It must then not wait for its first write, which takes
/// 40 s to fail. If the node is quicker, it only repeats the second command's check.
const WITHOUT_QUORUM: &str = r#"
exits 1 timeout 35 gaggle map --image busybox -o out --param n=1 -- echo {n}; says 'no quorum' 'gaggle recover'
soon no kubectl get --raw /readyz
exits 1 map -o out --param n=1 -- echo {n}; says 'no quorum' 'gaggle recover'
"#;

/// The "registry" accepts connections and says nothing.
const SILENT_REGISTRY: &str = r#"
python3 -c 'import socket, time; s = socket.create_server(("127.0.0.1", 5999)); open("listens", "w"); time.sleep(60)' &
registry=$!; image=127.0.0.1:5999/slow:1; soon test -e listens
start -o out --on kubernetes.io/hostname=d1 --param n=1 -- echo {n}; soon lists pods map-pull; interrupt
soon no lists pods map-pull; kill $registry
"#;

/// The task's node is cut off for less than the task's patience.
const LONG_TASK: &str = r#"
setsid -f sh -c '"$@"; echo $? > code' sh gaggle map --image busybox -o out --on kubernetes.io/hostname=d3 --param n=1 \
    -- sh -c 'sleep 70; echo {n}' > log 2>&1
soon grep -E 'slowest: n=1 \([1-9][0-9]s' log; soon grep -E 'slowest: n=1 \([3-9][0-9]s' log
"#;

#[test]
fn a_sweep_survives_a_lost_node_and_a_run_without_quorum_is_refused() {
    on_cluster(3, |bench| {
        let client = bench.desktop(1);
        let victim = bench.desktop(3);
        run(client, &[("registry", SILENT_REGISTRY)])?;
        let starts = victim.start(
            "exec docker events --since 0 --filter event=start --filter label=gaggle.dev/container=main",
        )?;
        let example = format!("example='{}'{SWEEP}", root().join("examples/sweep").display());
        run(client, &[("sweep", &example)])?;
        bench.eventually(SOON, "a task to start on d3", || Ok(!starts.stdout().is_empty()))?;
        victim.power_cut()?;
        run(client, &[("sweep", SWEPT)])?;
        bench.desktop(2).power_cut()?;
        run(client, &[("quorum", WITHOUT_QUORUM)])
    });
}

#[test]
fn full_map_names_the_node_that_it_waits_for() {
    on_cluster(3, |bench| {
        let client = bench.desktop(1);
        run(client, &[("outage", LONG_TASK)])?;
        bench.partition(&[&[1, 2], &[3]])?;
        run(client, &[("outage", "soon grep 'waiting for node d3, which does not answer: it has n=1' log")])
            .context("during the outage")?;
        bench.heal()?;
        run(
            client,
            &[(
                "outage",
                "soon test -s code || soon test -s code; cat log; is 0 code; is 1 out/n-1; no grep 'started again' log",
            )],
        )
    });
}
