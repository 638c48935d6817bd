//! The virtual machine of `scripts/vm --desktop`, on a test cluster's switch.

use crate::skim::{finish, root};
use anyhow::{Context, Result, ensure};
use gaggle_lab::bench::{Bench, Outcome, Running, poll};
use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// For any one step on the emulated CPU.
pub(super) const SLOW: Duration = Duration::from_secs(400);
const SSH: &str = "ssh -F /dev/null -i key -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null \
                   -o LogLevel=error -o ConnectTimeout=30 -o ServerAliveInterval=20 -o ControlPath=ssh";

/// Returns the node's `.deb`, which it writes into `dist`.
pub(super) fn build_image_and_package(dist: &Path) -> Result<PathBuf> {
    let mut build = Command::new(root().join("scripts/vm"));
    build.arg("--build");
    finish(build, super::ENDS_WITHIN)?;
    crate::install::package(dist)?;
    let mut files = std::fs::read_dir(dist)?.flatten().map(|entry| entry.path());
    let is_nodes_deb = |name: &str| name.starts_with("gaggle_") && name.ends_with(".deb");
    files
        .find(|file| file.file_name().is_some_and(|name| is_nodes_deb(&name.to_string_lossy())))
        .context("no package")
}

pub(super) struct Guest<'a> {
    bench: &'a Bench,
    dir: PathBuf,
    pub address: Ipv4Addr,
    qemu: Running,
    /// An ssh connection without a terminal, which all commands share.
    connection: Option<Running>,
}

impl<'a> Guest<'a> {
    pub(super) fn boot(bench: &'a Bench) -> Result<Self> {
        let dir = bench.desktop(1).dir().with_file_name("vm");
        let address = bench.layout().address(9);
        std::fs::create_dir(&dir)?;
        let line = format!(
            "ip tuntap add tap0 mode tap && ip link set tap0 master br0 up && exec '{}' --desktop '{}' tap0 {address}/24",
            root().join("scripts/vm").display(),
            dir.display()
        );
        let qemu = Running::start(bench.visitor(&line)?)?;
        let mut guest = Self { bench, dir, address, qemu, connection: None };
        guest.connect()?;
        Ok(guest)
    }

    fn ssh(&self, options: &str, command: &str) -> Result<Running> {
        let line = format!(r#"exec {SSH} {options} root@{} "$0""#, self.address);
        let mut visitor = self.bench.visitor(&line)?;
        visitor.arg(command).current_dir(&self.dir);
        Running::start(visitor)
    }

    /// Waits until the guest has booted.
    pub(super) fn connect(&mut self) -> Result<()> {
        self.connection = None;
        _ = std::fs::remove_file(self.dir.join("ssh"));
        poll(SLOW, "the guest to boot", || self.run("systemctl is-active docker").map(Some))
            .with_context(|| self.qemu.stderr())?;
        let connection = self.ssh("-M", "echo connected; exec sleep infinity")?;
        connection.wait_for("connected", SLOW)?;
        self.connection = Some(connection);
        Ok(())
    }

    pub(super) fn exec(&self, script: &str) -> Result<Outcome> {
        let running = self.ssh("-n", &format!("set -e; {script}"))?;
        running.wait(SLOW)?.with_context(|| format!("no end of: {script}"))
    }

    /// Runs a script as root, and returns its output if it succeeds.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        self.exec(script)?.ok()
    }

    /// Runs a script in a login shell of `user`.
    pub(super) fn run_as(&self, user: &str, script: &str, within: Duration) -> Result<String> {
        let quoted = script.replace('\'', r"'\''");
        let running = self.ssh("-n", &format!("su --login {user} --command 'set -e; {quoted}'"))?;
        running.wait(within)?.with_context(|| format!("no end of: {script}"))?.ok()
    }

    pub(super) fn install(&self, package: &Path) -> Result<()> {
        self.upload(package, "gaggle.deb")?;
        self.run("sudo apt install --yes --no-install-recommends ./gaggle.deb").map(drop)
    }

    pub(super) fn upload(&self, file: &Path, to: &str) -> Result<()> {
        let running = self.ssh(&format!("< '{}'", file.display()), &format!("cat > {to}"))?;
        running.wait(SLOW)?.context("the upload did not end")?.ok().map(drop)
    }

    /// Sends a command to qemu, and returns the run state after it, such as `running`.
    pub(super) fn monitor(&self, command: &str) -> Result<String> {
        let mut socket = UnixStream::connect(self.dir.join("monitor"))?;
        socket.set_read_timeout(Some(SLOW))?;
        socket.write_all(format!("{command}\ninfo status\n").as_bytes())?;
        let mut lines = BufReader::new(socket).lines().map_while(Result::ok);
        lines
            .find_map(|line| Some(line.split_once("VM status: ")?.1.trim().to_owned()))
            .context("qemu has ended")
    }

    pub(super) fn console(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join("console")).unwrap_or_default()).into_owned()
    }

    /// Runs `systemctl reboot` or `systemctl poweroff`, and waits for the kernel's last words.
    pub(super) fn shut_down(&self, verb: &str, last_words: &str) -> Result<()> {
        let before = self.console().len();
        // The connection may end before the answer.
        self.exec(&format!("systemctl {verb}"))?;
        let said = poll(SLOW, last_words, || {
            Ok(self.console().get(before..).filter(|said| said.contains(last_words)).map(str::to_owned))
        })?;
        ensure!(!said.contains("Waiting for process"), "the {verb} was held up: {said}");
        Ok(())
    }

    /// For a failed test.
    pub(super) fn report(&self) -> String {
        let journal = self.run("journalctl --no-pager -n 80 -u gaggle -u systemd-suspend -u systemd-logind");
        let console = self.console();
        let last = crate::commands::last_lines(&console, 40);
        format!("\n--- console ---\n{last}\n--- journal ---\n{}", journal.unwrap_or_default())
    }
}
