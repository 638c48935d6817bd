//! Following a run's workflow: a bar with an estimate on a terminal, and a line for each tenth in a pipe.

use super::workflow::{self, State};
use crate::connection::RequestError;
use crate::workflow::client::{Client, WORKFLOWS};
use crate::workflow::watch::{POLL, is_finished, printable};
use anyhow::{Context, Result};
use indicatif::{HumanDuration, ProgressBar, ProgressFinish, ProgressStyle};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// A daemon that restarts is back within this.
const PATIENCE: Duration = Duration::from_secs(60);
/// When nothing has run for this long, the reasons are printed.
const STALL: Duration = Duration::from_secs(5);
const MAX_REASONS: usize = 5;

/// Returns the finished workflow with its nodes.
pub async fn follow(client: &Client, name: &str) -> Result<Value> {
    let mut workflow = client.get(WORKFLOWS, name).await?;
    let mut display = Display::new(&workflow)?;
    let mut states = workflow::states(&workflow);
    let mut answered = Instant::now();
    while !is_finished(&workflow) {
        display.show(&states);
        tokio::time::sleep(POLL).await;
        match newer(client, name, &workflow).await {
            Ok(Some(newer)) => {
                (states, workflow, answered) = (workflow::states(&newer), newer, Instant::now())
            }
            Ok(None) => answered = Instant::now(),
            Err(error) if is_transient(&error) && answered.elapsed() < PATIENCE => {}
            Err(error) => {
                return Err(error)
                    .with_context(|| format!("lost track of {name}; repeat the command to continue"));
            }
        }
    }
    Ok(workflow)
}

async fn newer(client: &Client, name: &str, known: &Value) -> Result<Option<Value>> {
    if client.summary(name).await?["metadata"]["resourceVersion"] == known["metadata"]["resourceVersion"] {
        return Ok(None);
    }
    client.get(WORKFLOWS, name).await.map(Some)
}

fn is_transient(error: &anyhow::Error) -> bool {
    !matches!(error.downcast_ref(), Some(RequestError::Refused(status)) if status.code < 500)
}

struct Display {
    bar: ProgressBar,
    total: usize,
    /// The workflow's age when following began.
    head_start: Duration,
    /// The last count of ended tasks, when it was reached, and the time that then seemed left.
    estimate: Option<(usize, Instant, Duration)>,
    tenths: usize,
    active: Instant,
    reasons: HashSet<String>,
}

impl Display {
    fn new(workflow: &Value) -> Result<Self> {
        let total = workflow::keys(workflow).len().max(1);
        let bar = ProgressBar::new(total as u64).with_finish(ProgressFinish::AndClear);
        bar.set_style(ProgressStyle::with_template("{bar:32} {elapsed_precise} {wide_msg}")?);
        let created = workflow["metadata"]["creationTimestamp"].as_str().and_then(|at| at.parse().ok());
        let age = created.and_then(|created| Timestamp::now().duration_since(created).try_into().ok());
        let (head_start, active) = (age.unwrap_or_default(), Instant::now());
        Ok(Self { bar, total, head_start, estimate: None, tenths: 0, active, reasons: HashSet::new() })
    }

    fn show(&mut self, states: &HashMap<String, State>) {
        let count = |wanted: fn(&State) -> bool| states.values().filter(|state| wanted(state)).count();
        let (failed, running) = (count(State::has_failed), count(|state| state.is_running));
        let ended = failed + count(|state| state.phase == "Succeeded");
        if ended > self.estimate.map_or(0, |(before, ..)| before) {
            let each = (self.head_start + self.bar.elapsed()).div_f64(ended as f64);
            let left = each.mul_f64(self.total.saturating_sub(ended) as f64);
            (self.estimate, self.active) = (Some((ended, Instant::now(), left)), Instant::now());
        }
        let mut line = format!("{ended}/{} done, {running} running", self.total);
        line.extend((failed > 0).then(|| format!(", {failed} failed")));
        let left = self.estimate.map(|(_, at, left)| left.saturating_sub(at.elapsed()));
        line.extend(
            left.filter(|left| left.as_secs() > 0)
                .map(|left| format!(", about {} left", HumanDuration(left))),
        );
        if self.bar.is_hidden() && ended * 10 / self.total > self.tenths {
            self.tenths = ended * 10 / self.total;
            eprintln!("{line}");
        }
        self.bar.set_position(ended as u64);
        self.bar.set_message(line);
        if running > 0 {
            self.active = Instant::now();
        } else if self.active.elapsed() > STALL {
            self.explain(states);
        }
    }

    fn explain(&mut self, states: &HashMap<String, State>) {
        let waiting = states.values().filter(|state| !state.has_failed() && state.phase != "Succeeded");
        for state in waiting.filter(|state| !state.message.is_empty()) {
            if self.reasons.len() < MAX_REASONS && self.reasons.insert(state.message.clone()) {
                self.bar.suspend(|| eprintln!("waiting: {}", printable(&state.message)));
            }
        }
    }
}
