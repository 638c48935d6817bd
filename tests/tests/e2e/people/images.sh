# shellcheck shell=bash disable=SC2016,SC2154
# Ben's desktop gets a copy of Ann's image, and he tries to run it.
run_here() { pod "$1" 'cat /notes' 'nodeName: d2,' | sed "s|busybox|'$2'|"; }
prints() { ann gaggle wait "pod/$1" '--for=jsonpath={.status.phase}=Succeeded'; ok ann gaggle logs "$1"; says "$2"; }
run_here copied analysis:1 | ann gaggle apply -f -
prints copied ann-marker
tag=gaggle.internal/ns/$ann/analysis:1
id=$(docker image inspect --format '{{.Id}}' "$tag")
ok ben gaggle image ls -o json; says busybox; never_says analysis; never_says thesis; never_says ann-marker
ok gaggle image ls; says analysis:1; never_says thesis
count=0
for image in thesis:1 analysis:1 "$tag" "docker.io/$tag" "$id" "${id:0:19}" "busybox@$id"; do
    count=$((count + 1))
    run_here "image-$count" "$image" | ben gaggle apply -f -
done
run_here image-0 busybox | sed "s|metadata: {|&annotations: {gaggle.dev/image-builds: '{\"busybox\": {\"$(dpkg --print-architecture)\": \"$id\"}}'}, |" |
    ben gaggle apply -f -
is_refused() { ben gaggle get pod "image-$1" -o yaml | grep -E 'reason: (ErrImagePull|ImagePullBackOff|InvalidImageName)'; }
for number in $(seq 0 "$count"); do soon is_refused "$number"; done
seq -f image-%g 0 "$count" | ben xargs gaggle delete pod
exits 1 ben gaggle map --image thesis:1 -o peek in -- cat /notes '{input}'; says 'cannot get the image'
exits 1 ben gaggle image rm analysis:1 "$tag"; says 'the cluster has no image'
exits 1 ben gaggle image rm analysis:1 -n "$ann"; says orbidden

# His build of the same name is his, whether he runs it or loads it under her tag.
build analysis:1 ben-built
ok ben gaggle map --image analysis:1 -o cuts in -- cat /notes '{input}'; grep ben-built "/var/lib/$ben/cuts/in"
build loaded:1 ben-loaded
mkdir archive; docker save loaded:1 | tar -x -C archive
sed -i "s|loaded:1|$tag|; s|docker.io/library/||" archive/*.json; tar -c -C archive . | gzip > loaded.tgz
ok ben gaggle image load - < loaded.tgz; says 'loaded analysis:1'
ok ben gaggle map --image analysis:1 -o cuts in -- cat /notes '{input}'; grep ben-loaded "/var/lib/$ben/cuts/in"
ok docker run --rm --network none analysis:1 cat /notes; says ben-built
[ "$(docker image inspect --format '{{.Id}}' "$tag")" = "$id" ]

# Finished pods keep an image on a node that has only the cluster's tag for it. A task may have run there too.
run_here far analysis:1 | sed 's/nodeName: d2/nodeName: d1/' | ben gaggle apply -f -
succeeds far
exits 1 ben gaggle image rm analysis:1; says 'removed analysis:1 from d2' 'd1 keeps analysis:1: a container uses it'
ben gaggle delete workflows -l gaggle.dev/map
ben gaggle delete pod far
has_no_tasks() { [ -z "$(ben gaggle get pods -l workflows.argoproj.io/workflow -o name)" ]; }; soon has_no_tasks
ok ben gaggle image rm analysis:1; says 'removed analysis:1 from d1'
