//! Deployments, ReplicaSets, StatefulSets, DaemonSets, Jobs and CronJobs.

use super::{Problems, job_policy, metadata, names, pod};
use crate::value::{flag, int, is_set, items, text};
use gaggle_sched::controller::schedule::{self, Schedule};
use serde_json::Value;

/// Completions that an Indexed Job may have: more than that and its status no longer fits an object.
const INDEXED_COMPLETIONS: i64 = 100_000;
/// A CronJob's name leaves room for the time that is appended to its Jobs' names.
const CRON_JOB_NAME: usize = 52;

pub(crate) fn deployment(object: &Value, problems: &mut Problems) {
    replicated(object, problems);
    let limits = ["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"];
    problems.not_negative_in_spec(object, &limits);
    let deadline = int(object, "/spec/progressDeadlineSeconds");
    if let Some(deadline) = deadline.filter(|d| *d <= int(object, "/spec/minReadySeconds").unwrap_or(0)) {
        let why = "must be greater than minReadySeconds";
        problems.invalid("spec.progressDeadlineSeconds", &deadline.into(), why);
    }
    let strategy = text(object, "/spec/strategy/type");
    problems.one_of("spec.strategy.type", strategy, &["Recreate", "RollingUpdate"]);
    let at = "spec.strategy.rollingUpdate";
    if strategy == "Recreate" && is_set(object, "/spec/strategy/rollingUpdate") {
        problems.forbidden(at, "may not be specified when strategy `type` is 'Recreate'");
    }
    if strategy == "RollingUpdate" {
        let rolling = object.pointer("/spec/strategy/rollingUpdate").unwrap_or(&Value::Null);
        let surge = bound(at, rolling, "maxSurge", problems);
        let unavailable = share(at, rolling, "maxUnavailable", problems);
        if surge == Some(0) && unavailable == Some(0) {
            let why = "may not be 0 when `maxSurge` is 0";
            problems.invalid(&format!("{at}.maxUnavailable"), &0.into(), why);
        }
    }
}

pub(crate) fn replica_set(object: &Value, problems: &mut Problems) {
    replicated(object, problems);
    problems.not_negative("spec.minReadySeconds", object.pointer("/spec/minReadySeconds"));
}

/// A pod's name is the set's, a dash and a number, and also its host name.
const STATEFUL_SET_NAME: usize = 52;

pub(crate) fn stateful_set(object: &Value, problems: &mut Problems) {
    let name = text(object, "/metadata/name");
    if name.len() > STATEFUL_SET_NAME {
        let why = format!("must be no more than {STATEFUL_SET_NAME} characters");
        problems.invalid("metadata.name", &name.into(), &why);
    }
    replicated(&with_claim_volumes(object, problems), problems);
    problems.not_negative_in_spec(object, &["minReadySeconds", "revisionHistoryLimit", "ordinals.start"]);
    let policy = text(object, "/spec/podManagementPolicy");
    problems.one_of("spec.podManagementPolicy", policy, &["OrderedReady", "Parallel"]);
    let strategy = text(object, "/spec/updateStrategy/type");
    problems.one_of("spec.updateStrategy.type", strategy, &["OnDelete", "RollingUpdate"]);
    let at = "spec.updateStrategy.rollingUpdate";
    if strategy == "OnDelete" && is_set(object, "/spec/updateStrategy/rollingUpdate") {
        problems.forbidden(at, "only allowed for updateStrategy 'RollingUpdate'");
    }
    let rolling = object.pointer("/spec/updateStrategy/rollingUpdate").unwrap_or(&Value::Null);
    problems.not_negative(&format!("{at}.partition"), rolling.get("partition"));
    for field in ["whenDeleted", "whenScaled"] {
        let policy = text(object, &format!("/spec/persistentVolumeClaimRetentionPolicy/{field}"));
        let named = format!("spec.persistentVolumeClaimRetentionPolicy.{field}");
        problems.one_of(&named, policy, &["Delete", "Retain"]);
    }
}

/// Checks a StatefulSet's claim templates, and returns the set with the volumes that they add to its pods.
fn with_claim_volumes(object: &Value, problems: &mut Problems) -> Value {
    let mut added = std::collections::BTreeSet::new();
    for (i, template) in items(object, "/spec/volumeClaimTemplates").iter().enumerate() {
        let (field, name) = (format!("spec.volumeClaimTemplates[{i}]"), text(template, "/metadata/name"));
        problems.mandatory(&format!("{field}.metadata"), &template["metadata"], "name", names::label);
        if names::label(name).is_ok() && !added.insert(name) {
            problems.duplicate(&format!("{field}.metadata.name"), name);
        }
        super::storage::claim_template(&field, template, problems);
    }
    let mut volumes = items(object, "/spec/template/spec/volumes").to_vec();
    volumes.retain(|volume| !added.contains(text(volume, "/name")));
    volumes.extend(added.iter().map(|name| serde_json::json!({"name": name})));
    let mut object = object.clone();
    if let Some(pod) = object.pointer_mut("/spec/template/spec").and_then(Value::as_object_mut) {
        pod.insert("volumes".into(), volumes.into());
    }
    object
}

/// Of a running set only what its pods can follow may change.
pub(crate) fn stateful_set_update(new: &Value, old: &Value, problems: &mut Problems) {
    let fixed = ["selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"];
    problems.same_in_spec(new, old, &fixed);
}

pub(crate) fn daemon_set(object: &Value, problems: &mut Problems) {
    workload("DaemonSet", object, problems);
    problems.not_negative_in_spec(object, &["minReadySeconds", "revisionHistoryLimit"]);
    let strategy = text(object, "/spec/updateStrategy/type");
    problems.one_of("spec.updateStrategy.type", strategy, &["RollingUpdate", "OnDelete"]);
    if strategy != "RollingUpdate" {
        return;
    }
    let at = "spec.updateStrategy.rollingUpdate";
    let rolling = object.pointer("/spec/updateStrategy/rollingUpdate").unwrap_or(&Value::Null);
    let unavailable = share(at, rolling, "maxUnavailable", problems);
    let surge = share(at, rolling, "maxSurge", problems);
    match (unavailable, surge) {
        (Some(0), Some(0)) => {
            problems.required(&format!("{at}.maxUnavailable"), "cannot be 0 when maxSurge is 0");
        }
        (Some(unavailable), Some(surge)) if unavailable > 0 && surge > 0 => {
            let why = "may not be set when maxUnavailable is non-zero";
            problems.invalid(&format!("{at}.maxSurge"), &rolling["maxSurge"], why);
        }
        _ => {}
    }
}

pub(crate) fn replication_controller(object: &Value, problems: &mut Problems) {
    problems.not_negative_in_spec(object, &["replicas", "minReadySeconds"]);
    let selector = &object["spec"]["selector"];
    let chosen = selector.as_object().is_some_and(|selector| !selector.is_empty());
    if !chosen {
        problems.required("spec.selector", "");
    }
    metadata::labels("spec.selector", object, "/spec/selector", problems);
    if !is_set(object, "/spec/template") {
        problems.required("spec.template", "");
        return;
    }
    if chosen {
        selects_template(&serde_json::json!({"matchLabels": selector}), object, problems);
    }
    lasting_template("ReplicationController", object, problems);
}

pub(crate) fn pod_template(object: &Value, problems: &mut Problems) {
    template("template", object, "/template", problems);
}

pub(crate) fn controller_revision(object: &Value, problems: &mut Problems) {
    problems.not_negative("revision", object.pointer("/revision"));
    if object.get("data").is_none_or(Value::is_null) {
        problems.required("data", "it is the state that the revision keeps");
    }
}

/// A revision is history: only its place in the order may change.
pub(crate) fn controller_revision_update(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("data", new.get("data"), old.get("data"));
}

/// A bound given as a number or as a percentage; `None` where it is neither, which is told.
fn bound(at: &str, parent: &Value, name: &str, problems: &mut Problems) -> Option<u64> {
    let field = format!("{at}.{name}");
    let value = parent.get(name).filter(|value| !value.is_null())?;
    let amount = int_or_percent(value);
    if amount.is_none() && value.is_string() {
        let why = "a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', \
                   regex used for validation is '[0-9]+%')";
        problems.invalid(&field, value, why);
    } else if amount.is_none() {
        problems.invalid(&field, value, "must be greater than or equal to 0");
    }
    amount
}

/// The same of one that is a part of a whole.
pub(super) fn share(at: &str, parent: &Value, name: &str, problems: &mut Problems) -> Option<u64> {
    let amount = bound(at, parent, name, problems);
    if parent[name].is_string() && amount > Some(100) {
        problems.invalid(&format!("{at}.{name}"), &parent[name], "must not be greater than 100%");
    }
    amount
}

/// The number of an int-or-percentage; `None` where it is neither.
fn int_or_percent(value: &Value) -> Option<u64> {
    match value {
        Value::String(text) => text.strip_suffix('%')?.parse().ok(),
        value => value.as_u64(),
    }
}

fn replicated(object: &Value, problems: &mut Problems) {
    problems.not_negative("spec.replicas", object.pointer("/spec/replicas"));
    workload("ReplicaSet", object, problems);
}

/// A selector, and the template of pods that are to run for ever.
fn workload(kind: &str, object: &Value, problems: &mut Problems) {
    let selector = &object["spec"]["selector"];
    if selector.as_object().is_none_or(serde_json::Map::is_empty) {
        problems.required("spec.selector", "");
    } else if pairs_or_expressions(selector) == 0 {
        let why = "empty selector is invalid";
        problems.invalid("spec.selector", selector, why);
    } else {
        metadata::label_selector("spec.selector", selector, problems);
        selects_template(selector, object, problems);
    }
    lasting_template(kind, object, problems);
}

fn selects_template(selector: &Value, object: &Value, problems: &mut Problems) {
    let labels = &object["spec"]["template"]["metadata"]["labels"];
    if !metadata::selects(selector, labels) {
        let why = "`selector` does not match template `labels`";
        problems.invalid("spec.template.metadata.labels", labels, why);
    }
}

fn lasting_template(kind: &str, object: &Value, problems: &mut Problems) {
    template("spec.template", object, "/spec/template", problems);
    let policy = text(object, "/spec/template/spec/restartPolicy");
    problems.one_of("spec.template.spec.restartPolicy", policy, &["Always"]);
    if is_set(object, "/spec/template/spec/activeDeadlineSeconds") {
        let field = "spec.template.spec.activeDeadlineSeconds";
        problems.forbidden(field, &format!("activeDeadlineSeconds in {kind} is not Supported"));
    }
}

fn pairs_or_expressions(selector: &Value) -> usize {
    let labels = selector.get("matchLabels").and_then(Value::as_object).map_or(0, serde_json::Map::len);
    labels + items(selector, "/matchExpressions").len()
}

fn template(field: &str, object: &Value, pointer: &str, problems: &mut Problems) {
    let labels = format!("{pointer}/metadata/labels");
    metadata::labels(&format!("{field}.metadata.labels"), object, &labels, problems);
    let annotations = format!("{pointer}/metadata/annotations");
    metadata::annotations(&format!("{field}.metadata.annotations"), object, &annotations, problems);
    let spec = object.pointer(&format!("{pointer}/spec")).unwrap_or(&Value::Null);
    pod::spec(&format!("{field}.spec"), spec, problems);
}

pub(crate) fn immutable_selector(new: &Value, old: &Value, problems: &mut Problems) {
    problems.same("spec.selector", new.pointer("/spec/selector"), old.pointer("/spec/selector"));
}

pub(crate) fn job(object: &Value, problems: &mut Problems) {
    job_spec("spec", object, "/spec", problems);
    let selector = &object["spec"]["selector"];
    if selector.is_null() {
        problems.required("spec.selector", "");
    } else {
        metadata::label_selector("spec.selector", selector, problems);
        selects_template(selector, object, problems);
    }
}

fn job_spec(at: &str, object: &Value, pointer: &str, problems: &mut Problems) {
    let spec = object.pointer(pointer).unwrap_or(&Value::Null);
    for field in [
        "parallelism",
        "completions",
        "backoffLimit",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
        "activeDeadlineSeconds",
        "ttlSecondsAfterFinished",
    ] {
        problems.not_negative(&format!("{at}.{field}"), spec.get(field));
    }
    let mode = text(spec, "/completionMode");
    // A CronJob's template is completed when its Jobs are made.
    if !mode.is_empty() {
        problems.one_of(&format!("{at}.completionMode"), mode, &["Indexed", "NonIndexed"]);
    }
    if mode == "Indexed" {
        match int(spec, "/completions") {
            None => problems.required(&format!("{at}.completions"), "when completion mode is Indexed"),
            Some(count) if count > INDEXED_COMPLETIONS => {
                let why = format!(
                    "must be less than or equal to {INDEXED_COMPLETIONS} when completion mode is Indexed"
                );
                problems.invalid(&format!("{at}.completions"), &count.into(), &why);
            }
            Some(_) => {}
        }
    } else if is_set(spec, "/backoffLimitPerIndex") {
        let why = "requires indexed completion mode";
        problems.invalid(&format!("{at}.backoffLimitPerIndex"), &spec["backoffLimitPerIndex"], why);
    }
    if let Some(most) = int(spec, "/maxFailedIndexes") {
        if !is_set(spec, "/backoffLimitPerIndex") {
            problems.required(&format!("{at}.backoffLimitPerIndex"), "when maxFailedIndexes is specified");
        }
        if int(spec, "/completions").is_some_and(|completions| most > completions) {
            let why = "must be less than or equal to completions";
            problems.invalid(&format!("{at}.maxFailedIndexes"), &most.into(), why);
        }
    }
    problems.optional(at, spec, "managedBy", names::domain_path);
    let judges_failures = is_set(spec, "/podFailurePolicy");
    if judges_failures {
        job_policy::pod_failure_policy(at, spec, problems);
    }
    if is_set(spec, "/successPolicy") {
        job_policy::success_policy(at, spec, problems);
    }
    let replacement = text(spec, "/podReplacementPolicy");
    if !replacement.is_empty() {
        let policies: &[&str] =
            if judges_failures { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
        problems.one_of(&format!("{at}.podReplacementPolicy"), replacement, policies);
    }
    template(&format!("{at}.template"), object, &format!("{pointer}/template"), problems);
    let (field, policy) =
        (format!("{at}.template.spec.restartPolicy"), text(spec, "/template/spec/restartPolicy"));
    problems.one_of(&field, policy, &["OnFailure", "Never"]);
    if judges_failures && policy == "OnFailure" {
        let why = "only \"Never\" is supported when podFailurePolicy is specified";
        problems.invalid(&field, &policy.into(), why);
    }
}

/// A Job's pods are all alike: its template and selector stay. An Indexed one may be widened or narrowed together with
/// its parallelism ("elastic"); a suspended one may still change where its pods go.
pub(crate) fn job_update(new: &Value, old: &Value, problems: &mut Problems) {
    let elastic = text(new, "/spec/completionMode") == "Indexed"
        && new.pointer("/spec/completions") == new.pointer("/spec/parallelism");
    if !elastic {
        problems.same("spec.completions", new.pointer("/spec/completions"), old.pointer("/spec/completions"));
    }
    let fixed = ["selector", "completionMode", "podFailurePolicy", "successPolicy", "backoffLimitPerIndex"];
    problems.same_in_spec(new, old, &fixed);
    let suspended = flag(old, "/spec/suspend") && int(old, "/status/active").unwrap_or(0) == 0;
    let template = |job: &Value| {
        let mut template = job.pointer("/spec/template").cloned().unwrap_or_default();
        if suspended {
            for (parent, field) in [
                ("/spec", "nodeSelector"),
                ("/spec", "tolerations"),
                ("/spec", "affinity"),
                ("/spec", "schedulingGates"),
                ("/metadata", "labels"),
                ("/metadata", "annotations"),
            ] {
                if let Some(parent) = template.pointer_mut(parent) {
                    crate::value::remove(parent, field);
                }
            }
        }
        template
    };
    let (new, old) = (template(new), template(old));
    problems.same("spec.template", Some(&new), Some(&old));
}

pub(crate) fn cron_job(object: &Value, problems: &mut Problems) {
    let name = text(object, "/metadata/name");
    if name.len() > CRON_JOB_NAME {
        let why = format!("must be no more than {CRON_JOB_NAME} characters");
        problems.invalid("metadata.name", &name.into(), &why);
    }
    let text_of_schedule = text(object, "/spec/schedule");
    if text_of_schedule.is_empty() {
        problems.required("spec.schedule", "");
    } else if text_of_schedule.contains("TZ") {
        let why = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        problems.invalid("spec.schedule", &text_of_schedule.into(), why);
    } else if let Err(why) = Schedule::parse(text_of_schedule, None) {
        problems.invalid("spec.schedule", &text_of_schedule.into(), &why);
    }
    if is_set(object, "/spec/timeZone") {
        let zone = text(object, "/spec/timeZone");
        let known = match zone {
            "" => Err("timeZone must be nil or non-empty string".to_owned()),
            zone => schedule::zone(zone).map(drop),
        };
        problems.form("spec.timeZone", zone, |_| known.clone());
    }
    let limits = ["startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit"];
    problems.not_negative_in_spec(object, &limits);
    let policy = text(object, "/spec/concurrencyPolicy");
    problems.one_of("spec.concurrencyPolicy", policy, &["Allow", "Forbid", "Replace"]);
    let at = "spec.jobTemplate.spec";
    if let Some(selector) = object.pointer("/spec/jobTemplate/spec/selector").filter(|given| !given.is_null())
    {
        problems.invalid(&format!("{at}.selector"), selector, "`selector` will be auto-generated");
    }
    if flag(object, "/spec/jobTemplate/spec/manualSelector") {
        problems.unsupported(&format!("{at}.manualSelector"), "true", &["nil", "false"]);
    }
    job_spec(at, object, "/spec/jobTemplate/spec", problems);
}
