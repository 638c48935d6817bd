//! logind's signals on the system bus. Only root may monitor them.

use anyhow::{Context, bail};
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// The bus checks the sender, so no user can fake a suspend.
const MATCH: &str = "--match=type='signal',sender='org.freedesktop.login1'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Suspending,
    /// Also after a suspend that failed.
    Resumed,
    /// Such as a new session, or a change of an idle hint.
    Other,
}

impl Signal {
    fn parse(line: &str) -> Self {
        let message: Value = serde_json::from_str(line).unwrap_or_default();
        match (message["member"].as_str(), message["payload"]["data"][0].as_bool()) {
            (Some("PrepareForSleep"), Some(true)) => Self::Suspending,
            (Some("PrepareForSleep"), Some(false)) => Self::Resumed,
            _ => Self::Other,
        }
    }
}

pub(crate) struct Signals {
    monitor: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Signals {
    pub(crate) fn listen() -> anyhow::Result<Self> {
        let mut monitor = Command::new("busctl")
            .args(["--system", "--json=short", "monitor", MATCH])
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot run busctl")?;
        let output = monitor.stdout.take().context("busctl has no output")?;
        Ok(Self { monitor, lines: BufReader::new(output).lines() })
    }

    /// Cancelling it loses no signal.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Signal> {
        if let Some(line) = self.lines.next_line().await? {
            return Ok(Signal::parse(&line));
        }
        let mut said = String::new();
        if let Some(errors) = &mut self.monitor.stderr {
            errors.read_to_string(&mut said).await?;
        }
        bail!("busctl monitor ended: {}", said.lines().last().unwrap_or_default())
    }
}
