#!/bin/bash
# A Kubernetes node inside a test node, without DNS, kube-proxy or a storage provisioner. Runs until the test node ends.
# Usage, in a mount namespace of its own: node.sh PROGRAMS STATE ADDRESS SERVER REGISTRY
# The node whose ADDRESS is SERVER comes first. It runs the control plane, and writes admin.conf and ann.conf to STATE. Ann has
# no role. Images without a host come from REGISTRY, which must have `pause`.
set -eu
programs=$1 state=$2 address=$3 server=$4 registry=$5
PATH=$programs/bin:$PATH
node=$(hostname)
mkdir -p "$state/$node"/{lib,log,cni,hosts/docker.io}; cd "$state"

# identity NAME SUBJECT: a key, a certificate and a kubeconfig.
identity() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA ca.crt -CAkey ca.key -keyout "$1.key" -out "$1.crt" \
        -subj "$2" -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$address"
    cat > "$1.conf" << END
apiVersion: v1
kind: Config
current-context: institute
contexts: [{name: institute, context: {cluster: institute, user: $1}}]
clusters: [{name: institute, cluster: {server: "https://$server:6443", certificate-authority: ca.crt}}]
users: [{name: $1, user: {client-certificate: $1.crt, client-key: $1.key}}]
END
}
if [ "$address" = "$server" ]; then
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.crt -subj /CN=institute
    openssl genrsa -out tokens.key 2048
    identity admin /O=system:masters/CN=admin
    identity ann /CN=ann
    identity controller /CN=system:kube-controller-manager
    identity scheduler /CN=system:kube-scheduler
fi
identity "$node" "/O=system:nodes/CN=system:node:$node"

cd "$node"
printf 'server = "http://%s"\n[host."http://%s"]\n' "$registry" "$registry" > hosts/docker.io/hosts.toml
cat > containerd.toml << END
version = 2
root = "/var/lib/containerd"
state = "/run/kubernetes/containerd"
# These would write to /opt and load a kernel module.
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc.address = "/run/kubernetes/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$programs/lib/cni", conf_dir = "$PWD/cni"}
registry = {config_path = "$PWD/hosts"}
END
cat > cni/pods.conflist << END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/kubernetes/containerd.sock
authentication: {x509: {clientCAFile: $state/ca.crt}}
tlsCertFile: $state/$node.crt
tlsPrivateKeyFile: $state/$node.key
volumePluginDir: /var/lib/volume-plugins
oomScoreAdj: 0
failCgroupV1: false
failSwapOn: false
cgroupDriver: cgroupfs
cgroupsPerQOS: false
enforceNodeAllocatable: []
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
END

# The kubelet has fixed paths in these.
mount --bind lib /var/lib
mount --bind log /var/log
# It also insists on kernel settings that are the whole machine's. It gets plain files for those, and the rest read-only.
for group in vm kernel; do mount --bind -o ro /proc/sys/$group /proc/sys/$group; done
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" > "$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

cd "$state"
start() { "$@" > "$node/log/$1" 2>&1 & }
await() { until kubectl --kubeconfig admin.conf --request-timeout 5s "$@"; do sleep 0.5; done; }
start containerd --config "$node/containerd.toml"
if [ "$address" = "$server" ]; then
    start etcd --data-dir /var/lib/etcd
    # The feature that is turned off needs a newer etcd than conda-forge has.
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --authorization-mode Node,RBAC \
        --service-cluster-ip-range 10.96.0.0/16 --feature-gates SizeBasedListCostEstimate=false \
        --tls-cert-file admin.crt --tls-private-key-file admin.key --client-ca-file ca.crt \
        --kubelet-client-certificate admin.crt --kubelet-client-key admin.key --kubelet-preferred-address-types InternalIP \
        --service-account-issuer institute --service-account-key-file tokens.key --service-account-signing-key-file tokens.key
    await get --raw /readyz
    start kube-controller-manager --kubeconfig controller.conf --leader-elect=false --secure-port 0 --use-service-account-credentials \
        --service-account-private-key-file tokens.key --root-ca-file ca.crt --flex-volume-plugin-dir /var/lib/volume-plugins
    start kube-scheduler --kubeconfig scheduler.conf --leader-elect=false --secure-port 0
fi
# The kubelet exits if its runtime does not answer.
until ctr --address /run/kubernetes/containerd.sock version; do sleep 0.1; done
start kubelet --config "$state/$node/kubelet.yaml" --kubeconfig "$node.conf" --node-ip "$address"
await wait --for=condition=Ready "node/$node"
await get serviceaccount default
echo 'the node is ready'
wait
