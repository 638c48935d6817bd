//! `run`, `cp`, `port-forward`, `logs` of several pods, `image rm`, and the kubectl line for other verbs.

use super::{script, scripts};
use anyhow::Result;
use gaggle_lab::bench::{Bench, Image};

const WEB: &str = r#"
gaggle apply -f - <<'END'
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: main
          image: busybox:1.36
          command: [sh, -c, 'echo "I am $HOSTNAME"; exec httpd -f -p 8080 -h /']
          ports: [{name: http, containerPort: 8080}]
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
END
gaggle wait deploy/web --for=condition=Available --timeout=60s
"#;

const RUN: &str = r#"
ok gaggle run plain --image busybox:1.36 --env 'A=$(B)' --restart Never -- sh -c 'echo "$A $$"'; says 'pod/plain created'
exits 3 gaggle run three --image busybox:1.36 --rm --command -- sh -c 'echo early; exit 3'; says early '"three" deleted'
echo piped | ok gaggle run in --image busybox:1.36 -i --rm -- sh -c 'echo first; tr a-z A-Z'; says first PIPED
typed() { (sleep 3; echo 'test -t 0 && echo is-$((6 * 7)); exit 4') | script -qec "$1" /dev/null; }
exits 4 typed 'gaggle run shell --image busybox:1.36 -it --rm -- sh'; says is-42
exits 1 gaggle run none --image absent:1 --image-pull-policy Never --rm; says ErrImageNeverPull
ok gaggle logs plain; says '$(B) 1'
ok gaggle get pod plain -o yaml; says secretKeyRef; [ "$(grep -cF '(B)' ~/said)" = 0 ]
exits 1 gaggle run plain --image busybox:1.36 --env A=again; says 'already exists'
has_secrets() { [ "$(gaggle get secrets -o name | grep -c plain-env-)" = $1 ]; }
has_secrets 1; gaggle delete pod plain; soon has_secrets 0
gaggle run dry --image busybox:1.36 --port 80 --dry-run=client -o yaml | ok gaggle apply --dry-run=server -f -
"#;

const CP: &str = r#"
pod=$(gaggle get pods -l app=web -o name | head -1 | cut -d/ -f2)
mkdir -p 'tree/sub dir/empty'; head -c 5000000 /dev/urandom > tree/big; echo a > 'tree/sub dir/-$a'; ln -s /etc/passwd tree/link
ok gaggle cp tree $pod:/tmp; ok gaggle cp default/$pod:/tmp/tree back; says 'skipped link'
rm tree/link; diff -r tree back
ok gaggle cp tree/big $pod:/tmp/renamed; ok gaggle cp $pod:/tmp/renamed .; cmp renamed tree/big
ok gaggle cp $pod:/tmp/tree/link users; grep nobody users; [ ! -L users ]
ok gaggle cp tree/. $pod:tmp/flat; ok gaggle cp $pod:/tmp/flat/. flat; diff -r tree flat
exits 1 gaggle cp $pod:/absent x; says 'No such file'; [ ! -e x ]
exits 1 gaggle cp tree $pod:/absent/dir/; says 'No such file'
exits 1 gaggle cp $pod:/tmp/tree renamed; says 'as a directory'
exits 1 gaggle cp absent $pod:/tmp
exits 2 gaggle cp a b
"#;

const PORT_FORWARD: &str = r#"
for target in 'deploy/web :http' 'service/web :80'; do
    : > forwarding; gaggle port-forward $target > forwarding 2>&1 &
    soon grep -- '-> 8080' forwarding
    port=$(sed -n 's/Forwarding from 127.0.0.1:\([0-9]*\) .*/\1/p' forwarding)
    busybox wget -Y off -qO got http://127.0.0.1:$port/bin/busybox; cmp got "$(command -v busybox)"
    printf 'GET /etc/passwd HTTP/1.0\r\n\r\n' | ok busybox nc 127.0.0.1 $port; says nobody
    exits 1 gaggle port-forward deploy/web $port:80; says 'cannot listen'
    kill $!
done
exits 2 gaggle port-forward service/web :81; says 'no TCP port 81'
: > forwarding; gaggle port-forward deploy/web :9 > forwarding 2>&1 &
soon grep -- '-> 9' forwarding
busybox nc 127.0.0.1 $(sed -n 's/Forwarding from 127.0.0.1:\([0-9]*\) .*/\1/p' forwarding) < /dev/null
soon grep 'error forwarding port 9' forwarding
gaggle delete deploy/web; code=0; wait $! || code=$?; [ $code = 1 ]; grep 'has ended' forwarding
"#;

const LOGS: &str = r#"
[ $(gaggle logs -l app=web | grep '^I am web-' | sort -u | wc -l) = 2 ]
[ $(gaggle logs deploy/web --all-pods | grep -c '^\[pod/\(web-.*\)/main\] I am \1$') = 2 ]
gaggle logs -f -l app=web --prefix > followed &
has_both() { [ $(grep -c '/main\] I am' followed) = 2 ]; }; soon has_both; kill $!
exits 1 gaggle logs -f -l app=web --max-log-requests 1; says '2 pods match'
ok gaggle logs -l app=none; says 'No pod'
"#;

const IMAGE_RM: &str = r#"
ok gaggle image rm docker.io/library/spare:1; says 'from d1, d2'
exits 1 gaggle image rm spare:1; says 'the cluster has no image'
"#;

const KUBECTL: &str = r#"
exits 2 gaggle annotate deploy/web "note=it's here"; eval "$(tail -1 ~/said)"
ok gaggle get deploy/web -o yaml; says "it's here"
exits 2 gaggle aply; says apply
"#;

pub(super) fn check(bench: &Bench) -> Result<()> {
    let (node, spare) =
        (bench.desktop(1), bench.image(&Image { label: "spare".into(), ..Image::named(&["spare:1"]) })?);
    bench.each(|node| node.load(&spare))?;
    script(node, "", WEB)?;
    let named = [
        ("run", RUN),
        ("cp", CP),
        ("logs", LOGS),
        ("rm", IMAGE_RM),
        ("kubectl", KUBECTL),
        ("forward", PORT_FORWARD),
    ];
    scripts(node, &named)?;
    bench.each(|node| {
        node.docker("image inspect gaggle.internal/all/spare:1")?.refused()?;
        node.docker("image inspect spare:1")?.ok().map(drop)
    })
}
