use super::*;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

const NOW: i64 = 1_800_000_000;

fn time(seconds: i64) -> Time {
    Time(Timestamp::from_second(NOW + seconds).unwrap())
}

/// Pods that request one core. A number is a ready pod's use in percent; `?` has no sample, `pending` no
/// containers yet; `starting`, `warming`, `leaving` and `failed` burn a whole core.
fn pods(words: &str) -> Vec<TargetPod> {
    let pod = |word: &str| {
        let (started, changed) =
            if matches!(word, "starting" | "warming") { (-20, -2) } else { (-900, -890) };
        let phase =
            [("pending", "Pending"), ("failed", "Failed")].iter().find(|it| it.0 == word).map(|it| it.1);
        let ready = if word == "starting" { "False" } else { "True" };
        let pod = json!({
            "metadata": {"name": "web", "deletionTimestamp": (word == "leaving").then(|| time(0))},
            "spec": {"containers": [{"name": "main", "resources": {"requests": {"cpu": "1"}}}]},
            "status": {"phase": phase.unwrap_or("Running"), "startTime": time(started),
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": time(changed)}]}});
        let used = (word.parse().unwrap_or(100_u64) * 10_000_000, 100 << 20);
        let sample = Sample { since: time(-5).0, containers: [("main".into(), used)].into() };
        let sample = (!matches!(word, "?" | "pending")).then_some(sample);
        TargetPod {
            pod: serde_json::from_value::<k8s_openapi::api::core::v1::Pod>(pod).unwrap().into(),
            sample,
        }
    };
    words.split_whitespace().map(pod).collect()
}

fn cpu() -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}})
}

struct Scaler {
    object: HorizontalPodAutoscaler,
    history: History,
    replicas: i32,
}

impl Scaler {
    fn new(replicas: i32, metrics: Value, behavior: Value) -> Self {
        let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 100,
            "metrics": metrics, "behavior": behavior});
        Self {
            object: serde_json::from_value(json!({"spec": spec})).unwrap(),
            history: History::default(),
            replicas,
        }
    }

    fn eager(replicas: i32, metrics: Value) -> Self {
        Self::new(replicas, metrics, json!({"scaleDown": {"stabilizationWindowSeconds": 0}}))
    }

    fn at(&mut self, seconds: u32, words: &str) -> i32 {
        let (now, clock) = (time(seconds.into()), Duration::from_secs(seconds.into()));
        let target = Target { replicas: self.replicas, pods: Ok(pods(words)) };
        let mut evaluation = Evaluation::new(&self.object, Ok(target), &mut self.history, (&now, clock));
        assert_eq!(evaluation.rescale.is_some(), evaluation.status.desired_replicas != self.replicas);
        if evaluation.rescale.is_some() {
            evaluation.rescaled(Ok(()), &mut self.history);
        }
        self.replicas = evaluation.status.desired_replicas;
        self.object.status = Some(evaluation.status);
        self.replicas
    }

    /// All pods use the same.
    fn under(&mut self, seconds: u32, percent: u32) -> i32 {
        self.at(seconds, &format!("{percent} ").repeat(self.replicas as usize))
    }

    fn condition(&self, type_: &str) -> String {
        let conditions = self.object.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let found = conditions.into_iter().find(|condition| condition.type_ == type_).unwrap().clone();
        format!("{} {}: {}", found.status, found.reason.unwrap(), found.message.unwrap())
    }
}

#[test]
fn the_documented_corner_cases() {
    for (case, replicas, usage, expected) in [
        ("twice the target doubles", 2, "100 100", 4),
        ("half the target halves", 4, "25 25 25 25", 2),
        ("within the tolerance, above", 3, "54 54 54", 3),
        ("within the tolerance, below", 20, &"46 ".repeat(20), 20),
        ("just outside the tolerance", 3, "56 56 56", 4),
        ("an exact multiple is not rounded up", 10, &"15 ".repeat(10), 3),
        ("a rolling update with surge, below the target", 4, "40 40 40 40 40 40", 4),
        ("a rolling update with pods missing, above the target", 6, "60 60 60", 6),
        ("one metric missing and one low", 2, "? 10", 2),
        ("a missing metric counts as full use on the way down", 4, "? 10 10 10", 3),
        ("a missing metric counts as idle on the way up", 2, "? 90", 2),
        ("starting pods count as idle on the way up", 3, "100 starting pending", 3),
        ("and still allow a clear increase", 3, "100 100 starting", 4),
        ("a sample from before readiness is not used", 2, "50 warming", 2),
        ("terminating and failed pods are ignored", 2, "50 50 leaving failed", 2),
        ("no sample at all", 2, "? ?", 2),
        ("never below the minimum", 2, "0 0", 1),
        ("above the maximum, whatever the metrics", 120, "?", 100),
        ("a target at zero is left alone", 0, "", 0),
    ] {
        assert_eq!(Scaler::eager(replicas, json!([cpu()])).at(0, usage), expected, "{case}");
    }
}

#[test]
fn the_largest_proposal_wins_and_a_failed_metric_blocks_only_scaling_down() {
    let memory = json!({"type": "ContainerResource", "containerResource": {"name": "memory", "container": "main",
        "target": {"type": "AverageValue", "averageValue": "40Mi"}}});
    let mut scaler = Scaler::eager(2, json!([cpu(), memory]));
    assert_eq!(scaler.at(0, "10 10"), 5);
    let shown = serde_json::to_value(&scaler.object.status).unwrap()["currentMetrics"].clone();
    assert_eq!(shown[0]["resource"]["current"], json!({"averageUtilization": 10, "averageValue": "100m"}));
    assert_eq!(shown[1]["containerResource"]["current"], json!({"averageValue": "100Mi"}));

    let mut scaler = Scaler::eager(2, json!([cpu(), {"type": "External"}]));
    assert_eq!(scaler.at(0, "10 10"), 2);
    assert!(scaler.condition(ACTIVE).starts_with("False FailedGetExternalMetric: metrics of type External"));
    assert_eq!(scaler.at(5, "100 100"), 4);
}

#[test]
fn a_missing_request_is_named() {
    let mut memory = cpu();
    memory["resource"]["name"] = "memory".into();
    let mut scaler = Scaler::eager(1, json!([memory]));
    scaler.at(0, "10");
    assert!(scaler.condition(ACTIVE).contains("missing request for memory in container main of Pod web"));
}

#[test]
fn by_default_it_rises_in_steps_and_falls_after_five_minutes_also_under_a_new_leader() {
    let mut scaler = Scaler::new(1, json!([cpu()]), Value::Null);
    assert_eq!([0, 5, 15].map(|at| scaler.under(at, 500)), [5, 5, 10]);
    assert!(scaler.condition(LIMITED).starts_with("True ScaleUpLimit"));
    assert_eq!([20, 310].map(|at| scaler.under(at, 5)), [10, 10]);
    assert!(scaler.condition(ABLE).starts_with("True ScaleDownStabilized"));
    scaler.history = History::default();
    assert_eq!([320, 615, 620].map(|at| scaler.under(at, 5)), [10, 10, 1]);
}

#[test]
fn policies_limit_the_rate_also_under_a_new_leader() {
    let policies = json!([{"type": "Pods", "value": 4, "periodSeconds": 60},
        {"type": "Percent", "value": 10, "periodSeconds": 60}]);
    let scaler = |select: &str| {
        let down = json!({"stabilizationWindowSeconds": 0, "policies": policies, "selectPolicy": select});
        Scaler::new(80, json!([cpu()]), json!({"scaleDown": down}))
    };
    let mut fastest = scaler("Max");
    assert_eq!([0, 30, 60].map(|at| fastest.under(at, 5)), [72, 72, 64]);
    fastest.history = History::default();
    assert_eq!([70, 120].map(|at| fastest.under(at, 5)), [64, 57]);
    assert_eq!(scaler("Min").under(0, 5), 76);
    assert_eq!(scaler("Disabled").under(0, 5), 80);
}

#[test]
fn a_scale_up_window_ignores_a_spike() {
    let mut scaler = Scaler::new(2, json!([cpu()]), json!({"scaleUp": {"stabilizationWindowSeconds": 60}}));
    assert_eq!(
        [(0, 50), (30, 100), (55, 100), (60, 100)].map(|(at, used)| scaler.under(at, used)),
        [2, 2, 2, 4]
    );
}
