//! The kinds of the core group, and leases.

use super::{Entry, Keeping, Propagation, Strategy, Subresource, Twin, field, strategy};
use crate::value::{child, default_to, set, text};
use crate::{defaults, events_v1, table, validate};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    ConfigMap, Endpoints, Event, LimitRange, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod,
    PodTemplate, ReplicationController, ResourceQuota, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::events;
use serde_json::{Value, json};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        short_names: &["cm"],
        validate: validate::core::config_map,
        validate_update: validate::core::immutable_data,
        ..Entry::of::<ConfigMap>(table::core::CONFIG_MAP)
    },
    Entry {
        short_names: &["ep"],
        strategy: Strategy::MADE_BY_PUT,
        default: defaults::network::endpoints,
        validate: validate::endpoints::endpoints,
        ..Entry::of::<Endpoints>(table::network::ENDPOINTS)
    },
    Entry {
        short_names: &["ev"],
        keeping: Keeping::Committed,
        strategy: Strategy::MADE_BY_PUT,
        fields: field::EVENT,
        ..Entry::of::<Event>(table::core::EVENT)
    },
    Entry {
        short_names: &["limits"],
        strategy: Strategy::MADE_BY_PUT,
        default: defaults::policy::limit_range,
        validate: validate::policy::limit_range,
        ..Entry::of::<LimitRange>(table::CREATED_AT)
    },
    Entry {
        short_names: &["ns"],
        strategy: Strategy { verbs: strategy::BY_NAME, ..Strategy::USUAL },
        subresources: &[Subresource::Status, Subresource::Finalize],
        fields: &[("status.phase", &["/status/phase"], "Active")],
        begin: begin_namespace,
        default: defaults::namespace,
        validate: validate::core::namespace,
        name: validate::label,
        ..Entry::of::<Namespace>(table::core::NAMESPACE)
    },
    Entry {
        short_names: &["no"],
        keeping: Keeping::Committed,
        subresources: &[Subresource::Status],
        fields: &[("spec.unschedulable", &["/spec/unschedulable"], "false")],
        validate: validate::core::node,
        ..Entry::of::<Node>(table::core::NODE)
    },
    Entry {
        short_names: &["pv"],
        strategy: Strategy::SHOWN_DELETED,
        subresources: &[Subresource::Status],
        begin: |volume: &mut Value| set(volume, "status", json!({"phase": "Available"})),
        default: defaults::storage::volume,
        validate: validate::storage::volume,
        validate_update: validate::storage::volume_update,
        ..Entry::of::<PersistentVolume>(table::storage::VOLUME)
    },
    Entry {
        short_names: &["pvc"],
        strategy: Strategy::SHOWN_DELETED,
        subresources: &[Subresource::Status],
        begin: |claim: &mut Value| set(claim, "status", json!({"phase": "Pending"})),
        default: defaults::storage::claim,
        validate: validate::storage::claim,
        validate_update: validate::storage::claim_update,
        ..Entry::of::<PersistentVolumeClaim>(table::storage::CLAIM)
    },
    Entry {
        short_names: &["po"],
        categories: &["all"],
        strategy: Strategy::SHOWN_DELETED,
        subresources: &[
            Subresource::Status,
            Subresource::Log,
            Subresource::Eviction,
            Subresource::Binding,
            Subresource::Exec,
            Subresource::Attach,
            Subresource::PortForward,
            Subresource::Proxy,
            Subresource::EphemeralContainers,
        ],
        fields: field::POD,
        begin: begin_pod,
        default: defaults::pod,
        validate: validate::pod::pod,
        validate_update: validate::pod::update,
        ..Entry::of::<Pod>(table::pod::COLUMNS)
    },
    Entry {
        strategy: Strategy::SHOWN_DELETED,
        default: defaults::template,
        validate: validate::workload::pod_template,
        ..Entry::of::<PodTemplate>(table::workload::POD_TEMPLATE)
    },
    Entry {
        short_names: &["rc"],
        categories: &["all"],
        strategy: Strategy { propagation: Propagation::Orphan, ..Strategy::USUAL }.counting("spec"),
        subresources: &[Subresource::Status, Subresource::Scale],
        fields: &[("status.replicas", &["/status/replicas"], "0")],
        begin: |rc: &mut Value| set(rc, "status", json!({"replicas": 0})),
        default: defaults::replication_controller,
        validate: validate::workload::replication_controller,
        ..Entry::of::<ReplicationController>(table::workload::REPLICATION_CONTROLLER)
    },
    Entry {
        short_names: &["quota"],
        strategy: Strategy::SHOWN_DELETED,
        subresources: &[Subresource::Status],
        begin: |quota: &mut Value| set(quota, "status", json!({})),
        validate: validate::policy::resource_quota,
        validate_update: validate::policy::resource_quota_update,
        ..Entry::of::<ResourceQuota>(table::policy::RESOURCE_QUOTA)
    },
    Entry {
        fields: &[("type", &["/type"], "Opaque")],
        default: defaults::secret,
        validate: validate::core::secret,
        validate_update: validate::core::immutable_data,
        ..Entry::of::<Secret>(table::core::SECRET)
    },
    Entry {
        short_names: &["sa"],
        strategy: Strategy::SHOWN_DELETED,
        subresources: &[Subresource::Token],
        ..Entry::of::<ServiceAccount>(table::core::SERVICE_ACCOUNT)
    },
    Entry {
        short_names: &["svc"],
        categories: &["all"],
        strategy: Strategy { creates_on_update: true, ..Strategy::SHOWN_DELETED },
        subresources: &[Subresource::Status, Subresource::Proxy],
        fields: &[("spec.clusterIP", &["/spec/clusterIP"], ""), ("spec.type", &["/spec/type"], "ClusterIP")],
        begin: begin_service,
        default: defaults::service,
        validate: validate::service::service,
        validate_update: validate::service::service_update,
        name: validate::label_1035,
        ..Entry::of::<Service>(table::core::SERVICE)
    },
    Entry {
        keeping: Keeping::Committed,
        strategy: Strategy { creates_on_update: true, ..Strategy::CONDITIONAL },
        validate: validate::core::lease,
        ..Entry::of::<Lease>(table::core::LEASE)
    },
];

/// Events have a group of their own as well.
pub(super) static TWINS: &[Twin] = &[Twin {
    entry: Entry {
        short_names: &["ev"],
        keeping: Keeping::Committed,
        strategy: Strategy::MADE_BY_PUT,
        fields: field::EVENT_V1,
        validate: events_v1::validate,
        validate_update: events_v1::validate_update,
        ..Entry::of::<events::v1::Event>(table::core::EVENT)
    },
    kept_in: "",
    shown: events_v1::to_events,
    stored: events_v1::to_core,
    validate_new: events_v1::validate_new,
}];

fn begin_namespace(namespace: &mut Value) {
    let spec = child(namespace, "spec");
    set(spec, "finalizers", json!(["kubernetes"]));
    set(namespace, "status", json!({"phase": "Active"}));
}

fn begin_pod(pod: &mut Value) {
    let class = quality_of_service(pod);
    set(pod, "status", json!({"phase": "Pending", "qosClass": class}));
}

fn begin_service(service: &mut Value) {
    set(service, "status", json!({"loadBalancer": {}}));
    let spec = child(service, "spec");
    if text(spec, "/type") != "ExternalName" {
        default_to(spec, "sessionAffinity", "None");
    }
}

/// The quality-of-service class of a pod: how kubernetes.io/docs/concepts/workloads/pods/pod-qos divides them.
fn quality_of_service(pod: &Value) -> &'static str {
    let (mut any, mut guaranteed) = (false, true);
    for list in ["/spec/initContainers", "/spec/containers"] {
        for container in crate::value::items(pod, list) {
            for resource in ["cpu", "memory"] {
                let amount = |of: &str| container.pointer(&format!("/resources/{of}/{resource}"));
                let (request, limit) = (amount("requests"), amount("limits"));
                any |= request.is_some() || limit.is_some();
                guaranteed &= limit.is_some() && request.is_none_or(|request| Some(request) == limit);
            }
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}
