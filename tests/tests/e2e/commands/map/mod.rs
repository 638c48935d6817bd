//! `gaggle map` on generated files.

pub(crate) mod cases;
mod faults;
mod in_place;
mod inputs;
mod kubernetes;
pub(crate) mod local;
pub(crate) mod model;
mod output;
pub(crate) mod overnight;
pub(crate) mod packages;
mod pipeline;
mod rescue;
mod root;
mod software;
mod storage;
pub(crate) mod workers;

use super::{script, scripts};
use anyhow::Result;
use gaggle_lab::bench::{Bench, Image, on_cluster};

/// The command records the name that it sees, its other arguments and the content.
const NAMES: &str = r#"
mkdir -p in/a in/b
echo 1 > in/a/same.txt; echo 2 > in/b/same.txt; echo 3 > "in/it's \"a\" b*.txt"; echo 4 > 'in/$(HOME) $$ `id` \n.txt'
echo 5 > 'in/{{pod.name}} {{=1}} {output}'; echo 6 > "in/-$(printf 'latin\351\nline')"
printf '%s\n' 'printf "%s|" "${1##*/}" "$3" "$4" > "$2"; cat "$1" >> "$2"' > tool.sh
run() {
    gaggle map --image tool:1 --cpu 100m --include tool.sh -o out "$@" in/?/* in/[!ab]* -- sh tool.sh {input} {output} '' '{{x}} $(HOME)$$'
}
ok run --reduce 'cat {inputs} | grep -ao ".$" | grep [0-9] | sort | xargs > {output}.txt'
says '6 files: 6 done, 0 up to date, 0 failed'
for file in in/?/* in/[!ab]*; do is "${file##*/}"'||{{x}} $(HOME)$$|'"$(cat "$file")" "out/${file#in/}"; done
is '1 2 3 4 5 6' out/reduced.txt
before=$(attempts); [ $before = 6 ]
rm out/a/same.txt; touch in/b/same.txt
ok run; says '0 done, 6 up to date'; [ -s out/a/same.txt ]; [ $(attempts) = $before ]
echo 7 > in/b/same.txt
ok run; says '1 done, 5 up to date' 'upload: 1 copied'; grep 7 out/b/same.txt; [ $(attempts) = $((before + 1)) ]
before=$(pods); run --dry-run > workflow.yaml; ok gaggle workflow lint workflow.yaml; [ $(pods) = $before ]
"#;

/// A placeholder inside a script; each change runs the one file again. The user has `edit` in one namespace.
const CHANGES: &str = r#"
name='a; touch $(x) "b".txt'; echo text > "$name"; echo 1 > extra
gaggle apply -f - <<END
{apiVersion: v1, kind: Namespace, metadata: {name: lab}}
END
gaggle kubeconfig --user ann --role edit -n lab > ann
run() { gaggle --kubeconfig ann map --image tool:1 -o out --include extra "$name" -- sh -c "$1"; }
ok run 'cat {input} > {output}.x'; says '1 done'; is text "out/$name.x"
ok run 'cat {input} extra'; says '1 done'; is "$(printf 'text\n1')" "out/$name"
echo 2 > extra
ok run 'cat {input} extra'; says '1 done'; grep 2 "out/$name"
gaggle image load ~/tool-2.tar
ok run 'cat {input} extra'; says '1 done'
ok run 'cat {input} extra'; says '1 up to date'
mkdir own; chown nobody own
for place in own/new/out other; do SUDO_UID=$(id -u nobody) ok gaggle --kubeconfig ann map --image tool:1 -o $place extra -- cat {input}; done
[ "$(stat -c %U own/new own/new/out own/new/out/extra other other/extra | xargs)" = 'nobody nobody nobody root root' ]
exits 1 gaggle --kubeconfig ann map -n default --image tool:1 -o out extra -- cat {input}; says Forbidden
exits 1 gaggle --kubeconfig ann image rm tool:1; says 'no image tool:1 that you may remove'
"#;

const FAILURES: &str = r#"
echo bad > 1; echo good > 2; echo lazy > 3
line='case $(cat {input}) in lazy) exit;; esac; mkdir {output}; cp {input} {output}/copy; seq 100 130; grep good {input}'
run() { gaggle map --image tool:1 --cpu 100m -o out --reduce 'ls {inputs} | grep -c copy' "$@" 1 2 3 -- sh -ec "$line"; }
before=$(attempts)
exits 1 run --parallel 1
says '1 done, 0 up to date, 2 failed' 'FAILED 1: Error (exit code 1)' '    130' 'FAILED 3' 'wrote nothing' '--reduce was not run'
[ "$(ls out)" = 2 ]; is good out/2/copy; [ $(attempts) = $((before + 3)) ]
echo good too > 3
exits 1 run --retries 1; says '1 done, 1 up to date, 1 failed' '    130'; [ $(attempts) = $((before + 6)) ]
echo good now > 1
ok run; says '1 done, 2 up to date, 0 failed'; is 3 out/reduced
exits 2 gaggle map --image tool:1 -o . 1 -- cat {input}; says 'would overwrite the input'
exits 2 gaggle map --image tool:1 -o out 1 -- cat; says '{input}'
exits 1 gaggle map --image tool:1 -o out absent -- cat {input}; says 'cannot read absent'
"#;

const DETACHED: &str = r#"
printf 'root://host.invalid//a/x.root\r\nhttps://host.invalid/b/x.root?a=$(b)&c={{d}}\r\n' > list
run() { gaggle map --image tool:1 --cpu 100m -o out --from-list list "$@" -- sh -c 'sleep 1; echo "$1"' sh {input}; }
before=$(attempts)
ok run --detach; [ -z "$(ls out)" ]
ok run; says '0 failed'; [ $(attempts) = $((before + 2)) ]
is root://host.invalid//a/x.root out/a/x.root; is 'https://host.invalid/b/x.root?a=$(b)&c={{d}}' out/b/x.root
exits 2 gaggle map --image tool:1 -o out --from-list list -- sh -c 'echo {input}'; says 'an argument of its own'
"#;

/// A program that exits with 0 when it is told to stop has not finished its file.
const INTERRUPTED: &str = r#"
echo 1 > f
printf '%s\n' 'trap "exit 0" TERM; echo half > $2; echo started; sleep 300 & wait' > slow.sh
start() { env --default-signal=INT gaggle map --image tool:1 -o out --include slow.sh f -- sh slow.sh {input} {output} > ~/said 2>&1 & }
is_at_work() { name=$(grep -o 'map-[a-z0-9]*' ~/said | head -1); gaggle workflow logs "$name" | grep started; }
for round in 1 2; do
    : > ~/said; start; soon is_at_work
    kill -INT $!; code=0; wait $! || code=$?; [ $code = 130 ]; says "stopped $name"
    exits 1 gaggle workflow wait $name
done
[ -z "$(ls out)" ]
"#;

/// A command was killed while it held the lock. Then a user who may not take the lock.
const LOCK: &str = r#"
gaggle apply -f - <<< '{apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: gaggle-map-submit}}'
ok gaggle map --image tool:1 -o out --param n=1 -- echo {n}; says 'waiting for another' '1 done'
gaggle apply -f - <<END
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: no-leases},
 rules: [{apiGroups: ["", argoproj.io], resources: ["*"], verbs: ["*"]}]}
END
gaggle kubeconfig --user ben --role no-leases -n default > ben
exits 1 gaggle --kubeconfig ben map --image tool:1 -o out --param n=2 -- echo {n}; says 'without its lock' 'delete Leases'
"#;

/// No node has the image at first. Its build must be known before the first run, or the second would repeat it.
const PULLED: &str = r#"
echo 1 > f
docker create --name base busybox:1.36; docker commit -c 'USER nobody' base $registry/pulled:1
docker push $registry/pulled:1; docker image rm $registry/pulled:1
is_unknown() { ! gaggle image ls | grep pulled; }; soon is_unknown
exits 1 gaggle map --image $registry/absent:1 -o out f -- cat {input}; says 'cannot get the image' 'gaggle image load'
ok gaggle map --image $registry/pulled:1 -o out f -- cat {input}; says '1 done'
ok gaggle map --image $registry/pulled:1 -o out f -- cat {input}; says '1 up to date'
is_clean() { ! gaggle get pods | grep map-pull; }; soon is_clean
exits 1 gaggle image rm $registry/pulled:1; says 'a container uses it'
ok gaggle map --image $registry/pulled:1 -o out --reduce 'cat "{inputs}"; id -un' f -- cat {input}; says '1 up to date'
is "$(printf '1\nnobody')" out/reduced
ok gaggle delete workflows -l gaggle.dev/map=gaggle-map; ok gaggle volume rm -r gaggle-map
is_gone() { ! gaggle get pvc gaggle-map; }; soon is_gone
ok gaggle map --image $registry/pulled:1 -o out f -- cat {input}; says '1 up to date'
ok gaggle map --image $registry/pulled:1 -o anew f -- cat {input}; says '1 done'
"#;

/// The client program, with only a user's kubeconfig. Its results are those of `gaggle map`.
const CLIENT: &str = r#"
gaggle kubeconfig --user bea --role edit -n default > bea; mkdir in; echo laptop > in/f
client() { env -u GAGGLE_DATA_DIR HOME=$PWD KUBECONFIG=bea gaggle-client "$@"; }
ok client map --image tool:1 -o out in/f -- cat {input}; says '1 done'; is laptop out/f
ok gaggle map --image tool:1 -o again in/f -- cat {input}; says '1 up to date'
ok client volume put in gaggle-map:; ok client volume get gaggle-map:in back; is laptop back/in/f
exits 3 client run client --image tool:1 --rm --command -- sh -c 'echo early; exit 3'; says early
exits 1 client get pods -n kube-system; says Forbidden
exits 2 client rollout status deploy/web; says 'kubectl'
exits 2 client up
ln -s "$(command -v gaggle-client)" argo; KUBECONFIG=bea ok ./argo list; says Succeeded
"#;

fn prepare(bench: &Bench) -> Result<()> {
    let image = |label: &str| bench.image(&Image { label: label.into(), ..Image::named(&["tool:1"]) });
    bench.desktop(2).gaggle(&format!("image load '{}'", image("1")?.display()))?.ok()?;
    script(bench.desktop(1), "", &format!("cp '{}' tool-2.tar", image("2")?.display())).map(drop)
}

pub(crate) fn map_runs_only_what_failed_or_changed(bench: &Bench) -> Result<()> {
    prepare(bench)?;
    scripts(
        bench.desktop(1),
        &[("names", NAMES), ("failures", FAILURES), ("changes", CHANGES), ("client", CLIENT)],
    )
}

#[test]
fn full_map_detaches_stops_and_pulls() {
    on_cluster(2, |bench| {
        prepare(bench)?;
        let (node, registry) = (bench.desktop(1), bench.registry()?);
        let socket = node.engine_socket();
        let pulled = format!(
            "registry={}; export DOCKER_HOST='unix://{}'{PULLED}",
            registry.address(),
            socket.display()
        );
        scripts(
            node,
            &[("detached", DETACHED), ("lock", LOCK), ("pulled", &pulled), ("interrupted", INTERRUPTED)],
        )
    });
}
