//! A run's progress: a bar with an estimate on a terminal, and in a pipe a line for each tenth and whenever it stalls.

use super::batch;
use super::plan::Plan;
use super::runner::Submission;
use super::tracker::{Counts, Stage, Tracker};
use crate::describe::age::span;
use crate::workflow::watch::printable;
use anyhow::Result;
use indicatif::{HumanBytes, HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use k8s_openapi::jiff::Timestamp;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Tasks that are named, once they have run for this long.
const MAX_SLOWEST: usize = 2;
const SLOW_SECONDS: i64 = 3;
/// A pipe gets a line after this long without one. The time doubles while nothing changes.
const FIRST_REMINDER: Duration = Duration::from_secs(5);

pub struct Display<'a> {
    plan: &'a Plan,
    bar: ProgressBar,
    upload: Option<&'a ProgressBar>,
    /// The workflow's keys, without that of the reduce step.
    keys: HashSet<String>,
    /// The workflow's age when following began.
    head_start: Duration,
    /// The last count of ended tasks, when it was reached, and the time that then seemed left.
    estimate: Option<(usize, Instant, Duration)>,
    tenths: usize,
    printed: Instant,
    reminder: Duration,
}

impl<'a> Display<'a> {
    pub fn new(plan: &'a Plan, submission: &Submission, upload: Option<&'a ProgressBar>) -> Result<Self> {
        let keys: HashSet<_> = submission.keys.iter().cloned().collect();
        let bar = ProgressBar::new(keys.len() as u64).with_finish(ProgressFinish::AndClear);
        bar.set_style(ProgressStyle::with_template("{bar:20} {elapsed_precise} {wide_msg}")?);
        let created =
            submission.object["metadata"]["creationTimestamp"].as_str().and_then(|at| at.parse().ok());
        let age = created.and_then(|created| Timestamp::now().duration_since(created).try_into().ok());
        let head_start = age.unwrap_or_default();
        Ok(Self {
            plan,
            bar,
            upload,
            keys,
            head_start,
            estimate: None,
            tenths: 0,
            printed: Instant::now(),
            reminder: FIRST_REMINDER,
        })
    }

    pub fn say(&self, line: &str) {
        self.bar.suspend(|| eprintln!("{}", printable(line)));
    }

    /// The bytes that this command has uploaded and all that it will, until it is done.
    pub fn uploading(&self) -> Option<(u64, u64)> {
        let upload = self.upload.filter(|upload| !upload.is_finished())?;
        Some((upload.position(), upload.length()?))
    }

    /// What users know a task as.
    pub fn name(&self, key: &str) -> String {
        match self.plan.task(key) {
            Some(task) => task.item.title(),
            None if batch::is_key(key) => key.into(),
            None if self.keys.contains(key) => "a task of another run".into(),
            None => "--reduce".into(),
        }
    }

    pub fn show(&mut self, tracker: &Tracker) {
        let count =
            |wanted: fn(&Stage) -> bool| tracker.count(|key, stage| wanted(stage) && self.keys.contains(key));
        let Counts { total, done, failed } = tracker.batched.unwrap_or_else(|| Counts {
            total: self.keys.len(),
            done: count(|stage| matches!(stage, Stage::Succeeded(_))),
            failed: count(|stage| *stage == Stage::Failed),
        });
        let running = count(|stage| matches!(stage, Stage::Running(_)));
        let ended = done + failed;
        if ended > self.estimate.map_or(0, |(before, ..)| before) {
            let each = (self.head_start + self.bar.elapsed()).div_f64(ended as f64);
            self.estimate = Some((ended, Instant::now(), each.mul_f64((total - ended) as f64)));
        }
        let mut line = format!("{done}/{total} done, {running} running");
        line.extend((failed > 0).then(|| format!(", {failed} failed")));
        line.extend(
            self.uploading()
                .map(|(sent, all)| format!(", {} of {} uploaded", HumanBytes(sent), HumanBytes(all))),
        );
        let left = self.estimate.map(|(_, at, left)| left.saturating_sub(at.elapsed()));
        line.extend(
            left.filter(|left| left.as_secs() > 0)
                .map(|left| format!(", about {} left", HumanDuration(left))),
        );
        line.extend(self.slowest(tracker).map(|names| format!("; slowest: {names}")));
        let tenths = ended * 10 / total.max(1);
        if self.bar.is_hidden() && (tenths > self.tenths || self.printed.elapsed() > self.reminder) {
            self.reminder = if tenths > self.tenths { FIRST_REMINDER } else { self.reminder * 2 };
            self.tenths = tenths;
            self.printed = Instant::now();
            eprintln!("{line}");
        }
        self.bar.set_length(total as u64);
        self.bar.set_position(ended as u64);
        self.bar.set_message(line);
    }

    fn slowest(&self, tracker: &Tracker) -> Option<String> {
        let running = tracker.attempts.iter().filter_map(|(key, attempt)| match attempt.stage {
            Stage::Running(since) => Some((since, key)),
            _ => None,
        });
        let mut running: Vec<_> = running.collect();
        running.sort();
        let ages = running
            .into_iter()
            .take(MAX_SLOWEST)
            .map(|(since, key)| (Timestamp::now().duration_since(since).as_secs(), key));
        let slow = ages.filter(|(seconds, _)| *seconds >= SLOW_SECONDS);
        let names: Vec<_> =
            slow.map(|(seconds, key)| format!("{} ({})", self.name(key), span(seconds))).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }
}
