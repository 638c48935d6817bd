//! Guests, and nodes that reach each other only through a relay.

mod confine;
mod invitations;
mod page;

use anyhow::{Result, ensure};
use gaggle_lab::bench::{Bench, BenchConfig, Desktop, Image, Up, on_bench, with_bench};
use gaggle_lab::testing::kube::{RECOVERS, SOON, pod_on};
use gaggle_tests::script::{Line, line, play, refused, without};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

fn through(host: &Desktop) -> Up {
    Up::default().arg(format!("--peer={}", host.address()))
}

/// Waits until a node's status shows so many ready nodes, and these fields.
#[track_caller]
fn shows(bench: &Bench, node: &Desktop, ready: usize, fields: &Value) -> Result<()> {
    bench.wait_until(SOON, &format!("{ready} ready nodes and {fields} on {}", node.name()), || {
        let status = node.gaggle("status -o json")?.json()?;
        let has_fields = fields.as_object().into_iter().flatten().all(|(name, value)| status[name] == *value);
        ensure!(has_fields && status["quorum"] == true && node.status()?.ready().len() == ready, "{status}");
        Ok(Some(()))
    })
}

/// Switches all nodes on, each but d1 behind NAT of its own. Only d1 has an image.
fn switch_on_behind_nat(bench: &Bench) -> Result<()> {
    (2..=bench.desktops().len()).try_for_each(|index| bench.put_behind_nat(index))?;
    bench.each(Desktop::on)?;
    bench.desktop(1).load(&bench.image(&Image::busybox())?)
}

/// Runs a test on the host d1 and guests behind NAT, which start first.
fn in_a_room(guests: usize, test: impl FnOnce(&Bench) -> Result<()>) {
    with_bench(BenchConfig { switched_on: false, ..BenchConfig::desktops(1 + guests) }, |bench| {
        let (host, laptops) = (bench.desktop(1), Vec::from_iter(2..=1 + guests));
        switch_on_behind_nat(bench)?;
        bench.each_of(&laptops, |laptop| laptop.start_daemon(&through(host).arg("--guest")))?;
        bench.eventually(SOON, "a guest to say what it waits for", || {
            Ok(bench.desktop(2).gaggle("status")?.stdout.contains("waits for a host"))
        })?;
        host.start_daemon(&Up::default())?;
        let fields = json!({"roster": 1, "voters": ["d1"], "essential_relays": ["d1"]});
        bench.each(|node| shows(bench, node, 1 + guests, &fields))?;
        // A guest's address on the switch is its router's.
        let kubeconfig =
            |node: &Desktop| node.exec("gaggle kubeconfig --data-dir \"$HOME/../data\" > $KUBECONFIG")?.ok();
        bench.each(|node| kubeconfig(node).map(drop))?;
        test(bench)
    });
}

/// Typed on d2, which has the only copy of the image.
const BETWEEN_GUESTS: &[Line] = &[
    line("kubectl get pods web3 web4 --no-headers | grep -c Running", &["2"]),
    line("kubectl logs web3", &["serving on web3"]),
    line("echo typed | kubectl exec -i web4 -- cat", &["typed"]),
    line(
        "kubectl exec web3 -- timeout 30 wget -qO- $(kubectl get pod web4 -o jsonpath={.status.podIP})/hostname",
        &["web4"],
    ),
    line(
        "gaggle status",
        &["1 of 1 hosts and 3 guests are up", "Without d1, some nodes could not reach each other", "RELAYED"],
    ),
    line(
        "gaggle doctor --data-dir $HOME/../data | grep ' d[134] '",
        &["ok    d1", "ok    d3       it answers through d1"],
    ),
    refused("gaggle recover --yes", &["run `gaggle recover` on a host"]),
    line("gaggle volume create data && gaggle volume put inputs data:", &[]),
    line(
        "kubectl run single --image=busybox:1.36 --annotations=gaggle.dev/at-most-once=true \
         --overrides='{\"spec\": {\"nodeSelector\": {\"gaggle.dev/guest\": \"true\"}}}'",
        &[],
    ),
    line("kubectl describe pod single", &["3 node(s) were guests, which run no at-most-once pods"]),
    line("kubectl delete pod single web3 web4 --wait=false", &[]),
];

const AFTER_THE_GUESTS: &[Line] = &[
    line("gaggle volume get data:inputs fetched && diff -r inputs fetched/inputs", &[]),
    // One host cannot have two copies.
    refused("gaggle volume check", &[" 0 unreadable"]),
    line(
        "for f in inputs/*; do cat $f | md5sum; done | sort > direct; cat results/* | sort | cmp - direct",
        &[],
    ),
    without("gaggle status", &["The cluster is working: 1 of 1 hosts"], &["not ready"]),
];

/// Typed on the host.
const INVITING: &[Line] = &[
    without(
        "gaggle invite --data-dir $HOME/../data --address pc7 --passphrase-file $HOME/../phrase",
        &["sudo gaggle up --guest --peer pc7 --invitation ", "docker run"],
        &["walrus-"],
    ),
    line("gaggle invite --data-dir $HOME/../data --users 2 --cpu 1 && stat -c %a attendees/*-02.*", &["600"]),
    line("gaggle invite --data-dir $HOME/../data --users 1 --cpu 2 && cp attendees/*-01.* ann", &[]),
    line(
        "gaggle map --kubeconfig ann --image busybox:1.36 -o own inputs/1.txt -- cp {input} {output} && cmp inputs/1.txt own/*",
        &[],
    ),
    refused("kubectl --kubeconfig ann run root --image=busybox --privileged", &["violates PodSecurity"]),
    refused("kubectl --kubeconfig ann create service nodeport web --tcp=80", &["exceeded quota"]),
    refused("kubectl --kubeconfig ann delete quota attendee", &["Forbidden"]),
    refused("kubectl --kubeconfig ann get pods -n attendee-02", &["Forbidden"]),
    refused(
        "kubectl create namespace attendee-03 && gaggle invite --data-dir $HOME/../data --users 3",
        &["attendee-03 exists, and is not an attendee's"],
    ),
];

/// A directory with enough inputs for two tasks on each CPU.
fn inputs(bench: &Bench) -> Result<PathBuf> {
    let dir = bench.layout().dir.join("room");
    std::fs::create_dir_all(dir.join("inputs"))?;
    for index in 0..2 * std::thread::available_parallelism()?.get() * bench.desktops().len() {
        std::fs::write(dir.join(format!("inputs/{index}.txt")), format!("event {index}\n").repeat(20_000))?;
    }
    Ok(dir)
}

#[test]
fn guests_behind_nat_work_together_and_vanish_at_once() {
    in_a_room(3, |bench| {
        let (host, laptop, dir) = (bench.desktop(1), bench.desktop(2), inputs(bench)?);
        laptop.load_own(&bench.image(&Image { label: "built".into(), ..Image::named(&["laptop:1"]) })?)?;
        for index in [3, 4] {
            let serve = "echo serving on $(hostname); exec httpd -f -h /etc";
            laptop.apply(&pod_on(&format!("web{index}"), Some(&format!("d{index}")), "laptop:1", serve))?;
        }
        play(laptop, &dir, BETWEEN_GUESTS)?;
        play(
            host,
            &dir,
            &[line(
                "gaggle doctor --data-dir $HOME/../data | grep ' d[234] '",
                &["ok    d4       it is connected"],
            )],
        )?;
        bench.eventually(SOON, "the host to copy the image", || {
            Ok(host.docker("inspect gaggle.internal/ns/default/laptop:1")?.success())
        })?;
        map_without_the_guests(bench, &dir, &[2, 3, 4], &["d2", "d3", "d4"].map(String::from))?;
        play(host, &dir, &[AFTER_THE_GUESTS, INVITING].concat())?;

        laptop.boot()?;
        shows(bench, laptop, 2, &json!({"roster": 1}))?;
        host.stop_daemon()?;
        ensure!(host.daemon_log().contains("this was the last node"), "the host waited for a guest");
        bench.eventually(SOON, "the guest to wait", || {
            Ok(laptop.gaggle("status")?.stdout.contains("waits for the hosts: d1"))
        })?;
        host.start_daemon(&Up::bare().arg("--guest"))?;
        host.daemon().wait_end(SOON)?;
        ensure!(host.daemon_log().contains("this node cannot be a guest"));
        host.start_daemon(&Up::bare().arg("--guest=false"))?;
        shows(bench, laptop, 2, &json!({"voters": ["d1"]}))
    });
}

/// Runs `gaggle map` on the host, and cuts the power of `guests` once the nodes `names` have finished a task and run another.
fn map_without_the_guests(bench: &Bench, dir: &Path, guests: &[usize], names: &[String]) -> Result<()> {
    let host = bench.desktop(1);
    let map = host.start(&format!(
        "cd '{}' && gaggle map --image laptop:1 --cpu 1 --output results inputs/* -- sh -c 'sleep 3; md5sum < {{input}} > {{output}}'",
        dir.display()
    ))?;
    bench.wait_until(SOON, "guests to be in mid-run", || {
        let tasks = host.gaggle("workflow get @latest")?.ok()?;
        let is_on_guest =
            |line: &str| line.split_whitespace().any(|word| names.iter().any(|name| name == word));
        let has = |state: char| tasks.lines().any(|line| line.contains(state) && is_on_guest(line));
        ensure!(has('✔') && has('●'), "{tasks}{}", map.stderr());
        Ok(Some(()))
    })?;
    bench.each_of(guests, Desktop::power_cut)?;
    let outcome = map.wait(RECOVERS)?;
    ensure!(outcome.as_ref().is_some_and(|outcome| outcome.success()), "{outcome:?}");
    Ok(())
}

#[test]
fn isolated_hosts_join_a_leader_that_they_cannot_reach_and_get_votes_once_they_can() {
    on_bench(3, |bench| {
        let [hub, first, last] = [1, 2, 3].map(|index| bench.desktop(index));
        bench.isolate(&[2, 3])?;
        bench.up_with(&[2], &through(hub))?;
        hub.start_daemon(&Up::default())?;
        bench.assembled(&[1, 2])?;
        last.start_daemon(&through(hub))?;
        shows(bench, last, 3, &json!({"roster": 3, "voters": ["d2"], "relayed": {"d2": 1, "d3": 1}}))?;

        last.apply(&pod_on("far", Some("d3"), "busybox", "echo far away; exec httpd -f -h /etc"))?;
        last.apply(&pod_on("near", Some("d2"), "busybox", "sleep 1000"))?;
        let fetch = line(
            "kubectl exec near -- timeout 30 wget -qO- $(kubectl get pod far -o jsonpath={.status.podIP})/hostname",
            &["far"],
        );
        first.make_kubeconfig()?;
        first.pod_in("near", &["Running"])?;
        first.pod_in("far", &["Running"])?;
        play(first, &first.dir(), &[line("kubectl logs far", &["far away"]), fetch])?;
        ensure!(first.status()?.voters == ["d2"], "nodes that do not reach each other got votes");

        bench.isolate(&[])?;
        bench.assembled(&[1, 2, 3])?;
        shows(bench, first, 3, &json!({"relayed": {}, "essential_relays": []}))?;
        hub.power_cut()?;
        play(first, &first.dir(), &[fetch])
    });
}

#[test]
fn full_a_guest_works_without_reaching_the_leader_and_after_its_loss() {
    on_bench(4, |bench| {
        let (leader, others) = bench.leader_and_others(&bench.up_with(&[1, 2, 3], &Up::default())?)?;
        let (guest, dir) = (bench.desktop(4), inputs(bench)?);
        bench.isolate(&[leader.index(), 4])?;
        guest.start_daemon(&through(others[0]).arg("--guest"))?;
        shows(
            bench,
            guest,
            4,
            &json!({"roster": 3, "relayed": {leader.name(): 1, "d4": 1}, "essential_relays": []}),
        )?;
        guest.make_kubeconfig()?;
        let put =
            line("gaggle volume create data && gaggle volume put inputs data: && gaggle volume check", &[]);
        play(guest, &dir, &[put])?;
        leader.power_cut()?;
        shows(bench, guest, 3, &json!({"relayed": {}}))?;
        guest.run_pod(&pod_on("after", Some("d4"), "busybox", "true"), "Succeeded")?;
        guest.power_cut()?;
        others[0].make_kubeconfig()?;
        play(others[0], &dir, &AFTER_THE_GUESTS[..1])
    });
}
