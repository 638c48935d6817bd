//! The user's client: a command that is repeated throughout a run, and the downtime that it sees.

use super::check::{Check, CheckResult};
use super::report::Findings;
use super::timeline::seconds;
use crate::history::clients::Stop;
use anyhow::{Result, bail};
use serde::Serialize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Client {
    pub command: Check,
    /// A longer outage fails the run.
    pub(crate) max_downtime: Option<Duration>,
    seen: Mutex<Downtime>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Downtime {
    pub attempts: usize,
    pub failures: usize,
    pub outages: Vec<Outage>,
    /// When the last successful attempt began.
    #[serde(skip)]
    succeeded_at_s: Option<f64>,
    #[serde(skip)]
    is_down: bool,
}

/// From the start of a failed attempt to the end of the next successful one.
#[derive(Debug, Serialize)]
pub(super) struct Outage {
    pub from_s: f64,
    pub to_s: f64,
    /// Of its first attempt.
    pub error: String,
}

impl Client {
    pub(crate) fn new(command: Check, max_downtime: Option<Duration>) -> Self {
        Self { command, max_downtime, seen: Mutex::default() }
    }

    fn seen(&self) -> MutexGuard<'_, Downtime> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn repeat(&self, now_s: impl Fn() -> f64, stop: &Stop) {
        loop {
            let from_s = now_s();
            let result = self.command.run(stop);
            // The end of the run may have cut the attempt short.
            if stop.is_stopped() {
                return;
            }
            let error = match result {
                Ok(CheckResult { passed: true, .. }) => None,
                Ok(result) => Some(result.describe()),
                Err(error) => Some(format!("{error:#}")),
            };
            self.seen().note(from_s, now_s(), error);
            stop.wait(PAUSE);
        }
    }

    /// Succeeds once an attempt has succeeded that began at `from_s` or later.
    pub(super) fn check_served_since(&self, from_s: f64) -> Result<()> {
        let seen = self.seen();
        match seen.outages.last().filter(|_| seen.is_down) {
            _ if seen.succeeded_at_s >= Some(from_s) => Ok(()),
            Some(outage) => {
                bail!("the client has failed since {:.1} s, at first with {}", outage.from_s, outage.error)
            }
            None => bail!("the client has not finished an attempt"),
        }
    }

    pub(super) fn take(&self) -> Downtime {
        std::mem::take(&mut self.seen())
    }
}

impl Downtime {
    fn note(&mut self, from_s: f64, to_s: f64, error: Option<String>) {
        self.attempts += 1;
        let was_down = std::mem::replace(&mut self.is_down, error.is_some());
        match &error {
            Some(_) => self.failures += 1,
            None => self.succeeded_at_s = Some(from_s),
        }
        match self.outages.last_mut().filter(|_| was_down) {
            Some(outage) => outage.to_s = to_s,
            None => self.outages.extend(error.map(|error| Outage { from_s, to_s, error })),
        }
    }

    /// The seconds of downtime between two moments.
    pub(super) fn between(&self, from_s: f64, to_s: f64) -> f64 {
        let overlaps = self.outages.iter().map(|outage| outage.to_s.min(to_s) - outage.from_s.max(from_s));
        seconds(overlaps.fold(0.0, |sum, overlap| sum + overlap.max(0.0)))
    }

    pub(super) fn findings(&self, max_downtime: Option<Duration>) -> Findings {
        let length = |outage: &Outage| outage.to_s - outage.from_s;
        let longest = self.outages.iter().map(length).fold(0.0, f64::max);
        let too_long =
            self.outages.iter().filter(|it| max_downtime.is_some_and(|max| length(it) > max.as_secs_f64()));
        let describe = |outage: &Outage| {
            format!(
                "down for {:.1} s from {:.1} s, more than --max-downtime: {}",
                length(outage),
                outage.from_s,
                outage.error
            )
        };
        Findings {
            summary: format!(
                "{} of {} attempts failed; down for {:.1} s in {} outage(s), the longest {longest:.1} s",
                self.failures,
                self.attempts,
                self.between(0.0, f64::INFINITY),
                self.outages.len()
            ),
            violations: too_long.map(describe).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_from_the_first_failure_to_the_next_answer() {
        let mut seen = Downtime::default();
        for (from_s, to_s, error) in [
            (0.0, 1.0, ""),
            (2.0, 3.0, "refused"),
            (3.0, 5.0, "timeout"),
            (5.0, 8.0, ""),
            (8.0, 9.0, ""),
            (9.0, 9.5, "reset"),
        ] {
            seen.note(from_s, to_s, Some(error.to_owned()).filter(|error| !error.is_empty()));
        }
        assert_eq!(
            [seen.between(0.0, 4.0), seen.between(4.0, 20.0), seen.between(8.0, 9.0)],
            [2.0, 4.5, 0.0]
        );
        let findings = seen.findings(Some(Duration::from_secs(1)));
        assert_eq!(
            findings.summary,
            "3 of 6 attempts failed; down for 6.5 s in 2 outage(s), the longest 6.0 s"
        );
        assert_eq!(findings.violations, ["down for 6.0 s from 2.0 s, more than --max-downtime: refused"]);
        assert!(seen.findings(None).violations.is_empty());
    }
}
