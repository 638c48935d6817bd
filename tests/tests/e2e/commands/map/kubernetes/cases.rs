//! The scripts that run on Kubernetes.

/// Names that a shell could misread, and results of every kind, with and without batches. The claim is created, on a
/// disk of root.
pub(super) const RESULTS: &str = r#"
kubectl label namespace $space pod-security.kubernetes.io/enforce=restricted; disk ReadWriteOnce; chmod 755 $state/disks/$space
mkdir -p in/a code/empty; : > in/empty; head -c 300000 /dev/urandom > "in/it's \"a\" \$(b) \$\$ {{c}} *"; echo tree > in/a/tree
head -c 2000 /dev/urandom > "in/-$(printf 'x\351\ny')"; echo 1 > code/calib; ln -s calib code/link; echo proxy > key
line='cat "$1" > "$2.x"; echo "$1 $2 $V $(cat code/link; ls code; stat -c "%a %u %s" /run/secrets/key)" >> "$2.x"
    case $1 in *tree) mkdir "$2.d"; ln -s nowhere "$2.d/link"; chmod +x "$2.x";; esac'
run() { map --include code --secret key -e "V='{{v}}\$\$" --reduce '{ cat {inputs} 2> /dev/null || true; } | md5sum' "$@" in/a/* in/[!a]* -- sh -c "$line" sh {input} {output}; }
ok run -o out --storage-class $space --storage-size 1Gi --access-mode ReadWriteOnce
says '4 files: 4 done, 0 up to date, 0 failed' 'all tasks run on that node' 'longest time' 'peak memory'; never_says Warning; [ $(pods) = 5 ]
kubectl get jobs -o yaml > jobs; grep 'image: .*@sha256:' jobs; grep podAffinity jobs; no lists secrets map-; soon no lists pods helper
exits 1 grep -r proxy $state/disks/$space
same() { diff -r --no-dereference out $1; [ -x $1/a/tree.x ]; }
(cluster=(--kubeconfig $GAGGLE_DATA_DIR/admin.kubeconfig); ok run -o desktops); same desktops; same out
rm out/empty.x; echo edited > out/reduced
ok run -o out --preview; says '0 would run, 4 up to date' 'send code/calib'; [ ! -e out/empty.x ]
ok run -o out; says '0 done, 4 up to date' 'download: 2 copied'; [ $(pods) = 5 ]
is edited out/.replaced/*/reduced; rm -r out/.replaced; same desktops
ok run -o batched --batch 3 --force; says '4 files in 2 batches' '4 done'; same batched
"#;

/// Inputs in a claim, one of which changes while its task runs. Then a directory of the node.
pub(super) const PLACES: &str = r#"
disk; data=$state/disks/$space-data; mkdir -p $data/{B,C}; echo 1 | tee $data/B/a.root "$data/C/it's.root" $data/C/notes
volume $space-data ReadWriteOnce; claim_on $space-data data ReadWriteOnce
line='cat "$1"; ! touch "$1" 2> /dev/null || exit; if grep -q slow "$1"; then until [ -e /gaggle/inputs/go ]; do sleep 0.2; done; fi'
run() { map -o out 'data:*/*.root' "$@" -- sh -c "$line" sh {input}; }
ok run --storage-class $space --storage-size 1Gi --reduce 'cat {inputs}'; [ -z "$(find $data -group 1000)" ]
says '2 files: 2 done' 'claim data (ReadWriteOnce)'; is 1 "out/C/it's.root"; [ "$(xargs < out/reduced)" = '1 1' ]
cp -p $data/B/a.root then; echo 2 > $data/B/a.root; touch -r then $data/B/a.root
ok run --batch 2; says '1 done, 1 up to date'; is 2 out/B/a.root
echo slow > $data/B/a.root; start -o out --cpu 100m 'data:*/*.root' -- sh -c "$line" sh {input}
soon lists pods 'map-.....-0-.*Running'; echo 3 > $data/B/a.root; touch $state/disks/$space/inputs/go
ends 1; says 'FAILED data:B/a.root: its input changed during the run'; [ ! -e out/B ]; is 2 out/.outdated/B/a.root
exits 1 map -o out 'data:D/*.root' -- cat {input}; says 'cannot read data:D/*.root: no file matches'
exits 1 map -o out data:B -- cat {input}; says 'FAILED data:B' 'Is a directory'
exits 1 map -o out data:../../volume/inputs/go -- cat {input}; says 'cannot contain ".."'
echo own > $state/disks/$space/own; ok map -o out --mount $data:/site gaggle-map:own -- cat {input} /site/C/notes; [ "$(xargs < out/own)" = 'own 1' ]
"#;

pub(super) const FAILURES: &str = r#"
claim; line='case {n} in 2) seq 30 >&2; exit 143;; 3) sleep 100;; 4) exit;; esac; echo {n} > {output}'
exits 1 map -o out --timeout 3 --reduce 'cat {inputs}' --param n=1..4 -- sh -c "$line"
says '1 done, 0 up to date, 3 failed' 'FAILED n=2: Error (exit code 143)' '    30' 'FAILED n=3: timed out after 3 s' 'wrote nothing' '--reduce was not run'
[ "$(ls out)" = n-1 ]; [ $(pods) = 4 ]
exits 1 map -o out --retries 1 --batch 2 --param n=2,5 -- sh -c "$line"; says '1 done, 0 up to date, 1 failed' '    30'; [ $(pods) = 6 ]
exits 1 map -o out --max-fails 1 --param n=2,3 -- sh -c "$line"; says '--max-fails is reached' '1 failed, 1 not run'; never_says 'started again'
"#;

pub(super) const REFUSALS: &str = r#"
kubectl label namespace $space pod-security.kubernetes.io/enforce=baseline; echo 1 > f
exits 2 map -o out f -- cat {input}; says 'has no claim gaggle-map' --storage-class
echo six > r.txt; exits 2 map -o out --packages r.txt f -- cat {input}; says 'COPY ["r.txt"' 'docker push' --image
exits 2 map -o out --in-place f -- cat {input}; says 'bind a claim'
ok map -o out --dry-run f -- cat {input}; says 'Workflow for a gaggle cluster' 'kind: Workflow'
exits 1 map -o out data:f -- cat {input}; says 'has no claim data'
exits 1 map -o out --dry-run data:f -- cat {input}; says 'only a pod can list a claim'
claim
exits 1 map -o out --mount /run f -- cat {input}; says hostPath 'Leave out --mount'; never_says upload
image=busybox:1.36; exits 1 map -o out f -- cat {input}; says 'docker push REGISTRY/busybox:1.36'; soon no lists pods map-
"#;

/// An image of root, and one of this machine's bash and GNU tools under a quota that needs limits.
pub(super) const USERS: &str = r#"
claim; image=root:1
ok map -o out --param n=1 -- sh -c 'id -u; : {n}'; is 0 out/n-1; never_says Warning
kubectl label namespace $space pod-security.kubernetes.io/enforce=restricted
ok map -o out --param n=2 -- sh -c 'id -u; : {n}'; is 1000 out/n-2; says 'run as user 1000'
mkdir -p gnu/bin; cp "$(command -v bash)" gnu/bin/sh; head -c 1000000 /dev/urandom > f
for tool in cat chmod cp dd find ln mkdir mv readlink rm sha256sum sleep stat touch uname; do cp /bin/$tool gnu/bin; done
cp --parents $(ldd gnu/bin/* | grep -o '[[:space:]]/[^ ]*' | sort -u) gnu
image=gnu:1; build() { tar -C gnu -c --mode=a+rX "$@" . | docker import -c 'USER 7' - $image; push $image; }
build --exclude find --exclude stat; exits 1 map -o out f -- cat {input}; says 'the image lacks: find stat'; build
kubectl create quota limits --hard limits.cpu=2; soon lists 'quota limits -o yaml' used
ok map -o out f -- cat {input}; says 'needs a CPU limit'; cmp f out/f
"#;

/// A task waits until the file `go` is among the inputs.
pub(super) const LOSSES: &str = r#"
claim; kubectl create quota small --hard pods=1; soon lists 'quota small -o yaml' used
start -o out --cpu 100m --param n=1,2 -- sh -c 'until [ -e /gaggle/inputs/go ]; do sleep 0.2; done; echo {n}'
soon says 'exceeded quota'; kubectl delete quota small
running() { lists pods "map-.....-$1-.*Running" | cut -d' ' -f1 | grep .; }
soon running 0; soon running 1; kubectl delete pod $(running 0)
kubectl create --raw /api/v1/namespaces/$space/pods/$(running 1)/eviction -f - <<< '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "'$(running 1)'"}}'
kubectl delete $(kubectl get pods -o name | grep helper)
touch $state/disks/$space/inputs/go
ends 0; says '2 tasks: 2 done' 'started again (on d1: the pod was deleted): n=1' 'Eviction API' 'starting another'; [ "$(cat out/* | xargs)" = '1 2' ]
"#;

/// Only d3 has a GPU, and a taint as in a cloud. The scheduler prefers d1, since another pod takes a good part of d3.
pub(super) const ROOMS: &str = r#"
kubectl patch node d3 --subresource status -p '{"status": {"capacity": {"nvidia.com/gpu": "1"}}}'
kubectl taint node d3 nvidia.com/gpu=present:NoSchedule
kubectl run busy --image $image --overrides '{"spec": {"nodeName": "d3", "terminationGracePeriodSeconds": 0,
    "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}}' --command -- sleep 1000
kubectl apply -f - <<< '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "'$space'"},
    "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}'
disk ReadWriteOnce; nodes() { kubectl get pods -l gaggle.dev/map -o 'jsonpath={.items[*].spec.nodeName}' | xargs -n1 | uniq; }
ok map -o out --gpus 1 --storage-class $space --storage-size 1Gi --access-mode ReadWriteOnce --param n=1,2 -- echo {n}; [ "$(nodes)" = d3 ]
ok map -o out --gpus 1 --reduce 'cat {inputs}' --param n=1..3 -- echo {n}; says '1 done, 2 up to date'; soon no lists pods 'scout\|helper'
ok map -o out --gpus 2 --param n=1..3 -- echo {n}; says '0 done, 3 up to date'
start -o out --cpu 100m --gpus 2 --param n=4 -- echo {n}; soon says 'has room for a task' 'Insufficient nvidia.com/gpu'; interrupt
soon no lists pods 'scout\|helper'; kubectl delete pod busy; kubectl taint node d3 nvidia.com/gpu-
"#;

/// The test cuts the power of d3 when `doomed` appears. A cloud then deletes the Node.
pub(super) const PREEMPTED: &str = r#"
claim; kubectl cordon d1
start -o out --cpu 100m --param n=1,2 -- sh -c '[ {n} = 1 ] || until [ -e /gaggle/inputs/go ]; do sleep 0.2; done; echo {n}'
soon is 1 out/n-1; soon lists pods 'map-.....-1-.*Running'; kubectl uncordon d1
touch $state/doomed; soon no test -e $state/doomed; kubectl delete node d3; touch $state/disks/$space/inputs/go
ends 0; says '2 tasks: 2 done' 'started again (on d3' 'starting another'; is 2 out/n-2
"#;

pub(super) const CONTROL: &str = r#"
claim; line='[ {n} = 1 ] || until [ -e /gaggle/inputs/go ]; do sleep 0.2; done; echo {n}'
start -o out --cpu 100m --param n=1,2 -- sh -c "$line"
soon is 1 out/n-1; interrupt; says 'stopped map-'; soon no lists pods helper; soon no lists pods Running
ok map -o out --detach --param n=1,2 -- sh -c "$line"; says ': 1 task'
start -o out --param n=1,2 -- sh -c "$line"; soon says 'following it'; kill -KILL $run; lists pods 'helper.*Running'
touch $state/disks/$space/inputs/go
soon lists pods 'helper.*Completed' || soon lists pods 'helper.*Completed'
ok map -o out --param n=1,2 -- sh -c "$line"; says '0 done, 2 up to date'; is 2 out/n-2; soon no lists pods helper
"#;

/// A context whose parts are in two files, with a program for the token, behind a proxy that cuts long uploads.
pub(super) const CONNECTIONS: &str = r#"
claim; kubectl create rolebinding robot --clusterrole edit --serviceaccount $space:default; mkdir config
kubectl create --raw /api/v1/namespaces/$space/serviceaccounts/default/token -f - <<< '{"spec": {}}' |
    python3 -c 'import json, sys; print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": json.load(sys.stdin)["status"]["token"]}}))' > token
printf '#!/bin/sh\ncat %s/token\n' $PWD > config/login; chmod +x config/login; cp $state/ca.crt config
echo "{clusters: [{name: c, cluster: {server: 'https://$server', certificate-authority: ca.crt, proxy-url: 'http://127.0.0.1:3128'}}]}" > config/one
echo "{contexts: [{name: far, context: {cluster: c, user: u, namespace: $space}}],
    users: [{name: u, user: {exec: {apiVersion: client.authentication.k8s.io/v1, command: ./login, interactiveMode: Never}}}]}" > config/two
openssl req -x509 -newkey rsa:2048 -nodes -CA $state/ca.crt -CAkey $state/ca.key -keyout - -subj /CN=proxy \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 > proxy.pem
python3 $here/proxy.py 3129 $server proxy.pem > secure & secure=$!
python3 $here/proxy.py 3128 $server > tunnels & proxy=$!; trap 'kill $proxy $secure' EXIT; soon grep listening tunnels; soon grep listening secure
KUBECONFIG= gaggle kubeconfig --server $(hostname -I | cut -d' ' -f1) > desktops
HTTPS_PROXY=http://127.0.0.1:3128 ok gaggle --kubeconfig desktops get nodes; no grep tunnel tunnels
HTTPS_PROXY=http://127.0.0.1:3128 ok map -o out --param n=1 -- echo {n}; grep tunnel tunnels
HTTPS_PROXY=https://127.0.0.1:3129 ok map -o out --param n=1 -- echo {n}; grep tunnel secure
HTTPS_PROXY=socks5://127.0.0.1:3128 ok map -o out --param n=1 -- echo {n}; grep socks tunnels
sed "s|: \([a-z]*\.[a-z]*\)\([,}]\)|: $state/\1\2|g; s|user: {client|user: {as: nobody, client|" $state/admin.conf > as
(cluster=(--kubeconfig as -n $space); exits 1 map -o out --param n=1 -- echo {n}); says 'User "nobody" cannot'
export KUBECONFIG=$PWD/config/one:$PWD/config/two
cluster=(--context near); exits 2 map -o out --param n=1 -- echo {n}; says 'no context near; choose one of: far'
cluster=(--context far); head -c 16M /dev/urandom > f; echo 3000000 > limit
has_begun() { find $state/disks/$space/partial -size +4M | grep .; }
start -o out f -- cat {input}; soon has_begun; interrupt
ok map -o out f -- cat {input}; says 'upload: 1 copied'; never_says 'upload: 1 copied (16.00 MiB)'; cmp f out/f
[ -z "$(ls $state/disks/$space/partial)" ]
"#;

/// Each result is random, so a repeated task shows. One is small, one large, and one a tree. `$fail` makes tasks fail.
pub(super) const MOVES: &str = r#"
claim; mkdir -p in/a in/b; for file in a/small a/tree "b/it's large" b/last; do echo 1 > "in/$file"; done
line='[ -z "$(cat /run/secrets/fail)" ] || case $1 in *last) exit 1; esac
    case $1 in *large) head -c 9000 /dev/urandom;; *) head -c 9 /dev/urandom;; esac | base64 > "$2.x"
    case $1 in *tree) mkdir -p "$2.d/empty"; ln -s nowhere "$2.d/link"; esac'
run() { echo $fail > fail; map -o out --secret fail --reduce 'for f in {inputs}; do cat "$f" 2> /dev/null || ls "$f"; done' "$@" in/*/* -- sh -c "$line" sh {input} {output}; }
desktops() { (cluster=(--kubeconfig $GAGGLE_DATA_DIR/admin.kubeconfig); "$@"); }
is_reduced() { (cd out; cat a/small.x; ls a/tree.d; cat a/tree.x b/it*.x b/last.x) | cmp - out/reduced; }
unchanged() { diff -r --no-dereference "$@" before out; }
keep() { rm -rf before; cp -a out before; }
fail=yes; desktops exits 1 run; says '3 done'; keep; fail=
ok run; says 'the results of 3 files from another cluster' '1 done, 3 up to date'; never_says Warning; [ $(pods) = 2 ]
unchanged -x last.x -x reduced; is_reduced; keep
ok run; says '0 done, 4 up to date'; [ $(pods) = 2 ]; unchanged
desktops ok run; says 'the results of 1 file from' '0 done, 4 up to date'; never_says Warning 'workflow map-'; unchanged
# What the directory lacks: a deleted result, an edited one, and that of a changed input.
rm out/a/small.x; rmdir out/a/tree.d/empty; echo edited >> out/b/it*.x; echo 2 > in/b/last
ok run --batch 2; says '4 done'; never_says 'another cluster'; is_reduced
# These results are newer than those that the desktops have stored.
rm out/reduced; keep; desktops ok run; says '0 done, 4 up to date' ': --reduce'; unchanged -x reduced; is_reduced
desktops ok run --force --detach; never_says 'another cluster'; desktops ok run; never_says 'another cluster'; no unchanged; is_reduced
"#;

/// An image that is pushed only after its run, under another name. `blind` has no Docker to ask. The last move is
/// between two claims.
pub(super) const PUSHED: &str = r#"
claim; container=$(docker create busybox); build() { docker commit -c 'USER 5' -c 'ENTRYPOINT ["env", "A=1"]' -c "ENV B=$1" $container own:1; }
blind() { DOCKER_HOST=unix://$PWD/none "$@"; }
desktops() { KUBECONFIG= gaggle map --image own:1 --cpu 100m --keep-entrypoint -o out --param n=$1 -- sh -c 'echo $A $B {n}'; }
institute() { map -o out "${@:2}" --param n=$1 -- env A=1 sh -c 'echo $A $B {n}'; }
publish() { docker tag own:1 $image; push $image; }
image=published:1; build 1; ok desktops 1; publish
ok institute 1,2; says '1 done, 1 up to date'; never_says Warning
blind ok desktops 1,2,3; says '1 done, 2 up to date'; never_says Warning
blind ok institute 1,2,3; says '0 done, 3 up to date'
build 2; publish
ok institute 1,2,3; says 'another cluster has run 2 tasks with the image sha256:' '3 done'; is '1 2 3' out/n-3
volume $space-2 ReadWriteMany; claim_on $space-2 second ReadWriteMany
ok institute 1..4 --volume second; says '1 done, 3 up to date'; never_says Warning
"#;

pub(super) const SKIM: &str = r#"
claim; KUBECONFIG= gaggle image load $scratch/image.tar; docker load -i $scratch/image.tar
image=gaggle-skim:1; push $image; cp $example/{skim,steps}.py .
skim() { map -o $1 --cpu 500m "$data"/*.root --include skim.py --include steps.py --reduce 'python3 steps.py merge {output} {inputs}' \
    -- python3 steps.py select {input} {output}.json; }
map() { gaggle map "${cluster[@]}" --image $image "$@"; }
ok skim institute; says '6 files: 6 done'; [ $(pods) = 7 ]
ok skim institute; says '0 done, 6 up to date'; [ $(pods) = 7 ]
cluster=(--kubeconfig $GAGGLE_DATA_DIR/admin.kubeconfig); ok skim desktops; diff -r institute desktops
mkdir direct; for file in "$data"/*.root; do $scratch/venv/bin/python steps.py select $file direct/${file##*/}.json; done
$scratch/venv/bin/python steps.py merge direct/reduced $(printf 'direct/%s.json ' $(cd "$data"; echo *.root)); diff -r institute direct
"#;

/// d1 holds one task, so both attempts of the other fail on d3.
pub(super) const RETRIED: &str = r#"
claim; cpus=$(kubectl get node d3 -o 'jsonpath={.status.allocatable.cpu}')
start -o out --retries 1 --cpu $((cpus * 600))m --param n=1,2 \
    -- sh -c '[ $GAGGLE_NODE = d1 ] && until [ -e /gaggle/inputs/go ]; do sleep 0.2; done && echo {n}'
soon says 'first failure'; soon says '1 failed'; touch $state/disks/$space/inputs/go
ends 0; says '2 done' '1 task started again (after failing on d3)'
"#;

/// The command follows a Job that has two pages of pods, and then one that has `$many`. All but one are copies that never run.
pub(super) const MANY_PODS: &str = r#"
claim; line='until [ -e /gaggle/inputs/go-{n} ]; do sleep 0.2; done; echo {n}'
follow() {
    ok map -o out --detach --param n=$1 -- sh -c "$line"; job=$(grep -om1 'map-[a-z0-9]\{5\}' ~/said | head -n1)
    soon lists pods "$job-0-.*Running"
    kubectl get pods -l batch.kubernetes.io/job-name=$job -o json | python3 $here/memory.py copy $1 | kubectl create --validate=false -f - > created
    [ $(wc -l < created) = $(($1 - 1)) ]
    # With a quota, the next Job begins with a count of all pods.
    kubectl create quota pods-$1 --hard count/pods=99999; soon lists "quota pods-$1 -o yaml" used; touch $state/disks/$space/inputs/go-0$1
    : > ~/said; python3 $here/memory.py peak peak-$1 gaggle map "${cluster[@]}" --image $image --cpu 100m -o out --param n=$1,0$1 -- sh -c "$line" > ~/said 2>&1 & run=$!
    soon says 'following it'; soon says '1 running'; touch $state/disks/$space/inputs/go-$1
    ends 0; is $1 out/n-$1; is 0$1 out/n-0$1; kubectl delete quota pods-$1
}
follow 1000; follow $many
echo "peak memory: $(cat peak-1000) MiB with 1000 pods, $(cat peak-$many) MiB with $many" | tee ~/costs
[ $(cat peak-$many) -le $(($(cat peak-1000) + 40)) ]
"#;
