//! The roles and bindings that are always there, as a Kubernetes 1.32 server makes them for users.
//! (Kubernetes, "Using RBAC Authorization", default roles and role bindings.)
//!
//! Of those of Kubernetes' own components, the ones are here that people give to what they bring along: another scheduler, a
//! provisioner of volumes.

use crate::state::{Key, Resource, resource_of};
use k8s_openapi::api::rbac::v1::{
    AggregationRule, ClusterRole, ClusterRoleBinding, PolicyRule, RoleRef, Subject,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, Time};
use std::collections::BTreeMap;

pub(super) const GROUP: &str = "rbac.authorization.k8s.io";
/// While it is `true`, what such an object lacks is filled in when a leader begins.
pub(crate) const AUTOUPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const BOOTSTRAPPING: &str = "kubernetes.io/bootstrapping";

const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["create", "delete", "deletecollection", "patch", "update"];
const READ_AND_UPDATE: &[&str] = &["get", "list", "patch", "update", "watch"];
const TELL: &[&str] = &["create", "patch", "update"];
const ALL: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

type Words = &'static [&'static str];

/// What a role allows: of all objects, of one that has the name, or of paths.
enum Allows {
    Objects { group: &'static str, resources: Words, verbs: Words },
    Named { name: &'static str, group: &'static str, resource: &'static str, verbs: Words },
    Paths { paths: Words, verbs: Words },
}

use Allows::{Named, Objects, Paths};

const fn allow(verbs: Words, group: &'static str, resources: Words) -> Allows {
    Objects { group, resources, verbs }
}

const fn allow_paths(verbs: Words, paths: Words) -> Allows {
    Paths { paths, verbs }
}

struct Role {
    name: &'static str,
    /// The roles that it is a part of.
    part_of: Words,
    /// `None` for an aggregated role, which has the rules of the roles that are part of it.
    rules: Option<&'static [Allows]>,
}

static ROLES: &[Role] = &[
    Role {
        name: "cluster-admin",
        part_of: &[],
        rules: Some(&[allow(&["*"], "*", &["*"]), allow_paths(&["*"], &["*"])]),
    },
    Role { name: "admin", part_of: &[], rules: None },
    Role { name: "edit", part_of: &["admin"], rules: None },
    Role { name: "view", part_of: &["edit"], rules: None },
    Role {
        name: "system:aggregate-to-admin",
        part_of: &["admin"],
        rules: Some(&[
            allow(&["create"], "authorization.k8s.io", &["localsubjectaccessreviews"]),
            allow(ALL, GROUP, &["rolebindings", "roles"]),
        ]),
    },
    Role {
        name: "system:aggregate-to-edit",
        part_of: &["edit"],
        rules: Some(&[
            allow(
                READ,
                "",
                &["pods/attach", "pods/exec", "pods/portforward", "pods/proxy", "secrets", "services/proxy"],
            ),
            allow(&["impersonate"], "", &["serviceaccounts"]),
            allow(WRITE, "", &["pods", "pods/attach", "pods/exec", "pods/portforward", "pods/proxy"]),
            allow(&["create"], "", &["pods/eviction"]),
            allow(
                WRITE,
                "",
                &[
                    "configmaps",
                    "events",
                    "persistentvolumeclaims",
                    "replicationcontrollers",
                    "replicationcontrollers/scale",
                    "secrets",
                    "serviceaccounts",
                    "services",
                    "services/proxy",
                ],
            ),
            allow(&["create"], "", &["serviceaccounts/token"]),
            allow(
                WRITE,
                "apps",
                &[
                    "daemonsets",
                    "deployments",
                    "deployments/rollback",
                    "deployments/scale",
                    "replicasets",
                    "replicasets/scale",
                    "statefulsets",
                    "statefulsets/scale",
                ],
            ),
            allow(WRITE, "autoscaling", &["horizontalpodautoscalers"]),
            allow(WRITE, "batch", &["cronjobs", "jobs"]),
            allow(
                WRITE,
                "extensions",
                &[
                    "daemonsets",
                    "deployments",
                    "deployments/rollback",
                    "deployments/scale",
                    "ingresses",
                    "networkpolicies",
                    "replicasets",
                    "replicasets/scale",
                    "replicationcontrollers/scale",
                ],
            ),
            allow(WRITE, "policy", &["poddisruptionbudgets"]),
            allow(WRITE, "networking.k8s.io", &["ingresses", "networkpolicies"]),
            allow(ALL, "coordination.k8s.io", &["leases"]),
        ]),
    },
    Role {
        name: "system:aggregate-to-view",
        part_of: &["view"],
        rules: Some(&[
            allow(
                READ,
                "",
                &[
                    "configmaps",
                    "endpoints",
                    "persistentvolumeclaims",
                    "persistentvolumeclaims/status",
                    "pods",
                    "replicationcontrollers",
                    "replicationcontrollers/scale",
                    "serviceaccounts",
                    "services",
                    "services/status",
                ],
            ),
            allow(
                READ,
                "",
                &[
                    "bindings",
                    "events",
                    "limitranges",
                    "namespaces/status",
                    "pods/log",
                    "pods/status",
                    "replicationcontrollers/status",
                    "resourcequotas",
                    "resourcequotas/status",
                ],
            ),
            allow(READ, "", &["namespaces"]),
            allow(READ, "discovery.k8s.io", &["endpointslices"]),
            allow(
                READ,
                "apps",
                &[
                    "controllerrevisions",
                    "daemonsets",
                    "daemonsets/status",
                    "deployments",
                    "deployments/scale",
                    "deployments/status",
                    "replicasets",
                    "replicasets/scale",
                    "replicasets/status",
                    "statefulsets",
                    "statefulsets/scale",
                    "statefulsets/status",
                ],
            ),
            allow(READ, "autoscaling", &["horizontalpodautoscalers", "horizontalpodautoscalers/status"]),
            allow(READ, "batch", &["cronjobs", "cronjobs/status", "jobs", "jobs/status"]),
            allow(
                READ,
                "extensions",
                &[
                    "daemonsets",
                    "daemonsets/status",
                    "deployments",
                    "deployments/scale",
                    "deployments/status",
                    "ingresses",
                    "ingresses/status",
                    "networkpolicies",
                    "replicasets",
                    "replicasets/scale",
                    "replicasets/status",
                    "replicationcontrollers/scale",
                ],
            ),
            allow(READ, "policy", &["poddisruptionbudgets", "poddisruptionbudgets/status"]),
            allow(READ, "networking.k8s.io", &["ingresses", "ingresses/status", "networkpolicies"]),
        ]),
    },
    Role {
        name: "system:aggregated-metrics-reader",
        part_of: &["view"],
        rules: Some(&[allow(READ, "metrics.k8s.io", &["nodes", "pods"])]),
    },
    Role {
        name: "gaggle:aggregate-to-view",
        part_of: &["view"],
        rules: Some(&[
            allow_paths(&["get"], &["/gaggle/v1/images", "/gaggle/v1/status", "/gaggle/v1/storage"]),
            allow(READ, "", &["nodes"]),
            allow(READ, "metrics.k8s.io", &["nodes"]),
            allow_paths(&["get"], &["/gaggle/v1/usage"]),
        ]),
    },
    Role {
        name: "gaggle:autoscaling-view",
        part_of: &["view"],
        rules: Some(&[
            allow(READ, "autoscaling.k8s.io", &["verticalpodautoscalers"]),
            allow(READ, "usage.gaggle.dev", &["totals"]),
        ]),
    },
    Role {
        name: "gaggle:autoscaling-edit",
        part_of: &["edit"],
        rules: Some(&[
            allow(WRITE, "autoscaling.k8s.io", &["verticalpodautoscalers"]),
            allow(&["get", "patch", "update"], "", &["pods/resize"]),
        ]),
    },
    Role {
        name: "gaggle:volume-files",
        part_of: &["edit"],
        rules: Some(&[allow(&["delete", "get", "update"], "", &["persistentvolumeclaims/files"])]),
    },
    Role {
        name: "gaggle:volume-source",
        part_of: &["edit"],
        rules: Some(&[allow(&["get"], "", &["persistentvolumeclaims/source"])]),
    },
    Role {
        name: "gaggle:workflows-view",
        part_of: &["view"],
        rules: Some(&[
            allow(READ, "argoproj.io", &["cronworkflows", "workflows", "workflowtemplates"]),
            allow(&["get"], "argoproj.io", &["workflows/tasks"]),
        ]),
    },
    Role {
        name: "gaggle:workflows-edit",
        part_of: &["edit"],
        rules: Some(&[
            allow(WRITE, "argoproj.io", &["cronworkflows", "workflows", "workflowtemplates"]),
            allow(&["get"], "argoproj.io", &["workflows/artifacts"]),
        ]),
    },
    Role {
        name: "system:auth-delegator",
        part_of: &[],
        rules: Some(&[
            allow(&["create"], "authentication.k8s.io", &["tokenreviews"]),
            allow(&["create"], "authorization.k8s.io", &["subjectaccessreviews"]),
        ]),
    },
    Role {
        name: "system:basic-user",
        part_of: &[],
        rules: Some(&[
            allow(
                &["create"],
                "authorization.k8s.io",
                &["selfsubjectaccessreviews", "selfsubjectrulesreviews"],
            ),
            allow(&["create"], "authentication.k8s.io", &["selfsubjectreviews"]),
        ]),
    },
    Role {
        name: "system:discovery",
        part_of: &[],
        rules: Some(&[allow_paths(
            &["get"],
            &[
                "/api",
                "/api/*",
                "/apis",
                "/apis/*",
                "/healthz",
                "/livez",
                "/openapi",
                "/openapi/*",
                "/readyz",
                "/version",
                "/version/",
            ],
        )]),
    },
    Role {
        name: "system:kube-scheduler",
        part_of: &[],
        rules: Some(&[
            allow(TELL, "", &["events"]),
            allow(TELL, "events.k8s.io", &["events"]),
            allow(&["create"], "coordination.k8s.io", &["leases"]),
            Named {
                name: "kube-scheduler",
                group: "coordination.k8s.io",
                resource: "leases",
                verbs: &["get", "update"],
            },
            allow(READ, "", &["nodes"]),
            allow(&["delete", "get", "list", "watch"], "", &["pods"]),
            allow(&["create"], "", &["bindings", "pods/binding"]),
            allow(&["patch", "update"], "", &["pods/status"]),
            allow(
                READ,
                "",
                &[
                    "namespaces",
                    "persistentvolumeclaims",
                    "persistentvolumes",
                    "replicationcontrollers",
                    "services",
                ],
            ),
            allow(READ, "apps", &["replicasets", "statefulsets"]),
            allow(READ, "policy", &["poddisruptionbudgets"]),
            allow(&["create"], "authentication.k8s.io", &["tokenreviews"]),
            allow(&["create"], "authorization.k8s.io", &["subjectaccessreviews"]),
            allow(READ, "storage.k8s.io", &["csidrivers", "csinodes", "csistoragecapacities"]),
        ]),
    },
    Role {
        name: "system:monitoring",
        part_of: &[],
        rules: Some(&[allow_paths(
            &["get"],
            &[
                "/healthz",
                "/healthz/*",
                "/livez",
                "/livez/*",
                "/metrics",
                "/metrics/slis",
                "/readyz",
                "/readyz/*",
            ],
        )]),
    },
    Role {
        name: "system:node-problem-detector",
        part_of: &[],
        rules: Some(&[
            allow(&["get"], "", &["nodes"]),
            allow(&["patch"], "", &["nodes/status"]),
            allow(TELL, "", &["events"]),
            allow(TELL, "events.k8s.io", &["events"]),
        ]),
    },
    Role {
        name: "system:persistent-volume-provisioner",
        part_of: &[],
        rules: Some(&[
            allow(&["create", "delete", "get", "list", "watch"], "", &["persistentvolumes"]),
            allow(&["get", "list", "update", "watch"], "", &["persistentvolumeclaims"]),
            allow(READ, "storage.k8s.io", &["storageclasses"]),
            allow(&["watch"], "", &["events"]),
            allow(TELL, "", &["events"]),
            allow(TELL, "events.k8s.io", &["events"]),
        ]),
    },
    Role {
        name: "system:public-info-viewer",
        part_of: &[],
        rules: Some(&[allow_paths(&["get"], &["/healthz", "/livez", "/readyz", "/version", "/version/"])]),
    },
    Role {
        name: "system:volume-scheduler",
        part_of: &[],
        rules: Some(&[
            allow(READ_AND_UPDATE, "", &["persistentvolumeclaims", "persistentvolumes"]),
            allow(READ, "storage.k8s.io", &["storageclasses"]),
        ]),
    },
];

/// Who has which of them from the beginning: the binding has the role's name.
static BINDINGS: &[(&str, &[&str])] = &[
    ("cluster-admin", &["system:masters"]),
    ("system:basic-user", &["system:authenticated"]),
    ("system:discovery", &["system:authenticated"]),
    ("system:monitoring", &["system:monitoring"]),
    ("system:public-info-viewer", &["system:authenticated", "system:unauthenticated"]),
];

/// Whether this is the key of something that is always there.
pub(super) fn is_ours(key: &Key) -> bool {
    let is_role = |name: &str| ROLES.iter().any(|role| role.name == name);
    let is_binding = |name: &str| BINDINGS.iter().any(|(binding, _)| *binding == name);
    let of = |resource: Resource| key.resource == resource;
    of(resource_of::<ClusterRole>()) && is_role(&key.name)
        || of(resource_of::<ClusterRoleBinding>()) && is_binding(&key.name)
}

pub(super) fn roles() -> impl Iterator<Item = ClusterRole> {
    ROLES.iter().map(|role| {
        let rules = role.rules.map(|rules| rules.iter().map(rule).collect());
        let aggregation_rule = role.rules.is_none().then(|| parts_of(role.name));
        let labels = role.part_of.iter().map(|name| (part_label(name), "true".to_owned()));
        ClusterRole { metadata: metadata(role.name, labels), rules, aggregation_rule }
    })
}

pub(super) fn bindings() -> impl Iterator<Item = ClusterRoleBinding> {
    BINDINGS.iter().map(|(name, groups)| ClusterRoleBinding {
        metadata: metadata(name, std::iter::empty()),
        role_ref: RoleRef {
            api_group: GROUP.to_owned(),
            kind: "ClusterRole".to_owned(),
            name: (*name).to_owned(),
        },
        subjects: Some(groups.iter().map(|group| group_subject(group)).collect()),
    })
}

fn group_subject(group: &str) -> Subject {
    Subject {
        api_group: Some(GROUP.to_owned()),
        kind: "Group".to_owned(),
        name: group.to_owned(),
        namespace: None,
    }
}

/// The label by which a role is part of the one of this name.
fn part_label(name: &str) -> String {
    format!("{GROUP}/aggregate-to-{name}")
}

fn parts_of(name: &str) -> AggregationRule {
    let labels = BTreeMap::from([(part_label(name), "true".to_owned())]);
    let selector = LabelSelector { match_labels: Some(labels), match_expressions: None };
    AggregationRule { cluster_role_selectors: Some(vec![selector]) }
}

fn metadata(name: &str, labels: impl Iterator<Item = (String, String)>) -> ObjectMeta {
    let bootstrapping = (BOOTSTRAPPING.to_owned(), "rbac-defaults".to_owned());
    ObjectMeta {
        name: Some(name.to_owned()),
        labels: Some(labels.chain([bootstrapping]).collect()),
        annotations: Some([(AUTOUPDATE.to_owned(), "true".to_owned())].into()),
        ..ObjectMeta::default()
    }
}

/// The same object, born now.
pub(super) fn born(metadata: &mut ObjectMeta, uid: String, now: &Time) {
    metadata.uid = Some(uid);
    metadata.creation_timestamp = Some(now.clone());
}

fn rule(allows: &Allows) -> PolicyRule {
    let own = |words: &[&str]| Some(words.iter().map(|word| (*word).to_owned()).collect());
    match allows {
        Objects { group, resources, verbs } => PolicyRule {
            api_groups: own(&[group]),
            resources: own(resources),
            verbs: own(verbs).unwrap_or_default(),
            ..PolicyRule::default()
        },
        Named { name, group, resource, verbs } => PolicyRule {
            api_groups: own(&[group]),
            resources: own(&[resource]),
            resource_names: own(&[name]),
            verbs: own(verbs).unwrap_or_default(),
            ..PolicyRule::default()
        },
        Paths { paths, verbs } => PolicyRule {
            non_resource_urls: own(paths),
            verbs: own(verbs).unwrap_or_default(),
            ..PolicyRule::default()
        },
    }
}
