# shellcheck shell=bash disable=SC2034
# Ann and Ben are two logins that every Debian has.
ann=nobody ben=daemon
PATH=/var/lib/bin:$PATH
export KUBECONFIG=$GAGGLE_DATA_DIR/admin.kubeconfig
sudo() { "$@"; }
as() {
    local login=$1
    shift
    env -C "/var/lib/$login" -u GAGGLE_DATA_DIR -u KUBECONFIG HOME="/var/lib/$login" \
        setpriv --reuid "$login" --regid "$(id -g "$login")" --clear-groups "$@"
}
ann() { as $ann "$@"; }
ben() { as $ben "$@"; }
bens_kubectl() { kubectl --kubeconfig /var/lib/gaggle-logins/$ben.kubeconfig "$@"; }
never_says() { ! grep -F -- "$1" ~/said; }
# pod NAME SCRIPT [POD FIELDS [CONTAINER FIELDS]], where fields end with a comma.
pod() {
    echo "{apiVersion: v1, kind: Pod, metadata: {name: $1, labels: {app: $1}}, spec: {${3:-} restartPolicy: Never,
        terminationGracePeriodSeconds: 0, containers: [{${4:-} name: c, image: busybox, command: [sh, -c, '$2']}]}}"
}
succeeds() { bens_kubectl wait "pod/$1" '--for=jsonpath={.status.phase}=Succeeded' --timeout=60s; }
# build TAG TEXT makes an image whose file /notes has the text.
build() {
    docker run --name build --network none busybox sh -c "echo $2 > /notes"
    docker commit build "$1"
    docker rm build
}
