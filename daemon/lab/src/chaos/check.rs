//! The user's check: a command that runs on the machine and passes if it exits with 0.

use crate::bench::Running;
use crate::history::clients::Stop;
use anyhow::{Context, Result};
use serde::Serialize;
use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The end of the output that the report keeps.
const MAX_OUTPUT_BYTES: usize = 8192;
const POLL: Duration = Duration::from_millis(20);

pub(crate) struct Check {
    /// Not empty.
    pub command: Vec<String>,
    pub environment: Vec<(&'static str, OsString)>,
    pub timeout: Duration,
    /// The option that sets the timeout.
    pub timeout_option: &'static str,
}

#[derive(Debug, Serialize)]
pub(crate) struct CheckResult {
    pub passed: bool,
    /// `None` if it was killed at its timeout.
    pub exit_code: Option<i32>,
    pub duration_s: f64,
    pub output: String,
    #[serde(skip)]
    pub timeout_option: &'static str,
}

impl Check {
    pub(crate) fn run(&self, interrupt: &Stop) -> Result<CheckResult> {
        let mut command = Command::new(&self.command[0]);
        command.args(&self.command[1..]).envs(self.environment.iter().cloned()).stdin(Stdio::null());
        let began = Instant::now();
        let mut running = Running::start(command).context("cannot run the check")?;
        while !running.has_ended() && began.elapsed() < self.timeout && !interrupt.wait(POLL) {}
        let so_far = running.stdout() + &running.stderr();
        let outcome = running.wait(Duration::ZERO)?;
        let exit_code = outcome.as_ref().map(|outcome| outcome.code);
        let output = outcome.map_or(so_far, |outcome| outcome.stdout + &outcome.stderr);
        let start = output.ceil_char_boundary(output.len().saturating_sub(MAX_OUTPUT_BYTES));
        Ok(CheckResult {
            passed: exit_code == Some(0),
            exit_code,
            duration_s: super::timeline::seconds(began.elapsed().as_secs_f64()),
            output: output[start..].to_owned(),
            timeout_option: self.timeout_option,
        })
    }
}

impl CheckResult {
    pub(crate) fn describe(&self) -> String {
        let end = match self.exit_code {
            Some(code) => format!("exit code {code}"),
            None => format!("no end after {:.0} s (see {})", self.duration_s, self.timeout_option),
        };
        format!("{end}\n{}", self.output).trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str, timeout_ms: u64) -> CheckResult {
        let command = ["sh", "-c", script].map(str::to_owned).to_vec();
        let environment = vec![("KUBECONFIG", "/lab".into())];
        Check {
            command,
            environment,
            timeout: Duration::from_millis(timeout_ms),
            timeout_option: "--check-timeout",
        }
        .run(&Stop::default())
        .unwrap()
    }

    #[test]
    fn only_exit_code_zero_passes() {
        assert!(run("[ $KUBECONFIG = /lab ]", 60_000).passed);
        let failed = run("echo out; echo err >&2; exit 3", 60_000);
        assert!(!failed.passed);
        assert_eq!(failed.describe(), "exit code 3\nout\nerr");
        let endless = run("sleep 1000", 10);
        assert!(!endless.passed && endless.describe().contains("--check-timeout"));
    }

    #[test]
    fn long_output_keeps_its_end() {
        let output = run("yes ä | head -n 9000; echo last", 60_000).output;
        assert!(output.len() <= MAX_OUTPUT_BYTES && output.ends_with("ä\nlast\n"));
    }
}
