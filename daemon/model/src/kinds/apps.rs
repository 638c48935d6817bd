//! The kinds of the group `apps`.

use super::{Entry, Keeping, Strategy, Subresource};
use crate::value::set;
use crate::{defaults, table, validate};
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use serde_json::{Value, json};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        keeping: Keeping::Committed,
        validate: validate::workload::controller_revision,
        validate_update: validate::workload::controller_revision_update,
        ..Entry::of::<ControllerRevision>(table::workload::CONTROLLER_REVISION)
    },
    Entry {
        short_names: &["ds"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status],
        begin: |set_: &mut Value| set(set_, "status", nothing_scheduled()),
        default: defaults::daemon_set,
        validate: validate::workload::daemon_set,
        validate_update: validate::workload::immutable_selector,
        ..Entry::of::<DaemonSet>(table::workload::DAEMON_SET)
    },
    Entry {
        short_names: &["deploy"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status, Subresource::Scale],
        begin: |deployment: &mut Value| set(deployment, "status", json!({})),
        default: defaults::deployment,
        validate: validate::workload::deployment,
        validate_update: validate::workload::immutable_selector,
        ..Entry::of::<Deployment>(table::workload::DEPLOYMENT)
    },
    Entry {
        short_names: &["rs"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status, Subresource::Scale],
        fields: &[("status.replicas", &["/status/replicas"], "0")],
        begin: |set_: &mut Value| set(set_, "status", json!({"replicas": 0})),
        default: defaults::replica_set,
        validate: validate::workload::replica_set,
        validate_update: validate::workload::immutable_selector,
        ..Entry::of::<ReplicaSet>(table::workload::REPLICA_SET)
    },
    Entry {
        short_names: &["sts"],
        categories: &["all"],
        strategy: Strategy::USUAL.counting("spec"),
        subresources: &[Subresource::Status, Subresource::Scale],
        begin: |set_: &mut Value| set(set_, "status", json!({"availableReplicas": 0, "replicas": 0})),
        default: defaults::stateful_set,
        validate: validate::workload::stateful_set,
        validate_update: validate::workload::stateful_set_update,
        ..Entry::of::<StatefulSet>(table::workload::STATEFUL_SET)
    },
];

/// The counts of a DaemonSet that are always written.
fn nothing_scheduled() -> Value {
    json!({"currentNumberScheduled": 0, "desiredNumberScheduled": 0, "numberMisscheduled": 0, "numberReady": 0})
}
