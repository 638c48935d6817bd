//! `gaggle map` while its image is built again on d1, which has the containerd store.

use super::BUILD;
use crate::commands::script;
use anyhow::Result;
use gaggle_tests::bench::Bench;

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

pub(super) fn only_a_changed_build_outdates_results(bench: &Bench) -> Result<()> {
    script(bench.desktop(1), "builds", &format!("{BUILD}{CACHED}")).map(drop)
}
