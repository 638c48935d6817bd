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
ok gaggle backup usb; says 'lab/disk are not in the backup'; lacks deprecated; lacks mode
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
ok gaggle restore usb --to out; says 'other copy is intact' 'no files of the claim lab/disk'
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

# A backup of one namespace says so.
echo log > wal
gaggle volume put -n lab wal data:
gaggle backup usb
third=$(newest)
gaggle backup usb -n default
ok gaggle restore usb --list; once 'only the namespace default'
ok gaggle restore usb --to none; says 'only the namespace default' "--backup $third"

# A mixture of two backups is named.
ok gaggle restore usb --backup "$first"; says 'lab/data was filled from another backup' 'such as wal'
ok gaggle restore usb --backup "$third" --to out; says mixture 'such as second'

# A lost piece holds back only the workloads of its volume.
gaggle delete -n lab deployment reader bystander
gaggle volume rm -n lab data@before
gaggle volume rm -n lab -r data:
flip "$(piece 'first 77')"
exits 1 gaggle backup usb --repair; once 'lab/data:first'; says 'no longer has'
exits 1 gaggle restore usb --backup "$third"
once 'is damaged'; says lab/data:first lab/data:hard 'Deployment lab/reader' --all-workloads 'claim lab/disk'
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
