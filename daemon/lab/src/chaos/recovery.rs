//! Waiting for the cluster and its pods to recover.

use super::workload::Workload;
use crate::cluster::Cluster;
use crate::history::clients::Stop;
use crate::replicas::Started;
use anyhow::{Result, anyhow, ensure};
use std::time::{Duration, Instant};

const TELL_EVERY: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a> {
    pub cluster: &'a Cluster<'a>,
    pub within: Duration,
    pub settle: Duration,
    /// Otherwise a cluster that is healthy only now and then gets a warning.
    pub must_settle: bool,
    pub interrupt: &'a Stop,
    pub tell: &'a dyn Fn(&str),
}

impl Recovery<'_> {
    /// Waits until the cluster has been healthy, and `also` has held, for the settling time. Returns when that began.
    pub(super) fn settled(&self, also: &dyn Fn() -> Result<()>) -> Result<Instant> {
        let mut was_healthy = false;
        match self.await_settling(also, &mut was_healthy) {
            Err(error) if was_healthy && !self.must_settle && !self.interrupt.is_stopped() => {
                (self.tell)(&format!(
                    "Warning: the cluster does not stay healthy; with --settle this fails the run: {error:#}"
                ));
                Self { settle: Duration::ZERO, ..*self }.await_settling(also, &mut was_healthy)
            }
            settled => settled,
        }
    }

    fn await_settling(&self, also: &dyn Fn() -> Result<()>, was_healthy: &mut bool) -> Result<Instant> {
        let mut healthy: Option<(Instant, Started)> = None;
        self.poll(|| {
            let earlier = healthy.take();
            let started = self.cluster.check_health()?;
            also()?;
            *was_healthy = true;
            if let Some(pod) = earlier.as_ref().and_then(|(_, earlier)| started.restarted_since(earlier)) {
                return Err(anyhow!("pod {pod} was restarted while it settled"));
            }
            let since = earlier.map_or_else(Instant::now, |(since, _)| since);
            healthy = Some((since, started));
            Ok((since.elapsed() >= self.settle).then_some(since))
        })
    }

    /// Waits until each workload has made progress.
    pub(super) fn resumed(&self, workloads: &[Box<dyn Workload>]) -> Result<()> {
        if workloads.is_empty() {
            return Ok(());
        }
        let probes: Vec<_> = workloads.iter().map(|workload| workload.progress_from_now()).collect();
        self.poll(|| {
            self.cluster.check_health()?;
            probes.iter().try_for_each(|probe| probe()).map(Some)
        })
    }

    /// Only an error counts against the deadline, so the settling time does not.
    fn poll<T>(&self, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let began = Instant::now();
        let mut next_line = TELL_EVERY;
        loop {
            let looked = look();
            let waited = began.elapsed();
            match looked {
                Ok(Some(value)) => return Ok(value),
                Err(error) if waited > self.within => {
                    return Err(
                        error.context(format!("the cluster is not healthy after {} s", waited.as_secs()))
                    );
                }
                Err(error) if waited > next_line => {
                    (self.tell)(&format!("waiting: {error:#}"));
                    next_line = waited + TELL_EVERY;
                }
                _ => {}
            }
            ensure!(!self.interrupt.wait(PAUSE), "interrupted");
        }
    }
}
