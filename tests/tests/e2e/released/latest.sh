#!/bin/bash
# The user's side of latest.rs. It runs one function on a node, in which the volume `data` exists.
set -euxo pipefail
: "${program:?}" "${fixtures:?}"

# Receipts are found by the output directory's path, so that is the same in every test cluster.
mkdir -p /run/user-files
cd /run/user-files
export XDG_CACHE_HOME=$PWD/cache

gaggle() { "$program" "$@"; }

# Inputs and results below and above the 4 KiB that a batch packs, and a result that is a directory.
# shellcheck disable=SC2016
map() {
    local name=$1 task='case $1 in *tree) mkdir "$2"; cp "$1" "$2/copy" ;; *) tac "$1" > "$2" ;; esac'
    shift
    gaggle map --image "$(cat image)" --on kubernetes.io/hostname=d1 --env "RUN=$name" --output "$name" \
        "$@" in/* -- sh -c "$task" sh '{input}' '{output}'
}

same() { diff --recursive --no-dereference "$@"; }

store() {
    mkdir -p in expected/tree files/sub
    echo one > in/small; seq 3000 > in/large; echo leaf > in/tree
    tac in/small > expected/small; tac in/large > expected/large; cp in/tree expected/tree/copy; echo 3 > expected/reduced
    # An image that a cluster from the fixtures lacks, so that no task can run there.
    container=$(docker create busybox true)
    docker commit "$container" > image
    docker rm "$container"
    map single --reduce 'find {inputs} -type f | wc -l'
    map batched --reduce 'find {inputs} -type f | wc -l' --batch 2

    seq 5000 > files/sub/numbers; : > files/empty; ln -s sub/numbers files/link
    echo true > files/run; chmod 755 files/run
    gaggle volume put files data:
    gaggle volume snapshot data monday
    gaggle volume rm -r data:files/sub
    kubectl replace --raw '/api/v1/namespaces/default/persistentvolumeclaims/data/files?path=files/hard&link=files/run' -f - < /dev/null

    kubectl create namespace saved
    gaggle volume create -n saved kept
    gaggle volume put -n saved files kept:
    kubectl create configmap -n saved settings --from-literal=a=b
    gaggle backup -n saved backup
    gaggle volume rm -n saved -r kept:files
    kubectl delete configmap -n saved settings
}

pack() { tar --create --gzip --file "$fixtures/$1-client.tar.gz" .; }

unpack() { tar --extract --gzip --file "$fixtures/$1-client.tar.gz"; }

check() {
    # They expire after a week anyway.
    kubectl delete workflows -l gaggle.dev/map
    # With the receipts marked as another cluster's, the results count without the volume that holds them.
    sed -i 's/"cluster":"gaggle"/"cluster":"another"/' cache/gaggle/receipts/*
    # The line of --reduce had a pipe, so it would run again. Its receipt identifies the earlier result as outdated.
    mkdir expected/.outdated; mv expected/reduced expected/.outdated
    for name in single batched; do
        map "$name" --volume fresh 2>&1 | grep 'has the results of 3 .* from another cluster'
        same expected "$name"
    done
    # Without receipts and local results, they come from the volume and its journals.
    rm -r cache single batched expected/.outdated
    map single | grep '0 done, 3 up to date, 0 failed'
    map batched --batch 2 | grep '0 done, 3 up to date, 0 failed'
    same expected single
    same expected batched
    started=$(kubectl get workflows -l gaggle.dev/map -o name)
    test -z "$started"

    mkdir snapshot restored
    gaggle volume get data@monday:files snapshot
    gaggle restore backup --verify
    gaggle restore backup
    gaggle volume get -n saved kept:files restored
    test "$(kubectl get configmap -n saved settings -o 'jsonpath={.data.a}')" = b
    for copy in snapshot restored; do
        same files "$copy/files"
        test -x "$copy/files/run"
    done
    kubectl exec rival -- sh -c 'test files/run -ef files/hard && test ! -e files/sub'
    gaggle volume check
}

"$@"
