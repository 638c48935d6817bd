//! ServiceAccounts through which the editors of a namespace would gain control of the cluster.

use crate::state::Store;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Subject};

/// Whether a ClusterRoleBinding that names this ServiceAccount, or its namespace's group, lets it write, or read
/// credentials or files.
pub fn acts_beyond_namespace(store: &Store, namespace: &str, account: &str) -> bool {
    let is_account = |subject: &Subject| match subject.kind.as_str() {
        "ServiceAccount" => subject.name == account && subject.namespace.as_deref() == Some(namespace),
        "User" => subject.name == format!("system:serviceaccount:{namespace}:{account}"),
        _ => subject.name.strip_prefix("system:serviceaccounts:") == Some(namespace),
    };
    let bindings = store.list_as::<ClusterRoleBinding>(None);
    let own = bindings.iter().filter(|binding| binding.subjects.iter().flatten().any(is_account));
    own.filter_map(|binding| store.get_as::<ClusterRole>("", &binding.role_ref.name))
        .any(|role| role.rules.iter().flatten().any(is_more_than_viewing))
}

fn is_more_than_viewing(rule: &PolicyRule) -> bool {
    // A GET of the others opens a stream into a pod, or fetches a file.
    let is_sensitive = |resource: &String| {
        let parts =
            ["*", "secrets", "exec", "attach", "portforward", "proxy", "files", "source", "artifacts"];
        resource.split('/').any(|part| parts.contains(&part))
    };
    rule.verbs.iter().any(|verb| !matches!(verb.as_str(), "get" | "list" | "watch"))
        || rule.resources.iter().flatten().any(is_sensitive)
}
