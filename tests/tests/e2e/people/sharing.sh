# shellcheck shell=bash disable=SC2016,SC2154
# Ann shares a dataset, which costs no copy. Ben can only read it, and only until she stops.
reads() { ben gaggle map --image busybox -o "$1" "$2" -- sh -c 'cat {input}; ! touch {input}.new'; }
ann gaggle volume snapshot data before
ok ann gaggle volume share data --with somebody-else
exits 1 reads shared "$ann.data:in"
ok ann gaggle volume share data --with "$ben"; says "as $ann.data:PATH"
ok ben gaggle volume ls; says "$ann.data" "by $ann"
ok reads shared "$ann.data:in"; is ann-marker /var/lib/"$ben"/shared/in; never_says upload:
ok ben gaggle volume get "$ann.data:in" -; says ann-marker
ben sh -c 'echo ben > in'
for words in "put in $ann.data:" "rm $ann.data:in" "snapshot $ann.data" "ls $ann.data@before"; do
    # shellcheck disable=SC2086
    exits 1 ben gaggle volume $words; says 'only read'
done
exits 1 ben gaggle volume rm -r "$ann.data"
exits 1 ben gaggle volume share "$ann.data"
claim="nodeName: d1, volumes: [{name: v, persistentVolumeClaim: {claimName: $ann.data}}],"
pod writer 'touch /m/new' "$claim" 'volumeMounts: [{name: v, mountPath: /m}],' | ben gaggle apply -f -
pod maker true "$claim" 'volumeMounts: [{name: v, mountPath: /m, readOnly: true, subPath: new}],' | ben gaggle apply -f -
waits_with() { ok ben gaggle describe pod "$1"; says "$2"; }
soon waits_with writer 'mount it with readOnly: true'
soon waits_with maker 'the path is missing'
ben gaggle delete pods writer maker
ok ann gaggle volume ls -R data:; never_says new
ok ann gaggle volume share data --stop
exits 1 ben gaggle volume get "$ann.data:in" -; never_says ann-marker

# The administrator's datasets in `default` are for all logins, but neither its runs nor a workshop's accounts are part of that.
echo common > f; ok gaggle volume create common; says 'all logins can read it'; gaggle volume put f common:
gaggle map --image busybox -o out f -- cat '{input}'
ok reads common common:f; is common /var/lib/"$ben"/common/f
exits 1 ben gaggle volume ls default.gaggle-map:
gaggle invite --users 1
exits 1 gaggle --kubeconfig attendees/attendee-01.kubeconfig volume get common:f -
gaggle get networkpolicy attendee -n attendee-01
ann sh -c 'mkdir raw; echo served > raw/f'
ann sh -c 'echo $$ > source; exec gaggle volume serve raw raw' &
soon ann gaggle volume ls raw:; ann gaggle volume share raw
ok reads served "$ann.raw:f"; is served /var/lib/"$ben"/served/f
kill "$(cat /var/lib/"$ann"/source)"

# A group shares a namespace. Each grant removes the one before, and a kubeconfig from before follows.
gaggle kubeconfig --user "$ben" > laptop
ok gaggle kubeconfig --login "$ann" -n group; says "removed the role edit in the namespace $ann"
kubectl create rolebinding by-hand -n kube-public --clusterrole=view --user="$ben"
ok gaggle kubeconfig --login "$ben" -n group; says "$ben and $ann can read and change" 'through the binding by-hand'
ann gaggle volume create ours
ok gaggle --kubeconfig laptop volume ls; says ours
exits 1 ben gaggle volume ls -n "$ben"; says Forbidden
ok gaggle kubeconfig --login "$ben" --role view; says 'removed the role edit in the namespace group'
exits 1 ben gaggle map --image busybox -n group --param n=1 -o none -- echo '{n}'; says Forbidden
exits 1 ben gaggle get secrets -n group; says Forbidden
exits 1 gaggle kubeconfig --user kube-system --role edit; says 'was not made for kube-system'
