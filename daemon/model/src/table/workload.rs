//! Deployments, ReplicaSets, StatefulSets, DaemonSets, Jobs and CronJobs.

use super::Cell::{At, Each, Int, Labels, Len, Of, Selector, Text, TextOr};
use super::{AGE, Column, NAME, column, condition, duration, number, or_none, since, wide};
use crate::validate::autoscaler::SOURCES;
use crate::value::{flag, int, is_set, items, text};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value;

const CONTAINERS: Column = wide("Containers", Each("/spec/template/spec/containers", "/name"));
const IMAGES: Column = wide("Images", Each("/spec/template/spec/containers", "/image"));
const SELECTOR: Column = wide("Selector", Selector("/spec/selector"));

pub(crate) const DEPLOYMENT: &[Column] = &[
    NAME,
    column("Ready", Of(ready)),
    number("Up-to-date", Int("/status/updatedReplicas")),
    number("Available", Int("/status/availableReplicas")),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn ready(object: &Value) -> Value {
    let count = |pointer: &str| int(object, pointer).unwrap_or(0);
    format!("{}/{}", count("/status/readyReplicas"), count("/spec/replicas")).into()
}

pub(crate) const REPLICA_SET: &[Column] = &replicas(SELECTOR);

/// A ReplicationController's columns are a ReplicaSet's, but its selector is a map of labels.
pub(crate) const REPLICATION_CONTROLLER: &[Column] = &replicas(wide("Selector", Labels("/spec/selector")));

const fn replicas(selector: Column) -> [Column; 8] {
    [
        NAME,
        number("Desired", Int("/spec/replicas")),
        number("Current", Int("/status/replicas")),
        number("Ready", Int("/status/readyReplicas")),
        AGE,
        CONTAINERS,
        IMAGES,
        selector,
    ]
}

pub(crate) const POD_TEMPLATE: &[Column] = &[
    NAME,
    column("Containers", Each("/template/spec/containers", "/name")),
    column("Images", Each("/template/spec/containers", "/image")),
    column("Pod Labels", Labels("/template/metadata/labels")),
];

pub(crate) const AUTOSCALER: &[Column] = &[
    NAME,
    column("Reference", Of(reference)),
    column("Targets", Of(targets)),
    column("MinPods", Of(min_pods)),
    number("MaxPods", Int("/spec/maxReplicas")),
    number("Replicas", Int("/status/currentReplicas")),
    AGE,
];

fn reference(scaler: &Value) -> Value {
    let kind = text(scaler, "/spec/scaleTargetRef/kind");
    format!("{kind}/{}", text(scaler, "/spec/scaleTargetRef/name")).into()
}

fn min_pods(scaler: &Value) -> Value {
    int(scaler, "/spec/minReplicas").map_or("<unset>".into(), |count| count.to_string().into())
}

fn targets(object: &Value) -> Value {
    let metrics = items(object, "/spec/metrics").iter().enumerate();
    let more = metrics.len().saturating_sub(TARGETS_SHOWN);
    let shown =
        metrics.take(TARGETS_SHOWN).map(|(i, metric)| target(metric, &object["status"]["currentMetrics"][i]));
    let mut targets = shown.collect::<Vec<_>>().join(", ");
    if more > 0 {
        targets += &format!(" + {more} more...");
    }
    or_none(&targets)
}

/// Of an autoscaler's metrics; the others are counted.
const TARGETS_SHOWN: usize = 2;

/// What was measured, and what it is held against: `cpu: 35%/80%`.
fn target(metric: &Value, status: &Value) -> String {
    let Some((kind, source)) = SOURCES.into_iter().find(|(kind, _)| metric["type"] == *kind) else {
        return "<unknown type>".into();
    };
    let (target, current) = (&metric[source]["target"], &status[source]["current"]);
    let is_resource = kind.ends_with("Resource");
    let field = match is_set(target, "/averageValue") {
        true => "averageValue",
        false if is_resource => "averageUtilization",
        false => "value",
    };
    let [current, target] = [current, target].map(|amounts| match &amounts[field] {
        Value::String(amount) => amount.clone(),
        Value::Number(percent) => format!("{percent}%"),
        _ => "<unknown>".into(),
    });
    match (kind, field) {
        _ if is_resource => format!("{}: {current}/{target}", text(&metric[source], "/name")),
        ("External" | "Object", "averageValue") => format!("{current}/{target} (avg)"),
        _ => format!("{current}/{target}"),
    }
}

pub(crate) const STATEFUL_SET: &[Column] = &[NAME, column("Ready", Of(ready)), AGE, CONTAINERS, IMAGES];

pub(crate) const DAEMON_SET: &[Column] = &[
    NAME,
    number("Desired", Int("/status/desiredNumberScheduled")),
    number("Current", Int("/status/currentNumberScheduled")),
    number("Ready", Int("/status/numberReady")),
    number("Up-to-date", Int("/status/updatedNumberScheduled")),
    number("Available", Int("/status/numberAvailable")),
    column("Node Selector", Labels("/spec/template/spec/nodeSelector")),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

pub(crate) const CONTROLLER_REVISION: &[Column] =
    &[NAME, column("Controller", Of(controller)), number("Revision", Int("/revision")), AGE];

fn controller(object: &Value) -> Value {
    let owners = items(object, "/metadata/ownerReferences");
    let controller = owners.iter().find(|owner| flag(owner, "/controller")).map(|owner| {
        let group = text(owner, "/apiVersion").split_once('/').map_or("", |(group, _)| group);
        let dot = if group.is_empty() { "" } else { "." };
        format!("{}{dot}{group}/{}", text(owner, "/kind").to_lowercase(), text(owner, "/name"))
    });
    or_none(&controller.unwrap_or_default())
}

pub(crate) const JOB: &[Column] = &[
    NAME,
    column("Status", Of(|job| job_status(job).into())),
    column("Completions", Of(completions)),
    column("Duration", At(job_duration)),
    AGE,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

fn completions(job: &Value) -> Value {
    let succeeded = int(job, "/status/succeeded").unwrap_or(0);
    let parallelism = int(job, "/spec/parallelism").unwrap_or(0);
    match int(job, "/spec/completions") {
        Some(wanted) => format!("{succeeded}/{wanted}").into(),
        None if parallelism > 1 => format!("{succeeded}/1 of {parallelism}").into(),
        None => format!("{succeeded}/1").into(),
    }
}

fn job_duration(job: &Value, now: Timestamp) -> Value {
    let Ok(start) = text(job, "/status/startTime").parse::<Timestamp>() else { return "".into() };
    duration::human(finished(job).unwrap_or(now).as_second() - start.as_second()).into()
}

fn is_true(object: &Value, condition: &str) -> bool {
    let conditions = items(object, "/status/conditions");
    conditions.iter().any(|c| text(c, "/type") == condition && text(c, "/status") == "True")
}

fn job_status(object: &Value) -> &'static str {
    if is_true(object, "Complete") {
        "Complete"
    } else if is_true(object, "Failed") {
        "Failed"
    } else if is_set(object, "/metadata/deletionTimestamp") {
        "Terminating"
    } else if is_true(object, "Suspended") {
        "Suspended"
    } else if is_true(object, "FailureTarget") {
        "FailureTarget"
    } else if is_true(object, "SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    }
}

fn finished(object: &Value) -> Option<Timestamp> {
    if let Ok(time) = text(object, "/status/completionTime").parse() {
        return Some(time);
    }
    let failed = condition(object, "Failed")?;
    text(failed, "/lastTransitionTime").parse().ok()
}

pub(crate) const CRON_JOB: &[Column] = &[
    NAME,
    column("Schedule", Text("/spec/schedule")),
    column("Timezone", TextOr("/spec/timeZone", "<none>")),
    column("Suspend", Of(|job| Value::from(if flag(job, "/spec/suspend") { "True" } else { "False" }))),
    number("Active", Len("/status/active")),
    column("Last Schedule", At(last_schedule)),
    AGE,
    wide("Containers", Each("/spec/jobTemplate/spec/template/spec/containers", "/name")),
    wide("Images", Each("/spec/jobTemplate/spec/template/spec/containers", "/image")),
    wide("Selector", Labels("/spec/jobTemplate/spec/selector/matchLabels")),
];

fn last_schedule(object: &Value, now: Timestamp) -> Value {
    match text(object, "/status/lastScheduleTime") {
        "" => "<none>".into(),
        _ => since(object, "/status/lastScheduleTime", now).into(),
    }
}
