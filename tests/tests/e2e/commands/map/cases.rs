//! What a result depends on, the tasks' environment, parameters, and control of a run.

use super::super::scripts_after;
use anyhow::Result;
use gaggle_lab::bench::{Bench, Desktop, Up};

/// `map` is quick to type and lets many tasks run at once. `start` and `interrupt` are for a run in the background.
pub(crate) const FUNCTIONS: &str = r#"
map() { gaggle map --image "${image:-busybox}" --cpu 100m "$@"; }
start() { : > ~/said; env --default-signal=INT gaggle map --image "${image:-busybox}" "$@" > ~/said 2>&1 & run=$!; }
ends() { code=0; wait $run || code=$?; cat ~/said; [ $code = $1 ]; }
interrupt() { kill -INT $run; ends 130; }
never_says() { for words do ! grep -qF -- "$words" ~/said || return 1; done; }
no() { ! "$@"; }
lists() { gaggle get $1 | grep -- "$2"; }
"#;

const DIRECTORIES: &str = r#"
mkdir run1 run2; echo card | tee run1/card run2/card
ok map -o out --reduce 'ls {inputs}' run*/card -- sh -c 'echo {input}; head -c8 /dev/urandom | md5sum'
says '2 files: 2 done' 'longest time'; never_says Warning entrypoint
grep '/run1/card$' out/run1/card; grep '/run2/card$' out/run2/card
[ "$(tail -n1 out/run1/card)" != "$(tail -n1 out/run2/card)" ]
[ "$(grep -o 'run./card$' out/reduced | sort | xargs)" = 'run1/card run2/card' ]
seq 2000 > run2/card
run() { map -o sealed --volume sealed run2/card -- cat {input}; }
ok run; gaggle volume put run1/card "sealed:tasks/$(gaggle volume ls -R sealed:tasks | grep -o '[0-9a-f]*/output/card')"
ok run; says 'was changed in the volume' '1 done'; cmp run2/card sealed/card
run() { map -o $1 --volume packed --param n=yes -- printf {n}; }
ok run small; gaggle volume get packed:batches all; journal=$(find all -name '*.journal'); sed -i s/eWVz/bm8h/ $journal; grep bm8h $journal
gaggle volume put $journal packed:${journal#all/}
ok run anew; says '1 done'; is yes anew/n-yes
"#;

const WORKING_DIRECTORY: &str = r#"
mkdir -p work/code shared; echo 1.05 > shared/calib; cd work
echo 1 > f; ln -s ../../shared/calib code/calib; ln -s nowhere code/gone
run() { map -o res --include . f -- sh -ec 'cp {input} code/tmp; echo more >> code/tmp; cat code/tmp code/calib; ls'; }
ok run; says 'code/gone -> nowhere is dangling'; [ "$(xargs < res/f)" = '1 more 1.05 code f' ]
ok run; says '1 up to date'
exits 1 map -o empty f -- cp {input} histos.root; says 'FAILED f' 'printed nothing' '{output}' ./histos.root
ok map -o empty f -- sed d {input}; says 'an empty result for f' '{output}'
"#;

/// The image is like CMSSW's: its user is not root, and its entrypoint sets things up.
const ENVIRONMENT: &str = r##"
docker run --name rel busybox sh -ec 'mkdir -p /opt/bin /app/code; echo data > /app/code/file; echo up > /app/up
    printf "#!/bin/sh\nexport JEC=1.05 PATH=\$PATH:/opt/bin\nshift; exec \"\$@\"\n" > /opt/entry.sh
    printf "#!/bin/sh\necho scale=\$JEC\n" > /opt/bin/runit; chmod 755 /opt/entry.sh /opt/bin/runit'
docker commit -c 'USER 1000' -c 'WORKDIR /app/code' -c 'ENTRYPOINT ["/opt/entry.sh", "{{word}} $$"]' rel rel:1
image=rel:1; echo 1 > f
ok map -o out --on kubernetes.io/hostname=d2 --reduce 'cat {inputs}; runit' f -- runit {input}
never_says 'is skipped'; [ "$(xargs < out/reduced)" = 'scale=1.05 scale=1.05' ]
export PASSED='a "b" $(c) {{d}} \n'; echo first-proxy > proxy
line='echo "$PASSED|$SET"; wc -c < /tmp/grid/x509; cp {input} tmp; cat tmp file ../up | xargs; stat -c "%a %u" /run/secrets/proxy /tmp/grid/x509'
run() { map -o out -e PASSED --env SET=x=1 --secret proxy --secret proxy:/tmp/grid/x509 -m 64m f -- sh -ec "$line" ; }
ok run; is "$(printf '%s\n' "$PASSED|x=1" 12 '1 data up' '600 1000' '600 1000')" out/f
no lists secrets map-; gaggle volume get gaggle-map: volume; exits 1 grep -r first-proxy volume
gaggle get workflows,pods -o yaml > objects; no grep -e first-proxy -e "$(base64 proxy)" -e SET=x objects
echo renewed > proxy; ok run; says '1 up to date'
exits 2 map -o out --env UNSET_HERE f -- cat {input}; says 'is not set'
"##;

/// Only d2 has `/run/site`.
const MOUNTS: &str = r#"
exits 1 map -o out --mount /run/typo --param n=1 -- echo {n}; says "didn't have the directory /run/typo"
exits 1 map -o out --mount /run/site --on kubernetes.io/hostname=d1 --param n=1 -- echo {n}; says 'no node has every'
[ ! -e /run/typo ]; soon no lists pods map-pull
ok map -o out --mount /run/site --param n=1..3 -- sh -c 'cat /run/site/file; ! touch /run/site/{n}'; is site out/n-3
start -o out --mount /run/site:/cvmfs:rw --param n=late -- sh -c ': > /cvmfs/asked; until cat /cvmfs/{n}/file; do sleep 1; done'
ends 0; is mounted out/n-late
exits 2 map -o out --volume /cvmfs:/cvmfs --param n=1 -- echo {n}; says --mount
"#;

/// Stands in for autofs.
const SITE: &str = "mkdir /run/site && mount -t tmpfs site /run/site && mount --make-shared /run/site && cd /run/site && \
    echo site > file && mkdir late && echo ready && until [ -e asked ]; do sleep 0.2; done && \
    mount -t tmpfs late late && echo mounted > late/file";

const PARAMETERS: &str = r#"
printf '1.0\r\n$(a) {{b}} "c"\r\n' > values
run() { map -o out --name 'Mass scan' --param "seed=$1" --param x=@values --reduce 'cat {inputs}' -- printf '%s|%s\n' {seed} {x}; }
ok run 007; says '2 tasks: 2 done' 'workflow mass-scan-'; is '007|1.0' out/seed-007_x-1.0
ok run 007,1e3; says '2 done, 2 up to date'
is "$(printf '%s\n' '007|1.0' '007|$(a) {{b}} "c"' '1e3|1.0' '1e3|$(a) {{b}} "c"')" out/reduced
gaggle workflow get @latest > tree; grep 'seed=1e3 x=1.0 ' tree; no grep '.\{140\}' tree
mkdir -p data/mc data/real; seq 2000 > data/mc/a.txt; seq 11 19 > data/real/a.txt
printf '\357\273\277input;first;last\r\ndata/mc/a.txt;1;2\r\ndata/mc/a.txt;3;3\r\n' > ranges.csv
ok map -o ranges --params ranges.csv -- sed -n {first},{last}p {input}; says 'upload: 1 copied'; is 3 ranges/a_first-3_last-3.txt
gaggle volume create data; gaggle volume put data/ data:
run() { map -o stored 'data:*/*.txt' -- head -n1 {input}; }
ok run; never_says upload:; is 11 stored/real/a.txt
echo 5 > data/mc/a.txt; gaggle volume put data/ data:
ok run; says '1 done, 1 up to date'; is 5 stored/mc/a.txt
exits 1 map -o other data:mc -- cat {input}; says 'FAILED data:mc' 'Is a directory'
start -o stored data:mc/a.txt -- sh -c 'sleep 3; cat {input}'; soon says 'workflow map-'
gaggle volume put values data:mc/a.txt; ends 1; says 'its input changed during the run'
for n in $(seq 11); do printf "%0100000d\n" $n; done > long
ok map -o many --param x=@long --reduce 'cat {inputs}' -- echo {x}; says '11 done'; cmp long many/reduced
"#;

const CONTROL: &str = r#"
echo 1 > f1; echo 2 > f2; echo key > key
hang='grep -q 2 {input} && sleep 4321; cat {input}'
start -o out --cpu 100m --secret key f1 f2 -- sh -c "$hang"
soon is 1 out/f1; soon says 'slowest: f2'; interrupt
no lists secrets map-; soon no lists pods 'map-.*\(Running\|Pending\)'
exits 1 map -o out --timeout 2s f1 f2 -- sh -c "$hang"; says '1 up to date, 1 failed' 'FAILED f2: timed out'
exits 1 map -o out --parallel 1 --max-fails 1 --param n=1..9 -- sh -c 'sleep 1; exit {n}'; says '0/9 done' '--max-fails is reached' 'not run;'
exits 1 map -o out -m 16m f1 -- sh -c 'tail /dev/zero {input}'; says 'peak memory: more than 16Mi'
random() { map -o random --reduce 'cat {inputs}' "$@" f1 -- sh -c 'head -c8 /dev/urandom | cat - {input} | md5sum'; }
ok random; before=$(cat random/f1)
ok random --force; says '1 done'; [ "$before" != "$(cat random/f1)" ]; cmp random/f1 random/reduced
for wish in '-m 500Ti:--memory 500Ti' '--gpus 1:--gpus 1' '--on site=moon:label site=moon'; do
    exits 1 map -o out ${wish%:*} f1 -- tac {input}; says 'no node' "${wish#*:}"; never_says upload
done
gaggle kubeconfig > config
ok env -u GAGGLE_DATA_DIR KUBECONFIG=$PWD/config gaggle get nodes; says d2
exits 1 env -u GAGGLE_DATA_DIR KUBECONFIG=$PWD/config gaggle pause; says --kubeconfig
"#;

/// A worker outlasts its terminated workflow, and then another its deleted one, because their process 1 is stopped.
const OUTLASTING: &str = r#"
hang() { start -o out --cpu 100m --on kubernetes.io/hostname=d1 --param n=4322 "$@" -- sleep {n}; }
hold() {
    soon says 'workflow map-'; name=$(grep -oP '^workflow \Kmap-\w+' ~/said); soon pgrep -xf 'sleep 4322'
    held=$(docker inspect -f '{{.State.Pid}}' $(docker ps -qf name=$name -f label=gaggle.dev/container=main))
    kill -STOP $held; interrupt
}
release() { soon says 'a stopped run to end on d1'; sleep 1; never_says 'workflow map-'; kill -CONT $held; }
hang; hold; hang; release
hold; gaggle delete workflow $name --wait=false
ok map -o other --param n=1 -- echo {n}; never_says 'a stopped run'
hang; release; soon says 'workflow map-'; interrupt
"#;

/// Both commands have found no related workflow by the time that they wait for the lock.
const AT_ONCE: &str = r#"
kubectl create -f - <<< '{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "gaggle-map-submit"}}'
run() { map -o $1 --param n=1,2 -- sh -c "echo {n}; head -c8 /dev/urandom" > $1.log 2>&1; }
start -o out --param n=7 -- echo {n}; soon says 'waiting for another'; interrupt; lists leases gaggle-map-submit
before=$(attempts); run a & a=$!; run b & b=$!
for log in a.log b.log; do soon grep 'waiting for another' $log; done
kubectl delete lease gaggle-map-submit; wait $a; wait $b; cat ?.log
[ $(attempts) = $((before + 2)) ]; [ -s a/n-2 ]; diff -r a b; no lists leases gaggle-map-submit
"#;

/// Only d1 ever had the first build under its tag, so d2 must fetch it by its id. Each task uses up its container.
const REBUILT: &str = r#"
docker create --name cal busybox
docker commit -c 'ENV V=old' cal cal:1; docker commit -c 'ENV V=new' cal cal:new
image=cal:1; line='sleep 3; touch /etc/group; echo $V {n}'
kubectl cordon d2
start -o out --parallel 1 --param n=1..3 -- sh -c "$line"
soon lists pods 'map-.*Running'; old=$(docker image inspect --format '{{.Id}}' cal:1)
docker tag cal:new cal:1; soon is 'old 1' out/n-1
kubectl uncordon d2; kubectl cordon d1; ends 0; kubectl uncordon d1
says 'was rebuilt during the run' ' MiB; longest time'; [ "$(cat out/* | xargs)" = 'old 1 old 2 old 3' ]
docker tag $old cal:1; ok map -o out --param n=1..3 -- sh -c "$line"; says '3 up to date'
"#;

/// One task fills d1. Ann's second run must not come before Ben's first.
const SHARES: &str = r#"
cpus=$(gaggle get node d1 -o 'jsonpath={.status.allocatable.cpu}')
for user in ann ben; do gaggle kubeconfig --user $user --role edit -n default > $user; done
whole="-o out --cpu $cpus --on kubernetes.io/hostname=d1"
first=$(gaggle map --kubeconfig ann --image busybox $whole --detach --param a=1..9 -- sh -c 'sleep 600; echo {a}')
second=$(gaggle map --kubeconfig ann --image busybox $whole --detach --param b=1..9 -- sh -c 'sleep 600; echo {b}')
[ "$(gaggle get workflow $first -o 'jsonpath={.metadata.annotations.gaggle\.dev/user}')" = ann ]
soon lists pods "$first.*Running"
start --kubeconfig ben $whole --param c=1 -- echo {c}; soon says 'waiting for a free place, with 1 running task ahead'
gaggle delete pod $(lists pods "$first.*Running" | cut -d' ' -f1); soon says '1 task: 1 done'; ends 0
gaggle workflow terminate $first $second
"#;

/// As where a node has release 0.4.0, or cannot run the worker's program.
pub(crate) fn without_workers(bench: &Bench) -> Result<()> {
    let all = Vec::from_iter(1..=bench.desktops().len());
    bench.up_with(&all, &Up::default().arg("--label").arg("gaggle.dev/workers=false")).map(drop)
}

/// Prepares the node for scripts of `gaggle map`, and returns their first lines.
pub(crate) fn prelude(node: &Desktop) -> Result<String> {
    node.make_kubeconfig()?;
    Ok(format!("export DOCKER_HOST='unix://{}'{FUNCTIONS}", node.engine_socket().display()))
}

pub(crate) fn run(node: &Desktop, named: &[(&str, &str)]) -> Result<()> {
    scripts_after(node, &prelude(node)?, named)
}

pub(crate) fn results_are_what_their_keys_say(bench: &Bench) -> Result<()> {
    let named = [
        ("directories", DIRECTORIES),
        ("clashes", super::output::CLASHES),
        ("outdated", super::output::OUTDATED),
        ("pipes", super::output::PIPES),
        ("working", WORKING_DIRECTORY),
        ("parameters", PARAMETERS),
        ("rebuilt", REBUILT),
        ("once", AT_ONCE),
    ];
    run(bench.desktop(1), &named)
}

pub(crate) fn runs_have_an_environment_and_can_be_controlled(bench: &Bench) -> Result<()> {
    let site = bench.desktop(2).start(SITE)?;
    site.wait_for("ready", gaggle_lab::testing::kube::SOON)?;
    run(
        bench.desktop(1),
        &[
            ("environment", ENVIRONMENT),
            ("mounts", MOUNTS),
            ("control", CONTROL),
            ("shares", SHARES),
            ("outlasting", OUTLASTING),
        ],
    )
}
