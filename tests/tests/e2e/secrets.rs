//! Secrets end, and no command leaves a passphrase, a token or a Secret where others can read it.

use crate::commands::script;
use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Image, Up, on_bench, on_cluster, poll_for_text};
use gaggle_lab::testing::kube::SOON;
use std::time::Duration;

const ERASED_WITHIN: Duration = Duration::from_secs(150);

/// The files of the node's daemon and of its containers that hold a marker, plain or in base64.
pub(crate) fn files_with(node: &Desktop, markers: &[&str]) -> Result<String> {
    let (data, containers) = (node.data_dir(), node.dir().join("docker/containers"));
    let patterns: String = markers.iter().map(|it| format!(" -e {it} -e $(printf {it} | base64)")).collect();
    // The mounts of shared volumes are no part of the disk.
    let files = format!("find '{}' '{}' -xdev -type f -print0", data.display(), containers.display());
    Ok(node.exec(&format!("{files} | xargs -0 grep -laF {patterns}"))?.stdout)
}

#[track_caller]
pub(crate) fn await_erasure(bench: &Bench, markers: &[&str]) -> Result<()> {
    bench.wait_until(ERASED_WITHIN, &format!("{markers:?} to leave all disks"), || {
        for node in bench.desktops() {
            let files = files_with(node, markers)?;
            ensure!(files.is_empty(), "{files}");
        }
        Ok(Some(()))
    })
}

#[track_caller]
pub(crate) fn await_in(node: &Desktop, marker: &str, places: &[&str]) -> Result<()> {
    poll_for_text(SOON, places, || files_with(node, &[marker]))
}

/// What the node printed when it created its cluster.
pub(crate) fn printed_passphrase(node: &Desktop) -> Option<String> {
    let log = node.daemon_log();
    Some(log.split_once("type this passphrase:")?.1.split_whitespace().next()?.to_owned())
}

/// `kubectl apply` also copies the values into an annotation.
const USED: &str = r#"
put() { kubectl create secret generic $1 --from-literal=word=$2 --dry-run=client -o yaml | kubectl apply -f -; }
put kept FIRST-VALUE; put kept SECOND-VALUE
uid=$(kubectl create configmap owner -o jsonpath='{.metadata.uid}')
kubectl patch secret kept -p "metadata: {ownerReferences: [{apiVersion: v1, kind: ConfigMap, name: owner, uid: '$uid', controller: true}]}"
put kept LAST-VALUE; put used USED-VALUE
gaggle apply -f - <<'END'
{apiVersion: v1, kind: Pod, metadata: {name: user}, spec: {restartPolicy: Never, nodeName: d1,
 volumes: [{name: v, secret: {secretName: used}}],
 containers: [{name: c, image: "busybox:1.36", command: [sh, -c, 'until [ -e /tmp/end ]; do sleep 0.2; done; sleep 2; echo $word | wc -c'],
  envFrom: [{secretRef: {name: used}}], volumeMounts: [{name: v, mountPath: /v}]}]}}
END
"#;

const ENDED: &str = r#"
kubectl wait --for=condition=Ready pod/user; kubectl delete secret used; kubectl exec user -- touch /tmp/end
echo 1 > f; printf PROXY-VALUE > proxy
run() { gaggle map --image busybox:1.36 -o out "$@" f -- sh -c 'echo $TOKEN | wc -c # {input}'; }
ok run --secret proxy --env TOKEN=TOKEN-VALUE; is 12 out/f
ok run --batch 2 --detach --env TOKEN=TOKEN-VALUE-2
gaggle kubeconfig --user viewer --role view > viewer
kubectl --kubeconfig viewer get workflows,pods,configmaps,events -o yaml > seen; grep -q /gaggle/variables seen; exits 1 grep TOKEN-VALUE seen
ok run --batch 2 --env TOKEN=TOKEN-VALUE-2; is 14 out/f
only_kept() { [ "$(kubectl get secrets -o name)" = secret/kept ]; }; soon only_kept
"#;

#[test]
fn deleted_and_replaced_values_leave_every_disk_and_reach_no_later_node() {
    on_bench(4, |bench| {
        let [one, _, three, late] = bench.desktops() else { unreachable!() };
        bench.up_with(&[1, 2, 3], &Up::default())?;
        one.load(&bench.image(&Image::busybox())?)?;
        one.make_kubeconfig()?;
        script(one, "used", USED)?;
        await_in(one, "USED-VALUE", &["intent.redb", "raft/", "pods/", "config.v2.json"])?;
        script(one, "ended", ENDED)?;

        let ended = ["FIRST-VALUE", "SECOND-VALUE", "USED-VALUE", "PROXY-VALUE", "TOKEN-VALUE"];
        // The leader restates a deleted Secret's document within about a second.
        std::thread::sleep(Duration::from_secs(3));
        late.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2, 3, 4])?;
        await_in(late, "LAST-VALUE", &["intent.redb", "view"])?;
        let files = files_with(late, &ended)?;
        ensure!(files.is_empty(), "a later node got an ended Secret: {files}");

        // A voter misses a deletion, which the non-voter sees.
        one.kubectl("create secret generic missed --from-literal=word=MISSED-VALUE")?.ok()?;
        await_in(three, "MISSED-VALUE", &["intent.redb", "raft/"])?;
        await_in(late, "MISSED-VALUE", &["intent.redb", "view"])?;
        three.kill_daemon()?;
        one.kubectl("delete secret missed")?.ok()?;
        three.restart_daemon()?;
        await_erasure(bench, &[&ended[..], &["MISSED-VALUE"]].concat())?;

        // The rewritten files hold all else.
        bench.each(Desktop::kill_daemon)?;
        bench.each(Desktop::restart_daemon)?;
        bench.assembled(&[1, 2, 3, 4])?;
        bench.each(|node| {
            ensure!(node.get("secret", "kept")?["data"]["word"] == "TEFTVC1WQUxVRQ==");
            ensure!(!node.daemon_log().contains("damaged"), "{}", node.daemon_log());
            Ok(())
        })?;
        let log = bench.wait_until(SOON, "the stored log", || one.gaggle("logs user")?.ok().map(Some))?;
        ensure!(log == "11\n", "{log}");
        one.kubectl("create secret generic used --from-literal=word=new")?.ok().map(drop)
    });
}

#[test]
fn offline_writes_of_secrets_merge_and_leave_no_earlier_value() {
    on_cluster(3, |bench| {
        let (one, three) = (bench.desktop(1), bench.desktop(3));
        let set = |node: &Desktop, name: &str, key: &str, value: &str| {
            node.kubectl(&format!(r#"patch secret {name} -p '{{"stringData":{{"{key}":"{value}"}}}}'"#))?.ok()
        };
        for name in ["merged", "deleted"] {
            one.kubectl(&format!(
                "create secret generic {name} --from-literal=a=OLD-A --from-literal=b=OLD-B"
            ))?
            .ok()?;
        }
        let uid = one.get("secret", "merged")?["metadata"]["uid"].clone();
        bench.wait_until(SOON, "the Secrets on d3", || three.get("secret", "deleted").map(Some))?;
        bench.partition(&[&[1, 2], &[3]])?;
        three.loses_quorum(SOON)?;
        bench.eventually(SOON, "the majority's quorum", || Ok(one.status()?.quorum))?;
        set(one, "merged", "a", "new")?;
        set(one, "deleted", "a", "EDITED-VALUE")?;
        set(three, "merged", "b", "new")?;
        three.kubectl("delete secret deleted --wait=false")?.ok()?;
        bench.heal()?;
        bench.wait_until(SOON, "all writes to be committed", || {
            let secrets = one.list("secrets", "")?;
            let [merged] = &secrets[..] else { anyhow::bail!("{secrets:?}") };
            ensure!(merged["data"] == serde_json::json!({"a": "bmV3", "b": "bmV3"}), "{merged}");
            ensure!(merged["metadata"]["uid"] == uid, "{merged}");
            Ok(Some(()))
        })?;
        await_erasure(bench, &["OLD-A", "OLD-B", "EDITED-VALUE"])
    });
}

const PRINTED: &str = r#"
umask 022
for command in kubeconfig 'kubeconfig --user ann --role view' 'invite --host' invite; do
    rm -f printed; gaggle $command > printed; [ "$(stat -c %a printed)" = 600 ]
done
grep -e '--invitation [0-9]' printed
gaggle kubeconfig | grep -q token

kubectl create secret generic key --from-literal=word=goose
ok gaggle backup usb --key-file key; says 'Created the key file' 'encrypted Secrets'; [ "$(stat -c %a key)" = 600 ]
exits 1 grep -r Z29vc2U usb; ok gaggle restore usb --verify
kubectl delete secret key
exits 1 gaggle restore usb; says default/key 'are encrypted; repeat the command with the --key-file'
ok gaggle backup other --key-file wrong; exits 1 gaggle restore usb --key-file wrong; says 'another key'
exits 1 kubectl get secret key
ok gaggle restore usb --key-file key; ok kubectl get secret key -o yaml; says Z29vc2U=
"#;

#[test]
fn the_passphrase_is_typed_unseen_and_tokens_and_backups_are_private() {
    on_bench(2, |bench| {
        let (one, two) = (bench.desktop(1), bench.desktop(2));
        one.start_daemon(&Up::bare())?;
        let passphrase = bench.wait_until(SOON, "the passphrase", || Ok(printed_passphrase(one)))?;
        let (data, screen) = (two.data_dir(), two.dir().join("screen"));
        let typing = format!(
            "{{ until grep -qs passphrase: '{screen}'; do sleep 0.1; done; sleep 1; echo {passphrase}; sleep 600; }} | \
             script -qfec \"gaggle up --ask --name d2 --data-dir '{}'\" '{screen}'",
            data.display(),
            screen = screen.display(),
        );
        two.daemon().start(&["bash", "-c", &typing], &[])?;
        crate::guide::wait_for_line(bench, two, "d2 is ready, in a cluster of 2 nodes")?;
        ensure!(!two.daemon_log().contains(&passphrase));
        one.make_kubeconfig()?;
        script(one, "printed", PRINTED).map(drop)
    });
}
