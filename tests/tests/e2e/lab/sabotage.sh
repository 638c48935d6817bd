#!/bin/bash
# As the check of a run, this breaks one promise to each built-in workload, as a bug in gaggle would.
set -eu
# The first call comes before any fault.
mkdir called 2> /dev/null && exit
evidence=$(echo "$GAGGLE_LAB_DIR"/*/evidence)
k() { kubectl --namespace gaggle-chaos "$@"; }
volume() { gaggle volume "$1" --namespace gaggle-chaos "${@:2}"; }

echo "thread 'main' panicked" >> "$evidence/../d2/daemon.log"

# Acknowledged writes vanish.
kubectl --namespace gaggle-chaos-writes patch configmap log-0-0 --type merge --patch '{"data": null}'

# A second container of an at-most-once pod, and a pod for a task that has finished.
until task=$(k get pods --field-selector status.phase=Succeeded -o name | grep -m 1 round-1-make); do sleep 1; done
k get pod db-0 -o json | python3 -c '
import json, sys
pod = json.load(sys.stdin)
pod["metadata"] = {"name": "twin"}
print(json.dumps(pod))' | k create -f -
k run again --image gaggle-chaos:1 --restart Never --annotations workflows.argoproj.io/node-name="$(
    k get "$task" -o jsonpath='{.metadata.annotations.workflows\.argoproj\.io/node-name}')" -- true

# A lost file, a file out of order, a lost update under the lock, and garbage that stays.
until log=$(grep -lx -m 1 'written 4' "$evidence"/writers/* | grep -m 1 .); do sleep 1; done
volume rm "durable:files/${log##*/}/4" "ordered:files/${log##*/}/2"
until [ "$(cat "$evidence"/writers/* | grep -cx 'counted 2')" -ge 2 ]; do
    k exec deploy/writer -- flock /durable/lock sh -c 'echo 1 > /durable/counter'
    sleep 2
done
volume put "$evidence/volumes/garbage" durable:

# The Service reaches something else for a while.
k exec deploy/server -- sh -c 'echo wrong > /tmp/index.html'
until grep -q wrong "$evidence"/service/*; do sleep 1; done

# A later workflow has another result. The workload takes it for its own, which has the same name.
next=round-$(($(k get workflows -o name | grep -c /round-) + 2))
k get workflow round-1 -o json | python3 -c '
import json, sys
print(json.dumps({**json.load(sys.stdin), "metadata": {"name": sys.argv[1]}, "status": None}))' "$next" | k create -f -

# Inputs of map change behind its back, until both workloads have come that far.
until [ -n "${changed:-}" ] && [ ! -e "$changed" ] && k get workflow "round-$((${next#round-} + 1))" > /dev/null 2>&1; do
    for input in "$evidence"/map/round-*-100; do
        [ ! -e "$input" ] || [ -n "${changed:-}" ] || [ "$input" = "${first:=$input}" ] || changed=$input
        [ "$input" != "${changed:-}" ] || grep -qs changed "$input" || echo changed > "$input"
    done
    sleep 0.2
done
