//! The resource usage of a node's daemon.

use crate::bench::Desktop;
use anyhow::{Context, Result};

const CLOCK_TICKS: f64 = 100.0;

/// Bytes on a node's network interface, with all headers.
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
}

/// Summed over processes.
#[derive(Default)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_mib: f64,
}

impl Desktop {
    /// Since the node was switched on.
    pub fn traffic(&self) -> Result<Traffic> {
        let table = process_file(self.daemon_pid()?, "net/dev")?;
        let (_, row) = table.split_once("eth0:").context("no eth0")?;
        let column = |index: usize| row.split_whitespace().nth(index)?.parse().ok();
        let (received, sent) = column(0).zip(column(8)).context("no byte counts")?;
        Ok(Traffic { received, sent })
    }

    /// CPU time of the daemon since it started.
    pub fn cpu_seconds(&self) -> Result<f64> {
        cpu_seconds(self.daemon_pid()?)
    }

    /// Resident memory of the daemon.
    pub fn resident_mib(&self) -> Result<f64> {
        resident_mib(self.daemon_pid()?)
    }

    /// Of the node's processes whose names begin with one of `prefixes`.
    pub fn usage_of(&self, prefixes: &[&str]) -> Result<Usage> {
        let mut usage = Usage::default();
        for pid in self.processes() {
            if process_file(pid, "comm")
                .is_ok_and(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
            {
                usage.cpu_seconds += cpu_seconds(pid)?;
                usage.resident_mib += resident_mib(pid)?;
            }
        }
        Ok(usage)
    }

    fn daemon_pid(&self) -> Result<u32> {
        self.daemon().pid().context("no daemon")
    }
}

fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = process_file(pid, "stat")?;
    let fields: Vec<_> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    // utime and stime are fields 14 and 15; the state after the name is field 3.
    let ticks =
        |field: usize| fields.get(field - 3).and_then(|ticks| ticks.parse::<f64>().ok()).context("no times");
    Ok((ticks(14)? + ticks(15)?) / CLOCK_TICKS)
}

fn resident_mib(pid: u32) -> Result<f64> {
    let status = process_file(pid, "status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
}

fn process_file(pid: u32, name: &str) -> Result<String> {
    Ok(std::fs::read_to_string(format!("/proc/{pid}/{name}"))?)
}
