//! A real desktop as a node: the checks that need its kernel, systemd, logind or firewall.

use super::guest::{Guest, SLOW, build_image_and_package};
use crate::power::{is_interrupted, job_of};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Desktop, Up, eventually, on_bench, poll, poll_for_text};
use gaggle_lab::testing::kube::{is_ready, pod_on};
use gaggle_lab::testing::shared_volume::volume_pod;
use gaggle_tests::network::{client, service};
use serde_json::{Value, json};
use std::path::Path;

/// Without gaggle's care, systemd ends `sleep` at a shutdown, and the script goes on.
const SCRIPT: &str = "trap 'echo stopped >> $HOSTNAME; exit 0' TERM; echo begun >> $HOSTNAME; sleep 9999 & wait; \
                      echo went on >> $HOSTNAME";

struct Lab<'a> {
    bench: &'a Bench,
    other: &'a Desktop,
    vm: Guest<'a>,
}

impl Lab<'_> {
    #[track_caller]
    fn shows(&self, kubectl: &str, wanted: &str) -> Result<()> {
        poll_for_text(SLOW, &[wanted], || self.other.kubectl(kubectl)?.ok())
    }

    #[track_caller]
    fn has_members(&self, members: &[&str]) -> Result<()> {
        poll(SLOW, &format!("a cluster of {members:?}"), || {
            let seen = self.other.status()?;
            ensure!(seen.quorum && seen.ready() == members && seen.roster == members.len(), "{seen:?}");
            Ok(Some(()))
        })
    }

    /// A pod on the virtual machine with the shared volume, and a hook that leaves a trace there.
    fn pod(&self, name: &str, script: &str) -> Result<Value> {
        let mut pod = volume_pod(name, self.other, "data", script)?;
        pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": "vm"});
        pod["spec"]["hostname"] = json!(name);
        pod["spec"]["terminationGracePeriodSeconds"] = json!(40);
        let hook = json!({"exec": {"command": ["sh", "-c", "echo hook >> $HOSTNAME"]}});
        pod["spec"]["containers"][0]["lifecycle"] = json!({"preStop": hook});
        Ok(pod)
    }

    /// Returns the name of the pod, once it is ready.
    #[track_caller]
    fn runs(&self, app: &str) -> Result<String> {
        poll(SLOW, &format!("{app} to run"), || {
            let pods = self.other.list("pods", &format!("-l app={app}"))?;
            let ready = pods.iter().find(|pod| is_ready(pod));
            Ok(ready.and_then(|pod| pod["metadata"]["name"].as_str()).map(str::to_owned))
        })
    }

    fn was_stopped_gracefully(&self, name: &str) -> Result<()> {
        let reader = format!("read-{name}");
        self.other.start_on_volume(&reader, "data", &format!("cat {name}"))?;
        let trace = self.other.log_of_succeeded(&reader)?;
        ensure!(trace == "begun\nhook\nstopped\n", "{trace}");
        Ok(())
    }

    fn has_not_ended(&self, job: &str) -> Result<()> {
        let status = &self.other.get("job", job)?["status"];
        ensure!(status["succeeded"].is_null() && status["failed"].is_null(), "{status}");
        Ok(())
    }

    #[track_caller]
    fn holds(&self, locks: &str) -> Result<()> {
        poll(SLOW, locks, || {
            let held = self
                .vm
                .run("systemd-inhibit --list | awk '$1 == \"gaggle\" { print $6, $NF }' | sort | xargs")?;
            ensure!(held.trim() == locks, "{held}");
            Ok(Some(()))
        })
    }

    /// Replaces the graphical session in the foreground.
    fn log_in(&self, class: &str) -> Result<()> {
        let script = format!(
            "loginctl terminate-seat seat0; systemd-run -p PAMName=other -p User=root -E XDG_SESSION_CLASS={class} \
             -E XDG_SESSION_TYPE=x11 -E XDG_SEAT=seat0 -E XDG_VTNR=1 sleep infinity; \
             until [ \"$(loginctl show-session -P Class $(loginctl show-seat seat0 -P ActiveSession))\" = {class} ]; \
             do sleep 1; done"
        );
        self.vm.run(&script).map(drop)
    }

    /// As the README says.
    fn join(&self, options: &str) -> Result<()> {
        let passphrase = Up::default().passphrase.unwrap_or_default();
        self.vm.run(&format!("sudo gaggle up --service {passphrase} {options}"))?;
        self.has_members(&["d1", "vm"])
    }

    fn a_login_screen_and_an_ssh_connection_are_no_owner(&self) -> Result<()> {
        self.log_in("greeter")?;
        self.join("--share idle --memory 600Mi")?;
        self.shows("describe node vm", "OwnerAway")?;
        let caps = self.vm.run("cd /sys/fs/cgroup/gaggle_*.slice; cat memory.max memory.swap.max")?;
        ensure!(caps == "629145600\n0\n", "{caps}");
        // From here on, the test's own commands would count as the owner's.
        self.join("--share always")?;
        let journal = self.vm.run("journalctl -u gaggle")?;
        ensure!(!journal.contains("left-over process"), "{journal}");
        self.shows("get node vm -o jsonpath='[{.metadata.labels.gaggle\\.dev/sharing}]'", "[]")
    }

    /// With cgroup v2 and Docker's `systemd` driver.
    fn the_pod_beyond_its_request_dies_at_the_cap(&self) -> Result<()> {
        let start = |name: &str, request: &str, script: &str| {
            let mut pod: Value = serde_json::from_str(&pod_on(name, Some("vm"), "busybox", script))?;
            pod["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": request}});
            self.other.apply(&pod.to_string())
        };
        start("neighbour", "250Mi", "dd if=/dev/zero bs=200M count=1 | sleep 3600")?;
        self.runs("neighbour")?;
        // If the agent sees the pod within the last 5% of the cap, it evicts it before the kernel has to act.
        for attempt in 1.. {
            let pool = format!("pool-{attempt}");
            let script =
                "for i in $(seq 10); do dd if=/dev/zero bs=60M count=1 | sleep 600 & sleep 2; done; wait";
            start(&pool, "128Mi", script)?;
            let shown = poll(SLOW, "the pod to lose a process or be evicted", || {
                let shown = self.other.kubectl(&format!("describe pod {pool}"))?.ok()?;
                ensure!(shown.contains("NodeOutOfMemory") || shown.contains("offered memory"), "{shown}");
                Ok(Some(shown))
            })?;
            self.other.kubectl(&format!("delete pod {pool}"))?.ok()?;
            if shown.contains("NodeOutOfMemory") {
                break;
            }
            ensure!(attempt < 5, "the kernel never killed a process: {shown}");
        }
        self.other.in_pod("neighbour", "pidof dd")?;
        self.other.kubectl("delete pod neighbour")?.ok()?;
        self.vm
            .run("[ $(cat /sys/fs/cgroup/gaggle_*.slice/pids.max) -lt $(cat /proc/sys/kernel/threads-max) ]")
            .map(drop)
    }

    fn suspend_is_held_off_only_for_an_idle_machine_and_works_under_a_writer(&mut self) -> Result<()> {
        self.holds("sleep delay")?;
        let writer = self.pod("writer", "trap 'exit 0' TERM; while :; do echo x > w; done")?;
        self.other.apply(&job_of(&writer).to_string())?;
        self.runs("writer")?;
        self.holds("idle block sleep delay")?;
        self.log_in("user")?;
        self.holds("sleep delay")?;
        self.vm.run(
            "busctl call org.freedesktop.login1 $(busctl get-property org.freedesktop.login1 \
             /org/freedesktop/login1/seat/seat0 org.freedesktop.login1.Seat ActiveSession | cut -d '\"' -f 4) \
             org.freedesktop.login1.Session SetIdleHint b true",
        )?;
        self.holds("sleep block-weak sleep delay")?;

        self.vm.run("systemctl suspend")?;
        eventually(SLOW, "the suspend", || Ok(self.vm.monitor("")?.contains("suspended")))?;
        ensure!(!self.vm.console().contains("refusing to freeze"));
        self.has_members(&["d1"])?;
        self.vm.monitor("system_wakeup")?;
        self.has_members(&["d1", "vm"])?;
        self.runs("writer")?;
        self.has_not_ended("writer")?;
        self.other.kubectl("delete job writer")?.ok()?;
        self.vm.connect()
    }

    fn the_printed_firewall_commands_suffice(&self) -> Result<()> {
        let mut web: Value =
            serde_json::from_str(&pod_on("web", Some("vm"), "busybox", "httpd -f -p 8080 -h /bin"))?;
        web["spec"]["containers"][0]["ports"] = json!([{"name": "http", "containerPort": 8080}]);
        self.other.deploy(&[client("client", "d1"), service("web", "web", json!({"type": "NodePort"}))])?;
        let node_port = self.other.get("service", "web")?["spec"]["ports"][0]["nodePort"].take();
        self.other.apply(&web.to_string())?;
        self.runs("web")?;
        for (name, enable, disable) in [
            ("ufw", "ufw allow ssh; ufw --force enable", "ufw disable"),
            ("firewall-cmd", "systemctl start firewalld; firewall-cmd --state", "systemctl stop firewalld"),
        ] {
            self.vm.run(enable)?;
            let complaint = self.vm.exec("sudo gaggle doctor")?.stdout;
            ensure!(complaint.contains("FAIL  firewall"), "{complaint}");
            eventually(SLOW, "the status to say so too", || {
                let status = self.vm.run("sleep 5; sudo gaggle status")?;
                Ok(status.contains(&format!("sudo {name} ")))
            })?;
            let printed =
                complaint.lines().filter(|line| line.trim_start().starts_with(&format!("sudo {name} ")));
            let mut commands: Vec<_> = printed.collect();
            commands.dedup();
            let opened = self.vm.exec(&commands.join("\n"))?;
            // On the emulated CPU, firewalld's reload can end after D-Bus has stopped waiting for its reply.
            let is_late = opened.stderr.contains("Did not receive a reply");
            ensure!(opened.success() || is_late, "{complaint}{opened}");
            poll(SLOW, "traffic to pass", || {
                for port in [7474, 7475, 6443, 2746].map(Value::from).iter().chain([&node_port]) {
                    self.other
                        .exec(&format!("timeout 5 bash -c ': < /dev/tcp/{}/{port}'", self.vm.address))?
                        .ok()?;
                }
                self.other.in_pod("client", "curl -fsS -m 10 -o /dev/null http://web/sh")?;
                self.other.in_pod("web", "nslookup -type=a web.default.svc.cluster.local")?;
                self.vm.run("sudo gaggle doctor").map(Some)
            })?;
            self.vm.run(disable)?;
        }
        self.other.kubectl("delete pod web client")?.ok().map(drop)
    }

    fn the_last_node_stops_its_pods_before_a_reboot(&mut self) -> Result<()> {
        self.other.apply(&self.pod("last", SCRIPT)?.to_string())?;
        self.runs("last")?;
        self.other.stop_daemon()?;
        self.vm.run("systemctl is-active 'gaggle-mounts-*.scope'")?;
        self.vm.shut_down("reboot", "reboot: Restarting system")?;
        self.vm.connect()?;
        self.other.restart_daemon()?;
        self.has_members(&["d1", "vm"])?;
        self.shows("get pod last -o jsonpath='{.status.phase}'", "Failed")?;
        is_interrupted(&self.other.get("pod", "last")?)?;
        self.was_stopped_gracefully("last")
    }

    fn down_leaves_no_slice(&self) -> Result<()> {
        let slices =
            "systemctl list-units --no-legend 'gaggle_*'; find /run/systemd /sys/fs/cgroup -name 'gaggle_*'";
        ensure!(!self.vm.run(slices)?.is_empty());
        self.vm.run("sudo gaggle down; while systemctl is-active gaggle; do sleep 1; done")?;
        let left = self.vm.run(slices)?;
        ensure!(left.is_empty(), "{left}");
        self.join("")
    }

    fn pods_stop_gracefully_before_a_poweroff(&self) -> Result<()> {
        self.other.apply(&job_of(&self.pod("task", SCRIPT)?).to_string())?;
        self.runs("task")?;
        self.vm.shut_down("poweroff", "reboot: Power down")?;
        self.has_members(&["d1"])?;
        self.has_not_ended("task")?;
        self.was_stopped_gracefully("task")
    }

    fn check_all(&mut self, package: &Path) -> Result<()> {
        self.vm.install(package)?;
        self.bench.up()?;
        self.other.gaggle("volume create data")?.ok()?;
        self.a_login_screen_and_an_ssh_connection_are_no_owner()?;
        self.the_pod_beyond_its_request_dies_at_the_cap()?;
        self.suspend_is_held_off_only_for_an_idle_machine_and_works_under_a_writer()?;
        self.the_last_node_stops_its_pods_before_a_reboot()?;
        self.the_printed_firewall_commands_suffice()?;
        self.down_leaves_no_slice()?;
        self.pods_stop_gracefully_before_a_poweroff()
    }
}

#[test]
fn full_a_debian_desktop_is_a_good_node() -> Result<()> {
    let dist = tempfile::tempdir()?;
    let package = build_image_and_package(dist.path())?;
    on_bench(1, |bench| {
        let mut lab = Lab { bench, other: bench.desktop(1), vm: Guest::boot(bench)? };
        lab.check_all(&package).with_context(|| lab.vm.report())
    });
    Ok(())
}
