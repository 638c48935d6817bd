//! `gaggle map --local`.

use super::cases::run;
use anyhow::Result;
use gaggle_lab::bench::{Bench, on_bench};

/// `$private` is the private node's directory. A task of `slow` waits if its number is 2, until `gate/open` exists.
const FUNCTIONS: &str = r#"
mkdir gate; chmod 777 gate
slow=(-o out --mount $PWD/gate:/gate --param n=1,2 -- sh -c '[ {n} = 1 ] || until [ -e /gate/open ]; do sleep 0.2; done; echo {n}')
node() { pgrep -xf "gaggle private-node $private"; }
containers() { docker ps "$@" --quiet --filter label=gaggle.dev/node=local | grep .; }
is_at_work() { is 1 out/n-1 && containers; }
is_gone() { no node && no containers --all && [ -z "$(docker ps --all --quiet --filter name=gaggle_erase)" ] && no grep " $private" /proc/mounts; }
"#;

/// On a machine that is also a cluster's node.
const BESIDE: &str = r#"
cluster=$GAGGLE_DATA_DIR private=$PWD/private; unset KUBECONFIG
exits 2 map --local -o out --param n=1 -- echo {n}; says 'needs a directory of its own'; [ ! -e $cluster/commands.lock ]
export GAGGLE_DATA_DIR=$private
exits 1 map -o out --param n=1 -- echo {n}; says 'no gaggle daemon' 'add --local'
exits 2 gaggle-client map --local --image busybox -o out --param n=1 -- echo {n}; says 'only the client'
exits 2 map --local --detach -o out --param n=1 -- echo {n}
DOCKER_HOST=unix://$PWD/none exits 1 map --local -o out --param n=1 -- echo {n}; says 'none does not exist: install'

network() { ip -brief link | cut -d' ' -f1 | grep -v veth; }; before=$(network)
start --local --cpu 100m "${slow[@]}"; soon is_at_work
ss --no-header --all --numeric --processes --tcp --udp | grep "pid=$(node)," | tee sockets
grep LISTEN sockets; no grep -v ' 127\.0\.0\.1:[0-9]* ' sockets; [ "$(network)" = "$before" ]
kill -9 $run; ends 137; soon is_gone

touch gate/open; rm out/n-1
ok map --local "${slow[@]}"; says '1 done, 1 up to date'; never_says Warning passphrase; is 1 out/n-1; is 2 out/n-2; is_gone
exits 1 map "${slow[@]}"; says 'add --local'
GAGGLE_DATA_DIR=$cluster; ok map "${slow[@]}"; says '2 up to date'
"#;

/// A member of the group `docker`, with `/dev/fuse` as udev leaves it.
const USER: &str = r#"
home=/run/home; mkdir $home; mount -t tmpfs home $home; cd $home; mkdir bin; touch bin/gaggle; mount --bind "$(command -v gaggle)" bin/gaggle
mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse; echo > fuse.conf; chmod 644 fuse.conf; mount --bind fuse.conf /etc/fuse.conf
chmod 755 . bin; chown nobody .; umask 022; private=$home/.local/share/gaggle-local
user=(setpriv --reuid nobody --regid nogroup --groups $(stat -c %g /var/run/docker.sock) env -i --default-signal=INT HOME=$home PATH=$home/bin:/usr/bin:/bin)
map() { "${user[@]}" gaggle map --local --image busybox "$@"; }
start() { "${user[@]}" gaggle map --local --image busybox --cpu 100m "$@" > ~/started 2>&1 & run=$!; }
ends() { code=0; wait $run || code=$?; cp ~/started ~/said; cat ~/said; [ $code = $1 ]; }
"#;

const UNPRIVILEGED: &str = r#"
exits 1 map "${slow[@]}"; says 'needs FUSE' user_allow_other; echo user_allow_other > fuse.conf
exits 1 setpriv --reuid nobody --regid nogroup --clear-groups env -i HOME=$home PATH=/usr/bin bin/gaggle map --local --image busybox "${slow[@]}"
says 'join the group `docker`'

# A second command shares the node, and leaves it to the first.
mkdir in; seq 3 > 'in/a b'; seq 5 > in/c
start "${slow[@]}"; soon is_at_work; first=$(node)
memory=$(($(awk '/MemTotal/ { print $2 }' /proc/meminfo) * 3 / 4 >> 10 << 20)) tasks=$(sort -n /proc/sys/kernel/{pid_max,threads-max} | head -1)
docker inspect -f '{{.HostConfig.Memory}} {{.HostConfig.MemorySwap}} {{.HostConfig.PidsLimit}}' $(containers) | sort -u > caps || true
is "$memory $memory $((tasks / 4 * 3 / 4))" caps
ok map -o lines --cpu 100m --in-place --reduce 'cat {inputs}' in/* -- sh -c 'mkdir -p /tmp/x; wc -l < {input}'; never_says starting
[ "$(xargs < lines/reduced)" = '3 5' ]; [ $(node) = $first ]; [ $(stat -c %U lines/reduced) = nobody ]
kill -INT $run; ends 130; says 'stopped map-'; is_gone

# As in a power cut. The earlier run is stopped, so a task that needs all CPUs can start.
start "${slow[@]}"; soon containers; kill -9 $(node) $run; ends 137; flock $private/node.lock true
ok map -o other --cpu $(nproc) --param n=3 -- echo {n}; is 3 other/n-3; is_gone

exits 7 map -o other --shell n=3 --param n=3 -- echo {n} <<< 'exit 7'; is_gone
exits 1 map -o other --include in --param n=4 -- sh -c 'mkdir -p own/in; touch own/in/file; chmod 0 own; echo broken {n} >&2; exit 1'; says 'broken 4'; is_gone
touch gate/open; ok map "${slow[@]}"; says '1 done, 1 up to date'

# The user can delete all that it has stored, and the results still count.
"${user[@]}" rm -r $private; ok map "${slow[@]}"; says '2 up to date'; is_gone
"#;

pub(crate) fn a_private_node_runs_beside_the_clusters(bench: &Bench) -> Result<()> {
    run(bench.desktop(1), &[("local", &format!("{FUNCTIONS}{BESIDE}"))])
}

#[test]
fn full_a_private_node_needs_no_root_and_outlasts_no_command() {
    on_bench(1, |bench| {
        super::script(
            bench.desktop(1),
            "local",
            &format!("{}{USER}{FUNCTIONS}{UNPRIVILEGED}", super::cases::FUNCTIONS),
        )
        .map(drop)
    });
}
