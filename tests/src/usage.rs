//! What a node's daemon takes of the machine.

use crate::bench::Desktop;
use anyhow::{Context, Result};

const CLOCK_TICKS: f64 = 100.0;

impl Desktop {
    /// CPU time of the daemon since it started.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let stat = self.daemon_file("stat")?;
        let fields: Vec<_> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
        // utime and stime are fields 14 and 15; the state after the name is field 3.
        let ticks = |field: usize| {
            fields.get(field - 3).and_then(|ticks| ticks.parse::<f64>().ok()).context("no times")
        };
        Ok((ticks(14)? + ticks(15)?) / CLOCK_TICKS)
    }

    /// Resident memory of the daemon.
    pub fn resident_mib(&self) -> Result<f64> {
        let status = self.daemon_file("status")?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<f64>()? / 1024.0)
    }

    fn daemon_file(&self, name: &str) -> Result<String> {
        let pid = self.daemon().pid().context("no daemon")?;
        Ok(std::fs::read_to_string(format!("/proc/{pid}/{name}"))?)
    }
}
