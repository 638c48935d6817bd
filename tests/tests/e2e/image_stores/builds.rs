//! `gaggle map` while its image is built again on d1, which has the containerd store.

use super::BUILD;
use crate::commands::script;
use anyhow::Result;
use gaggle_lab::bench::Bench;

const CACHED: &str = r#"
mkdir context; cp "$(command -v busybox)" context; echo 1 > context/version
printf '%s\n' 'FROM scratch' 'COPY busybox /bin/' 'RUN --network=none ["/bin/busybox", "--install", "-s", "/bin"]' 'COPY version /' > context/Dockerfile
rebuild() { (cd context; build ana:1); }
run() { gaggle map --image ana:1 -o out --param n=1 -- sh -c 'cat /version # {n}'; }
rebuild; first=$(image_id ana:1)
ok run; says '1 done'
rebuild; [ $(image_id ana:1) != $first ]
ok run; says '1 up to date'
echo 2 > context/version; rebuild
ok run; says '1 done'; is 2 out/*
"#;

/// The tasks wait for the cordoned node, so no container keeps the build, and no other node has it.
const PINNED: &str = r#"
export KUBECONFIG=$GAGGLE_DATA_DIR/admin.kubeconfig
rebuild() { echo $1 > context/version; (cd context; build pinned:1); }
rebuild 3; kubectl cordon d1
gaggle map --image pinned:1 --on kubernetes.io/hostname=d1 -o pinned --param n=1 -- sh -c 'cat /version # {n}' > ~/said 2>&1 &
is_waiting() { gaggle get pods | grep Pending; }; soon is_waiting
rebuild 4; kubectl uncordon d1
soon says '1 done'; wait $!; is 3 pinned/*
"#;

/// Continues in the directory of [`only_a_changed_build_outdates_results`].
pub(super) fn a_run_keeps_its_build(bench: &Bench) -> Result<()> {
    script(bench.desktop(1), "builds", &format!("{BUILD}{PINNED}")).map(drop)
}

pub(super) fn only_a_changed_build_outdates_results(bench: &Bench) -> Result<()> {
    script(bench.desktop(1), "builds", &format!("{BUILD}{CACHED}")).map(drop)
}
