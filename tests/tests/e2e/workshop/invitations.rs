//! Joining by invitation, and what one attendee can do to another.

use super::shows;
use crate::commands::script;
use crate::guide::wait_for_line;
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Desktop, Up, on_bench};
use gaggle_lab::testing::kube::SOON;
use serde_json::json;

/// On a guest. `$OTHER` is the kubeconfig of another isolated account.
const ACCOUNT: &str = r#"
other() { gaggle --kubeconfig $OTHER "$@"; }
pod() { echo "{apiVersion: v1, kind: Pod, metadata: {name: $1}, spec: {nodeName: d2, restartPolicy: Never, terminationGracePeriodSeconds: 0,
    containers: [{name: c, image: 'room:1', command: [sh, -c, '$2'], resources: {$3}}], $4}}"; }
exits 1 gaggle get secrets -A; says "User \"$NAME\""
exits 1 gaggle evict d1 --yes; says Forbidden
ok gaggle status; ok gaggle image ls; says room:1
docker -H unix:///var/run/docker.sock save busybox | gaggle image load -; ok gaggle pause; ok gaggle resume
echo text > in; ok gaggle map --image room:1 -o out in -- cat {input}; is text out/in
ok gaggle get pvc -o yaml; says "namespace: $NAME"
gaggle kubeconfig > own; ok kubectl --kubeconfig own get namespace $NAME -o yaml; says max-volume-bytes max-volume-files
exits 1 gaggle apply -f - <<< $(pod first true '' 'priorityClassName: system-node-critical'); says 'only the administrator may use the PriorityClass'
for n in $(seq 201); do echo "{apiVersion: batch/v1, kind: Job, metadata: {name: j$n}, spec: {suspend: true,
    template: {spec: {restartPolicy: Never, containers: [{name: c, image: 'room:1'}]}}}}"; echo ---; done > jobs
exits 1 gaggle apply -f jobs; says 'j200 created' 'exceeded quota' count/jobs.batch

# The neighbour is within its request, with the largest process on the node.
pod neighbour 'httpd -h /etc; dd if=/dev/zero bs=200M count=1 | sleep 600 & wait' 'requests: {memory: 250Mi}, limits: {memory: 250Mi}' | other apply -f -
pod hog 'sleep 600' | gaggle apply -f -
other wait --for=condition=Ready pod/neighbour; gaggle wait --for=condition=Ready pod/hog
address=$(other get pod neighbour -o 'jsonpath={.status.podIP}')
ok other exec neighbour -- timeout 20 wget -qO- $address/hostname
exits 1 gaggle exec hog -- sh -c "timeout 2 wget -qO- $address/hostname || exit 1"

all=$(cat /sys/fs/cgroup/{pids/,}gaggle_*/pids.max 2> /dev/null || true); [ $all -lt $(cat /proc/sys/kernel/pid_max) ]
[ $(gaggle exec hog -- sh -c 'cat /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2> /dev/null; true') = $((all / 4)) ]
id=$(gaggle get pod hog -o 'jsonpath={.status.containerStatuses[0].containerID}')
echo 30 > $(ls /sys/fs/cgroup/{pids/,}gaggle_*/${id#*//}/pids.max 2> /dev/null || true)
gaggle exec hog -- sh -c 'for i in $(seq 40); do sleep 600 > /dev/null 2>&1 & done' > forks 2>&1 || true; grep "can't fork" forks
is_capped() { gaggle describe pod hog | grep -E "TooManyProcesses.* 30 for one container, and $all for all"; }; soon is_capped

# If the agent sees the pod within the last 5% of the cap, it evicts it before the kernel has to act. Then another one tries.
is_told() { gaggle describe pod $1 | grep -E 'NodeOutOfMemory.*--memory of 600Mi|Evicted.*offered memory' > told; }
for pool in pool-{1..5}; do
    pod $pool 'for i in $(seq 10); do dd if=/dev/zero bs=50M count=1 | sleep 60 & sleep 1; done; wait' | gaggle apply -f -
    soon is_told $pool; gaggle delete pod $pool
    if grep NodeOutOfMemory told; then break; fi
done
grep NodeOutOfMemory told
ok other exec neighbour -- pidof dd; ok other describe pod neighbour; says Running; [ $(grep -cE 'OOM|OutOfMemory' ~/said) = 0 ]
"#;

/// Returns the code, and what the command said beside it.
fn invite(host: &Desktop, options: &str) -> Result<(String, String)> {
    let said = host.gaggle(&format!("invite {options}"))?;
    let code = said.stdout.split_whitespace().skip_while(|word| *word != "--invitation").nth(1);
    Ok((code.with_context(|| format!("no code: {said}"))?.to_owned(), said.stderr))
}

fn number(code: &str) -> &str {
    &code[..4]
}

fn invited(code: &str) -> Up {
    Up::passphrase(code).arg("--invitation")
}

#[test]
fn invitations_admit_whom_they_say_and_attendees_are_kept_apart() {
    on_bench(3, |bench| {
        let [host, guest, third] = [1, 2, 3].map(|index| bench.desktop(index));
        host.docker("tag busybox gaggle.internal/all/room:1")?.ok()?;
        bench.up_with(&[1], &Up::default().arg("--cap-processes=false"))?;
        let peer = format!("--peer={}", host.address());
        let refuses = |line: &str, words: &str| {
            let said = third.gaggle(&format!("up {peer} --invitation {line}"))?.refused()?;
            ensure!(said.contains(words), "{line}: {said}");
            Ok(())
        };
        let (expiring, _) = invite(host, "--guests --for 5s")?;
        let (code, warnings) = invite(host, "--guests --uses 1")?;
        ensure!(warnings.contains("the host d1 is not confined"), "{warnings}");
        let last = (code.as_bytes()[code.len() - 1] ^ 1) as char;
        refuses(&format!("--guest {}{last}", &code[..code.len() - 1]), "the invitation is wrong")?;
        refuses(&format!("--guest {}", &code[..code.len() - 1]), "this one has 15")?;
        refuses(&code, "add --guest")?;
        refuses("", "needs the code")?;
        // Without the flag, any text is a passphrase.
        third.start_daemon(&Up::passphrase("7391-0458-2216-8803"))?;
        wait_for_line(bench, third, "stop and add --invitation")?;
        wait_for_line(bench, third, "d3 is ready")?;
        third.kill_daemon()?;

        let joining = invited(&code).arg("--guest").arg("--memory=600Mi");
        guest.start_daemon(&joining)?;
        shows(bench, host, 2, &json!({"guests": ["d2"]}))?;
        refuses(&format!("--guest {code}"), "used up")?;
        let listed = bench.wait_until(SOON, "an invitation to expire", || {
            Ok(Some(host.gaggle("invite --list")?.ok()?).filter(|listed| listed.lines().count() == 2))
        })?;
        ensure!(listed.contains(&format!("{}     guests   1/1", number(&code))), "{listed}");
        refuses(&format!("--guest {expiring}"), "has expired")?;
        host.gaggle(&format!("invite --revoke {}", number(&code)))?.ok()?;
        refuses(&format!("--guest {code}"), "no such invitation")?;
        // The same command line starts a node that has joined.
        guest.kill_daemon()?;
        guest.start_daemon(&joining)?;
        shows(bench, guest, 2, &json!({}))?;

        let accounts = bench.layout().dir.join("accounts");
        host.gaggle(&format!("invite --users 1 -o '{}'", accounts.display()))?.ok()?;
        let variables =
            format!("OTHER='{}/attendee-01.kubeconfig'; NAME=guest-{}-1", accounts.display(), number(&code));
        script(guest, "account", &format!("{variables}{ACCOUNT}"))?;

        let cap =
            host.exec("cat /sys/fs/cgroup/pids/gaggle_*/pids.max /sys/fs/cgroup/gaggle_*/pids.max")?.stdout;
        ensure!(cap == "max\n", "the host was told not to cap processes: {cap}");

        // A guest that gets the new key keeps its account. One that is left out needs a new invitation.
        let (earlier, _) = invite(host, "--host")?;
        host.gaggle("rekey --yes")?.ok()?;
        guest.gaggle("get pod hog")?.ok()?;
        refuses(&earlier, "no such invitation")?;
        host.gaggle("rekey --yes --hosts-only")?.ok()?;
        crate::rekey::wait_until_locked_out(bench, guest)?;
        ensure!(guest.docker("ps --quiet")?.ok()?.is_empty(), "the pods of a locked-out node run on");
        guest.start_daemon(&invited(&invite(host, "--guests")?.0))?;
        third.start_daemon(&invited(&invite(host, "--host")?.0))?;
        shows(bench, host, 3, &json!({"roster": 2, "guests": ["d2"]}))?;
        ensure!(guest.daemon_log().contains("this node keeps its data"));
        ensure!(bench.desktops().iter().all(|node| !node.daemon_log().contains(&code)));
        Ok(())
    });
}
