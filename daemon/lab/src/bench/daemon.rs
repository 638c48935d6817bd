//! gaggle on a node: the daemon in the background, its commands, and kubectl against it.

use super::desktop::Desktop;
use super::outcome::Outcome;
use super::service::Service;
use super::status::ClusterStatus;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Strong enough for gaggle's check, the same for all nodes of a test cluster unless a test says otherwise.
pub(crate) const PASSPHRASE: &str = "walrus-copper-lantern-meadow-quartz-violin";
const LOG_VARIABLE: &str = "GAGGLE_LOG";
/// Tests and failure reports need the protocol steps, which the daemon hides by default.
const LOG_FILTER: &str = "info,automerge=warn,libp2p=warn,chitchat=warn,openraft=off";
/// A graceful leave drains first.
const LEAVES_WITHIN: Duration = Duration::from_secs(60);

/// How a daemon is started.
#[derive(Debug, Clone)]
pub struct Up {
    /// Passed in a file that only root can read; `None` for a bare `gaggle up`.
    pub passphrase: Option<String>,
    /// More arguments.
    pub arguments: Vec<String>,
    /// Additional environment variables.
    pub environment: Vec<(String, String)>,
}

impl Default for Up {
    fn default() -> Self {
        Self { passphrase: Some(PASSPHRASE.to_owned()), arguments: Vec::new(), environment: Vec::new() }
    }
}

impl Up {
    /// With another passphrase.
    #[must_use]
    pub fn passphrase(passphrase: &str) -> Self {
        Self { passphrase: Some(passphrase.to_owned()), ..Self::default() }
    }

    /// `gaggle up` without any argument that selects a cluster.
    #[must_use]
    pub fn bare() -> Self {
        Self { passphrase: None, ..Self::default() }
    }

    /// With one more argument.
    #[must_use]
    pub fn arg(mut self, argument: impl Into<String>) -> Self {
        self.arguments.push(argument.into());
        self
    }
}

impl Desktop {
    /// The daemon as a background program.
    #[must_use]
    pub fn daemon(&self) -> Service<'_> {
        Service::new(self, "daemon")
    }

    /// The daemon's data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir().join("data")
    }

    /// Where [`Desktop::kubectl`] finds its kubeconfig.
    #[must_use]
    pub fn kubeconfig_file(&self) -> PathBuf {
        self.dir().join("kubeconfig")
    }

    /// Starts the daemon; it does not wait for anything.
    pub fn start_daemon(&self, up: &Up) -> Result<()> {
        self.start_daemon_from(&self.layout.binary, up)
    }

    /// Starts the daemon of another build than the one under test.
    pub fn start_daemon_from(&self, binary: &Path, up: &Up) -> Result<()> {
        let mut program = vec![
            binary.display().to_string(),
            "up".to_owned(),
            format!("--name={}", self.name()),
            format!("--data-dir={}", self.data_dir().display()),
            "--docker-host=unix:///var/run/docker.sock".to_owned(),
        ];
        if let Some(passphrase) = &up.passphrase {
            let file = self.dir().join("phrase");
            write_secret(&file, passphrase)?;
            program.push(format!("--passphrase-file={}", file.display()));
        }
        program.extend(up.arguments.iter().cloned());
        let mut environment = up.environment.clone();
        if std::env::var_os(LOG_VARIABLE).is_none() && !up.arguments.iter().any(|word| word.starts_with("-v"))
        {
            environment.insert(0, (LOG_VARIABLE.to_owned(), LOG_FILTER.to_owned()));
        }
        self.daemon().start(&program, &environment)
    }

    /// Restarts the daemon as a user would on a node that has already joined.
    pub fn restart_daemon(&self) -> Result<()> {
        let up = Up::bare();
        self.start_daemon(&if self.has_own_clock() { self.with_own_clock(up)? } else { up })
    }

    /// Switches on a node that has already joined, and restarts its daemon.
    pub fn boot(&self) -> Result<()> {
        self.on()?;
        self.restart_daemon()
    }

    /// Sends SIGKILL to the daemon only. Containers keep running.
    pub fn kill_daemon(&self) -> Result<()> {
        self.daemon().kill()
    }

    /// Asks the daemon with SIGTERM to leave, and waits until it has.
    pub fn stop_daemon(&self) -> Result<()> {
        self.daemon().signal(Signal::SIGTERM)?;
        self.daemon().wait_end(LEAVES_WITHIN)
    }

    /// Runs `gaggle down` and waits for the daemon to exit.
    pub fn down(&self) -> Result<()> {
        self.gaggle("down")?.ok()?;
        self.daemon().wait_end(LEAVES_WITHIN)
    }

    /// The same for a node that must keep data, and so fails. Returns the output.
    pub fn down_keeping_data(&self) -> Result<String> {
        let outcome = self.gaggle("down")?;
        ensure!(outcome.code == 1, "{outcome}");
        self.daemon().wait_end(LEAVES_WITHIN)?;
        outcome.refused()
    }

    /// The daemon's whole log.
    #[must_use]
    pub fn daemon_log(&self) -> String {
        self.daemon().log()
    }

    /// A `gaggle` command on this node; `--data-dir` is added.
    pub fn gaggle(&self, line: &str) -> Result<Outcome> {
        self.gaggle_with(line, "")
    }

    /// A `gaggle` command with this input.
    pub fn gaggle_with(&self, line: &str, stdin: &str) -> Result<Outcome> {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let data = self.data_dir();
        self.exec_with(
            &format!("'{}' {verb} --data-dir='{}' {rest}", self.layout.binary.display(), data.display()),
            stdin,
        )
    }

    /// A `kubectl` command on this node, against its own daemon, in shell words.
    pub fn kubectl(&self, line: &str) -> Result<Outcome> {
        self.kubectl_with(line, "")
    }

    /// A `kubectl` command with this input, usually a manifest for `-f -`.
    pub fn kubectl_with(&self, line: &str, stdin: &str) -> Result<Outcome> {
        self.make_kubeconfig()?;
        self.exec_with(&format!("kubectl {line}"), stdin)
    }

    /// Writes the kubeconfig once; the address and the token outlive the daemon.
    pub fn make_kubeconfig(&self) -> Result<()> {
        let file = self.kubeconfig_file();
        if !file.exists() {
            let text = self.gaggle(&format!("kubeconfig --server {}", self.address()))?.ok()?;
            ensure!(text.contains("apiVersion"), "gaggle kubeconfig printed {text:?}");
            write_secret(&file, &text)?;
        }
        Ok(())
    }

    /// `gaggle status`, as scripts read it.
    pub fn status(&self) -> Result<ClusterStatus> {
        let outcome = self.gaggle("status -o json")?;
        let value = outcome.json()?;
        serde_json::from_value(value.clone()).with_context(|| format!("status of {}: {value}", self.name()))
    }
}

/// Writes a file that only its owner can read.
pub(crate) fn write_secret(file: &Path, text: &str) -> Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(file)
        .and_then(|mut opened| opened.write_all(text.as_bytes()))
        .with_context(|| format!("writing {}", file.display()))
}
