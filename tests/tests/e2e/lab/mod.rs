//! `gaggle lab`, as a user runs it. The engine of a test node stands in for the machine's Docker.

mod applications;
mod faults;
mod workloads;

use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Outcome, Running, eventually, on_bench, poll};
use gaggle_lab::testing::kube::SOON;
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(900);
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/lab");
const CGROUPS: [&str; 3] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/memory"];

/// A user's shell, in an empty directory that has the examples.
struct Shell<'a> {
    machine: &'a Bench,
    home: PathBuf,
    lab: PathBuf,
    /// Runs `gaggle lab down` when its input closes, also if the test is killed.
    guard: Child,
}

impl<'a> Shell<'a> {
    fn new(machine: &'a Bench) -> Result<Self> {
        let layout = machine.layout();
        let home = layout.dir.join("home");
        fs::create_dir(&home)?;
        std::os::unix::fs::symlink(crate::skim::root().join("examples"), home.join("examples"))?;
        let lab = Path::new("/var/tmp").join(layout.name.replace("gagglebench", "lab"));
        let guard = Command::new("setsid")
            .args(["sh", "-c", r#"cat; for _ in 1 2 3 4 5; do "$0" lab down && exit; sleep 1; done"#])
            .arg(&layout.binary)
            .env("GAGGLE_LAB_DIR", &lab)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()?;
        Ok(Self { machine, home, lab, guard })
    }

    fn start(&self, script: &str) -> Result<Running> {
        let programs = self.machine.layout().binary.parent().context("no directory")?;
        let mut command = self.machine.visitor(r#"exec nsenter --net="/proc/$0/ns/net" bash -ec "$1""#)?;
        command.arg(std::process::id().to_string()).arg(format!("sudo() {{ \"$@\"; }}\n{script}"));
        command.current_dir(&self.home).stdin(Stdio::null());
        command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH")?));
        command.env("DOCKER_HOST", format!("unix://{}", self.machine.desktop(1).engine_socket().display()));
        command.env("GAGGLE_LAB_DIR", &self.lab).env("KUBECONFIG", self.lab.join("lab.kubeconfig"));
        Running::start(command)
    }

    fn run(&self, script: &str) -> Result<Outcome> {
        self.start(script)?.wait(COMMAND_TIMEOUT)?.with_context(|| format!("no end: {script}"))
    }

    fn ok(&self, script: &str) -> Result<String> {
        self.run(script)?.ok()
    }

    #[track_caller]
    fn eventually(&self, script: &str) -> Result<String> {
        poll(SOON, script, || self.ok(script).map(Some))
    }

    fn refuses(&self, script: &str, code: i32, words: &str) -> Result<()> {
        let outcome = self.run(script)?;
        ensure!(
            outcome.code == code && outcome.to_string().contains(words),
            "not {code} with {words:?}: {outcome}"
        );
        Ok(())
    }

    fn report(&self, dir: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.ok(&format!("cat {dir}/report.json"))?)?)
    }

    /// The name of the lab's directory, namespaces and cgroups.
    fn name(&self) -> Result<String> {
        Ok(self.ok("cd $GAGGLE_LAB_DIR; ls -d gagglelab-*")?.trim().to_owned())
    }

    #[track_caller]
    fn nothing_is_left(&self, name: &str) -> Result<()> {
        let places = CGROUPS.map(Path::new).into_iter().chain([Path::new("/run/netns"), &self.lab]);
        for entry in places.flat_map(|dir| fs::read_dir(dir).into_iter().flatten().flatten()) {
            ensure!(
                !entry.file_name().to_string_lossy().starts_with(name),
                "{} is left",
                entry.path().display()
            );
        }
        // The kernel releases a disk shortly after its last mount.
        poll(SOON, "the lab's disks and processes to go", || {
            let listed = self.ok("losetup --list; ps -e -o args")?;
            ensure!(!listed.contains(name), "{listed}");
            Ok(Some(()))
        })
    }
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        let _ = self.guard.wait();
    }
}

fn in_shell(test: impl FnOnce(&Shell) -> Result<()>) {
    on_bench(1, |machine| test(&Shell::new(machine)?));
}

/// Each build of `app:dev` prints its number. `map` pins the build that it finds.
const REBUILDS: &str = r#"
build() { echo "echo $1" > number; chmod +x number; "$FILES/image.sh" app:dev ./number; }
prints() {
    kubectl run "p$1-$2" --attach --restart Never --image app:dev --overrides '{"spec": {"nodeName": "'$2'"}}' -- sh /bin/number
    # Attaching to a container without stdin shows only what is printed from then on.
    kubectl logs "p$1-$2" | grep -x "$1"
}
build 1; prints 1 d1
build 2; prints 2 d1
build 3; prints 3 d2
build 4; gaggle map --image app:dev -o numbers --param n=1 -- sh -c 'sh /bin/number {n} > {output}'; grep -rx 4 numbers
docker rmi app:dev; prints 4 d3
"#;

#[test]
fn a_lab_survives_a_lost_disk_and_leaves_nothing() {
    in_shell(|shell| {
        let printed = shell.ok("touch began; gaggle lab up --nodes 3")?;
        let name = shell.name()?;
        shell.ok(&format!("FILES={FILES}{REBUILDS}"))?;

        shell.ok("gaggle lab chaos --seed 1 --minutes 0.1 --settle 1s -- gaggle get nodes")?;
        let report = shell.report("chaos-1-*")?;
        let fault = &report["faults"][0];
        ensure!(report["verdict"] == "passed" && fault["check"].to_string().contains("d3"), "{report}");
        ensure!(fault["planned"] == "lose-disk leader", "{fault}");
        ensure!(["leader_back_s", "recovery_s"].iter().all(|time| fault[time].is_f64()), "{fault}");
        ensure!(shell.ok("gaggle lab chaos --seed 1 --minutes 0.1 --dry-run")?.contains("lose-disk leader"));

        // The leader has lost its disk since, and the dashboard and the kubeconfig still work.
        let link =
            printed.lines().find_map(|line| line.strip_prefix("dashboard:")).context("no dashboard")?;
        shell.ok(&format!("curl --fail --silent --noproxy '*' {link}"))?;
        let server = shell.ok("kubectl config view -o jsonpath='{..server}'")?;
        ensure!(shell.ok(&format!("curl -sk --noproxy '*' {server}/api/v1/pods"))?.contains("Unauthorized"));
        ensure!(fs::metadata(shell.lab.join("lab.kubeconfig"))?.permissions().mode() & 0o077 == 0);
        shell.refuses(
            "gaggle map --image absent:1 -o out --param n=1 -- echo {n}",
            1,
            "docker pull absent:1",
        )?;

        shell.refuses("gaggle lab up", 1, "running already")?;
        shell.refuses("gaggle lab fault kill d4", 2, "d1 to d3")?;
        shell.refuses("gaggle lab chaos --settle 0 -- false", 1, "before any fault")?;
        let second_fails =
            "gaggle lab chaos --only clock-jump --seed 1 --settle 0 --report bad -- mkdir once";
        shell.refuses(second_fails, 1, "fault 1 of")?;
        let report = shell.report("bad")?;
        ensure!(
            report["verdict"] == "failed" && report["faults"].as_array().map(Vec::len) == Some(1),
            "{report}"
        );

        shell.ok("gaggle lab down")?;
        ensure!(!shell.lab.exists(), "the lab's directory is left");
        let shared_memory = shell.ok("find /dev/shm -name '*faketime*' -newer began")?;
        ensure!(shared_memory.is_empty(), "{shared_memory}");
        shell.nothing_is_left(&name)
    });
}

#[test]
fn full_a_crash_of_the_labs_own_processes_leaves_nothing() {
    in_shell(|shell| {
        let starting = shell.start("gaggle lab up --nodes 2")?;
        eventually(SOON, "the engines", || Ok(starting.stderr().contains("starting the daemons")))?;
        let name = shell.name()?;
        drop(starting);
        poll(SOON, "the removal", || shell.nothing_is_left(&name).map(Some))?;

        // With the owner and the process that would clean up after it both killed, the nodes run on.
        shell.ok(
            "gaggle lab up --nodes 2 --guests 1; gaggle lab fault suspend d2; gaggle lab fault delay 10ms",
        )?;
        let name = shell.name()?;
        let own = |words: &str| {
            format!(
                "kill -KILL $(ps -e -o pid,args | grep -E ' {words}.*gagglelab-' | grep -F {name} | awk '{{print $1}}')"
            )
        };
        shell.ok(&own("[r]eap "))?;
        shell.ok(&own("[l]ab serve "))?;
        shell.eventually("gaggle lab status 2>&1 | grep 'no lab is running'")?;
        ensure!(shell.nothing_is_left(&name).is_err(), "nothing was left to remove");
        ensure!(shell.ok("gaggle lab down")? == "the lab is removed\n");
        shell.nothing_is_left(&name)?;
        ensure!(shell.ok("gaggle lab down")? == "there is no lab\n");
        Ok(())
    });
}

#[test]
fn full_an_interrupted_run_heals_and_reports() {
    in_shell(|shell| {
        shell.ok("gaggle lab up --nodes 3")?;
        let run = shell.start("echo $$; exec gaggle lab chaos --only suspend --report out -- true")?;
        eventually(SOON, "a fault", || Ok(run.stderr().contains("fault 1 of")))?;
        shell.refuses("gaggle lab down", 1, "another `gaggle lab` command")?;
        shell.ok(&format!("kill -INT {}", run.stdout().trim()))?;
        ensure!(run.wait(SOON)?.context("no end")?.refused()?.contains("interrupted: "));
        ensure!(shell.report("out")?["verdict"] == "interrupted");
        let status = shell.ok("gaggle lab status")?;
        ensure!(status.contains("faults:     none") && !status.contains("suspended"), "{status}");
        Ok(())
    });
}
