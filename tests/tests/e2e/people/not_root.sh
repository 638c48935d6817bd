# shellcheck shell=bash disable=SC2016,SC2154
# Ben tries to reach this node's files.
mkdir -p /run/site/open/inner /run/private; echo site > /run/site/open/file; echo secret > /run/private/file
mount -t tmpfs inner /run/site/open/inner; echo inner > /run/site/open/inner/file
chmod 700 /run/private; ln -s /run/private /run/site/link
mounted() { ben gaggle map --image busybox --mount "$1" -o "$2" --param n=1 -- sh -c "$3; : {n}"; }
exits 1 mounted /run/private:/m seen 'cat /m/file'; says 'sudo gaggle allow-mount /run/private`'
exits 1 mounted /run/site/open:/m seen 'cat /m/file'; says 'sudo gaggle allow-mount /run/site/open`'
ok gaggle allow-mount /run/site; says /cvmfs /run/site
ok mounted /run/site/open:/m seen 'cat /m/file /m/inner/file; ! touch /m/new'
is "$(printf 'site\ninner')" /var/lib/"$ben"/seen/n-1
is inner /run/site/open/inner/file
exits 1 mounted /run/site:/m:rw written 'touch /m/new'; says 'sudo gaggle allow-mount /run/site:rw`'

read_only='volumeMounts: [{name: v, mountPath: /m, readOnly: true}],'
waits_with() { ok ben gaggle describe pod "$1"; says "$2"; }
pod link 'cat /m/file' 'nodeName: d2, volumes: [{name: v, hostPath: {path: /run/site/link}}],' "$read_only" | ben gaggle apply -f -
pod absent true 'nodeName: d2, volumes: [{name: v, hostPath: {path: /run/site/new, type: DirectoryOrCreate}}],' "$read_only" |
    ben gaggle apply -f -
for name in link absent; do soon waits_with $name 'a link leads out'; done
[ ! -e /run/site/new ]

# A volume that the administrator has left unbound, which is bound only after Ben's pod was admitted.
pod claimed 'cat /m/file' 'nodeName: d2, volumes: [{name: v, persistentVolumeClaim: {claimName: host}}],' "$read_only" | ben gaggle apply -f -
size='accessModes: [ReadWriteOnce], storageClassName: manual'
echo "{apiVersion: v1, kind: PersistentVolume, metadata: {name: host}, spec: {$size, capacity: {storage: 1Gi}, hostPath: {path: /run/private}}}" |
    gaggle apply -f -
echo "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: host}, spec: {$size, resources: {requests: {storage: 1Gi}}}}" |
    ben gaggle apply -f -
soon waits_with claimed 'sudo gaggle allow-mount /run/private'
ben gaggle delete pods link absent claimed

# A workflow's pods are known only when it runs, also if a CronWorkflow starts it.
template='entrypoint: t, podSpecPatch: "{hostPID: true}", templates: [{name: t, container: {image: busybox, command: ["true"]}}]'
ben gaggle apply -f - << END
{apiVersion: argoproj.io/v1alpha1, kind: Workflow, metadata: {name: patched},
 spec: {$template, workflowMetadata: {annotations: {gaggle.dev/unprivileged: ""}}}}
---
{apiVersion: argoproj.io/v1alpha1, kind: CronWorkflow, metadata: {name: cron}, spec: {schedule: "@every 2s", workflowSpec: {$template}}}
END
is_refused() { ok ben gaggle get "$(ben gaggle get workflows -o name | grep -m1 "/$1")" -o yaml; says 'only the administrator may use'; }
for name in patched cron-; do soon is_refused $name; done
ben gaggle delete cronworkflow cron
[ "$(gaggle get pods -n "$ben" -o yaml | grep -c hostPID)" = 0 ]

# An NFS server believes a client that comes from a port of the node's root.
for node in d1 d2; do
    pod "nfs-$node" 'nc -ll -p 2049 -e netstat -tn' "nodeName: $node, hostNetwork: true," | gaggle apply -f -
done
pod client 'sleep 600' 'nodeName: d2,' | ben gaggle apply -f -
ben gaggle wait pod/client --for=condition=Ready
client=$(docker inspect --format '{{.State.Pid}}' "$(docker ps -qf label=gaggle.dev/pod-name=client | head -1)")
connects() {
    address=$(gaggle get node "$1" -o 'jsonpath={.status.addresses[0].address}')
    nsenter --net --target "$client" curl --noproxy '*' --max-time 5 --local-port "$2" "telnet://$address:2049" < /dev/null
}
soon ok connects d1 700-799; grep -E ':2049 +[^ ]+:[0-9]{4,} +ESTABLISHED' ~/said
soon ok connects d2 7000-7099
exits 7 connects d2 700-799
gaggle delete pods nfs-d1 nfs-d2

# The administrator's own pods may do all this, even beside Ben's. He cannot get into them.
pod root 'cat /m/file; sleep 600' 'nodeName: d2, hostPID: true, volumes: [{name: v, hostPath: {path: /run/private}}],' "$read_only" |
    gaggle apply -n "$ben" -f -
gaggle wait -n "$ben" pod/root --for=condition=Ready
ok gaggle exec -n "$ben" root -- cat /m/file; says secret
exits 1 ben gaggle exec root -- cat /m/file; says 'only the administrator may enter'
gaggle delete -n "$ben" pod root
