//! A namespace with all the rules of a managed cluster.

/// The user is a ServiceAccount, whose token a plugin fetches. `expire` makes the present one invalid, and `throttle` has
/// the API answer it with 429. The image has GNU tools with an old `dd`, and an entrypoint. `mirror` starts its registry.
pub(super) const RULES: &str = r#"
address=$(hostname -I | cut -d' ' -f1); disk; chmod 755 $state/disks/$space; trap 'kill $(jobs -p)' EXIT
kubectl label namespace $space pod-security.kubernetes.io/enforce=restricted
kubectl apply -f - <<< '{"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "sizes"}, "spec": {"limits": [{"type": "Container",
    "min": {"cpu": "150m", "memory": "100Mi"}, "default": {"cpu": "2", "memory": "128Mi"}, "maxLimitRequestRatio": {"cpu": "4"}}]}}'
kubectl create quota small --hard limits.cpu=2,count/pods=${max_pods:-4},count/jobs.batch=2; soon lists 'quota small -o yaml' used
openssl req -x509 -newkey rsa:2048 -nodes -CA $state/ca.crt -CAkey $state/ca.key -keyout - -subj /CN=webhook \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:$address > webhook.pem
python3 $here/institute.py webhook $address webhook.pem > webhook & soon grep listening webhook
kubectl create -f - <<< '{"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration", "metadata": {"name": "rules"},
    "webhooks": [{"name": "rules.institute.invalid", "admissionReviewVersions": ["v1"], "sideEffects": "None",
    "clientConfig": {"url": "https://'$address':8443", "caBundle": "'$(base64 -w0 $state/ca.crt)'"},
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "'$space'"}},
    "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}]}]}'

kubectl create rolebinding robot --clusterrole edit --serviceaccount $space:robot
expire() {
    kubectl delete serviceaccount robot --ignore-not-found; kubectl create serviceaccount robot
    kubectl create --raw /api/v1/namespaces/$space/serviceaccounts/robot/token -f - <<< '{"spec": {"expirationSeconds": 86400}}' | python3 -c 'import json, sys
print(json.dumps({"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": json.load(sys.stdin)["status"]["token"]}}))' > token
}
expire; printf '#!/bin/sh\necho >> %s/logins; cat %s/token\n' $PWD $PWD > login; chmod +x login
echo "{current-context: c, clusters: [{name: c, cluster: {server: 'https://$server', certificate-authority: $state/ca.crt}}],
    contexts: [{name: c, context: {cluster: c, user: u, namespace: $space}}],
    users: [{name: u, user: {exec: {apiVersion: client.authentication.k8s.io/v1, command: ./login, interactiveMode: Never}}}]}" > robot.conf
cluster=(--kubeconfig robot.conf)
flow=/apis/flowcontrol.apiserver.k8s.io/v1
kubectl create --raw $flow/prioritylevelconfigurations -f - <<< '{"metadata": {"name": "jail"}, "spec": {"type": "Limited",
    "limited": {"nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}}}}'
throttle() {
    kubectl create --raw $flow/flowschemas -f - <<< '{"metadata": {"name": "jail"}, "spec": {"matchingPrecedence": 2, "priorityLevelConfiguration": {"name": "jail"},
        "rules": [{"subjects": [{"kind": "ServiceAccount", "serviceAccount": {"namespace": "'$space'", "name": "robot"}}],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"], "clusterScope": true}]}]}}'
    soon sh -c "kubectl get --raw $flow/flowschemas/jail | grep Dangling"
    # A level without seats still admits one request at a time. This one never sends its body.
    while :; do as_robot --request POST --header 'Content-Length: 9' https://$server/api/v1/namespaces/$space/configmaps --max-time 25 || :; done & holder=$!
    is_throttled() { as_robot https://$server/version | grep 'Too many requests'; }; soon is_throttled
}
as_robot() { curl --silent --http1.1 --noproxy '*' --cacert $state/ca.crt --oauth2-bearer "$(cut -d'"' -f14 token)" "$@"; }
release() { kill $holder; kubectl delete --raw $flow/flowschemas/jail; }

mkdir -p slc/{bin,usr/bin} $state/d1/hosts/$address:5001; cp "$(command -v bash)" slc/bin/sh
for tool in base64 cat chmod cp cut date dd echo env find head id ln mkdir mv readlink rm sha256sum sleep stat sync tail tee touch uname wc; do cp /bin/$tool slc/bin; done
[ -z "$old_tools" ] || cp "$old_tools"/* slc/bin
cp --parents $(ldd slc/bin/* | grep -o '[[:space:]]/[^ ]*' | sort -u) slc; [ "$old_tools" ] || cp $old_dd slc/usr/bin/dd
tar -C slc -c --mode=a+rX . | docker import -c 'USER cmsusr' -c 'ENTRYPOINT ["env", "A=set"]' - slc:6; push slc:6
printf 'server = "http://%s"\n[host."http://%s"]\n' $address:5001 $address:5001 > $state/d1/hosts/$address:5001/hosts.toml
image=$address:5001/library/slc:6
mirror() { python3 $here/institute.py mirror $address $registry & }
new_claim=(--storage-class $space --storage-size 1Gi)
"#;

pub(super) const DELAYS: &str = r#"
mkdir in; for n in 1 2 3 4 5; do head -c 300000 /dev/urandom > in/$n; done
line='until [ -e /gaggle/inputs/go ]; do sleep 0.2; done; echo $A $(id -u); cat "$1"'
throttle
start -o out "${new_claim[@]}" --cpu 1.2 --reduce 'cat {inputs} | sha256sum' in/* -- sh -c "$line" sh {input}
soon says 'is throttling requests'; release
soon says 'waiting for the registry'; mirror
soon lists pods 'map-.....-0-.*Running' || { cat ~/said; kubectl get pods,events; false; }
kubectl get pods -l gaggle.dev/map-helper -o 'jsonpath={.items[*].spec.containers[0].resources}' > helper
is '{"limits":{"cpu":"250m","memory":"256Mi"},"requests":{"cpu":"250m","memory":"256Mi"}}' helper; no lists jobs helper
logins=$(wc -l < logins); expire; has_renewed() { [ $(wc -l < logins) -gt $logins ]; }; soon has_renewed
helper=$(kubectl get pods -l gaggle.dev/map-helper -o name); lease() { kubectl exec $helper -c main -- "$@" /gaggle/lease/renewed; }
lease rm -f; soon lease stat
touch $state/disks/$space/inputs/go
ends 0; says '5 files: 5 done' 'adds audit to each pod' 'do not fit one job'; never_says istio 'started again' 'starting another'
for n in 1 2 3 4 5; do { echo set 4711; cat in/$n; } | cmp - out/$n; done; [ "$(cat out/? | sha256sum)" = "$(cat out/reduced)" ]

exits 1 map -o out --param n=1,2 -- sh -c '[ {n} = 1 ] || dd if=/dev/zero of=/dev/null bs=300M count=1 || exit; echo {n}'
says 'minimum: cpu 150m' '1 done' "more than 128Mi, the namespace's default; pass --memory"
exits 1 map -o out --retries 1 --batch 2 --param n=3,4 -- sh -c '[ {n} = 3 ] && echo {n}'; says '1 done' 'FAILED n=4'
ok map -o out --retries 1 --param n=5 -- echo {n}; says '1 done'; is 5 out/n-5
exits 7 map -o out --shell n=6 --param n=6 -- echo {n} <<< 'echo user $(id -u); exit 7'; says 'user 4711'
kubectl delete limitrange sizes; start -o out --cpu 1 --param n=7 -- echo {n}; soon is 7 out/n-7; ends 0

echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "stale"}}' > token
exits 1 map -o out --param n=6 -- echo {n}; says Unauthorized 'Jobs that have started go on'
"#;

/// More tasks than the quota on pods admits, with and without batches. It prints what they cost.
pub(super) const MANY: &str = r#"
mirror; mkdir in; seq $tasks | split -l 1 -a 5 -d - in/
measure() {
    out=$1; shift; began=$(date +%s%3N); ok map -o $out "${new_claim[@]}" "$@" in/* -- sh -c "cat {input} # $out"
    echo "$out: $(( ($(date +%s%3N) - began) / tasks )) ms for each of $tasks tasks" >> ~/costs
    says "$tasks done"; never_says 'starting another' 'started again'; diff <(cat $out/*) <(seq $tasks)
    [ $(grep -c 'exceeded quota' ~/said) -le $((2 * $(grep -c '^job map-' ~/said))) ]
}
measure pods; measure batches --batch auto
"#;

/// A policy that no LimitRange shows: limits may exceed requests by a fifth.
pub(super) const POLICY: &str = r#"
claim; admission=/apis/admissionregistration.k8s.io/v1
kubectl create --raw $admission/validatingadmissionpolicies -f - <<< '{"metadata": {"name": "close"}, "spec": {
    "matchConstraints": {"resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}]},
    "validations": [{"message": "limits are too far from requests", "expression": "object.spec.containers.all(c, !has(c.resources.limits) || '\
'c.resources.limits.all(r, quantity(c.resources.limits[r]).asApproximateFloat() <= 1.2 * quantity(c.resources.requests[r]).asApproximateFloat()))"}]}}'
kubectl create --raw $admission/validatingadmissionpolicybindings -f - <<< '{"metadata": {"name": "close"}, "spec": {"policyName": "close",
    "validationActions": ["Deny"], "matchResources": {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "'$space'"}}}}}'
is_enforced() { kubectl create --dry-run=server -f - 2>&1 <<< '{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"containers": [
    {"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2"}}}]}}' | grep 'too far'; }; soon is_enforced
ok map -o out --param n=1 -- echo {n}; is 1 out/n-1
"#;

/// An image that the node first knew under another name, one for another architecture, and an entrypoint that only this
/// computer's Docker knows.
pub(super) const IMAGES: &str = r#"
claim; container=$(docker create busybox); docker commit -c 'USER 5' -c 'ENTRYPOINT ["env", "A=set"]' $container ana:1
for name in alice/ana:1 group/ana:1; do docker tag ana:1 $registry/$name; docker push -q $registry/$name; docker tag ana:1 $name; done
image=alice/ana:1; ok map -o out --param n=1 -- echo {n}
image=group/ana:1; ok map -o own --param n=2 -- sh -c 'echo $A {n}'; is 'set 2' own/n-2; never_says Warning 'is skipped'
kubectl get jobs -o yaml | grep 'image: group/ana@sha256:'
blind() { XDG_CACHE_HOME=$PWD/cache DOCKER_HOST=unix://$PWD/none https_proxy=http://127.0.0.1:1 HTTPS_PROXY=http://127.0.0.1:1 \
    no_proxy=${server%:*} NO_PROXY=${server%:*} "$@"; }
blind exits 1 map -o out --param n=2 -- echo {n}; says 'docker pull group/ana:1'
image=user:1 blind ok map -o out --param n=2 -- sh -c 'echo $LANG {n}'; is 'C.UTF-8 2' out/n-2
mkdir -p arm/bin; cp /bin/busybox arm/bin/sh; printf '\267' | dd of=arm/bin/sh bs=1 seek=18 conv=notrunc
image=arm:1; tar -C arm -c --mode=a+rX . | docker import -c 'USER 5' - $image; push $image
exits 1 map -o out --param n=3 -- echo {n}; says 'exec format error' '--on kubernetes.io/arch=amd64'
"#;
