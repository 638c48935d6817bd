# shellcheck shell=bash disable=SC2154
running() { gaggle get pod service -o 'jsonpath={.metadata.uid} {.status.containerStatuses[0].containerID} {.status.phase}'; }
before=$(running)
gaggle volume ls -R gaggle-map:tasks -o json > stored
# They are no longer root, but still share everything.
exits 1 ben gaggle map --image busybox --mount /var/lib:/m --param n=1 -o seen -- ls /m '{n}'; says allow-mount
ok ben gaggle volume ls gaggle-map:
ok gaggle status; says "$ann" "$ben" 'sudo gaggle kubeconfig --upgrade'

ok gaggle kubeconfig --upgrade
says "$ann has the role edit in the namespace $ann" "$ben has the role edit in the namespace $ben" 'sudo gaggle allow-mount /run/site`'
ok gaggle status; never_says --upgrade
ok gaggle kubeconfig --upgrade; says 'up to date'

[ "$(running)" = "$before" ]; [[ $before = *Running ]]
gaggle volume ls -R gaggle-map:tasks -o json | cmp - stored
exits 1 ben gaggle volume ls -n default gaggle-map:; says Forbidden
exits 1 ben gaggle volume ls gaggle-map:
ok ben gaggle volume get data:f -; says dataset
ok ann gaggle map --image busybox -o out in -- cat '{input}'; says '0 done, 1 up to date'
is ann-marker /var/lib/"$ann"/out/in

# The image that a stored pod names stays with its namespace, and no other is listed.
images() { gaggle image ls > ~/said; grep 'service:1 .* default$' ~/said; }
soon images; never_says thesis
ok ben gaggle image ls; never_says service:1
