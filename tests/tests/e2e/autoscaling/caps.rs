//! The caps that a node has without any option. The `workshop` suite runs pods into such caps, on a node with small ones.

use crate::commands::script;
use anyhow::Result;
use gaggle_lab::bench::Bench;

const CAPS: &str = r#"
of_pods() { for file; do cat /sys/fs/cgroup/{memory/,pids/,}gaggle_*/$file 2> /dev/null || true; done; }
memory=$(($(awk '/MemTotal/ { print $2 }' /proc/meminfo) * 3 / 4 >> 10 << 10))
tasks=$(($(sort -n /proc/sys/kernel/{pid_max,threads-max} | head -1) / 4 * 3))
[ $(of_pods memory.max memory.limit_in_bytes) = $((memory << 10)) ]; [ $(of_pods pids.max) = $tasks ]
# A kernel that does not count swap has neither file.
case $(of_pods memory.swap.max memory.memsw.limit_in_bytes) in '' | 0 | $((memory << 10))) ;; *) exit 1;; esac
[ $(gaggle get node d1 -o 'jsonpath={.status.allocatable.memory}') = ${memory}Ki ]
ok gaggle map --image busybox --on kubernetes.io/hostname=d1 -o out --param n=1 -- sh -c \
    'cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2> /dev/null; df -Pk /dev/shm | tail -{n} | tr -s " " | cut -d" " -f2'
[ "$(xargs < out/n-1)" = "$((tasks / 4)) $memory" ]
"#;

pub(crate) fn pods_leave_a_quarter_to_the_owner(bench: &Bench) -> Result<()> {
    script(bench.desktop(1), "caps", CAPS).map(drop)
}
