//! Startup, readiness and liveness probes, by command, HTTP, TCP or gRPC.
//!
//! One task runs per container. The planner decides what follows from a result.

use super::grpc;
use super::http::Get;
use super::reports::Report;
use super::subject::{Failed, Subject, authority, connect};
use crate::planner::{Health, PodNote};
use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::jiff::Timestamp;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

pub(super) fn wanted(container: &Container) -> bool {
    container.startup_probe.is_some()
        || container.readiness_probe.is_some()
        || container.liveness_probe.is_some()
}

/// A probe's consecutive results.
struct Run<'p> {
    kind: &'static str,
    probe: &'p Probe,
    successes: u32,
    failures: u32,
    next: Instant,
}

impl<'p> Run<'p> {
    fn new(kind: &'static str, probe: Option<&'p Probe>, age: Duration) -> Option<Self> {
        let probe = probe?;
        let delay = seconds(probe.initial_delay_seconds, 0).saturating_sub(age);
        Some(Self { kind, probe, successes: 0, failures: 0, next: Instant::now() + delay })
    }

    fn threshold(&self, of: Option<i32>, default: u32) -> u32 {
        of.and_then(|of| u32::try_from(of).ok()).filter(|of| *of > 0).unwrap_or(default)
    }

    /// `Some` once the success or failure threshold is reached.
    fn count(&mut self, ok: bool) -> Option<bool> {
        if ok {
            (self.successes, self.failures) = (self.successes.saturating_add(1), 0);
            (self.successes >= self.threshold(self.probe.success_threshold, 1)).then_some(true)
        } else {
            (self.successes, self.failures) = (0, self.failures.saturating_add(1));
            (self.failures >= self.threshold(self.probe.failure_threshold, 3)).then_some(false)
        }
    }
}

fn seconds(given: Option<i32>, default: u64) -> Duration {
    Duration::from_secs(given.and_then(|given| u64::try_from(given).ok()).unwrap_or(default))
}

/// Kubernetes' default of a probe's period and time-out, in seconds.
const PERIOD_S: u64 = 10;
const TIMEOUT_S: u64 = 1;

pub(super) async fn watch(subject: Subject, started_at: Timestamp, reports: mpsc::Sender<Report>) {
    let container = &subject.container;
    let age = Duration::try_from(Timestamp::now().duration_since(started_at)).unwrap_or_default();
    let mut startup = Run::new("Startup", container.startup_probe.as_ref(), age);
    let mut others: Vec<_> = [
        Run::new("Readiness", container.readiness_probe.as_ref(), age),
        Run::new("Liveness", container.liveness_probe.as_ref(), age),
    ]
    .into_iter()
    .flatten()
    .collect();
    let mut health = Health { started: startup.is_none(), ready: false, failed: None };
    let mut reported = None;
    loop {
        let run = match &mut startup {
            Some(startup) => startup,
            None => match others.iter_mut().min_by_key(|run| run.next) {
                Some(run) => run,
                None => return,
            },
        };
        tokio::time::sleep_until(run.next).await;
        let timeout = seconds(run.probe.timeout_seconds, TIMEOUT_S).max(Duration::from_secs(1));
        let answer = ask(&subject, run.probe, timeout).await;
        run.next = Instant::now() + seconds(run.probe.period_seconds, PERIOD_S).max(Duration::from_secs(1));
        if let Err(why) = &answer {
            let note = PodNote::warning("Unhealthy", format!("{} probe failed: {why}", run.kind));
            let _ = reports.send(Report::Note { pod: subject.pod.clone(), note }).await;
        }
        let verdict = run.count(answer.is_ok());
        let kind = run.kind;
        match (kind, verdict) {
            ("Readiness", Some(ready)) => health.ready = ready,
            ("Startup", Some(true)) => {
                health.started = true;
                startup = None;
            }
            ("Startup" | "Liveness", Some(false)) => {
                let kind = kind.to_lowercase();
                health.failed =
                    Some(format!("Container {} failed {kind} probe, will be restarted", container.name));
            }
            _ => {}
        }
        if reported.as_ref() != Some(&health) {
            reported = Some(health.clone());
            if reports.send(Report::Probed { id: subject.id.clone(), health: health.clone() }).await.is_err()
            {
                return;
            }
        }
        if health.failed.is_some() {
            return;
        }
    }
}

async fn ask(subject: &Subject, probe: &Probe, within: Duration) -> Result<(), String> {
    if let Some(exec) = &probe.exec {
        return subject.exec(exec, within).await.map_err(|Failed { why, output }| match output.trim() {
            "" => why,
            said => said.to_owned(),
        });
    }
    if let Some(http) = &probe.http_get {
        let get = Get::new(subject, http, "probe")?;
        let answered = tokio::time::timeout(within, get.send()).await;
        let status = answered.unwrap_or_else(|_| {
            Err(get.failed("context deadline exceeded (Client.Timeout exceeded while awaiting headers)"))
        })?;
        return match status.as_u16() {
            200..400 => Ok(()),
            code => Err(format!("HTTP probe failed with statuscode: {code}")),
        };
    }
    if let Some(tcp) = &probe.tcp_socket {
        let (host, port) = (subject.host(tcp.host.as_deref()), subject.port(&tcp.port)?);
        let connected = tokio::time::timeout(within, connect(host, port)).await;
        let late = |_| Err(format!("dial tcp {}: i/o timeout", authority(host, port)));
        return connected.unwrap_or_else(late).map(drop);
    }
    match &probe.grpc {
        Some(grpc) => grpc::check(subject, grpc, within).await,
        None => Err("the probe has no action".to_owned()),
    }
}

#[cfg(test)]
mod tests;
