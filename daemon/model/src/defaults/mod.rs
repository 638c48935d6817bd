//! Fields that a client left out, filled as Kubernetes 1.32 fills them.
//!
//! Every function may be run again on its own result and changes nothing then: updates are defaulted too.

pub(crate) mod access;
pub(crate) mod admission;
pub(crate) mod extensions;
pub(crate) mod flow;
pub(crate) mod network;
mod pod;
pub(crate) mod policy;
pub(crate) mod storage;

use super::value::{as_map, child, default_to, items_mut, pairs, remove, set, text};
use base64::Engine;
use gaggle_sched::allocator::is_external;
use serde_json::{Value, json};

pub(crate) fn pod(pod: &mut Value) {
    let spec = child(pod, "spec");
    pod::spec(spec);
    pod::of_pod(spec);
}

/// The label that lets selectors name a namespace.
pub(crate) fn namespace(namespace: &mut Value) {
    let name = text(namespace, "/metadata/name").to_owned();
    set(child(child(namespace, "metadata"), "labels"), "kubernetes.io/metadata.name", name);
    default_to(child(namespace, "status"), "phase", "Active");
}

/// `stringData` is a way to write `data`, and is never read back.
pub(crate) fn secret(secret: &mut Value) {
    default_to(secret, "type", "Opaque");
    let Some(plain) = remove(secret, "stringData") else { return };
    let encode = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    for (key, value) in pairs(&plain, "") {
        set(child(secret, "data"), key, encode(value));
    }
}

pub(crate) fn service(service: &mut Value) {
    let spec = child(service, "spec");
    default_to(spec, "type", "ClusterIP");
    default_to(spec, "sessionAffinity", "None");
    match text(spec, "/sessionAffinity") {
        "ClientIP" => {
            default_to(child(child(spec, "sessionAffinityConfig"), "clientIP"), "timeoutSeconds", 10_800);
        }
        "None" => {
            remove(spec, "sessionAffinityConfig");
        }
        _ => {}
    }
    let kind = text(spec, "/type").to_owned();
    match kind.as_str() {
        "ExternalName" => drop(remove(spec, "internalTrafficPolicy")),
        _ => default_to(spec, "internalTrafficPolicy", "Cluster"),
    }
    if is_external(spec) {
        default_to(spec, "externalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        default_to(spec, "allocateLoadBalancerNodePorts", true);
    }
    let cluster_ip = text(spec, "/clusterIP").to_owned();
    if !cluster_ip.is_empty() && spec.get("clusterIPs").is_none_or(|ips| ips.is_null() || *ips == json!([])) {
        set(spec, "clusterIPs", json!([cluster_ip]));
    }
    families(spec);
    for port in items_mut(spec, "ports") {
        default_to(port, "protocol", "TCP");
        let number = port.get("port").cloned().unwrap_or_default();
        let target = as_map(port).entry("targetPort").or_insert(Value::Null);
        if target.is_null() || *target == json!(0) || *target == json!("") {
            *target = number;
        }
    }
}

/// The addresses that a service has are all of one family here; a name for something outside has none.
fn families(spec: &mut Value) {
    if text(spec, "/type") == "ExternalName" {
        for field in ["ipFamilies", "ipFamilyPolicy"] {
            remove(spec, field);
        }
        return;
    }
    default_to(spec, "ipFamilyPolicy", "SingleStack");
    if spec.get("ipFamilies").and_then(Value::as_array).is_none_or(Vec::is_empty) {
        set(spec, "ipFamilies", json!(["IPv4"]));
    }
}

pub(crate) fn deployment(deployment: &mut Value) {
    let spec = child(deployment, "spec");
    default_to(spec, "replicas", 1);
    default_to(spec, "revisionHistoryLimit", 10);
    default_to(spec, "progressDeadlineSeconds", 600);
    let strategy = child(spec, "strategy");
    default_to(strategy, "type", "RollingUpdate");
    if text(strategy, "/type") == "RollingUpdate" {
        let rolling = child(strategy, "rollingUpdate");
        default_to(rolling, "maxSurge", "25%");
        default_to(rolling, "maxUnavailable", "25%");
    }
    template(spec);
}

pub(crate) fn replica_set(set: &mut Value) {
    let spec = child(set, "spec");
    default_to(spec, "replicas", 1);
    template(spec);
}

pub(crate) fn stateful_set(set: &mut Value) {
    let spec = child(set, "spec");
    default_to(spec, "replicas", 1);
    default_to(spec, "revisionHistoryLimit", 10);
    default_to(spec, "podManagementPolicy", "OrderedReady");
    // Kubernetes knows no way not to say it.
    default_to(spec, "serviceName", "");
    let strategy = child(spec, "updateStrategy");
    default_to(strategy, "type", "RollingUpdate");
    if text(strategy, "/type") == "RollingUpdate" {
        let rolling = child(strategy, "rollingUpdate");
        default_to(rolling, "partition", 0);
        // A server of 1.32 leaves it out as well: the feature is not on there.
        remove(rolling, "maxUnavailable");
    }
    let retention = child(spec, "persistentVolumeClaimRetentionPolicy");
    default_to(retention, "whenDeleted", "Retain");
    default_to(retention, "whenScaled", "Retain");
    for claim in items_mut(spec, "volumeClaimTemplates") {
        default_to(claim, "apiVersion", "v1");
        default_to(claim, "kind", "PersistentVolumeClaim");
        default_to(child(claim, "spec"), "volumeMode", "Filesystem");
        default_to(child(claim, "status"), "phase", "Pending");
    }
    template(spec);
}

fn has_no_fields(given: Option<&Value>) -> bool {
    given.and_then(Value::as_object).is_none_or(|given| given.is_empty())
}

/// Copies the labels of the pod template to `part.field`, unless that has labels of its own.
fn labels_of_template(owner: &mut Value, part: &str, field: &str) {
    let labels = owner.pointer("/spec/template/metadata/labels").cloned();
    if let Some(labels) = labels.filter(|labels| !has_no_fields(Some(labels)))
        && has_no_fields(owner[part].get(field))
    {
        set(child(owner, part), field, labels);
    }
}

/// Labels and selector are the template's where they were left out.
pub(crate) fn replication_controller(controller: &mut Value) {
    labels_of_template(controller, "spec", "selector");
    labels_of_template(controller, "metadata", "labels");
    let spec = child(controller, "spec");
    default_to(spec, "replicas", 1);
    if spec.get("template").is_some_and(Value::is_object) {
        template(spec);
    }
}

pub(crate) fn autoscaler(scaler: &mut Value) {
    let spec = child(scaler, "spec");
    default_to(spec, "minReplicas", 1);
    if spec.get("metrics").and_then(Value::as_array).is_none_or(Vec::is_empty) {
        let target = json!({"type": "Utilization", "averageUtilization": 80});
        set(spec, "metrics", json!([{"type": "Resource", "resource": {"name": "cpu", "target": target}}]));
    }
    if let Some(behavior) = spec.get_mut("behavior").filter(|behavior| behavior.is_object()) {
        let policy = |kind: &str, value: i32| json!({"type": kind, "value": value, "periodSeconds": 15});
        for (direction, policies) in [
            ("scaleUp", json!([policy("Pods", 4), policy("Percent", 100)])),
            ("scaleDown", json!([policy("Percent", 100)])),
        ] {
            let rules = child(behavior, direction);
            default_to(rules, "selectPolicy", "Max");
            default_to(rules, "policies", policies);
        }
        // The window for scaling down is the controller's to say.
        default_to(child(behavior, "scaleUp"), "stabilizationWindowSeconds", 0);
    }
}

pub(crate) fn daemon_set(set: &mut Value) {
    let spec = child(set, "spec");
    default_to(spec, "revisionHistoryLimit", 10);
    let strategy = child(spec, "updateStrategy");
    default_to(strategy, "type", "RollingUpdate");
    if text(strategy, "/type") == "RollingUpdate" {
        let rolling = child(strategy, "rollingUpdate");
        default_to(rolling, "maxUnavailable", 1);
        default_to(rolling, "maxSurge", 0);
    }
    template(spec);
}

pub(crate) fn job(job: &mut Value) {
    job_spec(child(job, "spec"));
    job_selector(job);
    labels_of_template(job, "metadata", "labels");
}

pub(crate) fn cron_job(cron_job: &mut Value) {
    let spec = child(cron_job, "spec");
    default_to(spec, "concurrencyPolicy", "Allow");
    default_to(spec, "suspend", false);
    default_to(spec, "successfulJobsHistoryLimit", 3);
    default_to(spec, "failedJobsHistoryLimit", 1);
    let job = child(child(spec, "jobTemplate"), "spec");
    failure_policy(job);
    template(job);
}

fn job_spec(spec: &mut Value) {
    // With neither, one pod is to succeed once; with parallelism alone, any success ends a work queue.
    if spec["completions"].is_null() && spec["parallelism"].is_null() {
        set(spec, "completions", 1);
    }
    default_to(spec, "parallelism", 1);
    let backoff_limit = if spec["backoffLimitPerIndex"].is_null() { 6 } else { i32::MAX };
    default_to(spec, "backoffLimit", backoff_limit);
    default_to(spec, "completionMode", "NonIndexed");
    default_to(spec, "suspend", false);
    let replacement = if failure_policy(spec) { "Failed" } else { "TerminatingOrFailed" };
    default_to(spec, "podReplacementPolicy", replacement);
    default_to(spec, "manualSelector", false);
    template(spec);
}

/// Whether a Job's spec has a `podFailurePolicy`.
fn failure_policy(spec: &mut Value) -> bool {
    let Some(policy) = spec.get_mut("podFailurePolicy").filter(|policy| !policy.is_null()) else {
        return false;
    };
    for rule in items_mut(policy, "rules") {
        items_mut(rule, "onPodConditions").iter_mut().for_each(|one| default_to(one, "status", "True"));
    }
    true
}

/// A Job without `manualSelector` selects its pods by its own uid, so that it never adopts another's.
fn job_selector(job: &mut Value) {
    if job.pointer("/spec/manualSelector") == Some(&Value::Bool(true)) {
        return;
    }
    let (name, uid) = (text(job, "/metadata/name").to_owned(), text(job, "/metadata/uid").to_owned());
    let spec = child(job, "spec");
    let labels = child(child(child(spec, "template"), "metadata"), "labels");
    for (key, value) in [
        ("batch.kubernetes.io/controller-uid", &uid),
        ("controller-uid", &uid),
        ("batch.kubernetes.io/job-name", &name),
        ("job-name", &name),
    ] {
        set(labels, key, value.as_str());
    }
    if spec.get("selector").is_none_or(|selector| selector.is_null() || *selector == json!({})) {
        set(spec, "selector", json!({"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}));
    }
}

pub(crate) fn template(spec: &mut Value) {
    pod::spec(child(child(spec, "template"), "spec"));
}

#[cfg(test)]
mod tests;
