//! Inhibitor locks. Each is held by a child that ends when its input closes, so none outlives the daemon.

use anyhow::{Context, bail};
use std::process::Stdio;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lock {
    /// logind announces a suspend, and waits a few seconds for the release.
    DelaySleep,
    /// logind does not act on idleness. Requests to suspend are not affected.
    BlockIdle,
    /// Unprivileged requests to suspend are refused. The lid is not affected.
    BlockSleep,
}

/// Holds a lock until it is dropped.
pub(crate) struct Inhibitor {
    _holder: Child,
}

impl Inhibitor {
    pub(crate) async fn take(lock: Lock) -> anyhow::Result<Self> {
        const BUSY: &str = "Pods are running";
        match lock {
            Lock::DelaySleep => Self::hold("sleep", "delay", "Freezing pods").await,
            Lock::BlockIdle => Self::hold("idle", "block", BUSY).await,
            // Before systemd 257, `block` meant what `block-weak` does now.
            Lock::BlockSleep => match Self::hold("sleep", "block-weak", BUSY).await {
                Err(error) if error.to_string().contains("Invalid mode") => {
                    Self::hold("sleep", "block", BUSY).await
                }
                held => held,
            },
        }
    }

    async fn hold(what: &str, mode: &str, why: &str) -> anyhow::Result<Self> {
        let mut holder = Command::new("systemd-inhibit")
            .args([format!("--what={what}"), format!("--mode={mode}"), format!("--why={why}")])
            .args(["--who=gaggle", "cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .context("cannot run systemd-inhibit")?;
        // `cat` starts once the lock is held.
        if let (Some(input), Some(output)) = (&mut holder.stdin, &mut holder.stdout)
            && input.write_u8(b'\n').await.is_ok()
            && output.read_u8().await.is_ok()
        {
            return Ok(Self { _holder: holder });
        }
        let said = holder.wait_with_output().await?.stderr;
        bail!("systemd-inhibit: {}", String::from_utf8_lossy(&said).trim())
    }
}
