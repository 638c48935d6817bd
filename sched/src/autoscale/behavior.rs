//! `spec.behavior`: stabilization windows and rate limits, and the recent past that they need.

use super::metrics::amount;
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use std::ops::RangeInclusive;
use std::time::Duration;

const DEFAULT_TOLERANCE: f64 = 0.1;
const DEFAULT_PERIOD_SECONDS: i32 = 15;
const DEFAULT_SCALE_DOWN_WINDOW_SECONDS: i32 = 300;
/// The longest window or period that the API accepts.
const REMEMBERED_SECONDS: i32 = 3600;

/// The rules of both directions, with defaults filled in.
pub(super) struct Behavior {
    up: Rules,
    down: Rules,
}

struct Rules {
    window_seconds: i32,
    policies: Vec<HPAScalingPolicy>,
    select: String,
    tolerance: f64,
}

impl Behavior {
    pub(super) fn of(spec: &HorizontalPodAutoscalerSpec) -> Self {
        let rules = |given: Option<HPAScalingRules>, window, policies: &[(&str, i32)]| {
            let given = given.unwrap_or_default();
            let policy = |(type_, value): &(&str, i32)| HPAScalingPolicy {
                type_: (*type_).into(),
                value: *value,
                period_seconds: DEFAULT_PERIOD_SECONDS,
            };
            Rules {
                window_seconds: given.stabilization_window_seconds.unwrap_or(window),
                policies: given.policies.unwrap_or_else(|| policies.iter().map(policy).collect()),
                select: given.select_policy.unwrap_or_default(),
                tolerance: given.tolerance.as_ref().map_or(DEFAULT_TOLERANCE, amount),
            }
        };
        let given = spec.behavior.clone().unwrap_or_default();
        Self {
            up: rules(given.scale_up, 0, &[("Pods", 4), ("Percent", 100)]),
            down: rules(given.scale_down, DEFAULT_SCALE_DOWN_WINDOW_SECONDS, &[("Percent", 100)]),
        }
    }

    /// Ratios of use to target that cause no change.
    pub(super) fn tolerance(&self) -> RangeInclusive<f64> {
        1.0 - self.down.tolerance..=1.0 + self.up.tolerance
    }
}

/// What one leader remembers of one autoscaler. Times are on a monotonic clock of the caller's choice.
#[derive(Debug, Default)]
pub struct History {
    recommendations: Vec<(Duration, i32)>,
    /// Replicas added, or removed if negative.
    changes: Vec<(Duration, i32)>,
    /// When this leader first saw the autoscaler, and how long before that an earlier one last scaled.
    inherited: Option<(Duration, Option<Duration>)>,
}

fn span(seconds: i32) -> Duration {
    Duration::from_secs(seconds.unsigned_abs().into())
}

fn recent(entries: &[(Duration, i32)], now: Duration, seconds: i32) -> impl Iterator<Item = i32> {
    entries.iter().filter(move |(at, _)| now.saturating_sub(*at) < span(seconds)).map(|(_, value)| *value)
}

impl History {
    /// A new leader takes the current size as just recommended, so it waits a whole window before it scales down.
    pub(super) fn begin(&mut self, now: Duration, current: i32, last_scaled: Option<&Time>, time: &Time) {
        if self.inherited.is_none() {
            let age = last_scaled.map(|at| time.0.duration_since(at.0).try_into().unwrap_or_default());
            self.inherited = Some((now, age));
            self.recommendations.push((now, current));
        }
        for entries in [&mut self.recommendations, &mut self.changes] {
            entries.retain(|(at, _)| now.saturating_sub(*at) < span(REMEMBERED_SECONDS));
        }
    }

    pub(super) fn scaled(&mut self, now: Duration, by: i32) {
        self.changes.push((now, by));
    }

    /// Records a recommendation, and returns the size that all of them within the windows agree to.
    pub(super) fn stabilize(
        &mut self,
        behavior: &Behavior,
        now: Duration,
        current: i32,
        proposal: i32,
    ) -> i32 {
        let at_least =
            recent(&self.recommendations, now, behavior.up.window_seconds).fold(proposal, i32::min);
        let at_most =
            recent(&self.recommendations, now, behavior.down.window_seconds).fold(proposal, i32::max);
        self.recommendations.push((now, proposal));
        current.clamp(at_least, at_most)
    }

    /// The fewest and the most replicas that the policies allow now.
    pub(super) fn limits(&self, behavior: &Behavior, now: Duration, current: i32) -> (i32, i32) {
        let down = behavior.down.step(|policy| match self.inherited {
            // How far an earlier leader scaled in this period is unknown.
            Some((seen, Some(age))) if now.saturating_sub(seen) + age < span(policy.period_seconds) => 0,
            _ => {
                let start = self.at_start_of(policy, now, current);
                i64::from(current) - (start - allowance(policy, start))
            }
        });
        let up = behavior.up.step(|policy| {
            let start = self.at_start_of(policy, now, current);
            start + allowance(policy, start) - i64::from(current)
        });
        (current.saturating_sub(down), current.saturating_add(up))
    }

    fn at_start_of(&self, policy: &HPAScalingPolicy, now: Duration, current: i32) -> i64 {
        i64::from(current) - recent(&self.changes, now, policy.period_seconds).map(i64::from).sum::<i64>()
    }
}

/// How many replicas a policy lets come or go in a period that began with `start`.
fn allowance(policy: &HPAScalingPolicy, start: i64) -> i64 {
    let value = i64::from(policy.value);
    if policy.type_ == "Percent" { start.saturating_mul(value).saturating_add(99) / 100 } else { value }
}

impl Rules {
    /// The change that the selected policy allows.
    fn step(&self, of_policy: impl Fn(&HPAScalingPolicy) -> i64) -> i32 {
        let steps = self.policies.iter().map(of_policy);
        let step = match self.select.as_str() {
            "Disabled" => None,
            "Min" => steps.min(),
            _ => steps.max(),
        };
        i32::try_from(step.unwrap_or(0).max(0)).unwrap_or(i32::MAX)
    }
}
