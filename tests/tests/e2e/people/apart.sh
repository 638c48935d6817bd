# shellcheck shell=bash disable=SC2016,SC2154
# Ben tries to read, change and stop Ann's work with gaggle's commands.
ben sh -c 'echo ben > in'
while read -r -a words; do
    exits 1 ben gaggle "${words[@]}" < /dev/null; says orbidden; never_says ann-marker
done << END
get secrets -n $ann
get pods -A
describe pod web -n $ann
logs web -n $ann
exec web -n $ann -- cat /w/index.html
cp -n $ann web:/w/index.html copy
port-forward -n $ann web 8080:80
delete pod web -n $ann
top pods -n $ann
usage -n $ann
volume ls -n $ann
volume get -n $ann gaggle-map: copy
volume put -n $ann in data:
volume rm -r -n $ann data
volume share -n $ann data
volume results -n $ann --older-than 0s --prune
workflow list -n $ann
workflow terminate -n $ann @latest
map -n $ann --image busybox -o out in -- cat {input}
allow-mount /
evict d1 --yes
END
exits 1 ben gaggle volume get "$ann.data:in" -; never_says ann-marker
exits 1 ben sh -c "gaggle kubeconfig --user $ann > kubeconfig"; says orbidden
exits 1 ben gaggle recover --yes; says 'sudo gaggle recover'

# In his own namespace he finds nothing of hers, and her command is not up to date for him.
for words in 'get secrets' 'volume ls' 'workflow list' status 'top nodes' 'get nodes -o yaml' 'usage -o json' 'usage --by workflow'; do
    # shellcheck disable=SC2086
    ok ben gaggle $words; never_says ann-marker
done
ben sh -c 'echo ann-marker > in'
ok ben gaggle map --image busybox -o out --env TOKEN=ann-marker in -- cat '{input}'; says '1 done, 0 up to date'
ok ben gaggle volume results --older-than 0s --prune
soon sh -c "gaggle get pods -n $ann | grep map- | grep Running"

# Her server is closed to his pods on either node, and to his shell on its node. It is open to her own pods.
address=$(gaggle get pod web -n "$ann" -o 'jsonpath={.status.podIP}')
for node in d1 d2; do
    pod "peek-$node" "! timeout 3 wget -qO- $address" "nodeName: $node," | ben gaggle apply -f -
    pod "own-$node" "until timeout 3 wget -qO- $address; do sleep 1; done" "nodeName: $node," | ann gaggle apply -f -
done
exits 28 ben curl --noproxy '*' --max-time 2 "$address"
for node in d1 d2; do
    succeeds "peek-$node"
    ann gaggle wait "pod/own-$node" '--for=jsonpath={.status.phase}=Succeeded'
done
# A port that she publishes is open to all, and only that.
echo '{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 81, nodePort: 30081}]}}' |
    ann gaggle apply -f -
other=$(gaggle get node d1 -o 'jsonpath={.status.addresses[0].address}')
soon ok ben curl --noproxy '*' --fail --max-time 2 "$other:30081"; says ann-marker
exits 28 ben curl --noproxy '*' --max-time 2 "$address"
ann gaggle delete service web
