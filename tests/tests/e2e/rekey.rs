//! `gaggle rekey`: what stays, what is refused afterwards, and crashes at each of its steps.

use crate::commands::script;
use crate::guide::wait_for_line;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, on_bench};
use gaggle_lab::chaos::{Run, WorkloadName};
use gaggle_lab::history::clients::Stop;
use gaggle_lab::nemesis::act::fit;
use gaggle_lab::nemesis::fault::{Fault, Who};
use gaggle_lab::nemesis::plan::{Fitting, Step};
use gaggle_lab::testing::kube::{SOON, pod_on};
use serde_json::json;
use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

const SLOW: &str = "gaggle map --image busybox --on kubernetes.io/hostname=d2 --param n=1 -o ~/slow \
                    -- sh -c 'until [ -e /tmp/go ]; do sleep 0.2; done; echo {n}'";

/// Collects a credential of each kind in `$KEPT`, and waits until [`SLOW`] runs.
const BEFORE: &str = r#"
gaggle volume create data; seq 300000 > numbers; gaggle volume put numbers data:
ok gaggle map --image busybox -o sums numbers -- md5sum {input}
gaggle apply -f - <<< '{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: robot, annotations: {kubernetes.io/service-account.name: default}}}'
gaggle wait --for=condition=Ready pod/waiter
token() { sed -n 's/^ *token: //p' | tr -d \"; }
gaggle kubeconfig | token > $KEPT/admin.token
gaggle kubeconfig --user ann --role view | tee $KEPT/ann.kubeconfig | token > $KEPT/user.token
gaggle exec waiter -- cat /var/run/secrets/kubernetes.io/serviceaccount/token > $KEPT/pod.token
robot() { gaggle get secret robot -o 'jsonpath={.data.token}' | base64 -d > $KEPT/secret.token; [ -s $KEPT/secret.token ]; }; soon robot
is_running() { gaggle get pods -l workflows.argoproj.io/workflow | grep Running; }; soon is_running
"#;

/// Tries the kept credentials, and this machine's key file, on both APIs and the data port of `$NODES`.
const TRY: &str = r#"
python3 - > authority.der <<END
import hmac, sys
key = hmac.digest(hmac.digest(bytes(32), open("$GAGGLE_DATA_DIR/cluster.key", "rb").read(), "sha256"), b"gaggle/1/data port authority\1", "sha256")
sys.stdout.buffer.write(bytes.fromhex("30310201010420") + key + bytes.fromhex("a00a06082a8648ce3d030107"))
END
openssl ec -inform DER -in authority.der -out authority.key
openssl req -x509 -key authority.key -subj '/CN=gaggle cluster authority' -out authority.pem
openssl req -x509 -CA authority.pem -CAkey authority.key -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node \
    -addext basicConstraints=CA:FALSE -keyout node.key -out node.pem
python3 - $NODES <<END
import glob, http.client, itertools, socket, ssl, sys
tls = ssl._create_unverified_context()
as_node = ssl._create_unverified_context(certfile="node.pem", keyfile="node.key")
for node in sys.argv[1:]:
    for file, port in itertools.product(glob.glob("$KEPT/*.token"), [6443, 2746]):
        api = http.client.HTTPSConnection(node, port, context=tls)
        api.request("GET", "/api" if port == 6443 else "/api/v1/userinfo", headers={"Authorization": "Bearer " + open(file).read().strip()})
        print("RESULT", {200: "accepted", 401: "refused"}[api.getresponse().status], node, file)
    port = as_node.wrap_socket(socket.create_connection((node, 7475)))
    try:
        port.recv(1) if port.send(bytes(8)) else None
        print("RESULT accepted", node)
    except ssl.SSLError as error:
        print("RESULT", "refused" if "ALERT" in str(error) else "accepted", node)
END
"#;

const AFTER: &str = r#"
cd ../before
[ "$(ss -ltnpH | awk '/"gaggle"/ && $4 ~ /^(0.0.0.0|\*|\[::\]):/ { sub(/.*:/, "", $4); print $4 }' | sort -u | xargs)" = '2746 6443 7474 7475' ]
gaggle exec $(gaggle get pods -l workflows.argoproj.io/workflow --no-headers | awk '/Running/ { print $1 }') -- touch /tmp/go
ok gaggle map --image busybox -o fresh numbers -- md5sum {input}; says '1 up to date'
exits 1 gaggle --kubeconfig $KEPT/ann.kubeconfig get pods; says 'ask an administrator for a new kubeconfig'
works() { curl -fsS --cacert ca.crt -H "Authorization: Bearer $(cat token)" https://localhost:6443/api; }
of_pod() { for file in token ca.crt; do gaggle exec waiter -- cat /var/run/secrets/kubernetes.io/serviceaccount/$file > $file; done; works; }
of_secret() { for file in token 'ca\.crt'; do gaggle get secret robot -o "jsonpath={.data.$file}" | base64 -d > ${file/\\}; done; works; }
soon of_pod; soon of_secret; [ $(gaggle get pod waiter -o 'jsonpath={.status.containerStatuses[0].restartCount}') = 0 ]
exits 2 gaggle rekey --yes --new-passphrase-file ../../phrase; says 'has or had this passphrase'
echo password > weak; chmod 600 weak; exits 1 gaggle rekey --yes --new-passphrase-file weak; says 'too easy to guess'
exits 1 gaggle rekey; says 'Pass --yes'
ok curl -ksS -X POST -H "Authorization: Bearer $(gaggle kubeconfig | sed -n 's/^ *token: //p')" https://localhost:6443/gaggle/v1/rekey/commit
says 'no rekey was begun'
"#;

/// Returns the new passphrase, and all that the command printed.
pub(crate) fn rekey(node: &Desktop) -> Result<(String, String)> {
    let said = node.gaggle("rekey --yes")?.ok()?;
    // `KUBECONFIG` names it, so commands would take it for another cluster's.
    _ = std::fs::remove_file(node.kubeconfig_file());
    let (_, rest) = said.split_once("Save it now:").with_context(|| format!("no passphrase in {said}"))?;
    Ok((rest.split_whitespace().next().unwrap_or_default().to_owned(), said))
}

/// The daemon of a node that missed a rekey ends, with advice.
pub(crate) fn wait_until_locked_out(bench: &Bench, node: &Desktop) -> Result<()> {
    node.daemon().wait_end(SOON)?;
    wait_for_line(bench, node, "without this node, so it serves nobody")
}

#[test]
fn work_and_data_outlast_a_rekey_and_no_credential_does() {
    on_bench(4, |bench| {
        let [one, two, off, removed] = [1, 2, 3, 4].map(|index| bench.desktop(index));
        two.exec("mount -t tmpfs tmpfs /var/lib")?.ok()?;
        bench.up()?;
        let kept = bench.layout().dir.join("kept");
        std::fs::create_dir(&kept)?;
        let variables = format!("KEPT='{}'; NODES='{} {}'", kept.display(), one.address(), two.address());
        let run = |node, name, text: &str| script(node, name, &format!("{variables}{text}"));
        let count = |result: &str| Ok::<_, anyhow::Error>(run(removed, "try", TRY)?.matches(result).count());
        one.apply(&pod_on("waiter", Some("d2"), "busybox", "sleep 3600"))?;
        let evicted = one.gaggle("evict d4 --yes")?;
        ensure!(evicted.success() && evicted.stderr.contains("run `sudo gaggle rekey`"), "{evicted}");
        removed.daemon().wait_end(SOON)?;
        bench.assembled(&[1, 2, 3])?;
        let slow = one.start(&format!("GAGGLE_DATA_DIR='{}' {SLOW}", one.data_dir().display()))?;
        run(one, "before", BEFORE)?;
        two.gaggle("kubeconfig --login nobody")?.ok()?;
        off.stop_daemon()?;
        let node_key = std::fs::read(off.data_dir().join("node.key"))?;
        ensure!(count("RESULT accepted")? == 18, "on two nodes, four tokens on two ports and a certificate");

        let (passphrase, said) = rekey(one)?;
        let (chosen, others) = said.split_once("These will not").context("d3 is not mentioned")?;
        ensure!(chosen.contains("  d1 ") && chosen.contains("  d2 ") && !said.contains(" d4 "), "{said}");
        ensure!(others.contains("  d3 ") && !chosen.contains("  d3 "), "{said}");
        ensure!(count("RESULT refused")? == 18, "on two nodes, four tokens on two ports and a certificate");
        run(one, "after", AFTER)?;
        slow.wait(SOON)?.context("the run that began before the rekey has not ended")?.ok()?;
        ensure!(one.exec("cat ~/slow/n-1")?.ok()? == "1\n");
        two.gaggle("get pods --kubeconfig /var/lib/gaggle-logins/nobody.kubeconfig")?.ok()?;
        ensure!(bench.desktops().iter().all(|node| !node.daemon_log().contains(&passphrase)));

        // The old passphrase, with a new node key, on the cluster port.
        removed.gaggle("reset --yes")?.ok()?;
        removed.start_daemon(&Up::default())?;
        wait_until_locked_out(bench, removed)?;
        let refusal = format!("! {}:", removed.address());
        let has_refused = |node: &&Desktop| node.daemon_log().contains(&refusal);
        bench.eventually(SOON, "a refusal", || Ok([one, two].iter().any(has_refused)))?;

        // It has been off for an hour, and learns of the rekey before it opens anything.
        off.exec(&format!("find '{}' -type f -exec touch -d '1 hour ago' {{}} +", off.data_dir().display()))?
            .ok()?;
        let starts = || off.daemon_log().matches("starting node").count();
        let before = starts();
        off.restart_daemon()?;
        wait_until_locked_out(bench, off)?;
        ensure!(starts() == before, "it served for a while");
        let stranger = off.gaggle("up orbit-canal-seven-lantern-otter-maple")?.refused()?;
        ensure!(stranger.contains("belongs to another cluster"), "{stranger}");
        off.start_daemon(&Up::passphrase(&passphrase))?;
        // Its command line still has the old one.
        two.kill_daemon()?;
        two.start_daemon(&Up::default())?;
        wait_for_line(bench, two, "has replaced that passphrase")?;
        bench.assembled(&[1, 2, 3])?;
        ensure!(std::fs::read(off.data_dir().join("node.key"))? == node_key, "it is another node");
        ensure!(off.daemon_log().contains("this node keeps its data\n"), "its replica was set aside");
        run(off, "data", "\ngaggle volume get data:numbers .; seq 300000 | cmp - numbers").map(drop)
    });
}

/// A revoked user on a node that reaches no other.
const MEANWHILE: &str = r#"
ben() { gaggle --kubeconfig ~/ben "$@"; }
ben apply -f - <<< '{apiVersion: v1, kind: ConfigMap, metadata: {name: planted}, data: {by: ben}}'
ben apply -f - <<< '{apiVersion: v1, kind: Secret, metadata: {name: hidden}, stringData: {by: ben}}'
ben delete configmap precious --wait=false
"#;

const REJOINED: &str = r#"
unset KUBECONFIG
is_listed() { gaggle status > ~/said; says 'were not committed: configmaps/default/planted, configmaps/default/precious (deleted), secrets/default/hidden.'; }
soon is_listed; grep '"planted"' $GAGGLE_DATA_DIR/set-aside.json; [ $(grep -c hidden $GAGGLE_DATA_DIR/set-aside.json) = 0 ]
[ ! -e $GAGGLE_DATA_DIR/set-aside.redb ]
exits 1 gaggle --kubeconfig ~/ben get pods
[ "$(gaggle volume get data:file -)" = text ]
# It writes after the rounds of anti-entropy in which the others would have got the old writes.
sleep 11; gaggle apply -f - <<< '{apiVersion: v1, kind: ConfigMap, metadata: {name: precious}, data: {by: admin}}' | grep configured
exits 1 gaggle get configmap planted; exits 1 gaggle get secret hidden
"#;

/// `meanwhile` runs on d3, which is cut off during the rekey.
fn miss_a_rekey(bench: &Bench, meanwhile: &str) -> Result<()> {
    let [one, three] = [1, 3].map(|index| bench.desktop(index));
    bench.up()?;
    three.write("precious")?;
    let before = "gaggle kubeconfig --user ben --role edit -n default > ~/ben
        gaggle volume create data; echo text > file; gaggle volume put file data:";
    script(three, "before", before)?;
    bench.partition(&[&[1, 2], &[3]])?;
    bench.eventually(SOON, "the partition", || {
        Ok(one.status()?.ready().len() == 2 && !three.status()?.quorum)
    })?;
    one.gaggle("kubeconfig --revoke ben")?.ok()?;
    let (passphrase, _) = rekey(one)?;
    script(three, "meanwhile", meanwhile)?;

    bench.heal()?;
    wait_until_locked_out(bench, three)?;
    // It remembers.
    bench.partition(&[&[1, 2], &[3]])?;
    ensure!(three.gaggle("up")?.refused()?.contains("serves nobody"));
    bench.heal()?;
    three.start_daemon(&Up::passphrase(&passphrase))?;
    bench.assembled(&[1, 2, 3])?;
    script(three, "rejoined", REJOINED).map(drop)
}

#[test]
fn a_node_that_missed_a_rekey_stops_and_its_writes_are_set_aside() {
    on_bench(3, |bench| miss_a_rekey(bench, MEANWHILE));
}

#[test]
fn full_writes_with_quorum_under_a_replaced_key_are_set_aside_too() {
    let recover = "gaggle recover --yes; works() { gaggle status | grep 'is working'; }; soon works";
    on_bench(3, |bench| {
        miss_a_rekey(bench, &format!("{recover}{MEANWHILE}ben get configmap planted; sleep 1"))
    });
}

/// Does what `gaggle rekey` does, as far as these requests.
fn begin(node: &Desktop, byte: u8, requests: &[&str]) -> Result<()> {
    let nodes = node.gaggle("status -o json")?.json()?["nodes"].take();
    let plan = json!({"key": vec![byte; 32], "recipients": nodes});
    node.exec_with(&format!("cat > '{}/rekey.json'", node.data_dir().display()), &plan.to_string())?.ok()?;
    requests.iter().try_for_each(|request| post(node, request))
}

fn post(node: &Desktop, request: &str) -> Result<()> {
    let kubeconfig = node.data_dir().join("admin.kubeconfig");
    let line = format!(
        "kubectl --kubeconfig '{}' create --raw /gaggle/v1/rekey/{request} -f /dev/null",
        kubeconfig.display()
    );
    let answer = node.exec(&line)?;
    // The daemon may restart before it has answered.
    if request == "commit" { Ok(()) } else { answer.ok().map(drop) }
}

fn finish(bench: &Bench, node: &Desktop, words: &str) -> Result<()> {
    bench.wait_until(SOON, "the daemon", || node.status().map(Some))?;
    let said = node.gaggle("rekey --yes")?.ok()?;
    ensure!(said.contains(words) && said.contains("The passphrase is changed"), "{said}");
    Ok(())
}

/// The coordinator has committed, d2 has missed that, and both lose power.
fn cut_power_at_the_commit(bench: &Bench, byte: u8) -> Result<()> {
    let [one, two] = [1, 2].map(|index| bench.desktop(index));
    begin(one, byte, &["prepare"])?;
    two.power_cut()?;
    post(one, "commit")?;
    one.power_cut()?;
    bench.each_of(&[1, 2], Desktop::boot)?;
    finish(bench, one, "Finishing the rekey")
}

#[test]
fn a_rekey_is_finished_after_power_cuts_and_a_hostile_one_is_overruled() {
    on_bench(3, |bench| {
        let [one, two] = [1, 2].map(|index| bench.desktop(index));
        let first = bench.up()?.cluster;
        one.write("before")?;

        begin(one, 1, &["prepare"])?;
        one.power_cut()?;
        one.boot()?;
        ensure!(bench.assembled(&[1, 2, 3])?.cluster == first, "a prepared key changes nothing");
        finish(bench, one, "interrupted before it changed anything")?;
        let second = bench.assembled(&[1, 2, 3])?.cluster;

        cut_power_at_the_commit(bench, 2)?;
        let third = bench.assembled(&[1, 2, 3])?.cluster;
        ensure!(first != second && second != third);

        rekey(one)?;
        begin(one, 2, &[])?;
        ensure!(post(one, "prepare").is_err(), "the nodes took a former key");

        let own = Up::passphrase("orbit-canal-seven-lantern-otter-maple");
        bench.each(Desktop::kill_daemon)?;
        one.start_daemon(&own.clone().arg("--replace-passphrase"))?;
        bench.wait_until(SOON, "the first node", || one.status().map(Some))?;
        bench.each_of(&[2, 3], |node| node.start_daemon(&own))?;
        ensure!(bench.assembled(&[1, 2, 3])?.cluster != third);
        two.gaggle("get configmap before")?.ok().map(drop)
    });
}

#[test]
fn full_rekeys_with_power_cuts_lose_nothing_of_the_chaos_workloads() {
    use WorkloadName::{Map, Pods, Service, Volumes, Workflows, Writes};
    on_bench(3, |bench| {
        fit(bench, Fitting::default())?;
        let cut = |who| Step {
            faults: vec![Fault::PowerCut(vec![who])],
            holds: Duration::from_secs(5),
            calm: Duration::from_secs(10),
            whole: true,
        };
        let steps = [Who::Leader, Who::Other(0), Who::Leader].map(cut).into();
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("rekey-{}", std::process::id()));
        let run = Run::new(1, steps, vec![Writes, Pods, Volumes, Workflows, Map, Service], dir.clone());
        let rekeys = Cell::new(0);
        let rekey_once = |number: u8| {
            let node = bench.desktop(1);
            if number == 1 {
                rekey(node).map(drop)?
            } else {
                cut_power_at_the_commit(bench, number)?
            };
            let kubeconfig = node.gaggle("kubeconfig")?.ok()?;
            std::fs::write(bench.layout().dir.join("kubeconfig"), &kubeconfig)?;
            bench.each(|node| Ok(std::fs::write(node.kubeconfig_file(), &kubeconfig)?))
        };
        // The run waits for this, while its workloads go on.
        let between_faults = |line: &str| {
            println!("{line}");
            if line.contains("recovered") {
                rekeys.set(rekeys.get() + 1);
                rekey_once(rekeys.get()).unwrap();
            }
        };
        let report = run.on(bench, &Stop::default(), &between_faults)?;
        ensure!(report.has_passed() && rekeys.get() == 3, "{report}\nthe report is in {}", dir.display());
        println!("{report}");
        Ok(std::fs::remove_dir_all(&dir)?)
    });
}
