//! The HorizontalPodAutoscaler's algorithm. Pure: usage and time are inputs, and what it remembers is a value.
//!
//! Source: <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/>.

mod behavior;
mod metrics;
pub mod vertical;

pub use behavior::History;
pub use metrics::{Sample, TargetPod};

use behavior::Behavior;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerSpec,
    HorizontalPodAutoscalerStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::time::Duration;

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const LIMITED: &str = "ScalingLimited";

/// The reason and the message of a condition or an Event.
pub type Why = (&'static str, String);

/// What an autoscaler scales.
pub struct Target {
    /// `spec.replicas` of its scale.
    pub replicas: i32,
    /// The pods that its selector matches, or why they cannot be determined.
    pub pods: Result<Vec<TargetPod>, Why>,
}

/// One evaluation of an autoscaler.
pub struct Evaluation<'a> {
    /// The autoscaler's new status.
    pub status: HorizontalPodAutoscalerStatus,
    /// Warning Events to emit on the autoscaler.
    pub warnings: Vec<Why>,
    /// Why the target needs `status.desired_replicas`, if it has another number.
    pub rescale: Option<String>,
    now: &'a Time,
    /// Monotonic time, as in [`History`].
    clock: Duration,
}

impl<'a> Evaluation<'a> {
    /// Evaluates the autoscaler and updates `history`. `now` is wall-clock time, and `clock` is monotonic.
    pub fn new(
        autoscaler: &HorizontalPodAutoscaler,
        target: Result<Target, Why>,
        history: &mut History,
        (now, clock): (&'a Time, Duration),
    ) -> Self {
        let mut status = autoscaler.status.clone().unwrap_or_default();
        status.observed_generation = autoscaler.metadata.generation;
        let mut evaluation = Self { status, warnings: Vec::new(), rescale: None, now, clock };
        match (target, &autoscaler.spec) {
            (Ok(target), Some(spec)) => evaluation.evaluate(spec, target, history),
            (Ok(_), None) => {}
            (Err(why), _) => evaluation.fail(ABLE, why),
        }
        evaluation
    }

    /// Records what became of [`Evaluation::rescale`].
    pub fn rescaled(&mut self, outcome: Result<(), String>, history: &mut History) {
        let (from, to) = (self.status.current_replicas.unwrap_or(0), self.status.desired_replicas);
        match outcome {
            Ok(()) => {
                history.scaled(self.clock, to - from);
                self.status.last_scale_time = Some(self.now.clone());
                self.set(ABLE, true, ("SucceededRescale", format!("scaled the target to {to}")));
            }
            Err(why) => {
                self.fail(ABLE, ("FailedUpdateScale", format!("cannot scale the target to {to}: {why}")))
            }
        }
    }

    fn evaluate(&mut self, spec: &HorizontalPodAutoscalerSpec, target: Target, history: &mut History) {
        let (current, min, max) = (target.replicas, spec.min_replicas.unwrap_or(1), spec.max_replicas);
        (self.status.current_replicas, self.status.desired_replicas) = (Some(current), current);
        self.status.current_metrics = None;
        history.begin(self.clock, current, self.status.last_scale_time.as_ref(), self.now);
        let ready = ("ReadyForNewScale", "recommended size matches current size".to_owned());
        self.set(ABLE, true, ready);
        if current == 0 {
            let message = "the target has 0 replicas; scale it up to resume autoscaling";
            return self.set(ACTIVE, false, ("ScalingDisabled", message.into()));
        }
        if current > max || current < min {
            self.status.desired_replicas = current.min(max).max(min);
            self.rescale = Some(format!("{current} replicas are outside the range {min} to {max}"));
            return;
        }
        let behavior = Behavior::of(spec);
        let (proposal, metric) =
            match target.pods.and_then(|pods| self.propose(spec, &behavior, &pods, current)) {
                Ok(proposal) => proposal,
                Err(why) => {
                    // Time without metrics does not count as time of low load.
                    history.stabilize(&behavior, self.clock, current, current);
                    return self.fail(ACTIVE, why);
                }
            };
        self.set(ACTIVE, true, ("ValidMetricFound", format!("the replica count follows {metric}")));
        let stable = history.stabilize(&behavior, self.clock, current, proposal);
        if stable != proposal {
            let (reason, side) = if proposal > current {
                ("ScaleUpStabilized", "lower")
            } else {
                ("ScaleDownStabilized", "higher")
            };
            self.set(
                ABLE,
                true,
                (reason, format!("recent recommendations were {side} than the current one")),
            );
        }
        let (fewest, most) = history.limits(&behavior, self.clock, current);
        let desired = stable.min(most).min(max).max(fewest).max(min);
        let (reason, message) = match desired {
            _ if desired == stable => ("DesiredWithinRange", "is within the acceptable range"),
            _ if stable > desired && desired == max => ("TooManyReplicas", "is more than maxReplicas"),
            _ if stable > desired => ("ScaleUpLimit", "rises faster than the scale-up policies allow"),
            _ if desired == min => ("TooFewReplicas", "is less than minReplicas"),
            _ => ("ScaleDownLimit", "falls faster than the scale-down policies allow"),
        };
        self.set(LIMITED, desired != stable, (reason, format!("the desired replica count {message}")));
        self.status.desired_replicas = desired;
        self.rescale = match desired.cmp(&current) {
            std::cmp::Ordering::Greater => Some(format!("{metric} above target")),
            std::cmp::Ordering::Less => Some("All metrics below target".into()),
            std::cmp::Ordering::Equal => None,
        };
    }

    /// The largest count that a metric asks for, and its name. While a metric is missing, that may not be a decrease.
    fn propose(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        behavior: &Behavior,
        pods: &[TargetPod],
        current: i32,
    ) -> Result<(i32, String), Why> {
        let (mut best, mut failures) = (None::<(i32, String)>, Vec::new());
        for metric in spec.metrics.iter().flatten() {
            let evaluated = metrics::evaluate(metric, pods, current, behavior.tolerance(), self.now);
            // Clients match statuses to metrics by position.
            let status = evaluated.as_ref().map(|it| it.status.clone()).unwrap_or_default();
            self.status.current_metrics.get_or_insert_default().push(status);
            match evaluated {
                Ok(it) if best.as_ref().is_none_or(|(most, _)| it.replicas > *most) => {
                    best = Some((it.replicas, it.name));
                }
                Ok(_) => {}
                Err(why) => failures.push(why),
            }
        }
        let outcome = match best.filter(|(replicas, _)| failures.is_empty() || *replicas >= current) {
            Some(best) => Ok(best),
            None if failures.is_empty() => Err(("InvalidMetricSourceType", "spec.metrics is empty".into())),
            None => Err(failures.remove(0)),
        };
        self.warnings.extend(failures);
        outcome
    }

    fn fail(&mut self, condition: &str, why: Why) {
        self.warnings.push(why.clone());
        self.set(condition, false, why);
    }

    fn set(&mut self, type_: &str, holds: bool, (reason, message): Why) {
        let mut new = HorizontalPodAutoscalerCondition {
            type_: type_.into(),
            status: if holds { "True" } else { "False" }.into(),
            reason: Some(reason.into()),
            message: Some(message),
            last_transition_time: Some(self.now.clone()),
        };
        let conditions = self.status.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|old| old.type_ == type_) {
            Some(old) => {
                if old.status == new.status {
                    new.last_transition_time = old.last_transition_time.take();
                }
                *old = new;
            }
            None => conditions.push(new),
        }
    }
}

#[cfg(test)]
mod tests;
