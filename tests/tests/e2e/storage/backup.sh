# shellcheck shell=bash
# The body of a `commands::script`.

piece() { grep -lr "$1" usb/pieces/?; }
flip() { printf X | dd of="$1" bs=1 seek=3 conv=notrunc; }
lacks() { if grep -F -- "$1" ~/said; then false; fi; }
once() { [ "$(grep -oF -- "$1" ~/said | wc -l)" = 1 ]; }
newest() { gaggle restore usb --list | tail -n 1 | cut -d ' ' -f 1; }
deployment() {
    gaggle apply -n lab -f - <<END
{apiVersion: apps/v1, kind: Deployment, metadata: {name: $1}, spec: {replicas: 0, selector: {matchLabels: {app: $1}},
 template: {metadata: {labels: {app: $1}}, spec: {containers: [{name: c, image: busybox}],
  volumes: [{name: v, persistentVolumeClaim: {claimName: $2}}]}}}}
END
}

kubectl create namespace lab
kubectl -n lab create secret generic key --from-literal=word=goose
mkdir -p files/private
for name in first second third; do seq -f "$name %g" 5000 > "files/$name"; done
echo hidden > files/private/note
gaggle volume create -n lab data
gaggle volume put -n lab files/ data:
for change in 'path=hard&link=first' "path=private&attributes=true&mode=$((8#700))"; do
    kubectl replace --raw "/api/v1/namespaces/lab/persistentvolumeclaims/data/files?$change" -f - < /dev/null
done
gaggle volume create -n lab spare
deployment reader data
deployment bystander spare
gaggle apply -n lab -f - <<END
{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk},
 spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /tmp/disk}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: disk},
 spec: {storageClassName: "", volumeName: disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
END
gaggle wait -n lab pvc/disk '--for=jsonpath={.status.phase}=Bound'

# Files that a backup cannot copy fail it and its restore, until they are excluded.
deployment database disk
exits 1 gaggle backup lacking; says 'lacks the files of the claim lab/disk' backup-files=false
ok gaggle restore lacking --list; says INCOMPLETE
exits 1 gaggle restore lacking --verify; says 'claim lab/disk'
exits 1 gaggle restore lacking --to partial; says 'claim lab/disk'
cmp files/first partial/lab/data/first
ok gaggle restore lacking --to partial --only data
gaggle delete -n lab deployment database
exits 1 gaggle restore lacking; says 'claim lab/disk' 'Deployment lab/database' --all-workloads; lacks differs
exits 1 gaggle get -n lab deployment database
kubectl annotate -n lab pvc disk gaggle.dev/backup-files=false
gaggle volume create retained
retained=$(kubectl get pvc retained -o 'jsonpath={.spec.volumeName}')
kubectl patch pv "$retained" -p '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
kubectl delete pvc retained
gaggle wait "pv/$retained" '--for=jsonpath={.status.phase}=Released'
exits 1 gaggle backup lacking; says "volume $retained, which has no claim"; lacks lab/disk
kubectl annotate pv "$retained" gaggle.dev/backup-files=false

# A user's backup is complete with all that the role `edit` can read.
gaggle kubeconfig --user edit --role edit -n lab > edit.kubeconfig
gaggle kubeconfig --user view --role view > view.kubeconfig
soon gaggle --kubeconfig edit.kubeconfig backup -n lab users
ok gaggle restore users --list; says ', cluster '
exits 1 gaggle --kubeconfig view.kubeconfig backup -n default users; says 'kind Secret'

ok gaggle backup usb; lacks deprecated; lacks mode
first=$(newest)

# A backup relies on nothing that is damaged.
flip "$(piece 'first 77')"
truncate -s 9 "$(piece 'second 77')"
rm "$(piece 'third 77')"
for listing in $(piece mtime_ns); do flip "$listing"; done
echo left > usb/pieces/a/.tmpAbCdEf
ok gaggle backup usb; says 'written again: 4'
second=$(newest)
test ! -e usb/pieces/a/.tmpAbCdEf
ok gaggle restore usb --verify; lacks Warning

# An index has a checksum and a copy.
sed -i s/Z29vc2U=/Z29vc2V=/ "usb/backups/$second.json"
exits 1 gaggle restore usb --verify; says "backups/$second.json is damaged" --repair
ok gaggle restore usb --to out; says 'other copy is intact' 'lab/disk were excluded'
grep -q Z29vc2U= out/objects.json
[ "$(stat -c %a out/lab/data/private)" = 700 ]
ok gaggle restore usb --to one --only data:private/note
[ "$(stat -c %a one/lab/data/private)" = 700 ]
ok gaggle volume get -n lab data: got
mkdir plain; [ "$(stat -c %a got/private)" = "$(stat -c %a plain)" ]
cp -r usb bad
truncate -s 99 "bad/backups/$first.json" "bad/copies/$first.json"
exits 1 gaggle restore bad --list; says "$first  DAMAGED" "$second  objects"

# A repair draws on volumes and snapshots, and adds no backup.
flip "$(piece 'first 77')"
rm "$(piece 'second 77')" usb/copies/"$first".json
for listing in $(piece mtime_ns); do rm "$listing" "usb/copies/${listing##*/}"; done
gaggle volume snapshot -n lab data before
gaggle volume rm -n lab data:second
ok gaggle backup usb --repair
[ "$(newest)" = "$second" ]
for name in "$first" "$second"; do ok gaggle restore usb --verify --backup "$name"; done

# A restore takes the newest backup of each namespace.
echo log > wal
gaggle volume put -n lab wal data:
kubectl create configmap deleted
gaggle backup usb
third=$(newest)
kubectl delete configmap deleted
kubectl create configmap added --from-literal=a=b
gaggle backup usb -n default
ok gaggle restore usb --list; once 'only the namespace default'
ok gaggle restore usb --to all; says 'only the namespace default' "backup $third"
cmp wal all/lab/data/wal
grep -q '"name": "added"' all/objects.json
exits 1 grep '"name": "deleted"' all/objects.json
gaggle backup apart -n lab
gaggle backup apart -n default
gaggle volume rm -n lab data:wal
kubectl delete configmap added
ok gaggle restore apart
gaggle volume get -n lab data:wal - | cmp - wal
kubectl get configmap added

# What a restore does not replace fails it, and so does a mixture of two backups.
kubectl patch configmap added -p '{"data": {"a": "c"}}'
mkdir edited; echo LOG > edited/wal; touch -r wal edited/wal
gaggle volume put -n lab edited/wal data:
exits 1 gaggle restore apart; says 'kept lab/data:wal' 'kept the ConfigMap default/added'
gaggle volume get -n lab data:wal - | cmp - edited/wal
exits 1 gaggle restore usb --backup "$first"; says 'lab/data: it was filled from another backup' 'such as wal'
exits 1 gaggle restore usb --backup "$third" --to out; says mixture 'such as second'

# A lost piece holds back only the workloads of its volume.
gaggle delete -n lab deployment reader bystander
gaggle volume rm -n lab data@before
gaggle volume rm -n lab -r data:
flip "$(piece 'first 77')"
exits 1 gaggle backup usb --repair; once 'lab/data:first'; says 'no longer has'
exits 1 gaggle restore usb --backup "$third"
once 'is damaged'; says lab/data:first lab/data:hard 'Deployment lab/reader' --all-workloads
lacks delete; lacks SendRequest
gaggle volume get -n lab data:third - | cmp - files/third
gaggle get -n lab deployment bystander
exits 1 gaggle get -n lab deployment reader
exits 1 gaggle restore usb --backup "$third" --all-workloads
gaggle get -n lab deployment reader

# Pruning.
gaggle volume put -n lab files/first data:
ok gaggle backup usb --repair
exits 2 gaggle backup usb --prune
exits 2 gaggle backup usb --keep 1
exits 2 gaggle backup usb --dry-run
exits 2 gaggle backup usb --prune --keep 0
ok gaggle backup usb --prune --keep 1 --dry-run; says "would remove backup $first"
piece 'second 77'
ok gaggle backup usb --prune --keep 1; says "removed backup $second" 'backups kept: 2'
exits 1 piece 'second 77'
ok gaggle restore usb --verify --backup "$third"
