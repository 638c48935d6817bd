//! The kinds of the group `rbac.authorization.k8s.io`.

use super::{Entry, Strategy};
use crate::{defaults, table, validate};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};

pub(super) static KINDS: &[Entry] = &[
    Entry {
        strategy: Strategy::MADE_BY_PUT,
        validate: validate::access::cluster_role,
        name: validate::path_segment,
        ..Entry::of::<ClusterRole>(table::CREATED_AT)
    },
    Entry {
        strategy: Strategy::MADE_BY_PUT,
        validate: validate::access::role,
        name: validate::path_segment,
        ..Entry::of::<Role>(table::CREATED_AT)
    },
    Entry {
        strategy: Strategy::MADE_BY_PUT,
        default: defaults::access::binding,
        validate: validate::access::cluster_binding,
        validate_update: validate::access::binding_update,
        name: validate::path_segment,
        ..Entry::of::<ClusterRoleBinding>(table::access::BINDING)
    },
    Entry {
        strategy: Strategy::MADE_BY_PUT,
        default: defaults::access::binding,
        validate: validate::access::binding,
        validate_update: validate::access::binding_update,
        name: validate::path_segment,
        ..Entry::of::<RoleBinding>(table::access::BINDING)
    },
];
