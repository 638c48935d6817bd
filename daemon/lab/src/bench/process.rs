//! Process inspection and signalling.

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};

/// The children of a process, oldest first.
#[must_use]
pub(crate) fn children(parent: u32) -> Vec<u32> {
    let mut found: Vec<u32> = std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|&pid| parent_of(pid) == Some(parent))
        .collect();
    found.sort_unstable();
    found
}

fn parent_of(pid: u32) -> Option<u32> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name in parentheses may hold anything; what follows is `) STATE PARENT ...`.
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Whether a process exists and is not a zombie.
#[must_use]
pub(super) fn runs(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .ok()
        .and_then(|stat| {
            stat.rsplit_once(')')
                .map(|(_, rest)| !matches!(rest.trim_start().chars().next(), Some('Z' | 'X')))
        })
        .unwrap_or(false)
}

/// Sends a signal to one process.
pub(super) fn signal(pid: u32, signal: Signal) -> Result<()> {
    let target = i32::try_from(pid).context("a process id beyond the kernel's range")?;
    kill(Pid::from_raw(target), signal).with_context(|| format!("sending {signal} to process {pid}"))
}

/// Kills a process group; one that is gone already is fine.
pub(crate) fn kill_group(leader: u32) {
    if let Ok(leader) = i32::try_from(leader) {
        let _ = killpg(Pid::from_raw(leader), Signal::SIGKILL);
    }
}

/// Adds a process to the group that kills the group once its standard input closes, as it does when this process is
/// killed. A parent-death signal would reach only the leader, and would be sent when the starting thread ends.
pub(super) fn watch_group(leader: u32) -> Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", "read -r _; kill -s KILL 0"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(i32::try_from(leader)?)
        .spawn()
        .context("starting a process group's watchdog")
}

/// An exit status as a shell's `$?`.
#[must_use]
pub(super) fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_killed_when_its_watchdogs_input_closes() -> Result<()> {
        let mut leader = Command::new("sleep").arg("30").process_group(0).spawn()?;
        let mut watchdog = watch_group(leader.id())?;
        assert!(leader.try_wait()?.is_none());
        drop(watchdog.stdin.take());
        assert_eq!([code(leader.wait()?), code(watchdog.wait()?)], [137, 137]);
        Ok(())
    }
}
